//go:build race

package wal

// The race detector makes sync.Pool drop items at random.
const poolsLeak = true
