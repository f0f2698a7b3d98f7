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

// This file repairs a replica with data from other replicas. A replica needs a fill if it is too
// far behind for the leader's log, which Raft signals with a snapshot, or if its state machine is
// damaged. For damage, a mend is tried first. In both cases the state machine fetches the data
// itself, through calls that the source answers in serveFetch.

const (
	// fetchBudget is the timeout of one request of a fill, not counting the transfer.
	fetchBudget = 10 * time.Second
	trimEvery   = 2 * time.Second
	probeEvery  = tick
	// fillBackoff is the delay between fills that keep failing. Each attempt is expensive: it
	// fetches and rewrites the state of all the group's partitions.
	fillBackoff = time.Second
)

var (
	errNoSource  = errors.New("no other replica is known to fill from")
	errNotSource = wire.Errorf(wire.Unavailable, "the replica cannot serve a fill")
)

// RequestFill starts the repair of this node's replica of a group, for damage that the state
// machine has found outside Apply. If the replica leads, it hands over first. Its Raft log is
// intact, so it keeps its ID and its vote. cause must not be nil. RequestFill does not wait.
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

// needsFill reports whether the replica must be repaired or filled before it applies entries again.
func (r *replica) needsFill() bool {
	if m := r.snapshot; m != nil && (m.GetTerm() < r.term || !r.lacks(positionOf(m.Snapshot))) {
		r.snapshot = nil // it is from an earlier term, or the log has reached it meanwhile
	}
	return r.snapshot != nil || r.damage != nil || r.g.log.state.NeedsFill
}

// fill brings the state machine up to date from another replica. If a snapshot was the reason for
// the fill, it passes that snapshot to Raft afterwards (G5).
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
	r.snapshot = nil // if this attempt fails, the leader sends another
	request := fetchRequest{Group: g.number, Lineage: r.lineage, Applied: g.log.applied.Index}
	if snapshot != nil {
		request.ID = snapshot.GetFrom()
		request.Applied = max(request.Applied, positionOf(snapshot.Snapshot).Index)
	} else if request.ID = r.source(); request.ID == 0 {
		return errNoSource
	}
	member := r.contact(request.ID).member
	// A source may be unable to supply some parts. That does no harm if no snapshot replaces this
	// replica's log: the entries that it has yet to apply will bring those parts up to date.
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
	// A snapshot that has arrived during the fill may be ahead of what was copied, so it is
	// dropped. If the leader's log no longer reaches back to the snapshot that is installed here,
	// the leader sends another.
	r.snapshot = nil
	if snapshot != nil {
		r.step(snapshot)
	}
	if r.installing { // the write that stores the snapshot also clears NeedsFill
		return nil
	}
	return g.saveState(func(s *state) { s.NeedsFill = false })
}

// mend has the state machine repair its damage with data from all other replicas. It is tried
// before a fill, because a fill sets the damaged state aside before it knows whether the source's
// copy is readable. done is false if a fill must follow.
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
		r.damage = err // so that the status shows why the repair fails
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

// backOff delays the next attempt after a failed mend or fill, once failures have lasted for an
// election timeout.
func (r *replica) backOff() {
	if now := r.g.n.env.Now(); now > r.g.failing.Add(electionTimeout) {
		r.fillAt = now.Add(fillBackoff)
	}
}

// peers returns the IDs of the other replicas, the most recently heard first.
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

// asideIsRedundant reports whether the group is sure to have all the data that this replica has set
// aside (G11). Raft guarantees that in the first lineage, unless a majority of the disks has been
// reverted to an earlier state. If this volume was restored from a backup, the others may have been
// too, and this one's state may well be the latest.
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

// makeRoom removes the states that have been set aside before a fill that is short of space,
// because a disk that is more than half full cannot hold both the old and the new copy. It does so
// only while two other voters are current, so that the loss of one more disk still loses nothing.
func (r *replica) makeRoom() {
	g := r.g
	short := g.n.full || vfs.IsNoSpace(g.err)
	if short && r.asideIsRedundant() && g.n.env.Now() < r.coveredUntil {
		_ = g.call(r.removeAside) // the fill reports what is wrong with the disk
	}
}

