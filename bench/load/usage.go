package load

import "time"

// Usage is what one process has used so far, without its children.
type Usage struct {
	CPU time.Duration
	// IO is the bytes that it has passed to or from read(2), write(2) and their variants. That
	// includes the page cache, but not sockets that it uses with recv(2) and send(2).
	IO int64
	// Peak is its largest resident size in bytes, since its start or the last [ResetPeak].
	Peak int64
}
