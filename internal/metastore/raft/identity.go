package raft

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	hraft "github.com/hashicorp/raft"

	"narad/internal/metastore"
)

// Every connection between nodes, whether for Raft or for calls, begins with a handshake that names
// the cluster, the node, the volume and the process. instance.vet checks all of them (V6 to V8),
// and the history of the log (V10).

const (
	// probeTimeout bounds a liveness probe, which runs while a peer waits for its handshake.
	probeTimeout = handshakeTimeout / 2
	// silenceTimeout is how long a silent process keeps its volume: as long as it takes to mark a
	// member dead.
	silenceTimeout = 30 * time.Second
	// lookupWait is how long startup waits for DNS: three name servers at the usual 5 s each.
	lookupWait = 15 * time.Second
)

// ErrFenced means that the data directory must not serve again: another volume has replaced it, or
// it is a copy of a running one. The verdict is durable, and only [Restored] or [Recover] lifts it.
var ErrFenced = errors.New("this data directory is fenced")

func fencedError(reason string) error {
	return fmt.Errorf("%w: %s; its messages are kept, see \"A fenced volume\" in docs/operations/recovery.md",
		ErrFenced, reason)
}

// rejection is the reason a handshake was rejected. It is sent in the response.
type rejection struct {
	Reason string `json:"reason"`
	Fence  bool   `json:"fence,omitempty"` // the rejected volume must stop permanently
	Wait   bool   `json:"wait,omitempty"`  // undecided: the volume's previous process is silent
	// Successor is the process that was mistaken for a restart of the rejected one.
	Successor string `json:"successor,omitempty"`

	rival string // the node that sent the rejection, if its cluster has a leader
}

func (r *rejection) Error() string { return r.Reason }

// identify returns the identity fields of this server's handshake.
func (s *Store) identify(all configuration, state *metastore.State) handshake {
	g := handshake{
		From: s.volume.id(), Addr: s.config.Addr, Cluster: all.cluster(),
		Instance: s.processID, DirBirth: s.dirBirth,
	}
	g.Outlived, _ = s.outlived.Load().(string)
	if m, _ := state.Member(s.volume.Node); m.Volume == s.volume.Name {
		g.MemberAt = state.Sequence()
	}
	return g
}

// vet checks the identity of a connection's other end. On success it ties the connection to that
// process, so that it is closed if the process is superseded.
func (l *instance) vet(c *stream) *rejection {
	g, state, cluster := c.peer, l.store.State(), l.configuration().cluster()
	if g.From == "" || g.Instance == l.store.processID {
		return nil // a probe, or this process under another of its addresses
	}
	if r := l.checkFork(g); r != nil {
		return r
	}
	node, volume := splitID(g.From)
	switch m, _ := state.Member(node); {
	case g.Cluster != "" && cluster != "" && g.Cluster != cluster:
		if recoveredFrom(cluster, g.Cluster) && !g.HasLeader { // spare a cluster that still works
			return &rejection{Fence: true, Reason: "its cluster was recovered without it; " +
				"run `narad cluster restored` to rejoin"}
		}
		return &rejection{Reason: fmt.Sprintf("%s and %s belong to different clusters", node, nodeOf(l.id))}
	case g.MemberAt > 0 && g.MemberAt < state.Sequence() && m.Volume != volume:
		// Both replicas are prefixes of one history, so this needs no leader and no tombstone.
		return &rejection{Fence: true, Reason: fmt.Sprintf(
			"volume %s of node %s was replaced by volume %s", volume, node, m.Volume)}
	case g.From == l.id:
		return &rejection{Reason: copyReason(l.id, g.Addr)}
	}
	p, r := l.store.register(g)
	if r == nil {
		c.closeWith(p.ctx)
		l.noteLineage(g)
	}
	return r
}

func copyReason(id hraft.ServerID, addr string) string {
	return fmt.Sprintf("node %s already runs at %s with a copy of this data directory", nodeOf(id), addr)
}

// vetResponse is vet for the dialling end, which may itself have been rejected.
func (l *instance) vetResponse(c *stream) error {
	if r := c.peer.Rejection; r != nil {
		if fork := l.checkFork(c.peer); fork != nil {
			return fork
		}
		if r.Fence {
			l.store.fenced.fail(r)
		} else if r.Successor != "" {
			l.store.outlived.Store(r.Successor)
		} else if c.peer.HasLeader {
			r.rival = nodeOf(c.peer.From)
		}
		return r
	}
	if r := l.vet(c); r != nil {
		return r
	}
	return nil
}

// reject responds to a handshake with a rejection.
func (l *instance) reject(c *stream, r *rejection) error {
	g := l.handshake("", "")
	g.Rejection = r
	return errors.Join(r, c.send(g))
}

// fence records the verdict on disk, and returns it as an error.
func (s *Store) fence(reason string) error {
	return errors.Join(fencedError(reason), s.updateVolume(func(v *volume) { v.Fenced = reason }))
}

// stopIfFenced waits for a verdict. It stops the node before recording the verdict, because the
// disk may be stalled.
func (s *Store) stopIfFenced() {
	select {
	case <-s.fenced.ended:
		reason := s.fenced.why().Error()
		s.cancel()
		s.notifyStop(fencedError(reason))
		s.current().fail(s.fence(reason))
	case <-s.closing:
	}
}

