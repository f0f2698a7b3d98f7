package group

import (
	"time"

	"narad/env"
)

const (
	// minProbation is how long a member must stay well after one failure.
	minProbation        = 5 * time.Second
	defaultMaxProbation = 5 * time.Minute
)

// standing is what a replica has seen of another member's failures while it led their group. A
// crashing member cannot keep that record itself (G12).
//
// Each failure makes the probation longer, and at least twice as long as the member had been well.
// One that fails at regular intervals therefore gets the leadership from this replica only once.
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

// hasJustLost reports whether a candidate is the leader that has only now fallen silent. A process
// that restarts within a second would otherwise win each election that its crash has caused.
func (r *replica) hasJustLost(member string) bool {
	n := r.g.n
	recent := n.env.Now() < r.heard.Add(electionTimeout+electionTimeout/2)
	return member == n.Leader(r.g.number).Member && recent
}

// blamePredecessor is called when the replica becomes the leader. A preferred leader gives way only
// to a failure or a stop, even one that was over before anyone missed its messages.
func (r *replica) blamePredecessor() {
	g := r.g
	if last := g.n.Leader(g.number).Member; last == g.placement.Preferred && last != g.n.o.Self {
		g.standingOf(last).observe(g.n.env.Now(), false)
	}
}

// observeFollowers is called at each tick of a leader.
func (r *replica) observeFollowers() {
	now := r.g.n.env.Now()
	hadTimeToRespond := now > r.lead.began.Add(electionTimeout)
	for _, seat := range r.g.placement.Wanted {
		if seat.ID == r.id {
			continue
		}
		c := r.contact(seat.ID)
		// A quick restart leaves too short a silence to notice, but it does end the sessions.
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
