// Package systemtest runs whole nodes in virtual time. It contains only tests.
//
// This package is not a stable API.
//
// Each run starts the shipped daemon several times in a testing/synctest bubble, on a simulated
// network and simulated disks, and drives it through the client while a seeded plan injects faults.
// The seed fixes the plan but not the goroutine schedule, so a run does not replay exactly. See
// docs/internals/system-test.md.
//
// To read the package, start with the plan (plan_test.go) and the phases of a run (run_test.go).
// steps_test.go injects the faults, and monitor_test.go holds the checks that run meanwhile.
// The app files hold the runs that judge the cluster by what an application sees.
package systemtest
