package quorum

import (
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
	q.w.Logf("metastore: %s is recovered at version %d", m.Name(), state.Sequence())
}

// RollBack takes a stopped machine's replica back to a random earlier entry, without a new volume.
// Its log and its vote stay, so no entry is lost. It reports whether there was such an entry.
func (q *Quorum) RollBack(m *sim.Machine) bool {
	v := q.volumeOf(m)
	if v.voteAt == 0 || v.applied <= v.voteAt {
		return false
	}
	v.applied = v.voteAt + q.w.Choose(v.applied-v.voteAt)
	version := q.log[v.applied].state.Sequence()
	if v.unchecked == nil || version < *v.unchecked {
		v.unchecked = &version
	}
	q.w.Logf("metastore: %s is rolled back to version %d", m.Name(), version)
	return true
}
