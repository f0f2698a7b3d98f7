package cluster

import (
	"errors"
	"slices"
	"sync/atomic"
	"time"
)

// A rolling update or a drain stops one node after another, and knows nothing of replicated topics.
// If it stopped a node while the previous one was still catching up, a group would lose its
// majority. Such tools wait for only two things, so this file uses both to slow them down:
//
//   - They wait for a restarted node to be ready. [Node.CopiesCurrent] keeps the node unready until
//     its replicas have caught up.
//   - They wait for a stopped process to exit. [Node.Linger] delays the stop while a group needs
//     the node for its majority.

var errCatchingUp = errors.New("its copies of replicated partitions are catching up")

// CopiesCurrent returns an error while one of this node's replicas is behind, because stopping
// another node could then leave that group without a majority. The node serves all requests
// meanwhile. CopiesCurrent does not block.
//
// It returns nil in spite of a replica that is behind in two cases, where being unready would do
// harm. If no peer is ready and current, a load balancer would be left without nodes. And if the
// replica cannot catch up, as in a group without a leader, a damaged cluster would never start.
func (n *Node) CopiesCurrent() error {
	if n.catchUpGate.isClosed() && anyBehind(n.Groups()) {
		return errCatchingUp
	}
	return nil
}

func anyBehind(groups []GroupStatus) bool {
	return slices.ContainsFunc(groups, func(g GroupStatus) bool { return g.Behind })
}

// futilePollsToOpen is how many polls in a row must find that waiting is futile before a closed
// gate opens. One is not enough, because it may see a group in the middle of an election.
const futilePollsToOpen = 3

// catchUpGate says whether a replica that is behind makes the node unready. It does while the gate
// is closed. Deciding that takes calls to the peers, and a readiness check must not block, so
// [Node.pollCopies] sets the gate in the background. The zero value is closed, so that a node which
// has just started waits for its replicas.
type catchUpGate struct {
	futilePolls atomic.Int32 // in a row, up to futilePollsToOpen
}

func (g *catchUpGate) isClosed() bool { return g.futilePolls.Load() < futilePollsToOpen }
func (g *catchUpGate) close()         { g.futilePolls.Store(0) }
func (g *catchUpGate) open()          { g.futilePolls.Store(futilePollsToOpen) }

// noteFutilePoll takes the gate one step towards opening.
func (g *catchUpGate) noteFutilePoll() {
	g.futilePolls.Store(min(g.futilePolls.Load()+1, futilePollsToOpen))
}

// pollCopies updates the node's catchUpGate. It is called once a second.
func (n *Node) pollCopies() {
	if n.fault() != nil {
		// The node's metadata may be too old to show its seats, so it cannot tell whether it is
		// behind.
		n.catchUpGate.close()
		return
	}
	own := n.Groups()
	if !anyBehind(own) {
		// Leave the gate open while the node is current. When a group loses its majority, all its
		// replicas fall behind together. Closed gates would make all their nodes unready at once.
		n.catchUpGate.open()
		return
	}
	survey := n.surveyGroups()
	canCatchUp := func(g GroupStatus) bool { return g.Behind && survey.canCatchUp(g.Group, n.ID()) }
	switch {
	case len(survey.peers) == 0:
		// No peer has responded, so there is nothing to decide by.
	case survey.hasCurrentPeer() && slices.ContainsFunc(own, canCatchUp):
		n.catchUpGate.close()
	default:
		n.catchUpGate.noteFutilePoll()
	}
}

const (
	// lingerPoll is how often a node that is due to stop asks whether it is still needed.
	lingerPoll = 500 * time.Millisecond
	// lingerSettle is how long the answer must have been no before the node stops. One answer is
	// not enough, because a leader takes a second to notice that a follower has gone.
	lingerSettle = 1500 * time.Millisecond
	// lingerLeaderless replaces lingerSettle while one of the node's groups has no leader to ask. A
	// group that elects no leader in this time has already lost its majority, so stopping does no
	// more harm.
	lingerLeaderless = 5 * time.Second
)

// Lingering reports that a node is due to stop, but goes on serving because replicated partitions
// would lose their majority without it. If GaveUp is set, it has reached its time limit, and stops
// anyway.
type Lingering struct{ GaveUp bool }

