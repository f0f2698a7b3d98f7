// Package metrics exports a node's Prometheus series. It counts typed events from the engine and
// request reports from the server, and polls for the state that no event reports.
//
// This package is not a stable API.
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
// The metrics that have series for each topic, partition or child are written while they are read
// (wide.go), so a scrape's memory does not hold them. All others go through Prometheus's registry.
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
// Each source has a two-second timeout. When it expires, the loop counts an error, keeps the
// last value, and does not poll the source again until the call returns.
//
// The console reads the same counters and polled values, through [Metrics.State] and
// [Metrics.Traffic].
//
// docs/reference/metrics.md is generated from the help texts.
package metrics
