package ledger

import "narad/env/vfs"

// This file maintains [Stats.Retrying], the number of entries that have failed and are not due yet.
// The ledger counts those in memory as they come and go, and counts the failed entries of each run
// that it writes. The journal does not store the counts of runs, so the caller must read each run
// that the ledger started with once, and report its count to SetFailed.

// failed returns 1 if the entry has failed before, and otherwise 0.
func (e Entry) failed() int64 { return int64(min(e.Failures, 1)) }

// delayedTally counts the delayed entries in memory that have failed, and that have been received.
type delayedTally struct{ failed, received int64 }

// add counts an entry that enters the delayed queue, with a sign of 1, or leaves it, with -1.
func (t *delayedTally) add(e Entry, sign int64) {
	t.failed += sign * e.failed()
	if e.FirstMs != 0 {
		t.received += sign
	}
}

// countDelayed computes l.tally in linear time.
func (l *Ledger) countDelayed() (t delayedTally) {
	for _, s := range l.delayed {
		t.add(l.open[s.offset].Entry, 1)
	}
	return t
}

// UncountedRuns returns the runs that [Stats.Retrying] leaves out until [Ledger.SetFailed].
func (l *Ledger) UncountedRuns() (runs []Run) {
	for _, r := range l.runs {
		if !r.counted {
			runs = append(runs, r.Run)
		}
	}
	return runs
}

// CountFailed returns how many of the entries that are left in r have failed before. Errors are as
// for [ReadRun].
func (r Run) CountFailed(dir vfs.Dir) (n int64, _ error) {
	for e, err := range (State{Runs: []Run{r}}).All(dir) {
		if err != nil {
			return 0, err
		}
		n += e.failed()
	}
	return n, nil
}

// SetFailed records the result of [Run.CountFailed], unless the run has changed since.
func (l *Ledger) SetFailed(r Run, n int64) {
	if run := l.loadable(r); run != nil {
		run.failed, run.counted = n, true
	}
}
