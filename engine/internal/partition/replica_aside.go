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

// A fill never repairs a damaged copy in place. It sets the copy aside, by renaming the directory
// pN to pN.aside-0, and fills a new directory (R7). A crash between the rename and the creation
// leaves the partition without a directory. That counts as damage too, so the next start repeats
// the same steps.

// verify reads all the partition's consumer state and records. It requires openMu.
func (r *replica) verify() error {
	log, _, err := r.open()
	if err != nil {
		return err
	}
	if err := r.verifyRuns(); err != nil {
		return err
	}
	for offset := log.Oldest(); offset < log.HighWatermark(); offset++ {
		if r.p.shared.gate.IsClosed() {
			return topicdir.ErrClosed
		}
		if _, err := log.View(offset); err != nil {
			return err
		}
	}
	return nil
}

// verifyRuns reads the runs that the applied journal names. It requires openMu.
func (r *replica) verifyRuns() error {
	return r.inDir(func(dir vfs.Dir) error { return ledger.VerifyRuns(dir, r.state.journal.Runs()...) })
}

// checkPlaced fails unless the engine has caught up with the metastore, and holds the directory of
// every partition of the group that is assigned to this volume.
func (g *replicaGroup) checkPlaced() error {
	sh := g.shared
	if !sh.host.CaughtUp() || sh.host.AppliedVersion() < sh.meta.Version() {
		return fmt.Errorf("%w: the engine has not caught up with the metastore", routing.ErrNotReady)
	}
	state := sh.meta.State()
	for _, r := range g.all() {
		a := state.Placement(r.p.key.Topic).Of(r.p.index)
		if a.Group == g.number && a.HeldBy(sh.opts.Cluster.Volume()) && !r.held.Load() {
			return r.notHeld()
		}
	}
	return nil
}

// SetAside implements [routing.Replica]. Afterwards the replica is like one that has applied no
// entry.
func (g *replicaGroup) SetAside() error {
	// A directory that the engine does not hold yet would be missed here, and would later come into
	// use with its old contents.
	if err := g.checkPlaced(); err != nil {
		return err
	}
	g.setTerm(nil)
	g.Expect(nil)
	return g.each((*replica).setAside)
}

// RemoveAside implements [routing.Replica].
func (g *replicaGroup) RemoveAside() error {
	return g.each(func(r *replica) error {
		return r.inTopicDir(func(topic vfs.Dir) error {
			return topicdir.RemoveQuarantined(topic, r.p.index)
		})
	})
}

// The functions below require openMu.

// setAside leaves the partition as if it were new.
func (r *replica) setAside() error {
	r.forget()
	files, err := r.listFiles()
	if isNew := err == nil && len(files) == 0; !isNew {
		if err := r.replaceDir(fateOf(files, err)); err != nil {
			return err
		}
	}
	if err := r.unmarkUsed(); err != nil {
		return err
	}
	return r.inDir(removeFillMark)
}

// replaceDamaged replaces a damaged copy with an empty one, for a fill from offset 0. The old copy
// is normally kept. But the remains of an interrupted fill are removed: they came from a peer with
// the same history as the new source, and a node that keeps crashing would otherwise fill its disk
// with them.
func (r *replica) replaceDamaged() error {
	files, err := r.listFiles()
	if slices.ContainsFunc(files, func(f vfs.Info) bool { return f.Name == fillMark }) {
		return r.startOver(0, topicdir.Spare)
	}
	return r.startOver(0, fateOf(files, err))
}

// replaceExpired restarts a fill at the source's oldest offset, which is past the end of this copy.
// The source has removed all the records that this copy has, so the copy is not kept.
func (r *replica) replaceExpired(oldest int64) error { return r.startOver(oldest, topicdir.Spare) }

// fateOf decides whether a directory that is being replaced is quarantined or removed, given the
// result of listing it. It is quarantined if it may have records. That includes a directory with
// only acks, which show that it had records, and tell an operator which ones are missing.
func fateOf(files []vfs.Info, listErr error) topicdir.Kind {
	showsUse := func(f vfs.Info) bool {
		_, isSegment := segment.ParseFileName(f.Name)
		hasRecords := isSegment && f.Size > 0
		return hasRecords || f.Name == committer.AheadFile || f.Dir
	}
	if listErr != nil || slices.ContainsFunc(files, showsUse) {
		return topicdir.Quarantined
	}
	return topicdir.Spare
}

// startOver gives a fill an empty partition whose next offset is base.
func (r *replica) startOver(base int64, fate topicdir.Kind) error {
	p := r.p
	r.forget()
	r.dropExtent()
	r.mendingSince = 0
	r.partial = true
	r.damage.Store(new(r.damageError(errPartial))) // so that a failure below causes another start
	if err := r.replaceDir(fate); err != nil {
		return err
	}
	if err := r.unmarkUsed(); err != nil {
		return err
	}
	if err := r.inDir(func(dir vfs.Dir) error { return segment.StartAt(dir, base) }); err != nil {
		return err
	}
	r.state = &appliedState{journal: ledger.Mirror{Identity: p.identity()}}
	r.state.acks.Committed = -1
	p.ownsJournal.Store(true)
	r.damage.Store(nil)
	return nil
}

// replaceDir durably quarantines or removes the closed partition's directory, if it has one, and
// creates another that has only the fill's mark.
func (r *replica) replaceDir(fate topicdir.Kind) error {
	p, sh := r.p, r.p.shared
	return r.inTopicDir(func(topic vfs.Dir) error {
		switch name, err := topicdir.SetAside(topic, p.index, fate); {
		case errors.Is(err, fs.ErrNotExist):
		case err != nil:
			return err
		case fate == topicdir.Quarantined:
			sh.emit(event.ReplicaQuarantined{Key: p.key, Dir: topicdir.Path(p.key.Topic) + "/" + name})
		}
		sh.env.Point("engine: copy set aside, directory not created")
		return topicdir.CreateMarked(topic, p.index, fillMark)
	})
}

func (r *replica) listFiles() ([]vfs.Info, error) {
	dir, err := r.p.shared.root.OpenDir(r.p.path())
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	return dir.List()
}

func (r *replica) inTopicDir(do func(topic vfs.Dir) error) error {
	dir, err := r.p.shared.root.OpenDir(topicdir.Path(r.p.key.Topic))
	if err != nil {
		return err
	}
	defer dir.Close()
	return do(dir)
}
