package partition

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"slices"
	"time"

	"narad/committer"
	"narad/engine/event"
	"narad/engine/ledger"
	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/segment"
)

// The scrub reads a partition's files without opening the partition, and holds no lock while it
// reads records or runs. It checks the records of every partition. It also checks the consumer
// state of a replica, since a fill needs that as much as the records.

// diskCopy identifies the files that a partition had at some time. The zero value has none.
type diskCopy struct {
	p            *Partition
	replacements uint32
}

// isCurrent reports whether the partition still has those files. Before any file is removed, either
// isStored becomes false or p.replacements is incremented. So if a copy is still current after a
// read, the errors of that read are real. It does not block.
func (c diskCopy) isCurrent() bool {
	return c.p != nil && c.p.isStored() && c.p.replacements.Load() == c.replacements
}

func (c diskCopy) isRetired() bool { return c.p != nil && c.p.Phase() == event.Retired }

// isStored reports whether the partition has a directory here that is in use.
func (p *Partition) isStored() bool {
	phase := p.Phase()
	if p.replica == nil {
		return phase.HasFiles()
	}
	return p.replica.held.Load() && phase != event.Retired && phase != event.Closed
}

// scrubResult is the outcome of reading a partition. It is zero if there was no copy to judge.
type scrubResult struct {
	copy    diskCopy
	damage  error
	lost    []segment.Loss // if that is the damage
	settled bool           // all lost records are those of settled messages
	err     error          // why the copy could not be read to its end
}

// errNoCopy ends the scrub of a partition that has left, or that a fill is to replace anyway.
var errNoCopy = errors.New("the partition has no complete copy here")

// partitionScrub is the state of reading one partition.
type partitionScrub struct {
	diskCopy
	pacer *scrubPacer
	dir   vfs.Dir        // reads the disk, at the pacer's rate
	lost  []segment.Loss // in the order of the offsets
}

// scrub verifies the partition's files from an offset on. It calls progress with increasing offsets
// below which the records are intact.
func (p *Partition) scrub(pacer *scrubPacer, from int64, progress func(int64)) scrubResult {
	s := &partitionScrub{pacer: pacer, diskCopy: diskCopy{p: p}}
	err := s.open()
	if err == nil {
		defer s.dir.Close()
		err = s.verify(from, progress)
	}
	result := scrubResult{copy: s.diskCopy, lost: s.lost}
	switch {
	case len(s.lost) > 0:
		result.damage, result.settled = describeLosses(s.lost), p.replica == nil && s.allSettled()
	case isDataLoss(err) || errors.As(err, new(lostState)):
		result.damage = err
	default:
		result.err = err
	}
	if errors.Is(err, errNoCopy) || !s.isCurrent() {
		return scrubResult{}
	}
	return result
}

// open opens the partition's directory. It holds openMu, so that the directory is not replaced
// meanwhile.
func (s *partitionScrub) open() error {
	p := s.p
	if err := s.pacer.spend(partitionCost); err != nil {
		return err
	}
	openDir := func() error {
		p.queue.openMu.Lock()
		defer p.queue.openMu.Unlock()
		s.replacements = p.replacements.Load()
		if r := p.replica; !p.isStored() || r != nil && (r.partial || r.damage.Load() != nil) {
			return errNoCopy
		}
		dir, err := p.shared.root.OpenDir(p.path())
		if err == nil {
			s.dir = pacedDir{dir, s.pacer, s.diskCopy}
		}
		return err
	}
	return s.confirmed(openDir)
}

func (s *partitionScrub) verify(from int64, progress func(int64)) error {
	v := segment.Verification{Identity: s.p.identity(), From: from}
	v.Segment = func(next int64, lost []segment.Loss) {
		if s.lost = append(s.lost, lost...); len(s.lost) == 0 {
			progress(next)
		}
	}
	if s.p.replica != nil {
		err := s.confirmed(func() (err error) {
			v.RequireBounds, err = s.verifyState()
			return err
		})
		if err != nil {
			return err
		}
	}
	return segment.Verify(s.dir, v)
}

