package group

import (
	"time"

	"narad/env"
)

// A member that crashes again and again would interrupt its groups each time if it kept getting the
// leadership back. So a member that has failed is on probation: it must stay healthy for some time
// before a leader hands over to it (G12).

const (
	// minProbation is how long a member must stay healthy after its first failure.
	minProbation        = 5 * time.Second
	defaultMaxProbation = 5 * time.Minute
)

// standing is the record of another member's failures, as this node has seen them while it led the
// group. The leader keeps it, because a member that crashes cannot (G12).
//
// Each failure lengthens the probation, to at least twice the time for which the member had been
// healthy. A member that fails at regular intervals therefore gets the leadership from this node
// only once.
type standing struct {
	limit     time.Duration // Options.MaxProbation
	failing   bool
	wellSince env.Instant   // the end of its last failure
	probation time.Duration // 0 until it has failed
}

func (s *standing) observe(now env.Instant, well bool) {
	switch wellFor := now.Sub(s.wellSince); {
	case well && s.failing:
		s.wellSince = now
	case well || s.failing:
	case s.probation == 0 || wellFor >= s.limit:
		s.probation = min(minProbation, s.limit)
	default:
		s.probation = min(max(s.probation+minProbation, 2*wellFor), s.limit)
	}
	s.failing = !well
}

func (s *standing) onProbation(now env.Instant) bool {
	return s.failing || now < s.wellSince.Add(s.probation)
}

func (g *group) standingOf(member string) *standing {
	if g.standings[member] == nil {
		g.standings[member] = &standing{limit: g.n.o.MaxProbation}
	}
	return g.standings[member]
}

// hasJustLost reports whether member, which asks for a pre-vote, is the leader that has only just
// fallen silent. Its request is then ignored. Otherwise a process that restarts within a second
// would win every election that its own crash has caused.
func (r *replica) hasJustLost(member string) bool {
	n := r.g.n
	recent := n.env.Now() < r.heard.Add(electionTimeout+electionTimeout/2)
	return member == n.Leader(r.g.number).Member && recent
}

// blamePredecessor is called when the replica becomes the leader. If the previous leader was the
// preferred one, it counts that as a failure. A preferred leader gives way only because it has
// failed or stopped, and that may have been too brief for anyone to miss its messages.
func (r *replica) blamePredecessor() {
	g := r.g
	if last := g.n.Leader(g.number).Member; last == g.placement.Preferred && last != g.n.o.Self {
		g.standingOf(last).observe(g.n.env.Now(), false)
	}
}

// observeFollowers updates the standing of each follower. It is called at each tick of a leader.
func (r *replica) observeFollowers() {
	now := r.g.n.env.Now()
	hadTimeToRespond := now > r.lead.began.Add(electionTimeout)
	for _, seat := range r.g.placement.Wanted {
		if seat.ID == r.id {
			continue
		}
		c := r.contact(seat.ID)
		// A quick restart causes too short a silence to notice. But it does break the follower's
		// connections, and Breaks counts that.
		if breaks := r.g.n.o.Calls.Breaks(seat.Member); breaks != c.breaks {
			c.breaks, c.brokeAt = breaks, now
		}
		well := c.willing && c.followed > max(r.lead.began, c.brokeAt) &&
			now < c.followed.Add(electionTimeout)
		if well || hadTimeToRespond {
			r.g.standingOf(seat.Member).observe(now, well)
		}
	}
}
