package partition

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"narad/engine/event"
	"narad/engine/ledger"
	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/segment"
)

// This file decides what to do when a ledger's files are incomplete. Opening the ledger anyway
// loses no message, but it can undo acks and failure counts.
//
//   - If the journal is missing, outdated or torn, the ledger is opened, and an [event.LedgerLost]
//     reports the loss before the next checkpoint overwrites the evidence.
//   - If the journal is damaged and still covers messages that may be open, the partition is
//     refused until an operator repairs it.

// recoverLedger reads the journal for a new lease table whose frontier is committed, and reports
// what it lacks. It requires p.queue.openMu.
func (p *Partition) recoverLedger(
	dir vfs.Dir, log *segment.Log, committed int64,
) (storedLedger, error) {
	stored, err := p.readLedger(dir)

	// Losing the journal can undo acks and failure counts only for the offsets in [open, mark).
	// Those below open are settled or expired anyway. The ledger had not yet read the log from mark
	// on, so it knew nothing about those. If ledger.end does not give the mark, assume the log's
	// end.
	open := max(committed+1, log.Oldest())
	mark := log.HighWatermark()
	if stored.End.Size > 0 {
		mark = min(mark, stored.End.Mark)
	}

	lost := event.LedgerLost{
		Key:  p.key,
		File: p.path() + "/" + ledger.JournalName,
		From: open,
		To:   log.HighWatermark(),
	}
	damage, damaged := errors.AsType[*topicdir.CorruptError](err)
	switch {
	case damaged && mark <= open: // nothing in the damaged ledger is still needed
		p.queue.naming.Lock()
		defer p.queue.naming.Unlock()
		if err := ledger.Quarantine(dir); err != nil {
			return storedLedger{}, err
		}
		lost.Cause = event.LossSettled
		lost.Detail = fmt.Sprintf("damaged at byte %d", damage.Offset)
		stored = storedLedger{}
	case err != nil:
		return storedLedger{}, err
	case p.lacksJournal(stored):
		lost.Cause = event.LossMissing
		lost.Detail = "it was removed, or quarantined by narad repair"
	case stored.Found && stored.Mark < mark && stored.End.Size > 0:
		lost.Cause = event.LossOutdated
		lost.Detail = fmt.Sprintf("it ends at offset %d, but had reached %d", stored.Mark, mark)
	case !stored.Found && p.tracked() && p.replica == nil:
		// There is no journal yet. A killed process may have left its frontier only in the page
		// cache. An operator's action waits only for the journal to be durable, and could thus rely
		// on a frontier that a power loss would undo (MSG-03). So force a checkpoint.
		mayBeUnsynced := committed >= 0 && p.inheritsJournal()
		stored.rewrite = mayBeUnsynced || mayHaveStrayRuns(dir, nil)
	default:
		p.reportTorn(stored)
		isOnlyCopy := stored.Found && p.replica == nil
		stored.rewrite = stored.Torn > 0 || isOnlyCopy && mayHaveStrayRuns(dir, stored.Runs)
	}
	if lost.Cause != "" {
		p.shared.emit(lost)
		stored.rewrite = true
	}
	p.reportMissingRuns(dir, stored.Runs, open)
	p.replica.keepClock(&stored.State)
	return stored, nil
}

// mayHaveStrayRuns reports whether dir may have runs that its journal does not name. A crash can
// leave such runs, and so can a shutdown while the target of a move is copying. The caller must
// then force a checkpoint: only a checkpoint removes runs, and a partition whose messages are acked
// in order never writes one (ledger L10).
func mayHaveStrayRuns(dir vfs.Dir, named []ledger.Run) bool {
	files, err := dir.List()
	return err != nil || slices.ContainsFunc(files, func(f vfs.Info) bool {
		id, isRun := ledger.ParseRunName(f.Name)
		return isRun && !hasRun(named, id)
	})
}

// lacksJournal reports whether a journal is missing that is known to have existed.
func (p *Partition) lacksJournal(stored storedLedger) bool {
	inCleanMark := p.hadJournal.Load() && !p.ownsJournal.Load()
	expected := stored.End.Size > 0 || inCleanMark
	return expected && !stored.Found && p.tracked()
}

// hasJournal reports whether the partition's directory has a journal, on a best-effort basis.
func (p *Partition) hasJournal() bool {
	if !p.tracked() {
		return false
	}
	_, err := p.shared.root.Stat(p.path() + "/" + ledger.JournalName)
	return err == nil
}

// reportTorn reports the unusable end of a journal that is about to be replaced, if it has one.
func (p *Partition) reportTorn(stored storedLedger) {
	if stored.Torn == 0 {
		return
	}
	sh := p.shared
	lost := event.LedgerLost{
		Key:     p.key,
		File:    p.path() + "/" + ledger.JournalName,
		Cause:   event.LossTorn,
		AfterMs: stored.WallMs,
		Detail: fmt.Sprintf("%d bytes after %d intact batches were dropped",
			stored.Torn, stored.Batches),
	}
	if !sh.unclean {
		lost.Cause = event.LossDamagedTail // only a crash can tear a write
	}
	sh.emit(lost)
}

// reportMissingRuns reports runs that the journal names but the directory lacks. Their absence
// would otherwise be noticed only when their messages fall due, which may be days from now.
func (p *Partition) reportMissingRuns(dir vfs.Dir, runs []ledger.Run, open int64) {
	if len(runs) == 0 {
		return
	}
	files, err := dir.List()
	if err != nil {
		return // the load reports it
	}
	byName := func(f vfs.Info, name string) int { return strings.Compare(f.Name, name) }
	for _, r := range runs {
		_, found := slices.BinarySearchFunc(files, r.Name(), byName)
		if !found && r.High > open {
			p.shared.emit(event.LedgerLost{
				Key:    p.key,
				File:   p.path() + "/" + r.Name(),
				Cause:  event.LossRun,
				From:   max(r.Low, open),
				To:     r.High,
				Detail: fmt.Sprintf("it listed %d open messages", r.Count-r.Cursor),
			})
		}
	}
}
