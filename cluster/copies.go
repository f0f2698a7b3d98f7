package cluster

import (
	"errors"
	"slices"
	"time"
)

// Rolling updates and drains know nothing of replicated topics. They stop one node after another,
// and wait only for readiness and for each process to exit. So both of those wait for the copies.

const (
	// excusesNeeded is how many polls in a row must excuse a node that is behind. One may fall into
	// an election.
	excusesNeeded = 3
	// lingerPoll is how often a node that is due to stop asks whether it is still needed.
	lingerPoll = 500 * time.Millisecond
	// lingerCalm is how long it must not have been. A leader takes a second to miss a follower.
	lingerCalm = 1500 * time.Millisecond
	// lingerUnled replaces that while a group has no leader. One that elects none has no majority
	// to lose.
	lingerUnled = 5 * time.Second
)

var errCatchingUp = errors.New("its copies of replicated partitions are catching up")

// CopiesCurrent returns an error while replicated partitions lack this node's copy, so that
// stopping another node could leave them without a majority. The node serves all requests
// meanwhile. It does not block.
//
// Like a full disk, this makes a node unready only while a peer can take its traffic. Nor does it
// for a group without a leader, which would keep a damaged cluster from ever starting.
func (n *Node) CopiesCurrent() error {
	if n.excuses.Load() < excusesNeeded && slices.ContainsFunc(n.Groups(), isBehind) {
		return errCatchingUp
	}
	return nil
}

func isBehind(g GroupStatus) bool { return g.Behind }

// pollCopies updates excuses in the background. While the node is current it is excused in advance,
// so that the loss of a group's majority does not make all nodes unready until their next poll.
func (n *Node) pollCopies() {
	if n.fault() != nil { // its metadata may not show its seats yet
		n.excuses.Store(0)
		return
	}
	own := n.Groups()
	if !slices.ContainsFunc(own, isBehind) {
		n.excuses.Store(excusesNeeded)
		return
	}
	peers, led := n.surveyGroups()
	isCurrent := func(s peerStatus) bool {
		return s.NotReady == "" && !s.Stopping && !slices.ContainsFunc(s.Groups, isBehind)
	}
	canCatchUp := func(g GroupStatus) bool {
		// Raft does not tell a replica of its removal, and its seat stays until the move is over.
		view := led[g.Group]
		return g.Behind && view.Leader != "" && !slices.Contains(view.Removed, n.ID())
	}
	switch {
	case len(peers) == 0:
	case slices.ContainsFunc(peers, isCurrent) && slices.ContainsFunc(own, canCatchUp):
		n.excuses.Store(0)
	default:
		n.excuses.Store(min(n.excuses.Load()+1, excusesNeeded))
	}
}

type peerStatus struct {
	id string
	*Status
}

// surveyGroups returns the reports of the peers that respond, and by number the groups that have a
// leader, as that describes them.
func (n *Node) surveyGroups() (peers []peerStatus, led map[int]GroupStatus) {
	reports, led := n.liveReports(), map[int]GroupStatus{}
	for _, m := range n.State().Members() {
		s := reports[m.ID]
		if s == nil {
			continue
		}
		if m.ID != n.ID() {
			peers = append(peers, peerStatus{m.ID, s})
		}
		for _, g := range s.Groups {
			if g.Leader == m.ID && g.Term > led[g.Group].Term {
				led[g.Group] = g
			}
		}
	}
	return peers, led
}

// Lingering reports that a node is due to stop, and goes on serving because replicated partitions
// would lose their majority without it. If GaveUp is set, it has waited as long as it may.
type Lingering struct{ GaveUp bool }

// Linger blocks, for about limit at most, while a group would lose its majority without this node.
// Call it before a graceful stop, while the node still serves. Nodes that linger together stop one
// at a time. If all that respond are stopping, the whole cluster is meant to.
func (n *Node) Linger(limit time.Duration) {
	n.lingering.Store(true)
	until, lastNeeded := n.env.Now().Add(limit), n.env.Now()
	staysUp := func(p peerStatus) bool { return !p.Stopping }
	reported := false
	for ; seatsOf(n.State(), n.ID()) > 0 && !n.stopping.Load(); n.env.Sleep(lingerPoll) {
		asked := n.env.Now()
		peers, led := n.surveyGroups()
		if len(peers) > 0 && !slices.ContainsFunc(peers, staysUp) {
			return
		}
		needed, unled := n.isNeeded(n.ID(), led)
		goesFirst := func(p peerStatus) bool { return n.yieldsTo(p, led) }
		needed = needed || slices.ContainsFunc(peers, goesFirst)
		calm := lingerCalm
		if unled {
			calm = lingerUnled
		}
		switch {
		case !needed && asked >= min(until, lastNeeded.Add(calm)):
			return
		case !needed:
			continue
		case asked >= until:
			n.Emit(Lingering{GaveUp: true})
			return
		case !reported:
			n.Emit(Lingering{})
		}
		reported, lastNeeded = true, asked
	}
}

// yieldsTo reports whether a peer stops before this node. One that is closing still counts as
// current while its requests drain, but can no longer stay. Otherwise the lower ID goes first,
// unless that node is needed: it may be waiting for a copy that only this node's restart repairs.
func (n *Node) yieldsTo(p peerStatus, led map[int]GroupStatus) bool {
	if p.Closing {
		return true
	}
	needed, _ := n.isNeeded(p.id, led)
	return p.Stopping && !needed && p.id < n.ID()
}

// isNeeded reports whether any of a member's groups needs it for a majority, and whether any has no
// leader to say so.
func (n *Node) isNeeded(member string, led map[int]GroupStatus) (needed, unled bool) {
	for _, g := range n.State().Groups() {
		if _, seated := g.SeatOf(member); seated {
			needed = needed || slices.Contains(led[g.Number].Needed, member)
			unled = unled || led[g.Number].Leader == ""
		}
	}
	return needed, unled
}
