//go:build !linux

package client

import "syscall"

// limitRetransmission does nothing, because only Linux has TCP_USER_TIMEOUT.
func limitRetransmission(_, _ string, _ syscall.RawConn) error { return nil }
