//go:build race

package tcp

// raceEnabled selects ordinary system calls, from which the race detector learns that a write
// happens before the read that receives it.
const raceEnabled = true
