package history

import (
	"cmp"
	"slices"
	"sort"
	"time"
)

// This file checks size limits (LIM-09, LIM-10). A client cannot see how many bytes a topic stores,
// but it knows two bounds. The topic has at least the keys and payloads of the accepted messages
// that nothing may have removed, and at most a multiple of all that was sent to it.

const (
	// sizeLag is how long after a produce its node has certainly measured the topic.
	sizeLag = 2 * time.Second
	// A message counts with at most this much beside its Bytes, and at most maxCountings times: in
	// a WAL or a spill log, as newly admitted, and in two partitions after a reroute.
	maxOverheadBytes = 1024
	maxCountings     = 4
)

// growth is a sum of bytes that grows with time.
type growth []growthStep

type growthStep struct {
	at    time.Duration
	bytes int64
}

// accumulated sorts the steps, and turns their bytes into running totals.
func (g growth) accumulated() growth {
	slices.SortStableFunc(g, func(a, b growthStep) int { return cmp.Compare(a.at, b.at) })
	for i := 1; i < len(g); i++ {
		g[i].bytes += g[i-1].bytes
	}
	return g
}

// by returns the total of an accumulated growth up to and including a time.
func (g growth) by(at time.Duration) int64 {
	if n := sort.Search(len(g), func(i int) bool { return g[i].at > at }); n > 0 {
		return g[n-1].bytes
	}
	return 0
}

// sizeBounds is what the calls show of one topic's size.
type sizeBounds struct {
	sent              growth // the most that may have reached it
	accepted, removed growth // the least that it has is their difference
	hasRedrives       bool   // which store messages anew, so that sent is no bound
	hasUnseenEnds     bool   // some message may have been removed at once
}

// sizedProduce is a produce that a size limit has let through or refused.
type sizedProduce struct {
	*Call
	message *message
}

func (c *checker) checkSizeLimits() {
	produces := map[*topic][]sizedProduce{}
	for _, m := range c.messages {
		for _, p := range m.produces {
			if t := c.topics[p.Topic]; p.TopicFull || p.Outcome == OK && t.hasHadSizeLimit() {
				produces[t] = append(produces[t], sizedProduce{p, m})
			}
		}
	}
	for _, t := range c.inOrder {
		if len(produces[t]) > 0 {
			c.checkSizeLimit(t, produces[t])
		}
	}
}

func (c *checker) checkSizeLimit(t *topic, produces []sizedProduce) {
	bounds := c.sizeBoundsOf(t)
	slices.SortStableFunc(produces, func(a, b sizedProduce) int { return byEnd(a.Call, b.Call) })
	earlier := map[string][]*Call{} // by node
	for _, p := range produces {
		switch {
		case p.TopicFull:
			c.checkRefusal(t, p, bounds)
		case !c.Compresses && (p.Node != "" || c.Nodes == 1):
			c.checkAcceptance(t, p, earlier[p.Node], bounds)
		default:
			c.skip(WithinLimits, lacksSize)
		}
		earlier[p.Node] = append(earlier[p.Node], p.Call)
	}
}

func (p sizedProduce) claim(t *topic, promise Promise, clause Clause, from time.Duration) *claim {
	return &claim{
		promise: promise, clause: clause, terms: t.termsDuring(p.Start, p.End), topic: t,
		partition: anyPartition, message: p.message, incarnation: p.Incarnation, from: from, to: p.End,
	}
}

// checkRefusal requires a limit that the topic can have reached.
func (c *checker) checkRefusal(t *topic, p sizedProduce, bounds sizeBounds) {
	mayBeReached := func(v Topic) bool {
		return v.MaxSize > 0 && (bounds.hasRedrives || bounds.sent.by(p.End) >= v.MaxSize)
	}
	if !slices.ContainsFunc(t.during(p.Start, p.End), mayBeReached) {
		c.report(p.claim(t, WithinLimits, SizeLimit, p.Start), "LIM-10", p.End,
			"was refused, although its topic cannot have reached a size limit")
	} else if bounds.hasRedrives {
		c.skip(WithinLimits, lacksSize)
	}
}

// checkAcceptance requires that the topic was not already full when an earlier produce made the
// same node measure it. earlier has that node's produces, by End.
func (c *checker) checkAcceptance(t *topic, p sizedProduce, earlier []*Call, bounds sizeBounds) {
	if !slices.ContainsFunc(t.during(p.Start, p.End), func(v Topic) bool { return v.MaxSize > 0 }) {
		return
	}
	n := sort.Search(len(earlier), func(i int) bool { return earlier[i].End > p.Start-sizeLag-c.Slack })
	if n == 0 {
		c.skip(WithinLimits, lacksMeasurement)
		return
	}
	since := earlier[n-1].Start
	var limit int64
	for _, v := range t.during(since-editTime-c.Slack, p.End) {
		if v.MaxSize == 0 {
			c.skip(WithinLimits, lacksLimit)
			return
		}
		limit = max(limit, v.MaxSize)
	}
	claim := p.claim(t, WithinLimits, SizeLimit, since)
	stored := bounds.accepted.by(since) - bounds.removed.by(p.End)
	claim.lacks = lacksSize.when(bounds.hasUnseenEnds && stored < limit)
	if c.violates(claim, p.End, stored >= limit) {
		c.report(claim, "LIM-09", p.End, "was accepted, although its topic has stored at least %d bytes "+
			"for %v, and its size limit is %d", stored, p.Start-since, limit)
	}
}

func (t *topic) hasHadSizeLimit() bool {
	return slices.ContainsFunc(t.versions, func(v Topic) bool { return v.MaxSize > 0 })
}

func (c *checker) sizeBoundsOf(t *topic) (b sizeBounds) {
	for _, m := range c.messages {
		isCounted := false
		for _, p := range m.produces {
			if p.Outcome != Refused && slices.Contains(c.topics[p.Topic].reach, t) {
				b.sent = append(b.sent, growthStep{p.Start, maxCountings * (p.Bytes + maxOverheadBytes)})
			}
			if p.Outcome == OK && p.Topic == t.name && !isCounted {
				isCounted = true
				b.accepted = append(b.accepted, growthStep{p.End, p.Bytes})
				until := c.keptUntil(t, sizedProduce{p, m})
				b.removed = append(b.removed, growthStep{until, p.Bytes})
				b.hasUnseenEnds = b.hasUnseenEnds || until == p.Start
			}
		}
	}
	b.hasRedrives = slices.ContainsFunc(c.inOrder, func(other *topic) bool { return len(other.redrives) > 0 })
	b.sent, b.accepted, b.removed = b.sent.accumulated(), b.accepted.accumulated(), b.removed.accumulated()
	return b
}

// keptUntil returns the time until which t has certainly stored an accepted message.
func (c *checker) keptUntil(t *topic, p sizedProduce) time.Duration {
	until := c.rule(p.claim(t, NoLoss, WholePromise, p.Start)).void
	if !slices.ContainsFunc(t.versions, func(v Topic) bool { return v.DeleteAcked }) {
		return until
	}
	// A message can be settled without a delivery in the history: as a duplicate, or as a dead
	// letter after a lease whose response was lost.
	if p.ID != "" || t.lastDelivery() > 0 {
		return p.Start
	}
	for _, k := range p.message.copies {
		for _, l := range k.leases {
			until = min(until, l.granted)
		}
	}
	for _, call := range slices.Concat(p.message.actions, t.redrives) {
		until = min(until, call.Start)
	}
	return min(until, c.handedOnFrom(t, p.message, p.Call))
}
