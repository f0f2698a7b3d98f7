// Package plainhttp answers simple HTTP requests with less CPU than net/http needs. For a small
// request, net/http costs more than the work of the handler.
//
// A [Server] reads and answers plain requests itself; head.go defines them. Any other request goes
// to net/http, together with its connection and the bytes that were read. The connection stays
// there. In doubt a request is not plain: this package must only accept requests that net/http
// would understand in the same way. FuzzPlain compares the two.
//
// The package knows an [http.Handler] and time-outs, nothing else. The handler is the same for all
// requests. If its ResponseWriter is an [*Answer], it can answer with JSON more cheaply.
//
//	server.go     accepting connections, stopping
//	conn.go       one connection: request after request
//	head.go       request line and headers
//	answer.go     body and answer
//	watch.go      noticing that a client leaves
//	deadline.go   deadlines that are rarely set
//	handover.go   the way to net/http
//	limit.go      limit on open connections
package plainhttp