// Linger blocks while a group would lose its majority without this node, but for about limit at
// most. Call it before a graceful stop, while the node still serves.
//
// Nodes that linger at the same time stop one after another. But if all peers that respond are
// stopping too, the whole cluster is being shut down, and Linger returns at once.
func (n *Node) Linger(limit time.Duration) {
	n.lingering.Store(true)
	until, lastNeeded := n.env.Now().Add(limit), n.env.Now()
	reported := false
	for ; seatsOf(n.State(), n.ID()) > 0 && !n.stopping.Load(); n.env.Sleep(lingerPoll) {
		asked := n.env.Now()
		survey := n.surveyGroups()
		if survey.allPeersStopping() {
			return
		}
		needed, leaderless := n.isNeeded(n.ID(), survey)
		stopsFirst := func(p peerStatus) bool { return n.stopsFirst(p, survey) }
		mustStay := needed || slices.ContainsFunc(survey.peers, stopsFirst)
		settle := lingerSettle
		if leaderless {
			settle = lingerLeaderless
		}
		switch {
		case !mustStay && asked >= min(until, lastNeeded.Add(settle)):
			return
		case !mustStay:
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

// stopsFirst reports whether this node must let a peer stop before it does.
//
// A peer that is already closing always goes first. It cannot turn back, yet the leaders still
// count it as current while its requests drain. Of two nodes that linger, the one with the lower ID
// goes first, unless a group needs it. It may be needed because this node's replica is broken until
// this node restarts, and then each would wait for the other.
func (n *Node) stopsFirst(p peerStatus, survey groupSurvey) bool {
	if p.Closing {
		return true
	}
	needed, _ := n.isNeeded(p.id, survey)
	return p.Stopping && !needed && p.id < n.ID()
}

// isNeeded reports whether any of a member's groups needs the member for its majority. leaderless
// reports that the answer is incomplete, because one of those groups has no leader to ask.
func (n *Node) isNeeded(member string, survey groupSurvey) (needed, leaderless bool) {
	for _, g := range n.State().Groups() {
		if _, seated := g.SeatOf(member); seated {
			view := survey.leaderViews[g.Number]
			needed = needed || slices.Contains(view.Needed, member)
			leaderless = leaderless || view.Leader == ""
		}
	}
	return needed, leaderless
}

// groupSurvey is what the live members have reported about themselves and the groups.
type groupSurvey struct {
	peers []peerStatus // the other members that have responded
	// leaderViews has each group's status as its leader reports it, by the group's number. A group
	// is absent if no member that has responded leads it.
	leaderViews map[int]GroupStatus
}

// peerStatus is the report of the member id.
type peerStatus struct {
	id string
	*Status
}

// surveyGroups asks all live members, including this node, for their status. If two claim to lead a
// group, it believes the one with the later term.
func (n *Node) surveyGroups() groupSurvey {
	reports := n.liveReports()
	survey := groupSurvey{leaderViews: map[int]GroupStatus{}}
	for _, m := range n.State().Members() {
		s := reports[m.ID]
		if s == nil {
			continue
		}
		if m.ID != n.ID() {
			survey.peers = append(survey.peers, peerStatus{m.ID, s})
		}
		for _, g := range s.Groups {
			if g.Leader == m.ID && g.Term > survey.leaderViews[g.Group].Term {
				survey.leaderViews[g.Group] = g
			}
		}
	}
	return survey
}

// hasCurrentPeer reports whether some peer can take this node's traffic: it is ready, it is not
// about to stop, and none of its replicas is behind.
func (s groupSurvey) hasCurrentPeer() bool {
	return slices.ContainsFunc(s.peers, func(p peerStatus) bool {
		return p.NotReady == "" && !p.Stopping && !anyBehind(p.Groups)
	})
}

// allPeersStopping reports whether some peers have responded, and all of those are stopping.
func (s groupSurvey) allPeersStopping() bool {
	staysUp := func(p peerStatus) bool { return !p.Stopping }
	return len(s.peers) > 0 && !slices.ContainsFunc(s.peers, staysUp)
}

// canCatchUp reports whether a group has a leader that still sends entries to a member's replica.
// Only the leader can tell. Raft does not inform a replica that it has been removed, and its seat
// stays in the metastore until the whole move is over.
func (s groupSurvey) canCatchUp(group int, member string) bool {
	view := s.leaderViews[group]
	return view.Leader != "" && !slices.Contains(view.Removed, member)
}
