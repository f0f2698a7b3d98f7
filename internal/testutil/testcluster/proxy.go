package testcluster

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
)

// proxies is a network with a proxy in front of each node's cluster port. Like TCP, it holds bytes
// back during a partition and delivers them afterwards.
type proxies struct {
	*loopback

	mu        sync.Mutex // guards the fields below
	changed   *sync.Cond // signals a change of cuts
	nodes     []*Node
	listeners []net.Listener
	cuts      map[link]bool
}

// link is one direction between two nodes. A nil node is a dialler that could not be identified.
type link struct{ from, to *Node }

// Proxies returns a network that needs no privileges. A proxy identifies the dialling node through
// /proc; without it, any cut to a node blocks all connections to that node.
func Proxies() Cuttable {
	p := &proxies{loopback: newLoopback(), cuts: map[link]bool{}}
	p.changed = sync.NewCond(&p.mu)
	return p
}

func (p *proxies) String() string { return "proxies" }

func (p *proxies) Attach(n *Node) (Endpoint, error) {
	if runtime.GOOS != "linux" { // see dialler
		return Endpoint{}, errors.New("cutting the links between nodes needs Linux")
	}
	place, err := p.loopback.Attach(n)
	if err != nil {
		return place, err
	}
	listener, err := net.Listen("tcp", net.JoinHostPort(p.host, "0"))
	if err != nil {
		return place, err
	}
	place.Peer = listener.Addr().String()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.nodes = append(p.nodes, n)
	p.listeners = append(p.listeners, listener)
	go p.accept(listener, n, place.listen)
	return place, nil
}

// accept forwards connections to a node, which listens on addr, until the listener is closed.
func (p *proxies) accept(listener net.Listener, to *Node, addr string) {
	for {
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		go p.connect(conn, to, addr)
	}
}

func (p *proxies) SetCut(from, to *Node, cut bool) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.cuts[link{from, to}] = cut
	p.cuts[link{nil, to}] = cut
	p.changed.Broadcast()
	return nil
}

func (p *proxies) Close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, listener := range p.listeners {
		listener.Close()
	}
	clear(p.cuts)
	p.changed.Broadcast()
}

// connect relays one connection until both of its directions have ended.
func (p *proxies) connect(in net.Conn, to *Node, addr string) {
	defer in.Close()
	out, err := net.Dial("tcp", addr)
	if err != nil {
		return
	}
	defer out.Close()
	from := p.dialler(in)
	var both sync.WaitGroup
	both.Go(func() { p.relay(in, out, link{from, to}) })
	p.relay(out, in, link{to, from})
	both.Wait()
}

// relay copies one direction of a connection, including its EOF.
func (p *proxies) relay(src, dst net.Conn, way link) {
	defer dst.(*net.TCPConn).CloseWrite()
	buf := make([]byte, 32<<10)
	for {
		n, err := src.Read(buf)
		p.mu.Lock()
		for p.cuts[way] {
			p.changed.Wait()
		}
		p.mu.Unlock()
		if _, werr := dst.Write(buf[:n]); err != nil || werr != nil {
			return
		}
	}
}

// dialler returns the node whose process owns the other end of conn, or nil.
func (p *proxies) dialler(conn net.Conn) *Node {
	p.mu.Lock()
	nodes := slices.Clone(p.nodes)
	p.mu.Unlock()
	socket := socketOf(conn.RemoteAddr(), conn.LocalAddr())
	for _, n := range nodes {
		if !n.Running() {
			continue
		}
		files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", n.Process().Pid()))
		for _, file := range files {
			if target, err := os.Readlink(file); err == nil && target == socket {
				return n
			}
		}
	}
	return nil
}

// socketOf returns a socket's name in /proc, or "".
func socketOf(local, remote net.Addr) string {
	hasPort := func(field string, addr net.Addr) bool {
		return strings.HasSuffix(field, fmt.Sprintf(":%04X", addr.(*net.TCPAddr).Port))
	}

	// Fields 1 and 2 are the local and remote addresses, and field 9 is the inode.
	table, _ := os.ReadFile("/proc/net/tcp")
	for line := range strings.Lines(string(table)) {
		if f := strings.Fields(line); len(f) > 9 && hasPort(f[1], local) && hasPort(f[2], remote) {
			return "socket:[" + f[9] + "]"
		}
	}
	return ""
}
