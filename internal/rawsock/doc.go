// Package rawsock reads and writes non-blocking sockets on Linux without involving the Go
// scheduler, which is safe because the calls never block.
//
// An ordinary system call wakes the runtime's monitor thread on a quiet node, and on a busy one may
// cost the caller its processor. Builds with the race detector use ordinary calls anyway, because
// those tell it that a write happens before the read that receives it.
package rawsock