// confirmed calls check. If that finds damage in a replica, it calls check again, because the
// damage may not be real: while a replica replays its group's log, its state can name runs that
// later entries have removed. The second call waits until the replica has applied everything that
// is committed.
func (s *partitionScrub) confirmed(check func() error) error {
	err := check()
	r := s.p.replica
	if r == nil || !isDataLoss(err) && !errors.As(err, new(lostState)) {
		return err
	}
	const poll, polls = time.Second, 10
	var goal uint64
	for range polls {
		if err := s.pacer.sleep(poll); err != nil {
			return err
		}
		applied, committed := s.p.shared.Groups().Progress(r.group.Load().number)
		if goal = cmp.Or(goal, committed); goal > 0 && applied >= goal {
			return check()
		}
	}
	return fmt.Errorf("the replica is behind its group, and may be damaged: %s", err.Error())
}

// lostState is damage to a replica's consumer state.
type lostState struct{ error }

// verifyState checks a replica's consumer state, and reports whether it has had records.
func (s *partitionScrub) verifyState() (hadRecords bool, _ error) {
	runs, hadRecords, err := s.readState()
	if err != nil {
		return false, err
	}
	for _, run := range runs {
		runErr := ledger.VerifyRuns(s.dir, run)
		if runErr == nil {
			continue
		}
		current, _, err := s.readState()
		if err != nil || hasRun(current, run.ID) { // otherwise a merge has removed it
			return false, cmp.Or(err, runErr)
		}
	}
	return hadRecords, nil
}

// readState checks the small files of a replica as [replica.load] does, and returns its runs.
func (s *partitionScrub) readState() (runs []ledger.Run, hadRecords bool, _ error) {
	p, r := s.p, s.p.replica
	s.pacer.postponed = true // do not sleep under openMu, which applying entries needs
	defer func() { s.pacer.postponed = false }()
	p.queue.openMu.Lock()
	defer p.queue.openMu.Unlock()
	if _, err := s.dir.Stat(fillMark); err == nil || !s.isCurrent() {
		return nil, false, errNoCopy
	} else if !errors.Is(err, fs.ErrNotExist) {
		return nil, false, err
	}

	hadRecords, marked, err := r.readUsed()
	if err != nil {
		return nil, false, err
	}
	_, acks, err := committer.Recover(s.dir, p.identity(), math.MaxInt64)
	if err != nil {
		return nil, false, err
	}
	stored := &appliedState{marked: marked, journal: ledger.Mirror{Identity: p.identity()}}
	if err := stored.journal.Load(s.dir); err != nil {
		return nil, false, err
	}
	if err := r.checkLoaded(stored, acks, math.MaxInt64); err != nil {
		return nil, false, lostState{err}
	}
	if slices.Contains(marked, topicdir.CursorsName) {
		_, err := topicdir.ReadCursors(s.dir)
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, topicdir.ErrDamaged) {
			err = lostState{errLostFile(topicdir.CursorsName)}
		}
		if err != nil {
			return nil, false, err
		}
	}
	return slices.Clone(cmp.Or(r.state, stored).journal.Runs()), hadRecords, nil
}

// allSettled reports whether the partition's files show that no lost offset is to be delivered.
func (s *partitionScrub) allSettled() bool {
	identity := s.p.identity()
	acks, _, err := committer.Recover(s.dir, identity, math.MaxInt64)
	if err != nil {
		return false
	}
	// Offsets below the ledger's mark are settled unless they have an entry.
	state, _, err := ledger.Read(s.dir, identity)
	if err != nil || s.lost[len(s.lost)-1].To > max(acks.Committed+1, state.Mark) {
		return false
	}
	for e, err := range state.All(s.dir) {
		covers := func(l segment.Loss) bool { return l.From <= e.Offset && e.Offset < l.To }
		if err != nil || slices.ContainsFunc(s.lost, covers) {
			return false
		}
	}
	return true
}

func describeLosses(lost []segment.Loss) error {
	first := lost[0]
	text := fmt.Sprintf("%s has lost offsets %d to %d (%v)", first.File, first.From, first.To-1, first.Cause)
	var more int64
	for _, l := range lost[1:] {
		more += l.To - l.From
	}
	if more > 0 {
		text += fmt.Sprintf(", and %d later ones are lost too", more)
	}
	return errors.New(text)
}
