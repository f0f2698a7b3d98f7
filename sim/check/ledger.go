package check

import (
	"errors"
	"path"
	"slices"
	"syscall"
	"time"

	"narad/engine"
	"narad/engine/event"
	"narad/engine/ledger"
	"narad/sim/model"
)

// This file checks the files and the memory of ledgers (RTY-02, RTY-03, RTY-08, RTY-13).
//
// A ledger saves its state in a journal. Each tick appends the latest changes, and a checkpoint
// replaces the whole file. When a ledger has too many entries for its memory, it spills some to an
// immutable run file, which the journal then names. In this file "run", "spill" and "checkpoint"
// mean these things, and have nothing to do with processes or the WAL.
//
// RTY-08 promises that a crash undoes only the acks and failures within the ack window. Three
// checks together establish that:
//
//   - After a crash, the model undoes exactly the steps that no reported write covers.
//   - Whatever the engine reports as synced is durable on the disk.
//   - No write or sync is overdue while the node is quiescent.
//
// The journal may omit an ack that the frontier has passed. Such an ack must then survive in
// consumer.ahead, within the ack windows of a plain topic (INV-08, INV-09).

// journalShadow tracks the files of one open ledger.
type journalShadow struct {
	runs    []ledger.Run // named by the last checkpoint
	reading []ledger.Run // named by the write in progress
	spills  int          // since that write began
	failing bool
	// limit is the journal's size at which a checkpoint is due, or 0 if unknown. longSyncs counts
	// the syncs of a journal that was larger.
	limit     int64
	longSyncs int
	// inherited is set if the journal was left by a killed process, and so may be only in the page
	// cache. It is cleared when the ledger is opened or its journal is replaced.
	inherited bool
}

func (p *partition) journalPath() string { return p.directory() + "/" + ledger.JournalName }

func (n *Node) seeJournal(v engine.Event) {
	switch v := v.(type) {
	case event.LedgerRead:
		n.ledgerRead(n.cycle.all[incKey{v.Key, v.Incarnation}], v)
	case event.LedgerWritten:
		n.ledgerWritten(n.cycle.all[incKey{v.Key, v.Incarnation}], v)
	case event.LedgerSyncing:
		p := n.cycle.all[incKey{v.Key, v.Incarnation}]
		p.model.BeginSync()
		n.checkJournalTask(p)
	case event.LedgerSynced:
		p := n.cycle.all[incKey{v.Key, v.Incarnation}]
		p.model.EndSync()
		if !n.waiveFileChecks(p) {
			n.survives("RTY-08", "journal synced", p.journalPath(), 0, v.Bytes)
			n.checkJournalSize(p, v.Bytes)
		}
	case event.LedgersLate:
		if v.Unwritten <= min(n.tick, n.Interval) && v.Unsynced <= n.Interval {
			n.fail(model.Violate("RTY-08", "journals that are on schedule are reported late: %+v", v))
		}
	case event.LedgerSpilled:
		p := n.parts[v.Key]
		p.journal.spills++
		p.movedAt = n.now()
		p.stuckAt = 0
		p.spillFails = false
		n.Goal("RTY-13 spill")
		if v.Merged > 0 {
			n.Goal("RTY-13 merge")
		}
	case event.LedgerCut:
		p := n.parts[v.Key]
		n.Goal("RTY-03 cut")
		if !n.waiveTampering(ShortenedLog, v.Key) {
			n.failPart(p, model.Violate("RTY-03",
				"the ledger's mark %d is beyond the end of the log, %d", v.Mark, v.HW))
		}
	case event.DedupLimited:
		p := n.parts[v.Key]
		if p != nil && v.Limit == event.LimitMemory && n.LacksIDMemory {
			p.forgetsIDs = true
		}
		// Intermittent read errors do not last, so they are no reason to give up.
		mayLast := n.IsInjected != nil && n.IsInjected(syscall.EIO) && !n.ReadErrors
		if p != nil && v.Limit == event.LimitDamage && mayLast {
			p.gaveUpReading(0, int64(len(p.records))-1)
		}
	case event.OriginalUnread:
		n.originalUnread(n.parts[v.Key], v)
	case event.LedgerFailed:
		n.ledgerFailed(n.parts[v.Key], v)
	case event.LeaseTableDropped:
		if p := n.parts[v.Key]; v.Why == event.DropIdle {
			n.checkSaved(p, "an idle ledger was closed")
		}
	}
}

// SettleBegins records that the current task acks, extends or nacks until returned is called.
func (n *Node) SettleBegins() (returned func()) {
	task := n.World.Current().ID()
	n.settling = append(n.settling, task)
	return func() {
		n.settling = slices.DeleteFunc(n.settling, func(t int64) bool { return t == task })
	}
}

