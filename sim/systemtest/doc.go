// Package systemtest runs whole nodes in virtual time. It contains only tests.
//
// Each run starts the shipped daemon several times in a testing/synctest bubble, on a simulated
// network and simulated disks, and drives it through the client while a seeded plan injects faults.
// The seed fixes the plan but not the goroutine schedule, so a run does not replay exactly. See
// docs/internals/system-test.md.
//
//	system_test.go    TestSystem: one process per run, and what a failure leaves behind
//	plan_test.go      features, faults and their schedule
//	run_test.go       the phases of a run, and its record of faults
//	network_test.go   the network; volume_test.go has disks and clocks
//	machine_test.go   starting and ending nodes
//	steps_test.go     faults and operator actions
//	monitor_test.go   checks of readiness, status, responses and counters
//	metadata_test.go  users, topics and schemas, and their sequential specification
//	stored_test.go    children, and messages that nobody consumes until the end
//	remote_test.go    a remote child, its target cluster and the proxy in between
package systemtest
