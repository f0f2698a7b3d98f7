//go:build race

package segment

// poolsLeak is set because the race detector makes sync.Pool drop items at random.
const poolsLeak = true
