package report

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"narad/engine"
	"narad/engine/event"
	"narad/env"
	"narad/internal/metastore"
	"narad/sim/scenario"
	"narad/sim/workload"
)

// No event says that a rate or a key's limit has withheld a message. So this file names a limit
// only if the leases show that it was reached at the time.

const (
	// pacerLateness bounds how long after its interval a rate lets the next message go.
	pacerLateness = 10 * time.Millisecond
	// noticeableWait is the shortest wait for which a message counts as late. A consume that waits
	// for nothing may still take some milliseconds.
	noticeableWait = 50 * time.Millisecond
)

// limited is a record that was available at some instant, in a partition with limits.
type limited struct {
	*history
	record *logRecord
	at     env.Instant
	until  int // the order of the last observation up to that instant

	topic  metastore.Topic // its limits
	opened env.Instant     // when the partition began to be served
	// All of the topic's and of the partition's grants so far, oldest first.
	ofTopic, grants []grant
}

// limitAt names the limit that kept an available record from consumers at an instant, or returns
// "".
func (h *history) limitAt(r *logRecord, at env.Instant) string {
	l := h.limitsOf(r, at, h.orderAt(at))
	if h.isPaused(r.key.Topic, l.until) {
		return "" // it would have waited without any limit too
	}
	return cmp.Or(l.concurrency(), l.keyConcurrency(), l.rate(), l.keyRate())
}

func (h *history) limitsOf(r *logRecord, at env.Instant, until int) limited {
	l := limited{history: h, record: r, at: at, until: until}
	for _, e := range between(h.ofPartition[r.key], 0, until) {
		switch v := e.inner().(type) {
		case event.LeaseTableOpened:
			l.opened = e.At
		case event.LimitsSet:
			l.topic.Limits = v.Limits
		}
	}
	if l.topic.Limits == (metastore.Limits{}) {
		return l
	}
	byOrder := func(a, b grant) int { return a.Order - b.Order }
	l.ofTopic = slices.DeleteFunc(slices.SortedFunc(maps.Values(h.leases), byOrder), func(g grant) bool {
		return g.key.Topic != r.key.Topic || g.incarnation != r.incarnation || g.Order > until
	})
	l.grants = slices.DeleteFunc(slices.Clone(l.ofTopic), func(g grant) bool { return g.key != r.key })
	return l
}

// isPaused reports whether an operator had paused a topic by an observation.
func (h *history) isPaused(topic string, until int) (paused bool) {
	for _, e := range between(h.ofPartition[engine.Key{}], 0, until) {
		if v, ok := e.inner().(event.TopicAltered); ok && v.Topic.Name == topic {
			paused = v.Topic.DeliveryPaused
		}
	}
	return paused
}

func (l limited) concurrency() string {
	if l.topic.Concurrency == 0 {
		return ""
	}
	holders := l.live(l.ofTopic)
	if len(holders) < int(l.topic.Concurrency) {
		return ""
	}
	return fmt.Sprintf("the topic's concurrency is %d, and %s held all its places",
		l.topic.Concurrency, l.namesOf(holders))
}

func (l limited) keyConcurrency() string {
	holders := l.live(l.grantsOfKey())
	if l.topic.KeyConcurrency == 0 || len(holders) < int(l.topic.KeyConcurrency) {
		return ""
	}
	return fmt.Sprintf("the concurrency of each key is %d, and %s held all the places of %q",
		l.topic.KeyConcurrency, l.namesOf(holders), l.messageKey(l.record))
}

func (l limited) rate() string {
	if !l.topic.Rate.IsSet() {
		return ""
	}
	interval := l.topic.Rate.Interval()
	last := l.within(interval, l.ofTopic)
	if last == "" {
		return ""
	}
	return fmt.Sprintf("the topic's rate of %v allows one lease every %v, and %s",
		l.topic.Rate, interval.Round(time.Millisecond), last)
}

