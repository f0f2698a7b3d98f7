//go:build race

package segment

// The race detector makes sync.Pool drop items at random.
const poolsLeak = true
