package testsize

import (
	"os"
	"slices"
	"strings"

	"narad/internal/invariant"
)

// init turns on the expensive assertions in every test binary that imports this package, unless it
// runs benchmarks. The command line has not been parsed yet.
func init() {
	isBench := func(arg string) bool { return strings.HasPrefix(arg, "-test.bench") }
	if !slices.ContainsFunc(os.Args, isBench) {
		invariant.Enable()
	}
}
