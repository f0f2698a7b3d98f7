package partition

import (
	"slices"

	"narad/engine/ledger"
)

// A ledger has work that needs no consumer: delays must start, leases expire and dying messages be
// forwarded. So a closed ledger that may have such work is opened in the background.

// wantedLedger is a closed partition whose ledger should be opened.
type wantedLedger struct {
	p      *Partition
	ifBusy bool // only if its journal shows work that needs no consumer
}

// want opens p's ledger in the background, if p is tracked and its ledger is closed. It does not
// block.
func (s *trackers) want(p *Partition) {
	if !p.hasClosedLedger() {
		return
	}
	if alreadyWanted := p.wanted.Swap(true); alreadyWanted {
		return
	}
	s.opens.NewJob(wantedLedger{p: p}.open).Request()
}

// wantIfBusy is like want, but leaves the ledger closed unless [Partition.ledgerIsBusy].
func (s *trackers) wantIfBusy(p *Partition) {
	if !p.tracked() {
		p.noteNoLeases(p.arrival()) // in case it becomes tracked while it is closed
	} else if p.hasClosedLedger() {
		s.opens.NewJob(wantedLedger{p: p, ifBusy: true}.open).Request()
	}
}

func (p *Partition) hasClosedLedger() bool { return p.tracked() && p.tracker() == nil }

// open is the job that want requests.
func (w wantedLedger) open() {
	p := w.p
	p.wanted.Store(false)
	arrival := p.arrival()
	if w.ifBusy && !p.ledgerIsBusy() && p.leaveClosed() {
		p.noteNoLeases(arrival)
		return
	}
	if err := p.OpenFilled(false); err != nil {
		_ = p.NoteOutcome(err) // records a refusal, which schedules a retry
	} else if t := p.tracker(); t != nil {
		t.refillJob.Request()
	}
}

// leaveClosed is for a partition whose ledger need not be opened. It syncs a journal that a crash
// has left behind, and reports whether that succeeded.
func (p *Partition) leaveClosed() bool {
	p.queue.openMu.Lock()
	defer p.queue.openMu.Unlock()
	return !p.Phase().HasFiles() || p.syncInheritedJournal() == nil
}

// ledgerIsBusy reports whether a closed partition has leased, delayed or dying messages, was in use
// at a crash, or has a loss to report. It does not open the log.
func (p *Partition) ledgerIsBusy() bool {
	dir, err := p.shared.root.OpenDir(p.path())
	if err != nil {
		return true // opening the partition reports the cause
	}
	defer dir.Close()
	stored, err := p.readLedger(dir)
	if err != nil || stored.Torn > 0 || stored.Mark < stored.End.Mark || p.lacksJournal(stored) {
		return true
	}
	inUseAtCrash := p.shared.unclean && stored.Batches > 0
	if inUseAtCrash || len(stored.Runs) > 0 || len(stored.Leases) > 0 {
		return true
	}
	return slices.ContainsFunc(stored.Entries, func(e ledger.Entry) bool {
		return e.Dying != 0 || e.DueMs > stored.ClockMs
	})
}
