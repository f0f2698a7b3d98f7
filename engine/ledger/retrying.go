package ledger

import "narad/env/vfs"

// An entry is retrying while it waits for the pause after a failure. The ledger keeps count of
// those in memory, and of the failed entries in each run that it writes. The journal does not store
// the latter, so the runs that a ledger starts with must be read once to be counted.

// failed returns 1 if the entry has failed before, and otherwise 0.
func (e Entry) failed() int64 { return int64(min(e.Failures, 1)) }

// countRetrying computes l.retrying in linear time.
func (l *Ledger) countRetrying() (n int64) {
	for _, s := range l.delayed {
		n += l.open[s.offset].failed()
	}
	return n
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

// SetFailed takes the result of [Run.CountFailed], unless the run has changed since.
func (l *Ledger) SetFailed(r Run, n int64) {
	if run := l.loadable(r); run != nil {
		run.failed, run.counted = n, true
	}
}
