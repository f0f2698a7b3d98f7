// Package live records a [history.History] against a deployment that somebody else runs. It is the
// part of "narad-sim check --server" that does not judge. This package is not a stable API.
//
// [Record] goes through these steps:
//
//  1. It creates topics of its own (topics.go). It never names another topic in a request.
//  2. It runs producers and consumers on them, and records each call (clients.go).
//  3. Meanwhile it runs the user's commands in turn. A fault lasts from the start of its command
//     until the deployment is healthy again (faults.go).
//  4. It consumes until nothing more arrives, and deletes the topics.
//
// All times are read in this process, so the nodes' clocks do not matter.
//
// Package torture also loads real servers, but it starts them itself, and so can check their logs
// and statuses and knows which process got each request. This package knows only what a client is
// told.
package live
