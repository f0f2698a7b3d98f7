package partition

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"narad/committer"
	"narad/engine/event"
	"narad/engine/ledger"
	"narad/engine/routing"
	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/segment"
)

// When a group has lost its majority for good, an operator can recover it from one replica, the
// survivor. If the survivor is damaged too, it has no peer to repair it, and the operator has
// accepted a loss. So it gives up what it cannot read, and no more. Lost records are replaced by
// stand-ins (replica_mend.go). Lost consumer state is dropped, so some messages are delivered
// again.

// Verify implements [routing.Replica].
func (g *replicaGroup) Verify() error {
	if err := g.checkPlaced(); err != nil {
		return err
	}
	g.mu.Lock()
	g.skipped = nil // another recovery has begun
	g.mu.Unlock()

	var loss routing.LossError
	loss.Err = g.each(func(r *replica) error {
		r.recoveries.Add(1)
		damage := r.check(r.verify())
		if !errors.Is(damage, routing.ErrReplicaDamaged) {
			return damage
		}
		m, err := r.findLost()
		switch {
		case isDataLoss(err) || r.isUnfilled():
			loss.Partitions++
		case err != nil:
			return err
		}
		for _, gap := range m.gaps {
			loss.Records += gap.To - gap.From
		}
		loss.Records++ // so that the loss of consumer state counts too
		return damage
	})
	if errors.Is(loss.Err, routing.ErrReplicaDamaged) {
		return &loss
	}
	return loss.Err
}

// isUnfilled reports whether a fill has started the partition over, and has not finished.
func (r *replica) isUnfilled() bool {
	_, err := r.p.shared.root.Stat(r.p.path() + "/" + fillMark)
	return err == nil
}

// AcceptLoss implements [routing.Replica].
func (g *replicaGroup) AcceptLoss() error {
	if err := g.checkPlaced(); err != nil {
		return err
	}
	return g.each((*replica).acceptLoss)
}

// Skipped implements [routing.Replica].
func (g *replicaGroup) Skipped() []string {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Clone(g.skipped)
}

// skipHoles adds stand-ins to each partition whose log ends before the first of its records in
// entries; see skipHole.
func (g *replicaGroup) skipHoles(entries [][]byte) error {
	if !g.shared.gate.Enter() {
		return topicdir.ErrClosed
	}
	defer g.shared.gate.Leave()
	batches, err := g.splitByPartition(entries)
	if err != nil {
		return err
	}
	for _, b := range batches {
		err := b.replica.locked(func() error { return b.replica.skipHole(b.entries[0].Offset) })
		if err != nil && err != ErrRetired {
			return err
		}
	}
	return nil
}

// maxSkipped bounds the result of Skipped. The events have the rest.
const maxSkipped = 100

// reportLoss tells the operator what the partition has given up.
func (r *replica) reportLoss(format string, args ...any) {
	what := fmt.Sprintf(format, args...)
	r.p.shared.emit(event.ReplicaLost{Key: r.p.key, What: what})
	g := r.group.Load()
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.skipped) < maxSkipped {
		g.skipped = append(g.skipped, fmt.Sprintf("%s of %s", what, r.p.key))
	}
}

func (r *replica) reportSkipped(gap segment.Range) {
	r.reportLoss("offsets %d to %d", gap.From, gap.To-1)
}

// The functions below require openMu.

// acceptLoss gives up more and more until the copy is intact: first unreadable records, then
// unreadable consumer state, and finally the whole partition, which always leaves it intact.
func (r *replica) acceptLoss() error {
	for _, giveUp := range []func() error{r.skipLostRecords, r.dropLostState, r.startEmpty} {
		if err := r.check(r.verify()); !errors.Is(err, routing.ErrReplicaDamaged) {
			return err
		}
		_ = r.p.shut(event.Elsewhere) // r.buffer keeps any record that this fails to write
		if err := giveUp(); err != nil && !isDataLoss(err) {
			return err
		}
	}
	return nil
}

