package check

import (
	"bytes"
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

// This file checks the limits that an operator can set for a topic, and for each key of a fair
// topic: the concurrency (LIM-01), which is how many leases may be live at once, and the rate
// (LIM-02).
//
// Each live lease takes one of the concurrency's places. The engine enforces a rate with a token
// bucket, called a pacer, and shares a topic's limits among nodes as permits. The checks copy
// neither mechanism. They count the live leases at each new one, and compare the times of all pairs
// of leases with the rate.
//
// A limit is also a valid reason to keep a consumer waiting. The functions from pacedUntil on tell
// the checks in other files when that reason certainly no longer applies (LIM-05).

// Limits checks the concurrency and the rate of topics and keys from the lease events of all nodes.
// It needs no model of a partition, so it also works in simulations that have none. A rate is
// checked in true time, across restarts and owners, and counts only the leases that a consume has
// returned.
type Limits struct {
	Now func() env.Instant
	// IsDeposed, if set, reports whether a node still acts as the leader of a Raft group that has
	// elected a newer one. The new leader knows neither that node's newest leases nor its permits,
	// so together the two may exceed a limit.
	IsDeposed func(node string) bool

	tables  map[tableKey]*limitedTable
	topics  map[topicKey]*limitedTopic
	keys    map[incKey]*fairKeys // nil once the partition is no longer fair
	checked Counts
}

// limitedTopic follows an incarnation of a topic on all nodes.
type limitedTopic struct {
	known  map[string]topicRule    // by node
	newest map[int32]*limitedTable // of each partition's latest owner
	pace   *paceHistory            // nil unless the nodes agree on a rate
	// pacedFrom is the true time of the last lease, or a later one at which the pacer was empty.
	pacedFrom env.Instant
}

// topicRule is what a topic's partitions must keep together.
type topicRule struct {
	concurrency int
	pace        paceRule
}

func topicRuleOf(l metastore.Limits) topicRule {
	return topicRule{int(l.Concurrency), paceRuleOf(l.Rate, l.BurstMs)}
}

// rule returns the limits that are in force. While the nodes disagree, because some have not
// applied a change yet, none are checked.
func (t *limitedTopic) rule() (rule topicRule) {
	for i, node := range slices.Sorted(maps.Keys(t.known)) {
		if i > 0 && t.known[node] != rule {
			return topicRule{}
		}
		rule = t.known[node]
	}
	return rule
}

// learn records the limits that a node has applied.
func (t *limitedTopic) learn(node string, l metastore.Limits) {
	t.known[node] = topicRuleOf(l)
	t.pace = historyFor(t.rule().pace, t.pace)
}

func (c *Limits) topic(name string, id base.Incarnation) *limitedTopic {
	key := topicKey{name, id}
	if c.topics[key] == nil {
		c.topics[key] = &limitedTopic{known: map[string]topicRule{}, newest: map[int32]*limitedTable{}}
	}
	return c.topics[key]
}

// fairKeys follows the keys of a partition while it is fair.
type fairKeys struct {
	byNonce map[base.Nonce]string // the key of each lease that was granted and delivered meanwhile
	rule    paceRule
	paces   map[string]*paceHistory // under that rule
}

// tableKey names a lease table.
type tableKey struct {
	node string
	engine.Key
}

// limitedTable follows the leases of one table. Expiries are on its node's clock.
type limitedTable struct {
	at     incKey
	topic  *limitedTopic
	node   string
	isOpen func() bool // false once it is dropped, or its process has ended
	limits metastore.Limits
	// inherited has the leases of the partition's previous table.
	inherited map[int64]*limitedLease
	leases    map[int64]*limitedLease
	// These are true times. servedFrom is when the table was opened or last changed its phase, at
	// which point any pacer may have been empty. pacedFrom is the later of that and the last lease.
	// leasedAt has the time of each offset's last lease.
	servedFrom, pacedFrom env.Instant
	leasedAt              map[int64]env.Instant
	granted               int
	// keysAlone holds, by key, the leases that this table granted as a deposed leader. They are
	// checked against the key's rate apart from those of the new leader.
	keysAlone map[string]*paceHistory
}

type limitedLease struct {
	inflight.Lease
	granted env.Instant  // true time
	pace    *paceHistory // nil if there was no rate
	// countsUntil is the true time until which the lease certainly counts against the topic's
	// concurrency, or 0 if that is not certain at all.
	countsUntil env.Instant

	// The rules for keys under which it was granted. All are zero for a resumed lease.
	number   int
	keys     *fairKeys
	keyLimit int
	keyRule  paceRule
	keyPaces map[string]*paceHistory
}

// paceRule is a rate.
type paceRule struct{ interval, burst time.Duration }

func paceRuleOf(r metastore.Rate, burstMs int64) paceRule {
	if r.N == 0 {
		return paceRule{}
	}
	// Users take a rate of N per period to mean at most N leases in any period. A burst would allow
	// more, so the interval is stretched by the default burst. With that burst, paceHistory.add
	// then demands exactly that N+1 leases take a whole period.
	const defaultBurst = 100 * time.Millisecond
	burst := cmp.Or(time.Duration(burstMs)*time.Millisecond, defaultBurst)
	return paceRule{(r.Per + defaultBurst) / time.Duration(r.N), burst}
}

func (t *limitedTable) keyRule() paceRule { return paceRuleOf(t.limits.KeyRate, t.limits.BurstMs) }

// paceHistory has the true times of the leases that were granted under one rate, in ascending
// order. A change of the rate starts a new history.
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

// add inserts a lease, and checks every stretch of time that ends with it or a later one. A stretch
// may hold one lease per interval, plus the burst. Leases are added when they are delivered, and so
// not always in the order in which they were granted.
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

// seeLimits checks one of the node's events against the limits.
func (n *Node) seeLimits(v engine.Event) {
	n.fail(n.Limits.see(n, v))
	if v, ok := v.(event.Leased); ok && n.Limits != nil && n.Limits.IsDeposed != nil {
		t := n.Limits.tables[tableKey{n.name, v.Key}]
		hasRate := t != nil && (t.limits.Rate.IsSet() || t.limits.KeyRate.IsSet())
		n.Waive(UncheckedRate, deposedLeader.If(hasRate && n.Limits.anyDeposed(t.topic)))
	}
}

// see checks an event of a node. c may be nil.
func (c *Limits) see(n *Node, v engine.Event) error {
	if c == nil {
		return nil
	}
	node := n.name
	if c.tables == nil {
		c.tables, c.topics = map[tableKey]*limitedTable{}, map[topicKey]*limitedTopic{}
		c.keys = map[incKey]*fairKeys{}
	}
	table := func(key engine.Key) *limitedTable {
		return cmp.Or(c.tables[tableKey{node, key}], &limitedTable{topic: c.topic(key.Topic, "")})
	}
	switch v := v.(type) {
	case event.LeaseTableOpened:
		c.open(n, v)
	case event.LeaseTableDropped:
		table(v.Key).isOpen = func() bool { return false }
	case event.PartitionArrived:
		if t := c.topic(v.Key.Topic, v.Incarnation).newest[v.Key.Partition]; t != nil {
			t.isOpen = func() bool { return false }
		}
	case event.TopicAltered:
		c.topic(v.Topic.Name, v.Topic.ID).learn(node, v.Topic.Limits)
	case event.PhaseChanged:
		t := table(v.Key)
		t.servedFrom, t.pacedFrom, t.topic.pacedFrom = c.Now(), c.Now(), c.Now()
	case event.LimitsSet:
		t := table(v.Key)
		t.limits = v.Limits
		t.topic.learn(node, v.Limits)
		c.follow(t)
	case event.Leased:
		return c.leased(node, table(v.Key), v)
	case event.Delivered:
		return c.delivered(table(v.Key), v)
	case event.LeaseResumed:
		t, l := table(v.Key), &limitedLease{Lease: v.Lease}
		// A crash can revive a lease that had ended, and whose place has been given away.
		if was := t.inherited[l.Offset]; was != nil && was.Nonce == l.Nonce && was.countsUntil > c.Now() {
			l.countsUntil = min(was.countsUntil, c.certainlyBefore(l.Expiry, v.At))
		}
		t.leases[l.Offset] = l
	case event.LeaseExtended:
		if l := table(v.Key).leases[v.Lease.Offset]; l != nil {
			l.Expiry = v.Lease.Expiry
			if l.countsUntil != 0 {
				l.countsUntil = c.certainlyBefore(l.Expiry, v.At)
			}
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

// follow updates the record of a partition's keys to the limits of its table. If the rate of keys
// has changed, their histories start anew.
func (c *Limits) follow(t *limitedTable) {
	k := c.keys[t.at]
	switch {
	case !t.limits.Fair && k != nil:
		c.keys[t.at] = nil
	case !t.limits.Fair:
	case k == nil:
		c.keys[t.at] = &fairKeys{map[base.Nonce]string{}, t.keyRule(), map[string]*paceHistory{}}
	case k.rule != t.keyRule():
		k.rule, k.paces = t.keyRule(), map[string]*paceHistory{}
	}
}

func (t *limitedTable) dropBelow(oldest base.Offset) {
	maps.DeleteFunc(t.leases, func(offset int64, _ *limitedLease) bool { return offset < oldest })
}

func (c *Limits) leased(node string, t *limitedTable, v event.Leased) error {
	maps.DeleteFunc(t.leases, func(_ int64, l *limitedLease) bool { return l.Expiry <= v.At })
	if limit := t.topic.rule().concurrency; limit > 0 && !c.isDeposed(node) {
		c.checked[limitCheck]++
		if others := c.leasesBeside(t); others >= limit {
			return model.Violate("LIM-01", "offset %d of %v is leased beside %d others, but the topic's "+
				"concurrency is %d", model.Offset(v.Lease.Offset), v.Key, others, limit)
		}
	}
	c.follow(t)
	if t.pacedFrom, t.topic.pacedFrom = c.Now(), c.Now(); t.leasedAt != nil {
		t.leasedAt[v.Lease.Offset] = c.Now()
	}
	t.granted++
	l := &limitedLease{Lease: v.Lease, granted: c.Now(), pace: t.topic.pace, number: t.granted}
	l.countsUntil = c.certainlyBefore(l.Expiry, v.At)
	if k := c.keys[t.at]; k != nil {
		l.keys, l.keyLimit, l.keyRule, l.keyPaces = k, int(t.limits.KeyConcurrency), k.rule, k.paces
	}
	if c.anyDeposed(t.topic) { // the permit for this lease may have come from the deposed leader
		l.pace = nil
	}
	if c.isDeposed(node) {
		l.keyPaces, l.countsUntil = t.keysAlone, 0
	}
	t.leases[v.Lease.Offset] = l
	return nil
}

func (c *Limits) isDeposed(node string) bool { return c.IsDeposed != nil && c.IsDeposed(node) }

func (c *Limits) anyDeposed(t *limitedTopic) bool {
	return slices.ContainsFunc(slices.Sorted(maps.Keys(t.known)), c.isDeposed)
}

// certainlyBefore converts an expiry to a true time that is no later. now is on the same clock.
func (c *Limits) certainlyBefore(expiry, now env.Instant) env.Instant {
	left := expiry.Sub(now)
	return c.Now().Add(left - maxDrift(left) - 1)
}

// leasesBeside counts the leases that hold a topic's places when one of its tables grants another.
// It leaves out those of a process that has ended, which may be forgotten. Package history judges
// the ones that were promised to survive.
func (c *Limits) leasesBeside(granting *limitedTable) int {
	n := len(granting.leases)
	for _, l := range granting.leases { // order-free: a count
		if l.countsUntil == 0 {
			n--
		}
	}
	for partition, t := range granting.topic.newest { // order-free: a count
		if partition == granting.at.Partition || !t.isOpen() || c.isDeposed(t.node) {
			continue
		}
		for _, l := range t.leases { // order-free: a count
			if l.countsUntil > c.Now() {
				n++
			}
		}
	}
	return n
}

// open starts to follow a new lease table.
func (c *Limits) open(n *Node, v event.LeaseTableOpened) {
	topic, run := c.topic(v.Key.Topic, v.Incarnation), n.run
	t := &limitedTable{
		at: incKey{v.Key, v.Incarnation}, topic: topic, node: n.name,
		isOpen: func() bool { return n.run == run },
		leases: map[int64]*limitedLease{}, leasedAt: map[int64]env.Instant{},
		servedFrom: c.Now(), pacedFrom: c.Now(), keysAlone: map[string]*paceHistory{},
	}
	if previous := topic.newest[v.Key.Partition]; previous != nil {
		t.inherited = previous.leases
	}
	c.tables[tableKey{n.name, v.Key}], topic.newest[v.Key.Partition] = t, t
	topic.pacedFrom = c.Now()
}

func (c *Limits) delivered(t *limitedTable, v event.Delivered) error {
	l := t.leases[v.Offset]
	if l == nil || l.Nonce != v.Nonce {
		return nil
	}
	var err error
	if l.pace != nil {
		c.checked[limitCheck]++
		err = l.pace.add(l.granted)
	}
	if key := string(v.MessageKey); key != "" && l.keys != nil {
		l.keys.byNonce[l.Nonce] = key
		err = cmp.Or(err, c.checkKeyPlaces(t, l.keys, key), c.checkKeyPace(l, key))
	}
	return err
}

// checkKeyPlaces checks the concurrency of a key. The checker learns a lease's key only at its
// delivery, and the limit may have changed since the grant. All of the key's live leases were live
// when the newest of them was granted, so the limit of that moment applies.
func (c *Limits) checkKeyPlaces(t *limitedTable, keys *fairKeys, key string) error {
	live, newest := 0, new(limitedLease)
	for _, l := range t.leases { // order-free: a count and a maximum
		if keys.byNonce[l.Nonce] == key {
			live++
			if l.number > newest.number {
				newest = l
			}
		}
	}
	if newest.keyLimit == 0 {
		return nil
	}
	if c.checked[keyLimitCheck]++; live > newest.keyLimit {
		return model.Violate("LIM-01", "key %.20q of %v has %d leases, but its concurrency is %d",
			key, t.at.Key, live, newest.keyLimit)
	}
	return nil
}

func (c *Limits) checkKeyPace(l *limitedLease, key string) error {
	h := historyFor(l.keyRule, l.keyPaces[key])
	if h == nil {
		return nil
	}
	c.checked[keyLimitCheck]++
	l.keyPaces[key] = h
	return h.add(l.granted)
}

// alarmLateness bounds how long after a token accrues the pump is woken.
const alarmLateness = 10 * time.Millisecond

// nextToken returns when a pacer certainly has a token, if it has granted none since from.
func (r paceRule) nextToken(from env.Instant) int64 {
	return int64(from.Add(r.interval + maxDrift(r.interval) + alarmLateness))
}

// limitedTable returns what is known of p's lease table, which may be nothing.
func (n *Node) limitedTable(p *partition) *limitedTable {
	if n.Limits != nil && n.Limits.tables[tableKey{n.name, p.key}] != nil {
		return n.Limits.tables[tableKey{n.name, p.key}]
	}
	return new(limitedTable)
}

// Checks returns how often the checks have run.
func (c *Limits) Checks() Counts { return c.checked }

// pacedUntil returns the true time from which the limits of p's topic and the rates of its keys
// certainly allow some lease, or 0 if there are none. From then on the checks of waiting consumers
// and of empty responses apply again (LIM-05).
func (n *Node) pacedUntil(p *partition) int64 {
	limits, t := n.topicOf(p).Limits, n.limitedTable(p)
	rule := topicRuleOf(limits)
	if rule == (topicRule{}) && !t.limits.KeyRate.IsSet() {
		return 0
	}
	if rule != (topicRule{}) && n.cluster != nil {
		return never64 // the permits may be on any node, or on their way
	}
	from := t.pacedFrom
	if rule.pace != (paceRule{}) && n.Limits != nil {
		from = max(from, n.booted, n.Limits.topic(p.key.Topic, p.topic.ID).pacedFrom)
	}
	until := max(rule.pace.nextToken(from), int64(n.pausedUntil.Add(alarmLateness)))
	if rule.concurrency > 0 {
		until = max(until, n.hasPlaceFrom(p, rule.concurrency))
	}
	return until
}

// hasPlaceFrom returns the true time since which p's topic has certainly had a free place on a
// single node, or never64.
func (n *Node) hasPlaceFrom(p *partition, concurrency int) (from int64) {
	leases := 0
	for _, other := range n.order {
		if other.key.Topic != p.key.Topic || !n.isCurrent(other) {
			continue
		}
		if _, open := other.model.Committed(); !n.serves(other) || (!open && n.topicOf(p).Tracked) {
			return never64 // it may have stored leases
		}
		leases += other.model.Leases()
		from = max(from, other.movedAt, other.expiredAt)
	}
	if leases >= concurrency {
		return never64
	}
	return from
}

// keyPacedUntil is like pacedUntil, for the rate of an offset's key. A fair partition reads only so
// far ahead. With a deep backlog, the offset may be beyond that, behind messages of other keys that
// wait for their own rates. The time then counts from the last lease of any key.
func (n *Node) keyPacedUntil(p *partition, offset int64) int64 {
	t, k := n.limitedTable(p), p.recordAt(offset)
	committed, _ := p.model.Committed()
	switch {
	case !t.limits.KeyRate.IsSet():
		return 0
	case k == nil || p.model.HW-committed > int64(n.maxDue()/2):
		return t.keyRule().nextToken(t.pacedFrom)
	case len(k.Record.Key) == 0:
		return 0
	}
	from := t.servedFrom
	for o, at := range t.leasedAt { // order-free: a maximum
		if other := p.recordAt(o); other == nil || bytes.Equal(other.Record.Key, k.Record.Key) {
			from = max(from, at)
		}
	}
	return t.keyRule().nextToken(from)
}

// fairRoom returns how many more entries and run files a ledger may have if its partition has ever
// been fair (LIM-04).
func (n *Node) fairRoom(p *partition) (entries, runs int) {
	if n.Limits == nil {
		return 0, 0
	}
	if _, wasFair := n.Limits.keys[incKey{p.key, p.topic.ID}]; !wasFair {
		return 0, 0
	}
	runs = max(n.maxDue()/128, 4)
	step := min(max(n.maxDue()/128, 2), 64)
	return n.maxDue() + runs*step, runs
}

// maxDue returns the number of due messages at which a fair partition may stop reading ahead.
func (n *Node) maxDue() int { return max(131_072/max(n.LimitDivisor, 1), 32) }

// waitsForPlace reports whether the concurrency of keys may keep an offset from a consumer. Either
// its own key is at the limit, or other keys are, and their messages fill the read-ahead buffer so
// that the partition has not reached the offset.
func (n *Node) waitsForPlace(p *partition, offset int64) bool {
	limit := int(n.topicOf(p).KeyConcurrency)
	if limit == 0 {
		return false
	}
	keyAt := func(offset int64) string {
		if k := p.recordAt(offset); k != nil {
			return string(k.Record.Key)
		}
		return ""
	}
	leased := 0
	for _, o := range p.model.Leased() {
		if keyAt(o) == keyAt(offset) {
			leased++
		}
	}
	committed, _ := p.model.Committed()
	mayBeHidden := p.model.Leases() >= limit && p.model.HW-committed > int64(n.maxDue())
	atLimit := keyAt(offset) != "" && leased >= limit
	return atLimit || n.Waive(UncheckedFlood, readAheadFull.If(mayBeHidden))
}
