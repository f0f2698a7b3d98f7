// Package load sends messages through a server or an embedded engine, measures throughput and
// latency, and checks that no message is lost.
//
// In a closed loop each client sends its next request when it has the answer to the last one. In an
// open loop messages are due at a constant rate. Their latency counts from the time when they were
// due, even if the client was late. So a server that stalls is charged for all messages that it has
// delayed.
//
// # Why a special HTTP client
//
// Client and server usually share the cores of one machine, so CPU time of the client is missing at
// the server. The client of net/http would use more CPU time than the server. The client in this
// package supports only what it needs: HTTP/1.1, persistent connections, requests from a template,
// and answers with a length or in chunks.
//
// On Linux a single thread serves all connections with epoll. A request takes about two system
// calls and no switch between goroutines (loop_linux.go). On other systems each connection has a
// goroutine (loop_other.go). Both use the same sessions (session.go), which also measure the
// latencies.
//
// Files:
//
//	load.go                   Spec and Result
//	run.go                    the runs
//	book.go                   keeps account of every message
//	session.go                clients as state machines
//	wire.go                   requests and answers
//	loop*.go                  connections
//	remote.go, embedded.go    runs against a server, and against an engine in this process
//	cluster.go                runs against several nodes
//	server.go, cpu*.go        a server process and its CPU time
//	single.go, raw.go         a single connection; requests to a server that is not Narad
//	matrix.go                 the runs for the benchmark report
package load
