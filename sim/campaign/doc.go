// Package campaign runs many seeds of a workload, and reduces those that fail to something that a
// person can read.
//
// A [Campaign] runs a range of seeds in parallel and adds up their results. A run that fails is
// saved as a [Case], which replays it. [Shrink] searches for a smaller case, and [ShrinkScenario]
// for a shorter scenario file. Both use the [Fingerprint] of the error to tell whether a candidate
// still has the same failure.
//
// This package is not a stable API.
package campaign
