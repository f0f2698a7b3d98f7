package history

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"time"
)

// This file checks the concurrencies and rates of topics and keys (LIM-01, LIM-02). Those of a
// topic bind all its partitions together. Each partition keeps those of a key alone.

const (
	defaultBurst = 100 * time.Millisecond
	// editTime is how long a node may take to apply an edit of limits to its partitions.
	editTime = 100 * time.Millisecond
)

// period is a time in which a topic's limits have certainly stayed the same.
type period struct {
	Limits
	from, to time.Duration
}

func (c *checker) periodsOf(t *topic) (periods []period) {
	for i, v := range t.versions {
		p := period{v.Limits, v.End + editTime + c.Slack, Never}
		if i == 0 {
			p.from = beginning
		}
		if i+1 < len(t.versions) {
			p.to = t.versions[i+1].Start
		}
		if last := len(periods) - 1; last >= 0 && periods[last].Limits == p.Limits {
			periods[last].to = p.to
		} else {
			periods = append(periods, p)
		}
	}
	return slices.DeleteFunc(periods, func(p period) bool { return p.Limits == Limits{} })
}

// sharers are the leases that share a limit: those of a topic, or of one key in a partition.
type sharers struct {
	topic     *topic
	partition int    // of the key
	key       string // "" for the topic
}

func (c *checker) checkLimits() {
	periods := map[*topic][]period{}
	for _, t := range c.inOrder {
		periods[t] = c.periodsOf(t)
	}
	groups := map[sharers][]*lease{}
	var order []sharers
	add := func(s sharers, l *lease) {
		if groups[s] == nil {
			order = append(order, s)
		}
		groups[s] = append(groups[s], l)
	}
	for _, k := range c.copies {
		if len(periods[k.topic]) == 0 {
			continue
		}
		for _, l := range k.leases {
			d, claim := l.delivery, l.claim(WithinLimits, l.delivery)
			r := c.rule(claim)
			if l.mayBeLimited() {
				claim.lacks = l.lacksForLimits(periods[k.topic])
				c.count(claim, r, max(d.End+1, l.liveUntil), false)
			}
			if r.void <= d.End {
				l.excuse = r.waiver
			}
			if add(sharers{topic: k.topic}, l); d.Key != "" {
				add(sharers{k.topic, d.Partition, d.Key}, l)
			}
		}
	}

	happened := map[*lease]bool{}
	for _, s := range order {
		all := groups[s]
		judged := slices.DeleteFunc(slices.Clone(all), (*lease).isExcused)
		for _, p := range periods[s.topic] {
			for l, e := range s.excesses(judged, p) {
				v := c.report(l.claim(WithinLimits, l.delivery), e.rule, e.at, "%s", e.text)
				v.involving(e.leases[0].copy.message)
				if e.rule == "LIM-01" {
					v.Hint = c.hint(e.leases[0].claim(LeaseHolds, e.leases[0].delivery), e.at)
				}
				break
			}
			if len(judged) == len(all) {
				continue
			}
			for _, e := range s.excesses(all, p) {
				for _, l := range slices.Backward(e.leases) {
					if l.isExcused() && l.isWithin(p) && !happened[l] {
						happened[l] = true
						addTo(&c.tally[WithinLimits].Happened, l.excuse.Row.Cause, 1)
						break
					}
				}
			}
		}
	}
}

// binding returns the limits that apply to a delivery.
func (l Limits) binding(d *Call) Limits {
	if d.Key == "" {
		l.KeyConcurrency, l.KeyRate = 0, 0
	}
	l.Burst = 0
	return l
}

func (l *lease) mayBeLimited() bool {
	return slices.ContainsFunc(l.copy.topic.during(l.granted, l.delivery.End), func(v Topic) bool {
		return v.binding(l.delivery) != Limits{}
	})
}