// skipLostRecords replaces the records that cannot be read with stand-ins, unless the last mend
// has found them on another replica.
func (r *replica) skipLostRecords() error {
	m, err := r.findLost()
	if err != nil {
		return err
	}
	var all []segment.Range
	for _, g := range m.gaps {
		all = append(all, g.Range)
	}
	m.records = r.borrowed
	closed, err := m.rewrite(all)
	for _, gap := range closed {
		for _, skipped := range m.givenUp(gap) {
			r.reportSkipped(skipped)
		}
	}
	if err == nil {
		r.borrowed = nil
	}
	r.damage.Store(nil) // verify finds any other damage again
	return err
}

// dropLostState removes the files of consumer state that are corrupt or pass the end of the log,
// and the marks that make the copy count as incomplete.
func (r *replica) dropLostState() error {
	if r.isUnfilled() {
		r.reportLoss("the unfilled rest")
	}
	r.forget()
	if err := r.unmarkUsed(); err != nil {
		return err
	}
	log, err := r.openLog()
	if err != nil {
		return err
	}
	r.reportLoss("any unreadable consumer state")
	return r.inDir(func(dir vfs.Dir) error {
		hw := log.HighWatermark()
		for _, drop := range []func(vfs.Dir, int64) error{r.dropLostAcks, r.dropLostLedger, r.dropLostCursors} {
			if err := drop(dir, hw); err != nil {
				return err
			}
		}
		err := r.loadClocks(dir, new(appliedState))
		if errors.Is(err, routing.ErrReplicaDamaged) {
			r.damage.Store(nil)
			err = dir.Remove(topicdir.LeaderClockName)
		}
		if err != nil {
			return err
		}
		return removeFillMark(dir)
	})
}

func (r *replica) dropLostAcks(dir vfs.Dir, hw int64) error {
	acks, _, err := committer.Recover(dir, r.p.identity(), hw)
	if err != nil {
		return err
	}
	return committer.Seed(dir, r.p.identity(), committer.State{Committed: acks.Committed, Ahead: acks.Ahead})
}

func (r *replica) dropLostLedger(dir vfs.Dir, hw int64) error {
	journal := ledger.Mirror{Identity: r.p.identity()}
	err := journal.Load(dir)
	if err == nil {
		err = ledger.VerifyRuns(dir, journal.Runs()...)
	}
	if lost := isDataLoss(err) || err == nil && journal.Mark() > hw; !lost {
		return err
	}
	return errors.Join(removeMark(dir, ledger.EndName), removeMark(dir, ledger.JournalName))
}

func (r *replica) dropLostCursors(dir vfs.Dir, hw int64) error {
	file, err := topicdir.ReadCursors(dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case errors.Is(err, topicdir.ErrDamaged): // the children start again at the oldest message
		return removeMark(dir, topicdir.CursorsName)
	case err != nil:
		return err
	}
	for i := range file.Cursors {
		file.Cursors[i].Next = min(file.Cursors[i].Next, hw)
	}
	return file.Write(dir)
}

// startEmpty gives up the whole partition. It is for a copy whose directory is missing, or has the
// files of another log.
func (r *replica) startEmpty() error {
	r.reportLoss("all messages")
	return r.setAside()
}

// skipHole fills the log with stand-ins up to offset, if it ends earlier. That happens if the log
// has lost its last segments together with its bounds file, so that the loss went unnoticed. An
// empty log is left to applyCommitted.
func (r *replica) skipHole(offset int64) error {
	log, _, err := r.open()
	if err != nil {
		return err
	}
	hole := segment.Range{From: log.HighWatermark(), To: offset}
	if hole.From == 0 || hole.To <= hole.From {
		return nil
	}
	const batch = 4096
	for next := hole.From; next < hole.To; next += batch {
		standIns := slices.Repeat([]segment.Record{segment.StandIn(log.LastMs())}, int(min(batch, hole.To-next)))
		if err := r.commit(log, next, standIns); err != nil {
			return err
		}
	}
	r.reportSkipped(hole)
	return nil
}
