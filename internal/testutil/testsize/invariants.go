package testsize

import "narad/internal/invariant"

// init turns on the expensive assertions in every test binary that imports this package, unless it
// runs benchmarks.
func init() {
	if !hasFlag("bench") {
		invariant.Enable()
	}
}
