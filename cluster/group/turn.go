package group

import (
	"slices"
	"time"
)

const (
	// TurnValid is how long a member may act on a turn, from when it asked for it.
	TurnValid = time.Second
	// turnLasts is how long the leader grants no other turn. By then it has noticed that
	// the first is no longer current. A new leader waits as long, for its predecessor's last turn.
	turnLasts = TurnValid + 3*electionTimeout
)

// GrantTurn reports whether a member may call [Node.RequestFill] within [TurnValid], for damage
// that can wait. A replica takes no entries while it is filled, so the group must be able to do
// without it: this node leads the group, all its replicas are current, none of the others is short
// of space, and the last turn is over. GrantTurn does not wait.
func (n *Node) GrantTurn(group int, member string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.groups == nil || n.groups[group].replica == nil {
		return false
	}
	r, now := n.groups[group].replica, n.env.Now()
	if r.lead == nil || r.lead.handover != nil || !r.converged(r.replicas()) {
		return false
	}
	othersFull := slices.ContainsFunc(r.config.Voters, func(v Replica) bool {
		return v.Member != member && (v.ID == r.id && n.full || r.contact(v.ID).full)
	})
	if othersFull || now < r.lead.turnAt.Add(turnLasts) {
		return false
	}
	r.lead.turnAt = now
	return true
}

// preferredAttempts is how often a fill tries the source that [Node.PreferSource] has named.
const preferredAttempts = 3

// PreferSource has the next attempts at a fill ask a member instead of the leader, whose own copy
// may be damaged. An empty name prefers none. PreferSource does not wait.
func (n *Node) PreferSource(group int, member string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.groups == nil || n.groups[group].replica == nil {
		return
	}
	r := n.groups[group].replica
	r.preferred = nil
	for _, v := range r.config.Voters {
		if v.Member == member {
			r.preferred = slices.Repeat([]uint64{v.ID}, preferredAttempts)
		}
	}
}