// trimIfStuck frees disk space on a follower that has run out of it. The entries that would delete
// old data come after entries that the follower cannot store. Without a trim, its disk would stay
// full of messages that were consumed long ago.
func (r *replica) trimIfStuck() {
	g, n := r.g, r.g.n
	follows := r.leader != 0 && r.leader != r.id && g.leadership == nil
	if !n.full || g.unfit() == nil || !follows || n.env.Now() < r.trimAt {
		return
	}
	request := fetchRequest{Group: g.number, Lineage: r.lineage, ID: r.leader}
	member := r.contact(r.leader).member
	_ = g.call(func() error { // the error is dropped: the replica already reports a fault
		return g.machine.Trim(r.fetcher(member, request))
	})
	r.trimAt = n.env.Now().Add(trimEvery)
}

// probeIfDue has a follower check its state for damage, but only while there is a leader to repair
// it from. Without a leader the group may be about to be recovered. A replica that waits for a fill
// counts as damaged in a recovery, however little it has lost, so the check is then left to Verify.
// A replica that has applied nothing has nothing to check.
func (r *replica) probeIfDue() error {
	g, now := r.g, r.g.n.env.Now()
	follows := g.replica == r && r.leader != 0 && r.leader != r.id && g.leadership == nil
	if !follows || g.placement.Stranded || g.log.applied.Index == 0 || now < r.probeAt {
		return nil
	}
	if g.log.applied.Index < min(r.lastAtStart, g.log.last()) {
		// The replica is still replaying its log after a restart. Replayed entries may name files
		// that later entries have removed, which would look like damage.
		return nil
	}
	r.probeAt = now.Add(probeEvery)
	err := g.call(g.machine.Probe)
	if err == nil || errors.Is(err, ErrDamaged) || errors.Is(err, ErrRetry) || g.n.closed {
		return err
	}
	// The part is unreadable, but not known to be damaged. The replica could not serve it, so it
	// must not count as current. It goes on storing and applying entries all the same: they are
	// either for other parts, or will fail by themselves.
	if now >= r.unreadableUntil {
		g.emit(Failing, err)
	}
	r.unreadableUntil = g.n.env.Now().Add(electionTimeout)
	return nil
}

// source returns the ID of a replica to fill from, or 0. That is the one that PreferSource has
// named, or else the leader. Without a leader, successive calls try each of the other replicas.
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

// fetcher returns a Fetch that calls the source which request names. A fill can take long, and a
// source can hang. So the Fetch gives up as soon as this replica is stopped, or when the source is
// silent and there is a leader to ask instead.
func (r *replica) fetcher(member string, request fetchRequest) Fetch {
	g := r.g
	return g.fetcher(member, request, func() bool { return g.replica != r }, func() bool {
		silent := g.n.env.Now() > r.contact(request.ID).heard.Add(electionTimeout)
		return silent && r.leader != 0 && r.leader != request.ID
	})
}

// fetcher returns a Fetch that calls member. The Fetch fails once useless reports true, even if the
// reply has arrived. It stops waiting for a reply once replaced reports true. Both functions run
// under the node's mutex.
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
		// Serve has found damage in this replica. Start a repair, unless one is under way.
		if r := source.replica; r != nil && r.damage == nil && !source.log.state.NeedsFill {
			r.noteDamage(err)
		}
		return nil, wire.Errorf(wire.Gone, "%v", err)
	}
	return new(wire.Raw(reply)), err
}

// sourceFor returns the group whose local replica can answer a request, or nil. Every request of a
// fill is checked, not just the first, because a source that restarts during the fill falls back to
// its last sync. A damaged replica may answer, because its state machine refuses the damaged parts.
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