// checkJournalTask checks that the task which writes or syncs the journal is not serving a consume,
// an ack or a nack. Those requests must not wait for the journal (RTY-02).
func (n *Node) checkJournalTask(p *partition) {
	task := n.World.Current().ID()
	if _, consuming := n.taken[task]; consuming || slices.Contains(n.settling, task) {
		n.failPart(p, model.Violate("RTY-02", "a consume, ack or nack writes the journal"))
	}
}

// ledgerRead checks the state that the engine has read from a ledger in order to write it to the
// journal. Run files that it names for the first time must be durable already (RTY-03), and the
// numbers of entries and runs must be within their bounds (RTY-13).
func (n *Node) ledgerRead(p *partition, v event.LedgerRead) {
	p.model.BeginWrite()
	p.journal.reading = v.Runs
	p.journal.spills = 0
	n.checkJournalTask(p)
	if n.waiveFileChecks(p) || !p.model.Tracked() {
		return
	}
	for _, r := range v.Runs {
		if !slices.ContainsFunc(p.journal.runs, func(old ledger.Run) bool { return old.ID == r.ID }) {
			n.survives("RTY-03", "the journal names a run", p.directory()+"/"+r.Name(), 0, wholeFile)
		}
		if r.Key != 0 {
			n.Goal("a line was spilled")
		}
		if r.Cursor > 0 {
			n.Goal("RTY-13 load")
		}
	}

	capacity := max(n.Messages.entries, 8)
	limit := 2*capacity + capacity/8 // ledger invariant L6, plus room for one refill
	maxRuns := max(capacity/8, 4)
	fairEntries, keyedRuns := n.fairRoom(p)
	limit, maxRuns = limit+fairEntries, maxRuns+keyedRuns
	tooManyEntries := v.Entries > limit && v.Entries > limit+p.model.Touched()
	if tooManyEntries || len(v.Runs) > maxRuns {
		n.failPart(p, model.Violate("RTY-13",
			"the ledger has %d runs and %d entries in memory, of which at most %d were ever leased; the limits are %d and %d",
			len(v.Runs), v.Entries, p.model.Touched(), maxRuns, limit))
	}
}

func (n *Node) ledgerWritten(p *partition, v event.LedgerWritten) {
	p.model.EndWrite(v.Checkpoint, n.now())
	p.journal.failing = false
	if v.Checkpoint {
		p.journal.limit, p.journal.longSyncs = 0, 0
	}
	if n.waiveFileChecks(p) {
		return
	}
	if v.Checkpoint {
		d := n.Machine.Disk()
		if info, _, err := d.Lookup(d.Root(), p.journalPath()); err == nil {
			p.journal.limit = 4*info.Size + int64(ledger.MinGrowth/max(n.LimitDivisor, 1))
		}
		n.survives("RTY-08", "journal replaced", p.journalPath(), 0, wholeFile)
		p.journal.runs = p.journal.reading
		n.checkRunFiles(p)
	}
}

// checkJournalSize checks that a checkpoint replaces a journal that has grown too long, because
// every start has to read it (RTY-13). Two more syncs are tolerated: when the journal passes its
// limit, one may be running and another may have been requested.
func (n *Node) checkJournalSize(p *partition, size int64) {
	j := &p.journal
	if j.limit == 0 || size <= j.limit {
		return
	}
	if j.longSyncs++; j.longSyncs > 2 {
		n.failPart(p, model.Violate("RTY-13",
			"the journal has grown to %d bytes, but a checkpoint was due at %d", size, j.limit))
	}
}

// checkRunFiles checks after a checkpoint that every run file which the checkpoint names exists.
// Other run files must have been removed, except those of recent spills, and those that a move or a
// disk error has left.
func (n *Node) checkRunFiles(p *partition) {
	files := slices.DeleteFunc(n.list(p.directory()), func(name string) bool {
		return path.Ext(name) != ".run"
	})
	for _, r := range p.journal.runs {
		if !slices.Contains(files, r.Name()) {
			n.failPart(p, model.Violate("RTY-03", "the journal names %s, which is missing", r.Name()))
		}
	}

	switch extra := len(files) - len(p.journal.runs); {
	case extra <= p.journal.spills+1:
	case p.hadTarget && n.Waive(LeftoverRun, Move):
	case n.WaiveDiskError(LeftoverRun, syscall.EIO):
	case n.LookupErrors && n.Waive(LeftoverRun, DiskFault):
	default:
		n.failPart(p, model.Violate("INV-32",
			"%d run files are left that the journal does not name", extra))
	}
}

