//go:build !race

package schema

const poolsLeak = false
