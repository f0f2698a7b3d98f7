package quorum

import (
	"slices"

	"narad/internal/metastore"
	"narad/sim"
)

// A machine that gets another disk has a new volume, as after `narad cluster restored`. This file
// holds the other ways in which metadata goes back in time.

// Stored returns the newest state in the log of a machine's current volume.
func (q *Quorum) Stored(m *sim.Machine) *metastore.State { return q.log[q.volumeOf(m).stored].state }

// Recover starts a new log at state, with m's volume as the only server, as `narad cluster recover`
// does. No process may be running, and every machine must have a new volume before it boots.
// OnCommit is not called.
func (q *Quorum) Recover(m *sim.Machine, state *metastore.State) {
	for _, v := range q.volumes {
		*v = volume{id: v.id, machine: v.machine, disk: v.disk}
	}
	q.log = q.log[:1]
	q.leader, q.pending = nil, nil
	q.bootstrap(m)
	q.log[1].state = state
	q.volumeOf(m).known = true
	q.w.Notef(sim.MetadataLine, "metastore: %s is recovered at version %d",
		m.Name(), state.Sequence())
}

// RollBack takes a stopped machine's replica back to a random earlier entry, without a new volume.
// Its log and its vote stay, so no entry is lost. It reports whether there was such an entry.
func (q *Quorum) RollBack(m *sim.Machine) bool {
	v := q.volumeOf(m)
	if v.voteAt == 0 || v.applied <= v.voteAt {
		return false
	}
	q.rollBack(v, v.voteAt+q.w.Choose(v.applied-v.voteAt))
	return true
}

// Rewind drops the end of the log on every volume, as if all had an older copy of their metadata
// and nobody had said so. It keeps the latest configuration, and at least the given version. No
// process may be running. It reports whether any entry was dropped. OnCommit is not called.
func (q *Quorum) Rewind(version uint64) bool {
	first := q.last()
	for first > 1 && q.log[first-1].state.Sequence() >= version &&
		slices.Equal(q.log[first-1].servers, q.Servers()) {
		first--
	}
	if first == q.last() {
		return false
	}
	q.log = q.log[:first+1+q.w.Choose(q.last()-first)]
	q.leader, q.pending = nil, nil
	for _, v := range q.volumes {
		v.stored = min(v.stored, q.last())
		if v.applied > q.last() {
			q.rollBack(v, q.last())
		}
	}
	return true
}

func (q *Quorum) rollBack(v *volume, index int) {
	v.applied = index
	version := q.log[index].state.Sequence()
	q.w.Notef(sim.MetadataLine, "metastore: %s is rolled back to version %d",
		v.machine.Name(), version)
}