// runUnlinked checks the removal of a run file. No version of the journal that could survive a
// power loss may still name it, or recovery would miss its entries (RTY-03).
func (n *Node) runUnlinked(file string) {
	id, isRun := ledger.ParseRunName(path.Base(file))
	key, ok := partitionAt(path.Dir(file))
	p := n.parts[key]
	if !isRun || !ok || p == nil || n.waiveFileChecks(p) || n.mayBeEmptying(p) {
		return
	}
	named := func(r ledger.Run) bool { return r.ID == id }
	nameAtRisk := n.Machine.Disk().AtRisk(p.journalPath(), 0, 0) != ""
	if n.journalNames(p, id) || (nameAtRisk && slices.ContainsFunc(p.journal.runs, named)) {
		n.failPart(p, model.Violate("RTY-03",
			"%s was removed while a power loss could leave a journal that names it", path.Base(file)))
	}
}

// ledgerFailed checks that an injected fault explains a failure of a ledger's background work.
func (n *Node) ledgerFailed(p *partition, v event.LedgerFailed) {
	const what = FailedLedgerWork
	forward := v.Op == event.OpForward
	switch {
	case n.Waive(what, topicRemoved.If(p.gone)), n.WaiveDiskError(what, v.Err):
	case n.LookupErrors && failedAt(v.Err, "open") && n.Waive(what, DiskFault):
	case n.ReadErrors && failedAt(v.Err, "read") && n.Waive(what, DiskFault):
	case (forward || errors.Is(v.Err, engine.ErrDiskFull)) && n.WaiveDiskError(what, syscall.EIO):
	case forward && n.cluster != nil &&
		n.Waive(what, n.cluster.CauseOrLag(n.World.Now().Add(-deadAfter))):
	default:
		n.failPart(p, model.Violate("RTY-03",
			"failed %s of a ledger without a fault: %v", v.Op, v.Err))
	}
	p.journal.failing = p.journal.failing || v.Op == event.OpJournal
	p.spillFails = p.spillFails || v.Op == event.OpSpill
}

// checkJournal checks at quiescence that no write or sync of the journal is overdue. A change must
// be written within one tick, and synced within one interval (RTY-08). A journal that a killed
// process left must be made durable as promptly, even if nothing changes.
func (n *Node) checkJournal(p *partition) {
	if p.gone || p.left || n.waivePause(UncheckedDeadline, time.Second) {
		return
	}
	overdue := func(since int64, limit time.Duration) bool {
		if since <= 0 || time.Duration(n.now()-since) <= limit+maxDrift(limit)+time.Millisecond {
			return false
		}
		return !n.Waive(LongerAckWindow, DiskFault.If(p.journal.failing))
	}
	late := func() bool { // for an inherited journal
		return n.serves(p) && overdue(max(int64(n.booted), p.movedAt), n.Interval+n.tick) &&
			!n.WaiveDiskError(LongerAckWindow, syscall.EIO)
	}
	frontier, _ := p.model.Committed()
	unwritten, unsynced := p.model.Unsaved(frontier)
	switch {
	case overdue(unwritten, n.tick):
		n.failPart(p, model.Violate("RTY-08",
			"at quiescence, an ack or a failure has not been written for %v",
			time.Duration(n.now()-unwritten)))
	case overdue(unsynced, n.Interval):
		n.failPart(p, model.Violate("RTY-08",
			"at quiescence, the journal has not been synced for %v", time.Duration(n.now()-unsynced)))
	case n.inheritsJournal(p) && late():
		n.failPart(p, model.Violate("Q-08",
			"at quiescence, the journal of a killed process has not been replaced"))
	case !p.model.Inherits():
	case n.waiveLie(UncheckedFiles): // AtRisk cannot tell any more, so wait for a checkpoint
	case n.Machine.Disk().AtRisk(p.journalPath(), 0, wholeFile) == "":
		p.model.InheritanceSynced()
	case late():
		n.failPart(p, model.Violate("Q-08",
			"at quiescence, the journal that a killed process wrote has not been synced"))
	}
}

// inheritsJournal reports whether a single node still has the journal that a killed process left.
// The engine cannot tell how much of that file is durable, so it must replace the file even if the
// disk knows that all of it is.
func (n *Node) inheritsJournal(p *partition) bool {
	return p.journal.inherited && n.cluster == nil && n.isCurrent(p) &&
		n.isThere(p.journalPath()) && !n.inPredecessor(p) && !n.waiveFileChecks(p)
}

// checkSaved checks that a closed ledger's whole state is durable (RTY-08).
func (n *Node) checkSaved(p *partition, what string) {
	if unwritten, unsynced := p.model.Unsaved(p.model.Durable.Committed); unwritten > 0 || unsynced > 0 {
		n.failPart(p, model.Violate("RTY-08", "%s, but an ack or a failure is not durable", what))
	}
	if n.isThere(p.journalPath()) && !n.inPredecessor(p) {
		n.survives("RTY-08", what, p.journalPath(), 0, wholeFile)
	}
	p.model.InheritanceSynced()
}
