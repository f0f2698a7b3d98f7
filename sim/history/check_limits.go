package history

import (
	"cmp"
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
			if slices.ContainsFunc(periods[k.topic], l.isWithin) {
				c.count(claim, r, max(d.End+1, l.liveUntil))
			}
			if r.void <= d.End {
				continue
			}
			if add(sharers{topic: k.topic}, l); d.Key != "" {
				add(sharers{k.topic, d.Partition, d.Key}, l)
			}
		}
	}

	for _, s := range order {
		leases := groups[s]
		for _, p := range periods[s.topic] {
			concurrency, rate := p.Concurrency, p.Rate
			if s.key != "" {
				concurrency, rate = p.KeyConcurrency, p.KeyRate
			}
			if concurrency > 0 {
				c.checkConcurrency(s, leases, p, concurrency)
			}
			if rate > 0 {
				c.checkRate(s, leases, p, time.Duration(float64(time.Second)/rate))
			}
		}
	}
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
// it was granted after that one's consume began, and so under the same limit.
func (c *checker) checkConcurrency(s sharers, leases []*lease, p period, limit int) {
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
			v := c.report(l.claim(WithinLimits, l.delivery), "LIM-01", at,
				"was leased beside %d others, although %v may have only %d leases", len(live)-1, s, limit)
			v.involving(live[0].copy.message)
			v.Hint = c.hint(live[0].claim(LeaseHolds, live[0].delivery), at)
			return
		}
	}
}

// checkRate checks that leases can have been granted at least interval apart, but for the burst. It
// lets each be granted as early as its consume and the rate allow. If even so the last of a run of
// leases would come after all of them had been delivered, the rate was exceeded.
func (c *checker) checkRate(s sharers, leases []*lease, p period, interval time.Duration) {
	slices.SortStableFunc(leases, func(a, b *lease) int { return cmp.Compare(a.granted, b.granted) })
	burst := cmp.Or(p.Burst, defaultBurst)
	var first *lease // of the run
	var count int
	var delivered time.Duration
	for _, l := range leases {
		if !l.isWithin(p) {
			continue
		}
		if first == nil || first.granted+time.Duration(count)*interval <= l.granted {
			first, count, delivered = l, 0, beginning
		}
		count, delivered = count+1, max(delivered, l.delivery.End)
		took := delivered - first.granted
		if time.Duration(count-1)*interval > took+burst+drift(took+burst) {
			c.report(l.claim(WithinLimits, l.delivery), "LIM-02", delivered,
				"was one of %d leases in %v, although %v may have one every %v with a burst of %v",
				count, took, s, interval, burst).involving(first.copy.message)
			return
		}
	}
}
