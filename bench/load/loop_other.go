//go:build !linux

package load

import "net"

func driveAll(l *loop, conns []net.Conn, all []session) error {
	driveEach(l, conns, all)
	return nil
}
