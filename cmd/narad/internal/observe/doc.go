// Package observe shows what a node does. It has metrics for Prometheus, log lines, a status page
// and, if the environment asks for them, traces.
//
// The observer receives typed events from the engine and reports of requests from the server. It
// also reads the state of the engine. No part of the node depends on it: a node works the same
// without it.
//
// # From event to series
//
// The engine sends events while it holds locks. So Listen must be quick: it looks up the topic and
// adds to atomic counters. It allocates nothing, makes no system call and holds no lock for long
// (BenchmarkListen).
//
// All counters of a topic live in one struct. The struct exists as long as the topic, and a scrape
// makes the series from it. So the series of a deleted topic end, and a late event cannot bring
// them back.
//
// Clients cannot create series: a label is the name of an existing topic, or comes from a fixed
// list.
//
// # Two loops
//
// Two loops read the state that no event reports, every five seconds:
//
//   - "vitals" reads memory, and the free space of the disk.
//   - "inventory" does the work that needs I/O. It adds up the data directory and looks up a few
//     closed partitions in each round.
//
// Each source has two seconds to answer. If it takes longer, the observer counts an error, keeps
// the last value, and does not ask again until the source has answered.
//
// # Files
//
//	observe.go             New, Start, Close
//	topics.go, listen.go   events and their counters
//	http.go                requests
//	lateness.go            how far the disk is behind acks
//	node.go, collect.go    series
//	poll.go, sources.go    loops
//	raft.go                series of the metastore
//	cluster.go, calls.go   members, moves and calls; collect_cluster.go has their series
//	log.go, repeat.go      log lines
//	trace.go, otlp.go      traces
//	status.go, rates.go    the status page, with web/
//
// docs/observability.md lists all metrics. A test compares the list with the code.
package observe
