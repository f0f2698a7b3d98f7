package partition

import (
	"errors"
	"io/fs"

	"narad/engine/internal/entry"
	"narad/engine/internal/skew"
	"narad/engine/routing"
	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/internal/statefile"
)

// This file keeps a replica's [skew.Bounds] up to date (R6). Like the rest of its applied state,
// they are guarded by openMu and written by the next save.

func (r *replica) loadClocks(dir vfs.Dir, s *appliedState) error {
	err := skew.File.Read(dir, topicdir.LeaderClockName, &s.clocks)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case errors.Is(err, statefile.ErrDamaged):
		return r.damaged(errors.New(topicdir.LeaderClockName + " is corrupt"))
	}
	return err
}

// followOwnClock must precede each use of s.clocks.
func (r *replica) followOwnClock(s *appliedState) {
	if s.clocks.Follow(r.p.shared.replicas.clock) {
		s.noteClocks()
	}
}

// noteClock notes the leader's reading in an entry, if it has one.
func (r *replica) noteClock(s *appliedState, x entry.Entry, leader routing.Clock) {
	r.followOwnClock(s)
	sh := r.p.shared
	ageMs := sh.env.Wall().UnixMilli() - x.StampMs
	changed := false
	switch x.Kind {
	case entry.Checkpoint, entry.Batch:
		changed = s.clocks.NoteJournal(sh.replicas.clock, leader, ageMs)
	case entry.Records:
		changed = s.clocks.NoteRecords(sh.replicas.clock, leader, ageMs)
	}
	if changed {
		s.noteClocks()
	}
}

// saveClockStep corrects the clock files of all the group's partitions if this node's clock has
// stepped. That cannot wait for their next use: if the other members' clocks have made the same
// step, a later process has no way to detect it.
func (g *replicaGroup) saveClockStep() {
	if !g.clockSteps.Stepped(g.shared.replicas.clock) {
		return
	}
	_ = g.eachOn(diskTasks, func(r *replica) error { // the next use of a partition tries again
		_, s, err := r.open()
		if err != nil {
			return err
		}
		r.followOwnClock(s)
		return r.save()
	})
}