// lacksForLimits says what keeps l from being held against the limits that it has met.
func (l *lease) lacksForLimits(periods []period) lack {
	i := slices.IndexFunc(periods, l.isWithin)
	if i < 0 {
		return lacksLimit
	}
	limits := periods[i].binding(l.delivery)
	hasConcurrency := limits.Concurrency > 0 || limits.KeyConcurrency > 0
	return lacksLiveLease.when(hasConcurrency && l.liveUntil <= l.delivery.End)
}

func (l *lease) isExcused() bool { return l.excuse != nil }

// excess is a set of leases that together exceed a limit.
type excess struct {
	rule, text string
	at         time.Duration
	leases     []*lease
}

// excesses yields each lease that has exceeded a limit of p. It reorders leases.
func (s sharers) excesses(leases []*lease, p period) iter.Seq2[*lease, excess] {
	concurrency, rate := p.Concurrency, p.Rate
	if s.key != "" {
		concurrency, rate = p.KeyConcurrency, p.KeyRate
	}
	return func(yield func(*lease, excess) bool) {
		if (concurrency == 0 || s.checkConcurrency(leases, p, concurrency, yield)) && rate > 0 {
			s.checkRate(leases, p, intervalOf(rate), yield)
		}
	}
}

// intervalOf returns the time between two leases at a rate, or 0 if there is no rate.
func intervalOf(rate float64) time.Duration {
	if rate == 0 {
		return 0
	}
	return time.Duration(float64(time.Second) / rate)
}

// isWithin reports whether l was certainly granted in p. A delivery that ends just as an edit
// starts may be its result.
func (l *lease) isWithin(p period) bool { return p.from <= l.granted && l.delivery.End < p.to }

func (s sharers) String() string {
	if s.key != "" {
		return "its key"
	}
	return "its topic"
}

// checkConcurrency counts the leases that are certainly live when each delivery ends. Whichever of
// them was granted last has met all the others. It need not be the one that was delivered last, but
// it was granted after that one's consume began, and so under the same limit. It reports whether
// yield wants more.
func (s sharers) checkConcurrency(leases []*lease, p period, limit int, yield func(*lease, excess) bool) bool {
	slices.SortStableFunc(leases, func(a, b *lease) int { return byEnd(a.delivery, b.delivery) })
	var live []*lease
	for _, l := range leases {
		at := l.delivery.End
		// A lease from before the topic was fair counts for no key.
		if l.liveUntil <= at || s.key != "" && !l.isWithin(p) {
			continue
		}
		live = append(slices.DeleteFunc(live, func(other *lease) bool { return other.liveUntil <= at }), l)
		if len(live) > limit && l.isWithin(p) {
			text := fmt.Sprintf("was leased beside %d others, although %v may have only %d leases", len(live)-1, s, limit)
			if !yield(l, excess{"LIM-01", text, at, live}) {
				return false
			}
		}
	}
	return true
}

// checkRate checks that leases can have been granted at least interval apart, but for the burst. It
// lets each be granted as early as its consume and the rate allow. If even so the last of a run of
// leases would come after all of them had been delivered, the rate was exceeded.
func (s sharers) checkRate(leases []*lease, p period, interval time.Duration, yield func(*lease, excess) bool) {
	slices.SortStableFunc(leases, func(a, b *lease) int { return cmp.Compare(a.granted, b.granted) })
	burst := cmp.Or(p.Burst, defaultBurst)
	var run []*lease
	var delivered time.Duration
	for _, l := range leases {
		if !l.isWithin(p) {
			continue
		}
		if len(run) == 0 || run[0].granted+time.Duration(len(run))*interval <= l.granted {
			run, delivered = run[:0], beginning
		}
		run, delivered = append(run, l), max(delivered, l.delivery.End)
		took := delivered - run[0].granted
		if time.Duration(len(run)-1)*interval > took+burst+drift(took+burst) {
			text := fmt.Sprintf("was one of %d leases in %v, although %v may have one every %v with a burst of %v",
				len(run), took, s, interval, burst)
			if !yield(l, excess{"LIM-02", text, delivered, run}) {
				return
			}
			run = run[:len(run)-1]
		}
	}
}
