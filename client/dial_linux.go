package client

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// limitRetransmission makes a connection fail once its data has gone unacknowledged for
// deadPeerTimeout. Keep-alive probes do not run in that state, and the kernel's own limit is about
// 15 minutes.
func limitRetransmission(_, _ string, socket syscall.RawConn) error {
	return socket.Control(func(fd uintptr) {
		// Some sandboxes lack the option. Options.Timeout still applies there.
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT,
			int(deadPeerTimeout.Milliseconds()))
	})
}
