package partition

import (
	"narad/engine/topicdir"
	"narad/env"
	"narad/env/vfs"
)

// Probe implements [routing.Replica]. A follower otherwise opens a partition only to apply an
// entry. If an idle partition lost its files while the node was down, nobody would notice, and the
// group would count on a copy that does not exist.
func (g *replicaGroup) Probe() error {
	sh := g.shared
	if !sh.gate.Enter() {
		return topicdir.ErrClosed
	}
	defer sh.gate.Leave()
	if !sh.host.CaughtUp() { // it may hold directories of topics that no longer exist
		return nil
	}
	g.saveClockStep()
	held := g.held()
	for _, r := range held {
		if at := env.Instant(r.removeAt.Load()); at != 0 && sh.env.Now() >= at {
			_ = r.locked(r.retryRemoval) // locked reports damage; other errors are retried
		}
	}
	for range held { // in rotation, so that one that keeps failing does not hide the others
		r := held[g.probes.Add(1)%uint64(len(held))]
		if r.probed.Load() {
			continue
		}
		err := r.locked(r.probe)
		r.probed.Store(err == nil)
		if err != ErrRetired {
			return err
		}
	}
	return nil
}

// retryRemoval goes on with a removal that has failed. It requires openMu.
func (r *replica) retryRemoval() error {
	if r.state == nil || r.state.removeBelow == 0 { // a fill has started over
		r.removeAt.Store(0)
		return nil
	}
	log, s, err := r.open()
	if err != nil {
		r.removeAt.Store(int64(r.p.shared.env.Now().Add(reclaimBackoff)))
		return err
	}
	return r.removeOld(log, s)
}

// probe checks that none of the partition's files is missing. If it has to open the partition for
// that, it closes it again. It requires openMu.
func (r *replica) probe() error {
	if r.state != nil {
		return r.findRuns()
	}
	if _, _, err := r.open(); err != nil {
		_ = r.p.shut(r.p.Phase()) // the log may have been opened
		return err
	}
	if err := r.save(); err != nil { // required before a close; Sync retries it
		return err
	}
	err := r.findRuns()
	r.closeSaved()
	return err
}

// findRuns fails if a run of the applied ledger is missing. It requires openMu.
func (r *replica) findRuns() error {
	if len(r.state.journal.Runs()) == 0 {
		return nil
	}
	return r.inDir(func(dir vfs.Dir) error {
		for _, run := range r.state.journal.Runs() {
			if _, err := dir.Stat(run.Name()); err != nil {
				return err
			}
		}
		return nil
	})
}
