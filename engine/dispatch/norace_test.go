//go:build !race

package dispatch

const poolsLeak = false
