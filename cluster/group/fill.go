package group

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/env/vfs"
)

const (
	// fetchBudget is the timeout of one request of a fill, not counting the transfer.
	fetchBudget = 10 * time.Second
	trimEvery   = 2 * time.Second
	probeEvery  = tick
	// fillBackoff spaces the fills that keep failing. Each fetches and rewrites the state of all of
	// the group's partitions.
	fillBackoff = time.Second
)

var (
	errNoSource  = errors.New("no other replica is known to fill from")
	errNotSource = wire.Errorf(wire.Unavailable, "the replica cannot serve a fill")
)

// RequestFill has the node's replica of a group repaired from others, because its state machine has
// found damage outside Apply. A leader hands over first. The Raft log is intact, so the replica
// keeps its ID and its vote. cause must not be nil. RequestFill does not wait.
func (n *Node) RequestFill(group int, cause error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.groups != nil && n.groups[group].replica != nil {
		n.groups[group].replica.noteDamage(cause)
	}
}

func (r *replica) noteDamage(err error) {
	if r.damage == nil {
		r.g.emit(Failing, err)
		r.g.task.Wake()
	}
	if errors.Is(err, ErrDiverged) {
		r.g.diverged = err
	}
	r.damage = err
	r.generation++
}

func (r *replica) needsFill() bool {
	if m := r.snapshot; m != nil && (m.GetTerm() < r.term || !r.lacks(positionOf(m.Snapshot))) {
		r.snapshot = nil // it has been overtaken
	}
	return r.snapshot != nil || r.damage != nil || r.g.log.state.NeedsFill
}

// fill brings the state machine up to date from another replica, and then shows Raft the snapshot
// that called for it, if one did (G5).
func (r *replica) fill() error {
	g := r.g
	g.stepDown()
	if err := g.reportDivergence(); err != nil {
		return err
	}
	r.makeRoom()
	if g.replica != r {
		return nil
	}
	if g.err != nil && g.n.env.Now() < r.fillAt {
		return g.err
	}
	if r.damage != nil {
		if done, err := r.mend(); done || g.replica != r {
			return err
		}
	}
	if !g.log.state.NeedsFill {
		if err := g.saveState(func(s *state) { s.NeedsFill = true }); err != nil {
			return err
		}
	}
	snapshot, generation := r.snapshot, r.generation
	r.snapshot = nil // the leader repeats it
	request := fetchRequest{Group: g.number, Lineage: r.lineage, Applied: g.log.applied.Index}
	if snapshot != nil {
		request.ID = snapshot.GetFrom()
		request.Applied = max(request.Applied, positionOf(snapshot.Snapshot).Index)
	} else if request.ID = r.source(); request.ID == 0 {
		return errNoSource
	}
	member := r.contact(request.ID).member
	// The entries that it has yet to apply bring the parts up to date that the fill leaves out.
	keepsItsLog := snapshot == nil && g.log.applied.Index > 0
	err := g.call(func() error {
		err := g.machine.Fill(r.fetcher(member, request))
		if errors.Is(err, ErrPartlyFilled) && keepsItsLog {
			err = nil
		}
		if err == nil {
			err = g.machine.Sync()
		}
		if err == nil && r.asideIsRedundant() {
			err = r.removeAside()
		}
		g.n.env.Point("group: filled, not recorded")
		return err
	})
	if err != nil {
		r.backOff()
		return fmt.Errorf("filling from %s: %w", member, err)
	}
	if g.replica != r {
		return nil
	}

	g.emit(Filled, nil)
	g.noteSynced(g.log.applied)
	if r.generation == generation {
		r.damage = nil
	}
	// A snapshot that came meanwhile is already stale. If the leader's tail does not reach back to
	// this one, it sends another.
	r.snapshot = nil
	if snapshot != nil {
		r.step(snapshot)
	}
	if r.installing { // that write ends the need
		return nil
	}
	return g.saveState(func(s *state) { s.NeedsFill = false })
}