// checkFenced asks every known address about this volume before the node serves anything. It
// ignores peers that do not respond, because a node must be able to start without them (AVL-04).
func (s *Store) checkFenced(found *recoveryScan) error {
	if len(found.servers) == 0 {
		return nil
	}
	hello := s.identify(found.servers, found.replica.state)
	hello.Lineage = found.lineage()
	addresses := knownAddresses(s.config, found.servers, found.replica.state, s.config.Addr)
	for began := time.Now(); ; {
		retryFor := s.askPeers(hello, addresses)
		if reason := s.fenced.why(); reason != nil {
			return s.fence(reason.Error())
		}
		if time.Since(began) >= retryFor {
			return nil
		}
		select {
		case <-time.After(probeTimeout / 4):
		case <-s.config.Cancel:
			return context.Canceled
		}
	}
}

// askPeers is one round of checkFenced. It returns how long a pending verdict is worth waiting for.
func (s *Store) askPeers(hello handshake, addresses []string) time.Duration {
	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	waits := make([]time.Duration, len(addresses))
	var calls sync.WaitGroup
	for i, addr := range addresses {
		calls.Go(func() {
			c, err := connect(ctx, s.config, addr, hello)
			switch dns, ok := errors.AsType[*net.DNSError](err); {
			case ok && dns.IsTimeout:
				waits[i] = lookupWait
			case err != nil:
			case c.peer.From == hello.From: // not this process, which is not accepting connections yet
				s.fenced.fail(errors.New(copyReason(hello.From, addr)))
			case c.peer.Rejection == nil:
			case c.peer.Rejection.Fence:
				s.fenced.fail(c.peer.Rejection)
			case c.peer.Rejection.Wait:
				s.config.Logger.Warn("metastore: delaying startup", "reason", c.peer.Rejection.Reason)
				waits[i] = 2 * silenceTimeout
			}
		})
	}
	calls.Wait()
	return slices.Max(waits)
}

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

func (p *process) sent(g handshake) bool {
	return g.From == p.id && g.Instance == p.instance && g.Addr == p.addr
}

// register makes the sender of a handshake the holder of its volume, unless another process is.
func (s *Store) register(g handshake) (*process, *rejection) {
	for {
		known := s.contacts.get(g.From).process
		if known != nil && known.sent(g) {
			if len(known.probe) > 0 {
				go s.probe(known) // whatever made it reconnect may have broken the probe connection
			}
			return known, nil
		}
		next := &process{
			id: g.From, instance: g.Instance, addr: g.Addr, dirBirth: g.DirBirth,
			outlived: g.Outlived, probe: newPool(1),
		}
		if r := s.maySucceed(known, next); r != nil {
			return nil, r
		}
		s.contacts.update(g.From, func(c *contact) {
			if c.process == known {
				c.retire()
				next.ctx, next.retire = context.WithCancel(s.ctx)
				c.addr, c.process = g.Addr, next
			}
		})
	}
}

// maySucceed decides whether next is a restart of known, which may be nil, or a copy (V7).
func (s *Store) maySucceed(known, next *process) *rejection {
	if known == nil {
		return nil
	}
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
	switch result, since := s.probe(known), known.silentSince.Load(); {
	case result == running:
		return &rejection{Reason: reason, Fence: true}
	case m.Dead:
	case result == reset && copied:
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
	for fresh := false; !fresh && time.Now().Before(deadline); {
		if fresh = c == nil; fresh {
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
			result = exited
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
	before, now := s.contacts.checked, s.State()
	s.contacts.checked = now
	for id, c := range s.contacts.all {
		node, volume := splitID(id)
		was, _ := before.Member(node)
		if m, _ := now.Member(node); m.Volume != was.Volume && m.Volume != volume {
			c.retire()
			s.contacts.all[id] = c
		}
	}
}

// VerifySession checks that an authenticated RPC connection leads to the named node's current
// volume in this cluster. Both ends must call it before using conn, and it may block until conn's
// deadline. addr is the dialled address, or "" at the accepting end.
//
// The store closes conn if the peer is later superseded. The caller must close it through the
// returned Closer. VerifySession keeps working while Raft is down after a disk failure, and is safe
// for concurrent use.
func (s *Store) VerifySession(conn net.Conn, node, addr string) (_ io.Closer, err error) {
	l, c := s.current(), newStream(s.ctx, conn)
	if addr != "" {
		err = l.verifyDialled(c, node)
	} else {
		err = l.verifyAccepted(c, node)
	}
	if err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

func (l *instance) verifyDialled(c *stream, node string) error {
	if err := c.exchange(l.store.ctx, l.handshake("", ""), &c.peer); err != nil {
		return err
	}
	if err := l.vetResponse(c); err != nil {
		return err
	}
	return l.checkCurrent(c.peer, node)
}

func (l *instance) verifyAccepted(c *stream, node string) error {
	if err := c.receive(&c.peer); err != nil {
		return err
	}
	if r := l.vet(c); r != nil {
		return l.reject(c, r)
	}
	if err := l.checkCurrent(c.peer, node); err != nil {
		return l.reject(c, &rejection{Reason: err.Error()})
	}
	return c.send(l.handshake("", ""))
}

// checkCurrent returns nil if a vetted peer may act as the node. Calls are addressed by node name,
// so unlike Raft they must exclude volumes that are still waiting to join.
func (l *instance) checkCurrent(g handshake, node string) error {
	state, all := l.store.State(), l.configuration()
	m, isMember := state.Member(node)
	server, inConfig := all.ofNode(node)
	switch sender, volume := splitID(g.From); {
	case g.Cluster == "" || all.cluster() == "":
		return errors.New("one of the nodes has not joined a cluster yet")
	case sender != node:
	case server.ID == g.From, m.Volume == volume:
		return nil
	case !isMember && !inConfig, g.MemberAt > state.Sequence(): // this replica is behind
		return nil
	}
	return fmt.Errorf("%s is not the current volume of node %s", g.From, node)
}
