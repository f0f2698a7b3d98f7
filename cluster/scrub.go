package cluster

import (
	"slices"
	"time"

	"narad/cluster/group"
	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/engine/dispatch"
	"narad/engine/private"
)

// A scrub reads a node's files in the background to find damage. Each engine scrubs its own disk,
// and only reports what it finds. This file starts scrub passes on request, and has damaged
// replicas repaired. A replica accepts no entries during its repair, so a repair at the wrong time
// could stop the group. It therefore begins only after two steps:
//
//  1. The other replicas read their copies of the partition. They must be able to supply what is
//     lost. Otherwise the repair would never end, and would take a replica out of service that can
//     still serve most of its messages.
//  2. The group's leader grants a turn, which is the permission to begin. It does so for one member
//     at a time, and only while all replicas are current.
//
// Until then, the damaged replica goes on as if nothing had been found.

// The types of [Status.Scrub].
type (
	ScrubStatus  = private.ScrubStatus
	ScrubPass    = private.ScrubPass
	ScrubFinding = private.ScrubFinding
)

// ScrubStart is a member's response to [Node.Scrub].
type ScrubStart struct {
	Node  string `json:"node"`
	Pass  int64  `json:"pass,omitempty"` // the number of the pass that is running
	Error string `json:"error,omitempty"`
}

// Scrub has every member begin a pass, unless it is in one. It takes at most two seconds.
func (n *Node) Scrub() []ScrubStart {
	if n.SingleNode() {
		return []ScrubStart{{Node: n.ID(), Pass: n.Engine.Scrubber().Begin()}}
	}
	members := n.Members()
	starts := make([]ScrubStart, len(members))
	asking := n.env.NewGroup()
	for i, m := range members {
		asking.Go("scrub on "+m.ID, func() {
			reply, err := n.askScrub(m.ID, scrubRequest{Begin: true})
			starts[i] = ScrubStart{Node: m.ID, Pass: reply.Pass}
			if err != nil {
				starts[i].Error = err.Error()
			}
		})
	}
	asking.Wait()
	return starts
}

// scrubRequest is the body of [wire.OpScrub]. It asks for one of three things.
type scrubRequest struct {
	Begin bool `json:",omitempty"`
	// Verdict asks whether the member's copy of this partition is intact. The answer must come from
	// a read within the last MaxAge.
	Verdict *dispatch.Address `json:",omitempty"`
	MaxAge  time.Duration     `json:",omitempty"`
	// Turn asks the leader of the group with this number for a turn; see [group.Node.GrantTurn].
	Turn int `json:",omitempty"`
}

type scrubReply struct {
	Pass    int64                `json:",omitempty"`
	Verdict private.ScrubVerdict `json:",omitzero"`
	Granted bool                 `json:",omitempty"`
}

func (n *Node) askScrub(member string, request scrubRequest) (reply scrubReply, err error) {
	if member == n.ID() {
		return n.answerScrub(member, request), nil
	}
	call := rpc.Call{
		Peer: member, Op: wire.OpScrub, Body: &wire.Report{Value: &request}, Budget: reportWait,
	}
	err = n.calls.Call(call, &wire.Report{Value: &reply})
	return reply, err
}

func (n *Node) serveScrub(r *rpc.Request) (wire.Message, error) {
	var request scrubRequest
	if err := r.Decode(&wire.Report{Value: &request}); err != nil {
		return nil, err
	}
	return &wire.Report{Value: new(n.answerScrub(r.Peer, request))}, nil
}

func (n *Node) answerScrub(asker string, request scrubRequest) (reply scrubReply) {
	switch {
	case request.Begin:
		reply.Pass = n.Engine.Scrubber().Begin()
	case request.Verdict != nil:
		reply.Verdict = n.Engine.Scrubber().Verdict(*request.Verdict, request.MaxAge)
	case request.Turn >= 1 && request.Turn <= group.Count:
		reply.Granted = n.groups.raft.GrantTurn(request.Turn-1, asker)
	}
	return reply
}

// repair lists the damaged partitions of one group that the other replicas are able to repair.
type repair struct {
	suspects []dispatch.Address
	source   string // a member that can serve a whole fill, if there is one
}

// repairSuspects starts the repair of the replicas in which the scrub has found damage, as far as
// that is safe now. If the scrub has found none, it calls no peer.
func (n *Node) repairSuspects() {
	scrubber := n.Engine.Scrubber()
	var repairs [group.Count]repair
	silent := map[string]bool{}
	for _, s := range scrubber.Suspects() {
		if n.stopping.Load() {
			return
		}
		others := n.otherVerdicts(s.Group, s.At, s.Age, silent)
		if others == nil {
			continue
		}
		// A fill reads all the group's partitions from its source. If the source had damage in any
		// of them, it would notice that and stop for its own repair. So the source must have none.
		// A mend needs less: it takes only the lost records, from any replica that can read them.
		r := &repairs[s.Group-1]
		source := slices.IndexFunc(others, func(o memberVerdict) bool { return o.OnlyIntact })
		if source >= 0 {
			r.source = others[source].member
		}
		mendable := canMend(s.Lost, others)
		if source >= 0 || mendable {
			r.suspects = append(r.suspects, s.At)
		}
		hasIntact := slices.ContainsFunc(others, func(o memberVerdict) bool { return o.Intact })
		scrubber.NoteSources(s.At, hasIntact || mendable)
	}

	for i, r := range repairs {
		leader, deadline := n.groups.raft.Leader(i), n.env.Now().Add(group.TurnValid)
		if len(r.suspects) == 0 || !leader.Live {
			continue
		}
		if reply, _ := n.askScrub(leader.Member, scrubRequest{Turn: i + 1}); reply.Granted {
			n.groups.raft.PreferSource(i, r.source)
			for _, at := range r.suspects {
				scrubber.Repair(at, deadline)
			}
		}
	}
}

type memberVerdict struct {
	member string
	private.ScrubVerdict
}

// canMend reports whether each range of lost offsets can be read from one of the other copies.
func canMend(lost []private.LostOffsets, others []memberVerdict) bool {
	for _, l := range lost {
		if !slices.ContainsFunc(others, func(o memberVerdict) bool { return o.CanRead(l) }) {
			return false
		}
	}
	return len(lost) > 0
}

// otherVerdicts asks a group's other members about their copies of a partition. It returns nil
// unless all have a verdict. It adds those that do not respond to silent, and does not ask them
// again.
func (n *Node) otherVerdicts(
	number int, at dispatch.Address, maxAge time.Duration, silent map[string]bool,
) (others []memberVerdict) {
	known := true
	for _, seat := range n.State().Group(number).Seats {
		if silent[seat.Member] {
			return nil
		}
		if seat.Member == n.ID() {
			continue
		}
		reply, err := n.askScrub(seat.Member, scrubRequest{Verdict: &at, MaxAge: maxAge})
		silent[seat.Member], known = err != nil, known && reply.Verdict.Known
		others = append(others, memberVerdict{seat.Member, reply.Verdict})
	}
	if !known {
		return nil
	}
	return others
}
