package metaraft

import (
	"errors"
	"fmt"
	"io"
	"net"

	hraft "github.com/hashicorp/raft"

	"narad/internal/metastore"
)

// Every connection between nodes, whether for Raft or for calls, begins with a handshake that names
// the cluster, the node, the volume and the process. checkHandshake checks all of them (V6 to V8),
// and the history of the log (V10).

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