func (l limited) keyRate() string {
	key := l.messageKey(l.record)
	if !l.topic.KeyRate.IsSet() || key == "" {
		return ""
	}
	last := l.within(l.topic.KeyRate.Interval(), l.grantsOfKey())
	if last == "" {
		return ""
	}
	return fmt.Sprintf("the rate of the key %q is %v, and %s", key, l.topic.KeyRate, last)
}

// within says what had begun a rate's interval that was still running, or returns "". That is the
// newest of the grants, or else the opening of the partition, which has saved nothing up (LIM-02).
func (l limited) within(interval time.Duration, grants []grant) string {
	from, what := l.opened, fmt.Sprintf("%v had only been served since", l.record.key)
	if n := len(grants); n > 0 && grants[n-1].At >= from {
		from, what = grants[n-1].At, l.namesOf(grants[n-1:])+" was leased at"
	}
	if l.at.Sub(from) > interval+pacerLateness {
		return ""
	}
	return what + " " + when(from)
}

// live returns those of the grants whose leases had not ended.
func (l limited) live(grants []grant) []grant {
	return slices.DeleteFunc(slices.Clone(grants), func(g grant) bool {
		return l.follow(g, l.until).cause != ""
	})
}

// grantsOfKey returns the grants of messages with the record's key. The limits of keys do not apply
// to messages without one.
func (l limited) grantsOfKey() []grant {
	key := l.messageKey(l.record)
	return slices.DeleteFunc(slices.Clone(l.grants), func(g grant) bool {
		return key == "" || l.messageKey(g.logRecord) != key
	})
}

// turns names the later messages of other keys that a fair partition had leased first, or returns
// "".
func (l limited) turns() string {
	if !l.topic.Fair {
		return ""
	}
	key := l.messageKey(l.record)
	ahead := slices.DeleteFunc(slices.Clone(l.grants), func(g grant) bool {
		return g.offset <= l.record.offset || l.messageKey(g.logRecord) == key
	})
	if len(ahead) == 0 {
		return ""
	}
	return fmt.Sprintf("the topic is fair, so keys take turns, and %s went first", l.namesOf(ahead))
}

// lateness says how a limit or the turns of keys have held up the first delivery of a record, or
// returns "".
func (h *history) lateness(d *delivery) string {
	r, before := d.lease.logRecord, d.lease.Order-1
	if lastChange(r, before).Order > 0 {
		return "" // it was delayed, or has had another lease
	}
	waitedFrom := max(h.callStart(d), r.storedAt)
	if d.lease.At.Sub(waitedFrom) >= noticeableWait {
		if cause := h.limitAt(r, waitedFrom); cause != "" {
			return cause
		}
	}

	l := h.limitsOf(r, d.lease.At, before)
	turns := l.turns()
	if turns == "" {
		return ""
	}
	// Other keys also go first while its own is at a limit, and that is the better explanation.
	for _, g := range slices.Backward(l.grants) {
		then := h.limitsOf(r, g.At, g.Order)
		cause := cmp.Or(then.keyConcurrency(), then.keyRate())
		if cause != "" && g.At >= r.storedAt {
			return cause
		}
	}
	return turns
}

// callStart returns when the call began that has returned d.
func (h *history) callStart(d *delivery) env.Instant {
	res := h.run.Results[d.step]
	began := env.Instant(res.At)
	for _, c := range res.Calls {
		if slices.Contains(c.Received, d.Delivery) {
			break
		}
		began = c.End
	}
	return began
}

// messageKey returns the key with which a record's message was produced, or "".
func (h *history) messageKey(r *logRecord) string {
	if sent := h.produces[r.message]; len(sent) > 0 {
		return sent[0].step.Key
	}
	return ""
}

// namesOf lists the messages of some grants.
func (h *history) namesOf(grants []grant) string {
	var names []string
	for _, g := range grants {
		name := g.logRecord.String()
		if g.message != workload.Unnamed {
			name = h.run.Names[g.message]
		}
		if !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return scenario.Abbreviate(names)
}
