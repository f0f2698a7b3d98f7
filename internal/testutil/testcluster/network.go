package testcluster

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"runtime"
	"strconv"
)

// Network connects the nodes of one cluster.
type Network interface {
	// Attach allocates addresses for a new node.
	Attach(*Node) (Endpoint, error)
	// Close releases the addresses.
	Close()
}

// Cuttable is a network that can be partitioned. Clients can always reach every node.
type Cuttable interface {
	Network
	// SetCut blocks or unblocks the traffic from one node to another.
	SetCut(from, to *Node, cut bool) error
	// String describes the mechanism.
	String() string
}

// Endpoint holds a node's addresses as host:port. They are stable across restarts.
type Endpoint struct {
	API      string   // for clients
	Peer     string   // advertised to other nodes
	listen   string   // where the node listens for peers
	launcher []string // command prefix that runs a process at this endpoint
}

// loopback allocates ports below the kernel's ephemeral range, so that no other process takes the
// port of a node that is down.
type loopback struct {
	host string
	port int // last port allocated
}

// Loopback returns a network without faults.
func Loopback() Network { return newLoopback() }

func newLoopback() *loopback {
	l := &loopback{host: "127.0.0.1", port: 10_000 + rand.IntN(20_000)}
	if runtime.GOOS == "linux" { // a separate address isolates concurrent clusters
		l.host = fmt.Sprintf("127.%d.%d.1", 1+rand.IntN(250), rand.IntN(256))
	}
	return l
}

func (l *loopback) Attach(*Node) (Endpoint, error) {
	api, err := l.free()
	peer, peerErr := l.free()
	return Endpoint{API: api, Peer: peer, listen: peer}, errors.Join(err, peerErr)
}

func (l *loopback) Close() {}

// free returns the next unused address. It probes by dialling, because a concurrent fork would
// briefly keep a trial listener open.
func (l *loopback) free() (string, error) {
	for range 100 {
		l.port++
		addr := net.JoinHostPort(l.host, strconv.Itoa(l.port))
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			return addr, nil
		}
		conn.Close()
	}
	return "", errors.New("testcluster: no port is free")
}