// mend has the state machine repair its damage from all other replicas. That comes before a fill,
// which sets a damaged state aside before it knows whether its source can read all of its own. done
// is false if a fill must follow.
func (r *replica) mend() (done bool, _ error) {
	g := r.g
	var sources []Fetch
	for _, id := range r.peers() {
		request := fetchRequest{Group: g.number, Lineage: r.lineage, ID: id}
		sources = append(sources, r.fetcher(r.contact(id).member, request))
	}
	generation := r.generation
	err := g.call(func() error { return g.machine.Mend(sources) })
	switch {
	case errors.Is(err, ErrDamaged):
		return false, nil
	case vfs.IsNoSpace(err): // a fill can make room by removing the damaged state
		return false, nil
	case err != nil:
		r.backOff()
		r.damage = err // it says what keeps the damage from being repaired
		return true, err
	}
	if r.generation == generation {
		r.damage = nil
	}
	if r.snapshot != nil || g.log.state.NeedsFill {
		return false, nil
	}
	if r.damage == nil {
		g.emit(Filled, nil)
	}
	g.task.Wake()
	return true, nil
}

// backOff follows a failed mend or fill.
func (r *replica) backOff() {
	if now := r.g.n.env.Now(); now > r.g.failing.Add(electionTimeout) {
		r.fillAt = now.Add(fillBackoff)
	}
}

// peers returns the IDs of the other replicas, beginning with the one that was heard last.
func (r *replica) peers() (ids []uint64) {
	for _, o := range r.config.all() {
		if o.Member != r.g.n.o.Self {
			ids = append(ids, o.ID)
		}
	}
	if r.leader != 0 && r.leader != r.id && !slices.Contains(ids, r.leader) {
		ids = append(ids, r.leader)
	}
	slices.SortStableFunc(ids, func(a, b uint64) int {
		return cmp.Compare(r.contact(b).heard, r.contact(a).heard)
	})
	return ids
}

// asideIsRedundant reports whether the group has everything that the replica has set aside (G11).
// Raft guarantees that in the first lineage, unless a majority has gone back in time. A restored
// volume is a sign that backups are in use, and its own state may well be the latest.
func (r *replica) asideIsRedundant() bool {
	return r.lineage == firstLineage && !r.g.n.o.Restored
}

// removeAside removes what has been set aside, unless the operator has yet to deal with a
// divergence (G13). It is called without the mutex.
func (r *replica) removeAside() error {
	if kept, err := r.g.hasKept(); kept || err != nil {
		return err
	}
	return r.g.machine.RemoveAside()
}

// makeRoom removes what has been set aside ahead of a fill that is short of space, since a disk
// that is more than half full cannot hold both copies. It requires two current copies elsewhere, so
// that the loss of another disk still loses nothing.
func (r *replica) makeRoom() {
	g := r.g
	short := g.n.full || vfs.IsNoSpace(g.err)
	if short && r.asideIsRedundant() && g.n.env.Now() < r.coveredUntil {
		_ = g.call(r.removeAside) // the fill reports what is wrong with the disk
	}
}

// trimIfStuck frees space on a follower that has run out of it. The entries that would do so are
// behind those that it cannot store, so it would otherwise stay full of what was consumed long ago.
func (r *replica) trimIfStuck() {
	g, n := r.g, r.g.n
	follows := r.leader != 0 && r.leader != r.id && g.leadership == nil
	if !n.full || g.unfit() == nil || !follows || n.env.Now() < r.trimAt {
		return
	}
	request := fetchRequest{Group: g.number, Lineage: r.lineage, ID: r.leader}
	member := r.contact(r.leader).member
	_ = g.call(func() error { // the replica already reports why it is stuck
		return g.machine.Trim(r.fetcher(member, request))
	})
	r.trimAt = n.env.Now().Add(trimEvery)
}

// probeIfDue has a follower look for damage, but only while there is a leader to fill from. A
// replica that waits for a fill counts as damaged in a recovery, however little it has lost, so
// without a leader the search is left to Verify. One that has applied nothing has nothing to lose.
func (r *replica) probeIfDue() error {
	g, now := r.g, r.g.n.env.Now()
	follows := g.replica == r && r.leader != 0 && r.leader != r.id && g.leadership == nil
	if !follows || g.placement.Stranded || g.log.applied.Index == 0 || now < r.probeAt {
		return nil
	}
	if g.log.applied.Index < min(r.lastAtStart, g.log.last()) {
		return nil // entries that come again may name files that later ones have removed
	}
	r.probeAt = now.Add(probeEvery)
	err := g.call(g.machine.Probe)
	if err == nil || errors.Is(err, ErrDamaged) || errors.Is(err, ErrRetry) || g.n.closed {
		return err
	}
	// It could not serve that part, so it is not current. But it goes on storing and applying
	// entries, which are for other parts, or else fail by themselves.
	if now >= r.unreadableUntil {
		g.emit(Failing, err)
	}
	r.unreadableUntil = g.n.env.Now().Add(electionTimeout)
	return nil
}

