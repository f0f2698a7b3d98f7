package workload

import "narad/internal/invariant"

// init turns on the expensive assertions of the simulated packages. They draw no choices, so a seed
// takes the same course with or without them.
func init() { invariant.Enable() }
