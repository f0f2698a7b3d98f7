package group

import (
	"cmp"
	"errors"
	"slices"
	"time"
)

// This file has a replica's part in the recovery from a lost majority. It reports that a group is
// stuck without a leader, so that an operator can decide to strand it. Each replica of a stranded
// group then verifies its state and describes it in a [LogEnd], and [Survivor] picks the best one.
// placement.go founds the new lineage.

// stuckAfter is how long a group goes without a leader before it counts as stuck. It outlasts the
// slowest election, in which a replica that waits for a fill campaigns as a last resort.
const stuckAfter = stallTimeout + 5*time.Second

var errDamagedSurvivor = errors.New("no copy was intact, so this one may lack messages")

// noteProgress is called at each tick, and reports the moment at which the group becomes stuck.
func (g *group) noteProgress() {
	now := g.n.env.Now()
	if g.mayResume() {
		g.progressAt, g.stuck = now, false
		return
	}
	if g.stuck || now < g.progressAt.Add(stuckAfter) {
		return
	}
	g.stuck = true
	switch {
	case g.isLastCopy():
		g.emit(LastCopyFailing, g.unfit())
	case g.n.slowDisk():
		g.emit(StuckOnSlowDisk, g.unfit())
	default:
		g.emit(Stuck, g.unfit())
	}
}

// writeIsSlow reports whether the WAL's current write has taken over half an election timeout. Such
// a disk can make elections fail, because each needs two writes in a row: the candidate stores its
// vote, and then a voter does.
func (n *Node) writeIsSlow() bool {
	return n.writeErr == nil && n.env.Now() > n.writing.Add(electionTimeout/2)
}

// slowDisk reports whether the WAL has had a slow write lately.
func (n *Node) slowDisk() bool { return n.writeIsSlow() || n.env.Now() < n.slowUntil }

// electorate returns [Status.Electorate].
func (g *group) electorate() (voters []uint64) {
	r := g.replica
	if r == nil || r.damage != nil || g.log.state.NeedsFill || !hasID(r.config.Voters, r.id) {
		return nil
	}
	for _, v := range r.config.Voters {
		voters = append(voters, v.ID)
	}
	return voters
}

// mayResume reports whether the group has a leader, or this node is making progress towards one.
// Such a group does not count as stuck, however long it takes. A new leader must first load its
// state. After a recovery, the one replica that the group continues from (the survivor) must also
// copy its partitions to a peer before it serves.
func (g *group) mayResume() bool {
	if g.placement == nil || g.placement.Stranded || g.n.Leader(g.number).Live {
		return true
	}
	if g.n.cannotWrite() != nil { // a recovery would wait for the disk too
		return true
	}
	// Being elected is not enough. Damaged replicas vote but accept no entries, so a leader that
	// they have elected commits nothing. It counts only once it has committed its first entry.
	r := g.replica
	starting := r == nil
	elected := r != nil && r.lead != nil && r.committed >= r.lead.first
	return (starting || elected) && g.unfit() == nil
}

// isLastCopy reports whether the replica is the survivor of a recovery, and has filled no peer yet.
func (g *group) isLastCopy() bool {
	hasPeer := g.replica != nil && len(g.replica.config.Voters) > 1
	return g.placement.isSurvivor(g.log.state.ID) && !hasPeer
}

// isSurvivor reports whether a replica is the only founder of the placement's lineage.
func (p *Placement) isSurvivor(id uint64) bool {
	return len(p.Founders) == 1 && p.Founders[0].ID == id
}

// Loss is how much a damaged replica lacks.
type Loss struct {
	// Parts counts the parts of its state that may lack any number of records.
	Parts int `json:"lost_parts,omitempty"`
	// Records counts what the other parts lack.
	Records int64 `json:"lost_records,omitempty"`
}

// LogEnd describes a replica of a stranded group.
type LogEnd struct {
	// Damaged is set if the replica lacks any of the state that precedes its entries.
	Damaged bool `json:"damaged,omitempty"`
	Loss
	// The last entry that it has stored. Index is 0 if there is none.
	Lineage uint64 `json:"lineage"`
	Term    uint64 `json:"term"`
	Index   uint64 `json:"index"`
}

// Survivor returns the index of the replica from which a stranded group continues. ends must not be
// empty.
func Survivor(ends []LogEnd) int {
	return slices.Index(ends, slices.MaxFunc(ends, compareEnds))
}

// compareEnds orders replicas from the worst survivor to the best. The criteria are, in order:
//
//  1. An empty replica, as on a wiped node, is the worst.
//  2. A damaged replica is worse than an intact one, because no source would be left to repair it.
//  3. A replica that lacks more whole parts is worse.
//  4. The later lineage, term and index wins, as in a Raft election. So if a majority is intact,
//     the best replica has every committed entry.
//  5. Among equal logs, the replica that lacks the fewest records wins.
func compareEnds(a, b LogEnd) int {
	return cmp.Or(
		compareBools(a.Index > 0, b.Index > 0),
		compareBools(!a.Damaged, !b.Damaged),
		cmp.Compare(b.Parts, a.Parts),
		cmp.Compare(a.Lineage, b.Lineage),
		cmp.Compare(a.Term, b.Term),
		cmp.Compare(a.Index, b.Index),
		cmp.Compare(b.Records, a.Records),
	)
}

// compareBools orders false before true.
func compareBools(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	}
	return -1
}

// verify stops the replica of a stranded group, and describes it in g.end.
func (g *group) verify() error {
	if g.replica != nil {
		g.stopReplica()
		g.stepDown()
		if err := g.saveState(func(*state) {}); err != nil { // waits for Raft's last writes
			return err
		}
	}
	var loss Loss
	sources := g.strandedSources()
	err := g.call(func() (err error) {
		loss, err = g.machine.Verify()
		if errors.Is(err, ErrDamaged) && len(sources) > 0 {
			// The damage may have gone unnoticed until now. This is the last chance to mend it,
			// because all replicas but the survivor will soon be discarded.
			_ = g.machine.Mend(sources) // Verify tells what remains
			loss, err = g.machine.Verify()
		}
		return err
	})
	if err != nil && !errors.Is(err, ErrDamaged) {
		return err
	}
	l := g.log
	term, _ := l.Term(l.last()) // the log has its own last entry
	damaged := err != nil || l.state.NeedsFill
	g.end = &LogEnd{Damaged: damaged, Loss: loss, Lineage: l.state.Lineage, Term: term, Index: l.last()}
	return nil
}

// strandedSources returns a Fetch for each of the group's other replicas, or none if the group is
// not stranded.
func (g *group) strandedSources() (sources []Fetch) {
	p := g.placement
	if !p.Stranded {
		return nil
	}
	tooLate := func() bool { return g.n.closed || !g.placement.Stranded }
	for _, seat := range slices.Concat(p.Wanted, p.Leaving) {
		if seat.Member != g.n.o.Self {
			request := fetchRequest{Group: g.number, Lineage: g.log.state.Lineage, ID: seat.ID}
			sources = append(sources, g.fetcher(seat.Member, request, tooLate, tooLate))
		}
	}
	return sources
}
