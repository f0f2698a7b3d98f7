// Package live records a [history.History] against a deployment that somebody else runs. It is the
// part of "narad-sim check --server" that does not judge. This package is not a stable API.
//
// [Record] goes through these steps:
//
//  1. It creates topics of its own (topics.go). It never names another topic in a request.
//  2. It runs package traffic on them, which records each call.
//  3. Meanwhile it runs the user's commands in turn. A fault lasts from the start of its command
//     until the deployment is healthy again (faults.go).
//  4. It consumes until nothing more arrives, and deletes the topics.
//
// All times are read in this process, so the nodes' clocks do not matter.
package live
