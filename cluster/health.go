package cluster

import (
	"errors"
	"slices"

	"narad/engine"
	"narad/engine/private"
	"narad/env/vfs"
	"narad/internal/metastore"
)

// This file decides whether a node is ready, so that /readyz and "narad cluster status" agree.
// /readyz also checks [Node.CopiesCurrent]. The status command does not, because it reports on the
// copies of each group separately.

var (
	// The cause names files, so it goes to the log only.
	errIngressFailed = errors.New("the ingress WAL has failed; produces fail until the server is restarted")
	errFull          = private.WithText("the disk is nearly full; produces fail until space is freed", engine.ErrDiskFull)
	errNoHeartbeat   = errors.New("the leader has not acknowledged a heartbeat from this node")
)

// Ready returns nil if a load balancer should send requests to this node, or else the reason. It
// does not block.
//
// A node with a full disk is unready only while a peer can take its traffic. Otherwise clients
// could not send the consumes, acks and deletes that free space.
func (n *Node) Ready() error {
	if err := n.fault(); err != nil {
		return err
	}
	if n.diskFull() && n.peerHasRoom.Load() {
		return errFull
	}
	return n.takesProduces()
}

// fault returns a reason to be unready other than a full disk or a decommission in progress.
func (n *Node) fault() error {
	switch {
	case n.stopping.Load():
		return engine.ErrClosed
	case n.Stalled():
		return engine.ErrDiskStalled
	case n.latched():
		return vfs.ErrLatched
	case n.Engine.Ingress().Failed != nil:
		return errIngressFailed
	}
	if n.opts.Check != nil {
		if err := n.opts.Check(); err != nil {
			return err
		}
	}
	if n.store == nil {
		return nil
	}
	if isRemoved(n.State(), n.ID(), n.Volume()) {
		return metastore.ErrMemberRemoved
	}
	switch err := n.store.Ready(); {
	case vfs.IsNoSpace(err) && n.diskFull(): // Ready decides what a full disk means
	case err != nil:
		return err
	case !n.MembershipValid():
		return errNoHeartbeat
	}
	return nil
}

func (n *Node) diskFull() bool { return n.Engine.Ingress().Full }

// latched reports whether a directory sync has failed; see [vfs.Latch].
func (n *Node) latched() bool { return errors.Is(n.Engine.Ingress().Failed, vfs.ErrLatched) }

// Degraded returns codes for the conditions that need an operator but may leave the node ready. It
// does not block.
func (n *Node) Degraded() (codes []string) {
	if n.opts.Degraded != nil {
		codes = n.opts.Degraded()
	}
	if n.diskFull() {
		codes = append(codes, "disk_full")
	}
	if len(n.Engine.UnreadableFiles()) > 0 {
		codes = append(codes, "reads_failing")
	}
	if len(n.Engine.SpillLogs()) > 0 {
		codes = append(codes, "messages_parked")
	}
	return codes
}

// pollPeerSpace updates peerHasRoom in the background, because Ready must not block.
func (n *Node) pollPeerSpace() {
	hasRoom := func(s Status) bool { return s.NotReady == "" && !s.DiskFull }
	n.peerHasRoom.Store(n.diskFull() && n.anyPeer(hasRoom))
}

// anyPeer reports whether the status of some live peer satisfies ok.
func (n *Node) anyPeer(ok func(Status) bool) bool {
	return slices.ContainsFunc(n.livePeers(), func(id string) bool {
		s, err := n.StatusOf(id)
		return err == nil && ok(s)
	})
}
