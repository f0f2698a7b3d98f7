package group

import (
	"slices"
	"time"
)

// A replica accepts no entries while it is being repaired. If two replicas of a group began a
// repair at once, the group would lose its majority. So for damage that can wait, such as what a
// scrub finds, a member first asks the leader for a turn: the permission to begin a repair now.

const (
	// TurnValid is how long a turn may be used, counted from when the member asked for it.
	TurnValid = time.Second
	// turnLasts is how long the leader waits after granting a turn before it grants another. By
	// then it has noticed that the replica which took the first turn is no longer current. A new
	// leader waits as long, because its predecessor may just have granted one.
	turnLasts = TurnValid + 3*electionTimeout
)

// GrantTurn reports whether a member may call [Node.RequestFill] within [TurnValid]. It grants that
// only if the group can do without the member's replica: this node leads the group, all replicas
// are current, none of the others is short of space, and the last turn is over. GrantTurn does not
// wait.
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

// preferredAttempts is how many attempts at a fill use the source that [Node.PreferSource] has
// named.
const preferredAttempts = 3

// PreferSource makes the next attempts at a fill use member as their source, instead of the leader,
// whose own copy may be damaged. An empty name clears the preference. PreferSource does not wait.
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
