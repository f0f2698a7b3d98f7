package cluster

import (
	"sync/atomic"
	"time"

	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/env"
	"narad/internal/metastore"
)

// This file is the member's side of membership; controller.go is the leader's. Each acknowledged
// heartbeat renews the member's membership lease. While that lease lasts, the member knows that it
// is not marked dead, and so that no delete or purge has completed without it (C1, C2).

// Membership timing (AVL-09). The gap between membershipLease and DeadAfter allows for clock drift.
const (
	DeadAfter = 30 * time.Second // silence after which the leader marks a member dead

	membershipLease = 25 * time.Second
	heartbeatEvery  = 5 * time.Second
	heartbeatRetry  = 250 * time.Millisecond
	heartbeatWait   = 3 * time.Second // response timeout
)

// heartbeater sends this node's heartbeats to the leader.
type heartbeater struct {
	node         *Node
	store        *localStore
	loop         *env.Loop
	removalCheck *env.Loop                   // polls other members while the leader is not responding
	failing      atomic.Bool                 // the last heartbeat failed
	confirmed    atomic.Pointer[env.Instant] // see Node.Confirmed
	failures     atomic.Int64                // since the last confirmed heartbeat
}

func newHeartbeater(n *Node, store *localStore) *heartbeater {
	return &heartbeater{node: n, store: store, loop: n.env.NewLoop(), removalCheck: n.env.NewLoop()}
}

func (h *heartbeater) start() {
	h.loop.Start("heartbeat", h.beat)
	h.removalCheck.Every("lookout", removalCheckEvery, func() {
		if h.failing.Load() {
			_ = h.store.copyState() // fails unless this node was removed
		}
	})
}

func (h *heartbeater) stop() {
	h.loop.Stop()
	h.removalCheck.Stop()
}

// beat sends a heartbeat and returns when the next is due. The membership lease is renewed only
// once the engine has applied the version in the response (C2).
func (h *heartbeater) beat() env.Instant {
	n := h.node
	// The lease counts from the sending. The leader's timeout counts from the arrival, which is
	// later, so the lease always expires first.
	sent := n.env.Now()
	version, err := h.send()
	h.failing.Store(err != nil)
	if err != nil || !n.Engine.AwaitApplied(version, n.env.Now().Add(time.Second)) {
		h.failures.Add(1)
		return n.env.Now().Add(heartbeatRetry)
	}
	n.env.Point("cluster: heartbeat acknowledged, lease not renewed")
	h.confirmed.Store(&sent)
	h.failures.Store(0)
	return sent.Add(heartbeatEvery)
}

// send delivers a heartbeat to the leader, which may be this node.
func (h *heartbeater) send() (version uint64, err error) {
	n := h.node
	beat := wire.Heartbeat{
		Volume: n.Volume(), APIAddr: n.opts.APIAddr,
		Level: metastore.Level, Followed: n.Engine.AppliedVersion(),
	}
	leader, _ := n.store.Leader()
	switch leader {
	case "":
		return 0, metastore.ErrNoLeader
	case n.ID():
		return n.controller.onHeartbeat(n.ID(), beat)
	}
	var reply wire.Version
	call := rpc.Call{Peer: leader, Op: wire.OpHeartbeat, Body: &beat, Budget: heartbeatWait}
	err = n.calls.Call(call, &reply)
	return reply.Sequence, err
}

// Confirmed returns when the node sent its latest acknowledged heartbeat. The node has applied all
// changes made before that time, and no leader will mark it dead within [DeadAfter] of it. ok is
// false until the first acknowledgement after startup.
func (n *Node) Confirmed() (at env.Instant, ok bool) {
	if n.SingleNode() {
		return n.env.Now(), true
	}
	if sent := n.heartbeater.confirmed.Load(); sent != nil {
		return *sent, true
	}
	return 0, false
}

// MembershipValid reports whether the node holds an unexpired membership lease, and so knows that
// it is not marked dead. While it does, no delete or purge completes before this node has applied
// it.
func (n *Node) MembershipValid() bool {
	at, ok := n.Confirmed()
	return ok && n.env.Now() < at.Add(membershipLease)
}
