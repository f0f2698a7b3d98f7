// Package observe provides a node's Prometheus metrics, event log, console and optional
// OpenTelemetry traces.
//
// The observer receives typed events from the engine and request reports from the server, and polls
// the engine's state. Nothing depends on it: a node behaves the same without it.
//
// # From event to series
//
// The engine emits events while holding locks, so Listen must be fast: it looks up the topic and
// adds to atomic counters. It does not allocate, make system calls or hold a lock for long
// (BenchmarkListen).
//
// A topic's counters live in one struct with the topic's lifetime, from which each scrape builds
// the series. A deleted topic's series therefore disappear, and a late event cannot resurrect them.
//
// Clients cannot create series: every label value is an existing topic's name or comes from a fixed
// list.
//
// # Two loops
//
// Two loops poll, every five seconds, for state that no event reports:
//
//   - "vitals" reads in-memory state and free disk space.
//   - "inventory" does the work that needs I/O. It measures the data directory and loads a few
//     closed partitions per round.
//
// Each source has a two-second timeout. When it expires, the observer counts an error, keeps the
// last value, and does not poll the source again until the call returns.
//
// # The console
//
// Each node can report on its own partitions and vitals. While a console is open, the node that
// serves it asks its peers for their reports, at most once a second however many users there are.
// That is one call per peer, where describing each topic would take one per topic and give no
// history. For each request it adds up the topics that the user may read. To peek, send, redrive
// and purge, the page calls the public API, which checks the grants.
//
// # Files
//
//	observe.go             New, Start, Close
//	topics.go, listen.go   events and their counters
//	http.go                requests
//	lateness.go            how far persistence lags behind acks
//	node.go, collect.go    series
//	poll.go, sources.go    loops
//	raft.go                metastore series
//	cluster.go, calls.go   members, moves and calls; collect_cluster.go has their series
//	children.go            fan-out series; remotes.go covers remote children
//	log*.go, repeat.go     log lines; output.go buffers them
//	tracked.go             series and log lines of tracked topics
//	trace.go, otlp.go      traces
//	status*.go, rates.go   the console, with web/
//
// docs/operations/observability.md lists all metrics. A test compares the list with the code.
package observe
