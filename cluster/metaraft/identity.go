package metaraft

import (
	"cmp"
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
// the cluster, the node, the volume and the process. checkHandshake checks all of them (V6 to V8),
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
// it is a copy of a running one. The verdict is durable, and only [MarkRestored] or [Recover] lifts
// it.
var ErrFenced = errors.New("this data directory is fenced")

func fencedError(reason string) error {
	return fmt.Errorf(
		"%w: %s; its messages are kept, and `narad salvage DIR --all` gets them back; "+
			`see "A fenced volume" in docs/operations/recovery.md`,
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

// introduction returns the identity fields of this server's handshake.
func (s *Store) introduction(all configuration, state *metastore.State) handshake {
	hs := handshake{
		From: s.volume.id(), Addr: s.config.Addr, Cluster: all.cluster(),
		Instance: s.processID, DirBirth: s.dirBirth, Level: s.config.level,
	}
	hs.Outlived, _ = s.outlived.Load().(string)
	if m, _ := state.Member(s.volume.Node); m.Volume == s.volume.Name {
		hs.MemberAt = state.Sequence()
	}
	return hs
}

// checkHandshake checks the identity of a connection's other end. On success it ties the connection
// to that process, so that it is closed if the process is superseded.
func (in *instance) checkHandshake(c *stream) *rejection {
	hs := c.peer
	state := in.store.State()
	cluster := in.configuration().cluster()
	if hs.From == "" || hs.Instance == in.store.processID {
		return nil // a probe, or this process under another of its addresses
	}
	if r := in.checkFork(hs); r != nil {
		return r
	}

	node, volume := splitID(hs.From)
	m, _ := state.Member(node)
	otherCluster := hs.Cluster != "" && cluster != "" && hs.Cluster != cluster
	// The volume was the node's member at one version, and is not at a later one (V8).
	replaced := hs.MemberAt > 0 && hs.MemberAt < state.Sequence() && m.Volume != volume
	switch {
	case otherCluster:
		if recoveredFrom(cluster, hs.Cluster) && !hs.HasLeader { // spare a cluster that still works
			return &rejection{Fence: true, Reason: "its cluster was recovered without it; " +
				"run `narad cluster restored` to rejoin"}
		}
		return &rejection{Reason: fmt.Sprintf(
			"%s and %s belong to different clusters", node, nodeOf(in.id))}
	case replaced:
		// Both replicas are prefixes of one history, so this needs no leader and no tombstone.
		return &rejection{Fence: true, Reason: fmt.Sprintf(
			"volume %s of node %s was replaced by volume %s", volume, node, m.Volume)}
	case hs.From == in.id:
		return &rejection{Reason: copyReason(in.id, hs.Addr)}
	}

	p, r := in.store.register(hs)
	if r == nil {
		c.closeWith(p.ctx)
		in.noteHistory(hs)
		if sightings := in.config.Sightings; sightings != nil {
			sightings.Saw(hs.Addr, node, c.RemoteAddr())
			sightings.Hear(hs.Sightings)
		}
	}
	return r
}

func copyReason(id hraft.ServerID, addr string) string {
	return fmt.Sprintf("node %s already runs at %s with a copy of this data directory",
		nodeOf(id), addr)
}

// checkResponse is checkHandshake for the dialling end, which may itself have been rejected.
func (in *instance) checkResponse(c *stream) error {
	if c.peer.isUnsupported() {
		return in.refuseUnsupported(c.peer)
	}
	if r := c.peer.Rejection; r != nil {
		if fork := in.checkFork(c.peer); fork != nil {
			return fork
		}
		switch {
		case r.Fence:
			in.store.fenced.fail(r)
		case r.Successor != "":
			in.store.outlived.Store(r.Successor)
		case c.peer.HasLeader:
			r.rival = nodeOf(c.peer.From)
		}
		return r
	}
	if r := in.checkHandshake(c); r != nil {
		return r
	}
	return nil
}

// reject responds to a handshake with a rejection.
func (in *instance) reject(c *stream, r *rejection) error {
	hs := in.handshake("", "")
	hs.Rejection = r
	return errors.Join(r, c.send(hs))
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
	hello := s.introduction(found.servers, found.replica.state)
	hello.History = found.history()
	addresses := knownAddresses(s.config, found.servers, found.replica.state, s.config.Addr)

	began := time.Now()
	for {
		retryFor, unsupported := s.askPeers(hello, addresses)
		if reason := s.fenced.why(); reason != nil {
			return s.fence(reason.Error())
		}
		if unsupported != nil && ranUnsupported(found.replica.state, s.config.NodeID) {
			return fmt.Errorf("%w; until then, this node can run its former release", unsupported)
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

// askPeers is one round of checkFenced. It returns how long a pending verdict is worth waiting for,
// and an error if a peer runs an unsupported release.
func (s *Store) askPeers(hello handshake, addresses []string) (wait time.Duration, unsupported error) {
	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	waits, errs := make([]time.Duration, len(addresses)), make([]error, len(addresses))
	var calls sync.WaitGroup
	for i, addr := range addresses {
		calls.Go(func() { waits[i], errs[i] = s.askPeer(ctx, hello, addr) })
	}
	calls.Wait()
	return slices.Max(waits), cmp.Or(errs...)
}

// askPeer is askPeers for one address. It fails s.fenced if the peer fences this volume.
func (s *Store) askPeer(
	ctx context.Context, hello handshake, addr string,
) (wait time.Duration, unsupported error) {
	c, err := connect(ctx, s.config, addr, hello)
	if dns, ok := errors.AsType[*net.DNSError](err); ok && dns.IsTimeout {
		return lookupWait, nil
	}
	switch {
	case err != nil:
	case c.peer.From == hello.From: // not this process, which is not accepting connections yet
		s.fenced.fail(errors.New(copyReason(hello.From, addr)))
	case c.peer.Rejection != nil && c.peer.Rejection.Fence:
		s.fenced.fail(c.peer.Rejection)
	case c.peer.isUnsupported():
		return 0, unsupportedPeerError(c.peer)
	case c.peer.Rejection != nil && c.peer.Rejection.Wait:
		s.config.Logger.Warn("metastore: delaying startup", "reason", c.peer.Rejection.Reason)
		return 2 * silenceTimeout, nil
	}
	return 0, nil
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

// VerifySession checks that an authenticated RPC connection leads to the named node's current
// volume in this cluster. Both ends must call it before using conn, and it may block until conn's
// deadline. addr is the dialled address, or "" at the accepting end.
//
// The store closes conn if the peer is later superseded. The caller must close it through the
// returned Closer. VerifySession keeps working while Raft is down after a disk failure, and is safe
// for concurrent use.
func (s *Store) VerifySession(conn net.Conn, node, addr string) (_ io.Closer, err error) {
	in := s.current()
	c := newStream(s.ctx, conn)
	if addr != "" {
		err = in.verifyDialled(c, node)
	} else {
		err = in.verifyAccepted(c, node)
	}
	if err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

func (in *instance) verifyDialled(c *stream, node string) error {
	if err := c.exchange(in.store.ctx, in.handshake("", ""), &c.peer); err != nil {
		return err
	}
	if err := in.checkResponse(c); err != nil {
		return err
	}
	return in.checkCurrent(c.peer, node)
}

func (in *instance) verifyAccepted(c *stream, node string) error {
	if err := c.receive(&c.peer); err != nil {
		return err
	}
	if r := in.checkHandshake(c); r != nil {
		return in.reject(c, r)
	}
	if err := in.checkCurrent(c.peer, node); err != nil {
		return in.reject(c, &rejection{Reason: err.Error()})
	}
	return c.send(in.handshake("", ""))
}

// checkCurrent returns nil if a peer that has passed checkHandshake may act as the node. Calls are
// addressed by node name, so unlike Raft they must exclude volumes that are still waiting to join.
func (in *instance) checkCurrent(hs handshake, node string) error {
	state := in.store.State()
	all := in.configuration()
	m, isMember := state.Member(node)
	server, inConfig := all.ofNode(node)
	if hs.Cluster == "" || all.cluster() == "" {
		return errors.New("one of the nodes has not joined a cluster yet")
	}

	sender, volume := splitID(hs.From)
	isCurrent := server.ID == hs.From || m.Volume == volume
	// A replica that is behind cannot tell, and must not lock a new member out.
	isBehind := (!isMember && !inConfig) || hs.MemberAt > state.Sequence()
	if sender == node && (isCurrent || isBehind) {
		return nil
	}
	return fmt.Errorf("%s is not the current volume of node %s", hs.From, node)
}
