//go:build race

package schema

// poolsLeak is set because the race detector makes sync.Pool drop items at random.
const poolsLeak = true
