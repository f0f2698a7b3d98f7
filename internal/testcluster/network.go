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
	// Attach finds a place for a new node.
	Attach(*Node) (Place, error)
	// Close frees the places.
	Close()
}

// Cuttable is a network whose links can fall silent. Clients reach all nodes at all times.
type Cuttable interface {
	Network
	// SetCut stops the traffic from one node to another, or lets it pass again.
	SetCut(from, to *Node, cut bool) error
	// String names the means.
	String() string
}

// Place has the addresses of a node, each as host:port. They stay the same across restarts.
type Place struct {
	API      string   // for clients
	Peer     string   // other nodes dial it
	listen   string   // the node listens there for them
	launcher []string // the command that runs a process at this place
}

// loopback gives out ports below the range that the kernel picks from. So no other program gets the
// port of a node that is down.
type loopback struct {
	host string
	port int // the last one given out
}

// Loopback returns a network without faults.
func Loopback() Network { return newLoopback() }

func newLoopback() *loopback {
	l := &loopback{host: "127.0.0.1", port: 10_000 + rand.IntN(20_000)}
	if runtime.GOOS == "linux" { // an own address keeps clusters that run at the same time apart
		l.host = fmt.Sprintf("127.%d.%d.1", 1+rand.IntN(250), rand.IntN(256))
	}
	return l
}

func (l *loopback) Attach(*Node) (Place, error) {
	api, err := l.free()
	peer, perr := l.free()
	return Place{API: api, Peer: peer, listen: peer}, errors.Join(err, perr)
}

func (l *loopback) Close() {}

// free returns the next address that nobody listens on. It dials, because a process that is forked
// meanwhile would keep a trial listener open for a moment.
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
	return "", errors.New("fleet: no port is free")
}
