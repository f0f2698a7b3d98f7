package history

import (
	"cmp"
	"slices"
	"sort"
	"time"
)

// This file finds the times at which no deadline holds: each fault, and the recovery from it. It is
// the only waiver of [Progress], and lets a schedule miss an occurrence.

const (
	// briefFault is the length from which a stall or a cut may make a request time out.
	briefFault = 200 * time.Millisecond
	// recovery is how long a node may take after a fault to find its peers again, and for its
	// retries to come round. After a brief fault or a graceful move it takes only briefRecovery.
	recovery      = remeasuredAfter
	briefRecovery = time.Second
)

// CalmAfter returns how long after a fault the waits for a topic are judged again, if its leases
// have at most the given length and no clock was stepped.
func CalmAfter(lease time.Duration) time.Duration {
	return recovery + max(lease, unconfirmedLease) + lateAfter
}

// span is a stretch of time.
type span struct{ from, to time.Duration }

// spans are in order and do not overlap.
type spans []span

// merged sorts s and joins the spans that overlap.
func (s spans) merged() (all spans) {
	slices.SortFunc(s, func(a, b span) int { return cmp.Compare(a.from, b.from) })
	for _, next := range s {
		if last := len(all) - 1; last >= 0 && next.from <= all[last].to {
			all[last].to = max(all[last].to, next.to)
		} else {
			all = append(all, span{next.from, min(next.to, Never)})
		}
	}
	return all
}

// endBy returns the end of the last span that has begun by the given time, or beginning.
func (s spans) endBy(at time.Duration) time.Duration {
	if n := sort.Search(len(s), func(i int) bool { return s[i].from > at }); n > 0 {
		return s[n-1].to
	}
	return beginning
}

// startsWithin returns the beginnings of the spans that begin between two times.
func (s spans) startsWithin(from, to time.Duration) (starts []time.Duration) {
	i := sort.Search(len(s), func(i int) bool { return s[i].from > from })
	for ; i < len(s) && s[i].from < to; i++ {
		starts = append(starts, s[i].from)
	}
	return starts
}

// firstGap returns the end of the first time of the given length, from a time on, that no span
// touches.
func (s spans) firstGap(from, length time.Duration) time.Duration {
	i := sort.Search(len(s), func(i int) bool { return s[i].to > from })
	for ; i < len(s) && s[i].from < from+length; i++ {
		from = s[i].to
	}
	return min(from+length, Never)
}

// troubles are the faults of a history, each with its recovery.
type troubles struct {
	all spans
	// severe are those that may have lost a response, or restarted a timer.
	severe spans
	// clockSteps is how far a timer may be late after one of those.
	clockSteps time.Duration
}

func troublesOf(faults []Fault) (t troubles) {
	var brief spans
	for i := range faults {
		f := &faults[i]
		switch f.Kind {
		case Stall, Pause, Cut:
			brief = append(brief, span{f.Start, f.End})
			if f.Kind == Cut && f.Start == f.End { // a broken connection
				t.severe = append(t.severe, span{f.Start, f.End + recovery})
			}
		case Clock:
			t.clockSteps = min(t.clockSteps+cmp.Or(f.By.Abs(), Never), Never)
			if f.Start > 0 { // at 0 it is the error with which the clock began
				t.severe = append(t.severe, span{f.Start, f.End + briefRecovery})
			}
		case Move:
			t.severe = append(t.severe, span{f.Start - briefRecovery, f.End + recovery})
		case Corrupt, CorruptState, LoseDisk, Promotion, Disaster:
			// Damage is found whenever it is read, and may then need an operator.
			t.severe = append(t.severe, span{f.Start, Never})
		default:
			t.severe = append(t.severe, span{f.Start, f.End + recovery})
		}
	}
	for _, s := range brief.merged() {
		if s.to-s.from >= briefFault {
			t.severe = append(t.severe, span{s.from, s.to + recovery})
		} else {
			t.all = append(t.all, span{s.from, s.to + briefRecovery})
		}
	}
	t.severe = t.severe.merged()
	t.all = append(t.all, t.severe...).merged()
	return t
}

// of adds what disturbs only t: its edits and purges.
func (shared troubles) of(t *topic) troubles {
	own := troubles{all: slices.Clone(shared.all), severe: slices.Clone(shared.severe), clockSteps: shared.clockSteps}
	for _, v := range t.versions {
		own.all = append(own.all, span{v.Start, v.End + briefRecovery})
	}
	for _, purge := range t.purges {
		own.severe = append(own.severe, span{purge.Start, purge.latestEffect() + briefRecovery})
	}
	own.severe = own.severe.merged()
	own.all = append(own.all, own.severe...).merged()
	return own
}

// unseenLeases returns the times at which t may have had leases that the history lacks. They take a
// place in its limits, and hide their messages.
func (c *checker) unseenLeases(t *topic, own troubles) (unseen spans) {
	lengths := t.leaseLengths()
	lasts := lengths.longest
	if t.versions[len(t.versions)-1].Kind != Plain {
		lasts = max(lasts, unconfirmedLease) + own.clockSteps
	}
	lasts = min(lasts+drift(lasts), Never)
	// A single node loses no response but those of the consumes that have no outcome. But a crash
	// may bring back a durable lease that has ended.
	if c.Nodes > 1 || t.termsDuring(Never, Never).kind.rank() >= DurableLeases.rank() {
		for _, s := range own.severe {
			unseen = append(unseen, span{s.from, s.to + lasts})
		}
	}
	for _, call := range t.consumes {
		if call.Outcome == Unknown {
			unseen = append(unseen, span{call.Start, max(call.End, own.all.endBy(call.End)) + lasts})
		}
	}
	for _, call := range t.redrives {
		unseen = append(unseen, span{call.Start, Never})
	}
	return unseen.merged()
}
