// Package traffic is the load of every test that reaches Narad over HTTP: producers and consumers
// that record a [history.History]. Package torture runs it on processes that it kills, package live
// on somebody else's deployment, and package systemtest on whole nodes in virtual time. This
// package is not a stable API.
//
// The caller creates the topics, says which nodes get requests, injects its faults during
// [Traffic.Load] and declares them, runs [Traffic.Drain], and calls [Traffic.Check]. A topic's
// settings steer its clients: they use IDs, headers, delays and rejections where it has them.
//
// The history judges what the clients saw. They object by themselves only to what a history cannot
// hold: an invalid request that succeeds (burst.go), and the fate of a job that
// [client.Client.Work] has run (jobs.go).
package traffic
