// Package torture tests a real server process under load over HTTP. It kills the server with
// SIGKILL again and again, sometimes during a recovery, and checks everything that the clients
// observed. Some lives end by SIGTERM instead. On request the disk fails for a while or fills up.
//
// A cluster follows a [Plan]: its nodes are killed, stopped, cut off or replaced.
//
// After SIGKILL all written data is still in the page cache. The simulator and sim/realfs test
// power losses.
//
//	config.go   load and faults
//	run.go      lives and deaths, drain, end
//	trouble.go  failures of the disk
//	clients.go  producers and consumers
//	history.go  the observations of clients, and the rules for them, with intervals of time
//	linear.go   the same history for porcupine, one stored copy at a time
//	cluster.go  the nodes of a cluster; plans.go and replace.go say what happens to them
//	faults.go   the rules that differ in a cluster
//	report.go   figures, as text and as a page
package torture
