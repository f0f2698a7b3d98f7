package check

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"narad/engine"
	"narad/engine/event"
	"narad/env"
	"narad/inflight"
	"narad/internal/base"
	"narad/internal/metastore"
	"narad/sim/model"
)

// Limits checks a topic's concurrency and rate (LIM-01, LIM-02) from the lease events of all nodes.
// It needs no model of a partition, so it also serves the runs that have none. A rate is judged in
// true time, across restarts and owners, and only by the leases that a consume has returned.
type Limits struct {
	Now func() env.Instant

	tables  map[tableKey]*limitedTable
	paces   map[incKey]*paceHistory
	checked Counts
}

// tableKey names a lease table.
type tableKey struct {
	node string
	engine.Key
}

// limitedTable follows the leases of one table. Expiries are on its node's clock.
type limitedTable struct {
	at         incKey
	limits     metastore.Limits
	partitions int32
	leases     map[int64]*limitedLease
	// pacedFrom is the true time of the last lease, or of the table's opening. The pacer was empty
	// no later.
	pacedFrom env.Instant
}

type limitedLease struct {
	inflight.Lease
	granted env.Instant  // true time
	pace    *paceHistory // nil if there was no rate
}

// share returns the table's part of the concurrency, or 0.
func (t *limitedTable) share() int { return concurrencyShare(t.limits, t.partitions, t.at.Partition) }

func concurrencyShare(l metastore.Limits, partitions, index int32) int {
	return int((l.Concurrency + partitions - 1 - index) / partitions)
}

// paceRule is a rate, as one partition must keep it.
type paceRule struct{ interval, burst time.Duration }

func paceRuleOf(r metastore.Rate, shares int32, burstMs int64) paceRule {
	if r.N == 0 {
		return paceRule{}
	}
	burst := time.Duration(cmp.Or(burstMs, 100)) * time.Millisecond
	return paceRule{r.Per * time.Duration(shares) / time.Duration(r.N), burst}
}

func (t *limitedTable) rule() paceRule {
	return paceRuleOf(t.limits.Rate, t.partitions, t.limits.BurstMs)
}

// paceHistory has the true times of the leases under one rule, ascending. A new rule has a new one.
type paceHistory struct {
	paceRule
	granted []env.Instant
}

// historyFor returns h if it is under the rule, and otherwise a new history, or nil for no rule.
func historyFor(rule paceRule, h *paceHistory) *paceHistory {
	switch {
	case rule == paceRule{}:
		return nil
	case h != nil && h.paceRule == rule:
		return h
	}
	return &paceHistory{paceRule: rule}
}

// add adds a lease, and checks the stretches of time that end with it or a later one.
func (h *paceHistory) add(at env.Instant) error {
	from, _ := slices.BinarySearch(h.granted, at)
	h.granted = slices.Insert(h.granted, from, at)
	for last := from; last < len(h.granted); last++ {
		for first := range last {
			took := h.granted[last].Sub(h.granted[first])
			if time.Duration(last-first)*h.interval > took+maxDrift(took+h.burst)+h.burst {
				return model.Violate("LIM-02", "%d leases in %v, at one every %v with a burst of %v",
					last-first+1, took, h.interval, h.burst)
			}
		}
	}
	return nil
}

// see checks an event of a node. c may be nil.
func (c *Limits) see(node string, v engine.Event) error {
	if c == nil {
		return nil
	}
	if c.tables == nil {
		c.tables, c.paces = map[tableKey]*limitedTable{}, map[incKey]*paceHistory{}
	}
	table := func(key engine.Key) *limitedTable {
		return cmp.Or(c.tables[tableKey{node, key}], new(limitedTable))
	}
	switch v := v.(type) {
	case event.LeaseTableOpened:
		c.tables[tableKey{node, v.Key}] = &limitedTable{
			at: incKey{v.Key, v.Incarnation}, leases: map[int64]*limitedLease{}, pacedFrom: c.Now(),
		}
	case event.PhaseChanged:
		table(v.Key).pacedFrom = c.Now()
	case event.LimitsSet:
		t := table(v.Key)
		t.limits, t.partitions = v.Limits, v.Partitions
		c.paces[t.at] = historyFor(t.rule(), c.paces[t.at])
	case event.Leased:
		return c.leased(table(v.Key), v)
	case event.Delivered:
		return c.delivered(table(v.Key), v)
	case event.LeaseResumed:
		table(v.Key).leases[v.Lease.Offset] = &limitedLease{Lease: v.Lease}
	case event.LeaseExtended:
		if l := table(v.Key).leases[v.Lease.Offset]; l != nil {
			l.Expiry = v.Lease.Expiry
		}
	case event.Acked:
		delete(table(v.Key).leases, v.Offset)
	case event.LeaseEnded:
		delete(table(v.Key).leases, v.Offset)
	case event.CorruptSkipped:
		delete(table(v.Key).leases, v.Offset)
	case event.TombstoneSkipped:
		delete(table(v.Key).leases, v.Offset)
	case event.FrontierJumped:
		table(v.Key).dropBelow(v.Oldest)
	case event.JumpLost:
		table(v.Key).dropBelow(v.Oldest)
	}
	return nil
}

func (t *limitedTable) dropBelow(oldest base.Offset) {
	maps.DeleteFunc(t.leases, func(offset int64, _ *limitedLease) bool { return offset < oldest })
}

func (c *Limits) leased(t *limitedTable, v event.Leased) error {
	maps.DeleteFunc(t.leases, func(_ int64, l *limitedLease) bool { return l.Expiry <= v.At })
	if share := t.share(); share > 0 {
		if c.checked[limitCheck]++; len(t.leases) >= share {
			return model.Violate("LIM-01", "offset %d of %v is leased beside %d others, but its share of "+
				"a concurrency of %d is %d", v.Lease.Offset, v.Key, len(t.leases), t.limits.Concurrency, share)
		}
	}
	c.paces[t.at] = historyFor(t.rule(), c.paces[t.at])
	t.leases[v.Lease.Offset] = &limitedLease{Lease: v.Lease, granted: c.Now(), pace: c.paces[t.at]}
	t.pacedFrom = c.Now()
	return nil
}

func (c *Limits) delivered(t *limitedTable, v event.Delivered) error {
	l := t.leases[v.Offset]
	if l == nil || l.Nonce != v.Nonce || l.pace == nil {
		return nil
	}
	c.checked[limitCheck]++
	return l.pace.add(l.granted)
}

// alarmLateness bounds how long after a token accrues the pump is woken.
const alarmLateness = 10 * time.Millisecond

// pacedUntil returns the true time from which a node's table certainly has a token, and any waiting
// consumer has been told, or 0 if it has no rate. c may be nil.
func (c *Limits) pacedUntil(node string, key engine.Key) env.Instant {
	if c == nil {
		return 0
	}
	t := c.tables[tableKey{node, key}]
	if t == nil || !t.limits.Rate.IsSet() {
		return 0
	}
	interval := t.rule().interval
	return t.pacedFrom.Add(interval + maxDrift(interval) + alarmLateness)
}

// Checks returns how often the checks have run.
func (c *Limits) Checks() Counts { return c.checked }

// pacedUntil is like [Limits.pacedUntil]. From then on the checks of waiting consumers and of empty
// responses apply to p again (LIM-05).
func (n *Node) pacedUntil(p *partition) int64 {
	until := n.Limits.pacedUntil(n.name, p.key)
	if until == 0 {
		return 0
	}
	return int64(max(until, n.pausedUntil.Add(alarmLateness)))
}
