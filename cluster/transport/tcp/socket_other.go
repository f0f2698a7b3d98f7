//go:build !linux

package tcp

import "net"

func newSocket(c net.Conn) net.Conn { return c }
