package ledger

import (
	"cmp"
	"math"
	"slices"

	"narad/env/vfs"
	"narad/internal/invariant"
)

// An operator and a receipt look for messages by offset, and must read every run whose range of
// offsets includes them. Spills choose entries by due time, so if the delays differ, most runs span
// most offsets, and each search would read the whole backlog.
//
// A regrouping repairs that where the searches happen. It is a spill that replaces some runs which
// span one offset by as many runs with disjoint ranges. Each is still sorted by due time, so
// nothing else can tell them from other runs. A walk through all offsets rewrites an entry about
// once for each factor of mergeWidth in the number of runs, and a ledger that nobody searches
// rewrites nothing.

const (
	// crowd is the number of runs over one offset that is worth a regrouping.
	crowd = 4
	// maxRegrouped is the number of entries at which a regrouping takes no more than crowd runs.
	// Those that fall due meanwhile have to wait for it.
	maxRegrouped = 1 << 18
	// samplesPerRun sets how evenly a regrouping divides the entries.
	samplesPerRun = 256
)

// IsCrowded reports whether a regrouping would shorten a search for an offset.
func (l *Ledger) IsCrowded(offset int64) bool { return len(l.regroupable(offset)) >= crowd }

// regroupable returns the runs that span an offset. Keyed runs are left out, because they cannot be
// merged.
func (l *Ledger) regroupable(offset int64) (runs []*openRun) {
	for _, r := range l.runs {
		if r.Low <= offset && offset < r.High && !l.isKeyed(r.Key) {
			runs = append(runs, r)
		}
	}
	return runs
}

// BeginRegroup starts a regrouping of the widest runs over an offset. It returns nil unless the
// offset is crowded. No other spill may be pending.
func (l *Ledger) BeginRegroup(offset int64) *Spill {
	invariant.Check(l.spill == nil, "ledger: one spill is pending at a time")
	runs := l.regroupable(offset)
	if len(runs) < crowd {
		return nil
	}
	slices.SortStableFunc(runs, func(a, b *openRun) int { return cmp.Compare(b.High-b.Low, a.High-a.Low) })
	s := &Spill{ID: l.random.Uint64()}
	for i, r := range runs[:min(len(runs), mergeWidth)] {
		if i >= crowd && s.count() >= maxRegrouped {
			break
		}
		if i > 0 {
			s.moreIDs = append(s.moreIDs, l.random.Uint64())
		}
		r.merging = true
		s.Merge = append(s.Merge, r.Run)
	}
	l.spill = s
	l.indexRuns()
	return s
}

// divide returns the offset at which each of the spill's runs but the first begins. It chooses them
// from a sample of the entries, so that the runs get about the same number.
func (s *Spill) divide(dir vfs.Dir) ([]int64, error) {
	if len(s.moreIDs) == 0 {
		return nil, nil
	}
	runs := len(s.moreIDs) + 1
	stride := max(s.count()/int64(runs*samplesPerRun), 1)
	var sample []int64
	var seen int64
	for e, err := range (State{Runs: s.Merge}).All(dir) {
		if err != nil {
			return nil, err
		}
		if seen%stride == 0 {
			sample = append(sample, e.Offset)
		}
		seen++
	}
	slices.Sort(sample)
	sample = append(sample, math.MaxInt64) // a cut may have left no entry
	starts := make([]int64, runs-1)
	for i := range starts {
		starts[i] = sample[(i+1)*len(sample)/runs]
	}
	return starts, nil
}
