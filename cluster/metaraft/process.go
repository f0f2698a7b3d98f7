package metaraft

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"syscall"
	"time"

	hraft "github.com/hashicorp/raft"
)

// One process at a time holds a volume. This file tells its restart from a copy of it (V7).

const (
	// probeTimeout bounds a liveness probe, which runs while a peer waits for its handshake.
	probeTimeout = handshakeTimeout / 2
	// silenceTimeout is how long a silent process keeps its volume: as long as it takes to mark a
	// member dead.
	silenceTimeout = 30 * time.Second
)

// process is one run of a peer on its volume.
type process struct {
	id             hraft.ServerID
	instance, addr string
	dirBirth       int64
	// predecessor identifies the process that appeared to have exited when this one started.
	// outlived identifies the process that this one has proved to be a copy. A cloned VM that takes
	// over the IP address resets connections just as a reboot does, so only the original's return
	// exposes it.
	predecessor, outlived string

	ctx    context.Context // cancelled when the process is superseded
	retire context.CancelFunc
	// probe holds an idle connection, or nil. It still reaches the process after a copy has taken
	// over its DNS name or proxy.
	probe       chan *stream
	silentSince atomic.Pointer[time.Time] // nil if it responded to the last probe
}

// sent reports whether a handshake comes from p.
func (p *process) sent(hs handshake) bool {
	return hs.From == p.id && hs.Instance == p.instance && hs.Addr == p.addr
}

// register makes the sender of a handshake the holder of its volume, unless another process is.
func (s *Store) register(hs handshake) (*process, *rejection) {
	for {
		known := s.contacts.get(hs.From).process
		if known != nil && known.sent(hs) {
			if len(known.probe) > 0 {
				go s.probe(known) // whatever made it reconnect may have broken the probe connection
			}
			return known, nil
		}
		next := &process{
			id: hs.From, instance: hs.Instance, addr: hs.Addr, dirBirth: hs.DirBirth,
			outlived: hs.Outlived, probe: newPool(1),
		}
		if r := s.maySucceed(known, next); r != nil {
			return nil, r
		}
		// maySucceed blocks without the lock, so another handshake may have got in first. The next
		// iteration finds out.
		s.contacts.update(hs.From, func(c *contact) {
			if c.process == known {
				c.retire()
				next.ctx, next.retire = context.WithCancel(s.ctx)
				c.addr, c.process = hs.Addr, next
			}
		})
	}
}

// maySucceed decides whether next is a restart of known, which may be nil, or a copy (V7).
func (s *Store) maySucceed(known, next *process) *rejection {
	if known == nil {
		return nil
	}

	// Two processes that ran at the same time cannot be restarts of each other; see
	// process.predecessor.
	reason := copyReason(known.id, known.addr)
	switch {
	case known.outlived == next.instance:
		return &rejection{Reason: reason, Fence: true}
	case next.outlived == known.instance:
		return nil
	case known.predecessor == next.instance: // the handshake may just have been delayed
		return &rejection{Reason: reason, Successor: known.instance}
	}

	m, _ := s.State().Member(nodeOf(known.id))
	copied := known.dirBirth != next.dirBirth && known.dirBirth != 0 && next.dirBirth != 0
	result := s.probe(known)
	since := known.silentSince.Load()
	switch {
	case result == running:
		return &rejection{Reason: reason, Fence: true}
	case m.Dead: // the cluster has given up on the known process
	case result == reset && copied: // a reboot would have kept the directory
		return &rejection{Reason: reason, Fence: true}
	case result != silent:
		next.predecessor = known.instance
	case since == nil || time.Since(*since) < silenceTimeout:
		return &rejection{Wait: true, Reason: fmt.Sprintf(
			"this volume's previous process at %s is silent, but may still be running", known.addr)}
	}
	return nil
}

// liveness is the result of a probe.
type liveness int

const (
	running liveness = iota
	exited           // its connection was closed or refused, or another process responded
	reset            // its machine rebooted, or another one has its IP address
	silent           // the probe timed out: it may be paused or partitioned
)

// responds reports whether the process holding a server's volume responds to a probe.
func (s *Store) responds(id hraft.ServerID) bool {
	p := s.contacts.get(id).process
	return p != nil && s.probe(p) == running
}

// probe finds out whether a process is still running, within probeTimeout. It tries the idle
// connection first, if there is one, and then a new one.
func (s *Store) probe(p *process) liveness {
	deadline := time.Now().Add(probeTimeout)
	ctx, cancel := context.WithDeadline(p.ctx, deadline)
	defer cancel()
	var c *stream
	select {
	case c = <-p.probe:
		defer func() { p.probe <- c }()
	case <-ctx.Done():
		return silent
	}

	result := silent
	fresh := false // this iteration dialled, so it is the last
	for !fresh && time.Now().Before(deadline) {
		fresh = c == nil
		if fresh {
			if conn, err := s.config.Dial(p.addr, time.Until(deadline)); err == nil {
				c = newStream(p.ctx, conn)
			}
		}
		if c != nil {
			var pong handshake
			switch err := c.exchange(ctx, handshake{Use: useProbe}, &pong); {
			case err == nil && p.sent(pong):
				p.silentSince.Store(nil)
				return running
			case errors.Is(err, syscall.ECONNRESET) && !fresh:
				result = reset
			}
			c.Close()
			c = nil
		}
		if result == silent && time.Now().Before(deadline) {
			result = exited // it failed without timing out
		}
	}
	p.silentSince.CompareAndSwap(nil, &deadline)
	return result
}

// retireReplaced closes all connections to a node's other volumes when its member record changes
// to a new one.
func (s *Store) retireReplaced() {
	s.contacts.mu.Lock()
	defer s.contacts.mu.Unlock()
	before := s.contacts.checked
	now := s.State()
	s.contacts.checked = now
	for id, c := range s.contacts.all {
		node, volume := splitID(id)
		was, _ := before.Member(node)
		m, _ := now.Member(node)
		if m.Volume != was.Volume && m.Volume != volume {
			c.retire()
			s.contacts.all[id] = c
		}
	}
}
