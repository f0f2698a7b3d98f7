// Package torture tests real server processes under HTTP load. It repeatedly kills the server with
// SIGKILL, sometimes during recovery, or stops it with SIGTERM, and checks everything that the
// clients observed. Optionally the disk fails for a while or fills up. This package is not a stable
// API.
//
// A cluster follows a [Plan] that kills, stops, partitions or replaces its nodes.
//
// SIGKILL leaves all written data in the page cache. Power losses are covered by the simulator and
// by sim/crash.
//
//	config.go   load and faults
//	run.go      starting, draining and stopping a single node; kill.go kills it
//	disk.go     disk faults
//	clients.go  producers and consumers
//	history.go  what the clients observed, and interval-based checks on it
//	tracked.go  what clients do in tracked topics; retries.go checks it
//	linear.go   the same history checked by porcupine, one stored copy at a time
//	cluster.go  a cluster's nodes; plans.go and replace.go inject its faults
//	faults.go   the checks that differ in a cluster
//	traffic.go  the clients and checks for a cluster that the caller runs; evidence.go has its rules
//	report.go   results as text and HTML
package torture
