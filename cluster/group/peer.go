package group

import (
	"slices"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/env"
)

// This file carries messages between nodes. All that a node has for one peer, from any group, is
// collected in one frame while the node's mutex is held, and sent when the mutex is released. Each
// frame also carries the sender's wall clock, so that nodes know how far their clocks differ.

// frameBytes is the size beyond which a frame takes no further item.
const frameBytes = 1 << 20

// peer is another member.
type peer struct {
	name     string
	frame    []byte      // being built; empty while the mutex is free
	item     item        // scratch space
	forwards []*proposal // the forwarded proposals in frame
	posted   bool        // the transport has a frame that unlock must flush

	heard bool
	clock reading // from its last frame; valid if heard is set
}

// reading is another node's wall clock, as a frame carried it.
type reading struct {
	wall    env.Wall
	arrived env.Instant
}

// skew returns how far this node's wall clock is ahead of the clock that was read. The time since
// the reading is measured on the monotonic clock, because this node's wall clock may have jumped
// meanwhile.
func (r reading) skew(e *env.Env) time.Duration {
	elapsed := e.Now().Sub(r.arrived)
	return time.Duration(e.Wall()-r.wall) - elapsed
}

// send adds an item to the frame for a member.
func (n *Node) send(member string, it item) {
	if m := it.Message; m.GetType() == pb.MsgVoteResp && !m.GetReject() {
		n.emit(Event{
			Kind: Voted, Group: it.Group, Term: m.GetTerm(), Voter: m.GetFrom(), Candidate: m.GetTo(),
		})
	}
	p := n.peer(member)
	if len(p.frame)+len(it.Data)+sizeOf(it.Message.GetEntries()...) > n.env.Limit(frameBytes) {
		n.post(p)
	}
	n.beginFrame(p)
	p.item = it
	p.frame = wire.Append(p.frame, &p.item)
	p.item = item{}
}

func (n *Node) beginFrame(p *peer) {
	if len(p.frame) == 0 {
		p.frame = wire.Append(p.frame, &frame{Wall: n.env.Wall()})
	}
}

// greetPeers sends every member a frame twice a second, even if it is empty. Two followers
// otherwise exchange no messages. But their connection must be up before an election needs it, and
// each may need to know the other's clock.
func (n *Node) greetPeers() {
	if n.ticks%followerTicks != 1 {
		return
	}
	for _, member := range n.members {
		if member != n.o.Self {
			n.beginFrame(n.peer(member))
		}
	}
}

// post passes the peer's frame to the transport, which may lose it. Raft resends what it needs.
func (n *Node) post(p *peer) {
	if len(p.frame) == 0 {
		return
	}
	if len(p.forwards) > 0 {
		breaks := n.o.Calls.Breaks(p.name)
		for _, f := range p.forwards {
			f.breaks = breaks
		}
	}
	if n.o.Calls.Post(p.name, wire.OpGroupFrame, p.frame) {
		p.posted = true
		n.forwarded = append(n.forwarded, p.forwards...)
	} else {
		n.parked = append(n.parked, p.forwards...)
	}
	clear(p.forwards)
	p.frame, p.forwards = p.frame[:0], p.forwards[:0]
	if cap(p.frame) > maxReused {
		p.frame = nil
	}
}

// receive handles a frame.
func (n *Node) receive(r *rpc.Request) (wire.Message, error) {
	f := frame{Items: make([]item, 0, Count/2)} // a peer's heartbeats, or their responses
	if err := r.Decode(&f); err != nil {
		return nil, err
	}
	n.mu.Lock()
	defer n.unlock()
	if n.groups == nil || n.closed {
		return nil, nil
	}
	p := n.peer(r.Peer)
	p.heard, p.clock = true, reading{f.Wall, n.env.Now()}
	for i := range f.Items {
		it := &f.Items[i]
		g := n.groups[it.Group]
		switch it.Kind {
		case itemRaft:
			if g.replica != nil {
				g.replica.receive(r.Peer, it)
			}
		case itemAnnounce:
			g.noteLeader(r.Peer, it.Lineage, it.Term)
		case itemForward:
			n.submit(&proposal{
				g: g, entry: slices.Clone(it.Data), origin: r.Peer, number: it.Number,
				deadline: n.env.Now().Add(electionTimeout), // well before the origin gives up
			})
		case itemResult:
			n.answered(r.Peer, it)
		}
	}
	return nil, nil
}

// Skew returns how far this node's wall clock is ahead of a member's, judging by the member's last
// frame. The result is too high by that frame's latency, so a time that is converted with it is
// late, and never early. It reports false if no frame has arrived since Start.
func (n *Node) Skew(member string) (time.Duration, bool) {
	if member == n.o.Self {
		return 0, true
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	p := n.peer(member)
	if !p.heard {
		return 0, false
	}
	return p.clock.skew(n.env), true
}

// LeaderSkew is like [Node.Skew] for the member that led a group in the given term. It judges by
// the last frame that the member sent as that leader, because the member may have restarted with a
// different clock since. It reports false unless the term is that of the latest leader that this
// node has heard from, or has been itself.
func (n *Node) LeaderSkew(group int, term uint64) (time.Duration, bool) {
	if leader := n.Leader(group); leader.Term == term && leader.Member == n.o.Self {
		return 0, true
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	r := n.groups[group].replica
	if r == nil || r.clockTerm != term {
		return 0, false
	}
	return r.clock.skew(n.env), true
}