// source returns a replica to fill from, or 0. The leader is the best one, but there may be none.
func (r *replica) source() uint64 {
	if len(r.preferred) > 0 {
		id := r.preferred[0]
		r.preferred = r.preferred[1:]
		return id
	}
	if r.leader != 0 && r.leader != r.id {
		return r.leader
	}
	others := slices.DeleteFunc(r.config.all(), func(o Replica) bool { return o.Member == r.g.n.o.Self })
	if len(others) == 0 {
		return 0
	}
	r.fills++
	return others[r.fills%len(others)].ID
}

// fetcher returns a Fetch for a source. A fill can be long, and a source can hang. So it gives up
// as soon as the replica has no more use for it, or there is a leader to ask instead of a silent
// source.
func (r *replica) fetcher(member string, request fetchRequest) Fetch {
	g := r.g
	return g.fetcher(member, request, func() bool { return g.replica != r }, func() bool {
		silent := g.n.env.Now() > r.contact(request.ID).heard.Add(electionTimeout)
		return silent && r.leader != 0 && r.leader != request.ID
	})
}

// fetcher returns a Fetch that fails once it is useless, and stops waiting for a source that has
// been replaced. Both functions run under the node's mutex.
func (g *group) fetcher(member string, request fetchRequest, useless, replaced func() bool) Fetch {
	n := g.n
	return func(data []byte) ([]byte, error) {
		request := request // the transport may still be reading the last one
		request.Data = data
		call := n.o.Calls.Start(rpc.Call{
			Peer: member, Op: wire.OpGroupFetch, Body: &request, Budget: fetchBudget, Bulk: true,
		})
		for !call.Await(n.env.Now().Add(tick)) {
			n.mu.Lock()
			abandon := useless() || replaced()
			n.mu.Unlock()
			if abandon {
				call.Cancel()
			}
		}
		var reply wire.Raw
		if err := call.Wait(&reply); wire.StatusOf(err) == wire.Gone {
			return nil, fmt.Errorf("%w: %v", ErrSourceDamaged, err)
		} else if err != nil {
			return nil, err
		}
		n.mu.Lock()
		defer n.mu.Unlock()
		if useless() || g.obsolete() != nil {
			return nil, rpc.ErrCancelled
		}
		return reply, nil
	}
}

func (n *Node) serveFetch(r *rpc.Request) (wire.Message, error) {
	var request fetchRequest
	if err := r.Decode(&request); err != nil {
		return nil, err
	}
	n.mu.Lock()
	source := n.sourceFor(&request)
	if source == nil {
		n.mu.Unlock()
		return nil, errNotSource
	}
	n.serving++
	n.mu.Unlock()

	reply, err := source.machine.Serve(request.Data)

	n.mu.Lock()
	defer n.mu.Unlock()
	n.serving--
	if n.closed && n.serving == 0 {
		n.served.Set()
	}
	if n.sourceFor(&request) != source {
		return nil, errNotSource // it may have read a state that was being discarded
	}
	if errors.Is(err, ErrDamaged) {
		// Unless the replica is being repaired already, this is news.
		if r := source.replica; r != nil && r.damage == nil && !source.log.state.NeedsFill {
			r.noteDamage(err)
		}
		return nil, wire.Errorf(wire.Gone, "%v", err)
	}
	return new(wire.Raw(reply)), err
}

// sourceFor returns the group whose replica can answer a request, or nil. Each request is checked,
// because a source that restarts during a fill goes back to its last sync. Damage is no obstacle,
// since the state machine refuses the parts that have any.
func (n *Node) sourceFor(request *fetchRequest) *group {
	if n.groups == nil || n.closed {
		return nil
	}
	g := n.groups[request.Group]
	stranded := g.placement != nil && g.placement.Stranded && g.obsolete() == nil
	isMeant := g.log.state.ID == request.ID && g.log.state.Lineage == request.Lineage
	if !isMeant || g.replica == nil && !stranded {
		return nil
	}
	if g.log.applied.Index < max(request.Applied, 1) {
		return nil
	}
	return g
}
