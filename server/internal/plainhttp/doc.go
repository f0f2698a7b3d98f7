// Package plainhttp serves simple HTTP requests with less CPU than net/http, whose overhead on a
// small request exceeds the handler's own work.
//
// A [Server] handles "plain" requests, as defined in head.go, itself. Any other request is handed
// to net/http for good, along with its connection and the bytes already read. When in doubt a
// request is not plain: this package must accept only requests that net/http would interpret
// identically. FuzzPlain compares the two.
//
// The package knows only about an [http.Handler] and timeouts. The same handler serves all
// requests; when its ResponseWriter is a [*Response], it can send JSON more cheaply.
//
//	server.go     accepting connections; shutdown
//	conn.go       the per-connection request loop
//	head.go       request line and headers
//	response.go   request body and response
//	buffers.go    buffer pools
//	watch.go      detecting client disconnects
//	deadline.go   lazily updated deadlines
//	handover.go   passing connections to net/http
package plainhttp
