package daemon

import (
	"context"
	"net"

	"narad/cluster/node"
	"narad/env"
	"narad/env/vfs"
)

// Host lets a test run several servers in one process, on a simulated network and simulated disks.
// The zero value is the operating system. The metastore always uses real files.
type Host struct {
	// Listen binds an address. The listener must have a SetDeadline method.
	Listen func(addr string) (net.Listener, error)
	// Dial connects to a peer or a remote.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	// Lookup resolves a peer's host name.
	Lookup func(ctx context.Context, host string) ([]string, error)
	// Env provides the broker's clocks and files. Its monotonic clock must agree with [env.OS].
	Env *env.Env
	// IOProgress is [vfs.IOProgress] for the files of Env.
	IOProgress func() uint64
	// PasswordCost is the bcrypt cost of new passwords.
	PasswordCost int
	// Opened is called with the broker before it serves clients.
	Opened func(*node.Node)
}

// withDefaults fills in the fields that this package calls itself. The others are passed on to
// components that have their own defaults.
func (h Host) withDefaults() Host {
	if h.Listen == nil {
		h.Listen = func(addr string) (net.Listener, error) { return net.Listen("tcp", addr) }
	}
	if h.IOProgress == nil {
		h.IOProgress = vfs.IOProgress
	}
	if h.Opened == nil {
		h.Opened = func(*node.Node) {}
	}
	return h
}
