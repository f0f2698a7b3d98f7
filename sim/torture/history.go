package torture

import (
	"maps"
	"slices"
	"strconv"
	"time"

	"narad/sim/history"
)

// This file translates what a run has observed for the shared checker. It leaves out keys, payloads
// and headers, which checkDelivery has compared already.

// drainedHistory is history for a run whose topics were empty at the given time.
func (r *run) drainedHistory(at time.Duration) *history.History {
	h := r.history()
	for _, topic := range r.topics() {
		h.Calls = append(h.Calls,
			history.Call{Op: history.Drained, Start: at, End: at, Outcome: history.OK, Topic: topic})
	}
	return h
}

// history returns the run so far. The caller must hold mu, or else the clients must be idle.
func (r *run) history() *history.History {
	h := &history.History{Topics: r.topicSettings(), Calls: r.calls()}
	if e := r.seen.evidence; e != nil {
		h.Header, h.Faults = e.Header, e.declaredFaults()
	} else {
		h.Header, h.Faults = history.Header{Nodes: 1, CrashWindow: r.Window}, r.seen.faults
	}
	return h
}

func (r *run) topicSettings() (all []history.Topic) {
	for _, name := range r.topics() {
		t := history.Topic{
			Name: name, Kind: history.Plain, Replicas: 1, Partitions: r.Partitions, Visibility: r.Visibility,
		}
		if r.seen.evidence.hasThreeCopies(name) {
			t.Replicas = 3
		}
		switch {
		case name == QueueTopic:
			t.Kind = history.DurableLeases
		case name == DeadLetterTopic:
			t.Kind = history.Tracked
		case r.seen.hasLimit[name]:
			if r.trackedAt > 0 { // it may have been plain until then
				all = append(all, t)
			}
			t.Kind, t.End = history.Tracked, r.trackedAt
			t.Backoff, t.DedupWindow = []time.Duration{firstBackoff, laterBackoff}, dedupWindow
			t.MaxDeliveries, t.DeadLetterTopic = maxDeliveries, DeadLetterTopic
		}
		all = append(all, t)
	}
	return all
}

func messageName(number int) string { return strconv.Itoa(number) }

// historyOutcomes translates an outcome, except that a request about a lease is refused with a 410.
var historyOutcomes = [...]history.Outcome{
	unknown: history.Unknown, ok: history.OK, refused: history.Refused,
}

func (r *run) calls() []history.Call {
	seen := &r.seen
	calls := make([]history.Call, 0, len(seen.produced)+len(seen.deliveries)+len(seen.settled))
	for _, p := range seen.produced {
		m := &r.messages[p.message]
		c := history.Call{
			Op: history.Produce, Start: p.call, End: p.ret, Outcome: historyOutcomes[p.outcome],
			Topic: m.topic, Node: p.node, Message: messageName(p.message), Delay: m.delay,
		}
		if seen.idempotent[p.message] {
			c.ID = m.id
		}
		calls = append(calls, c)
	}
	for _, d := range seen.deliveries {
		calls = append(calls, history.Call{
			Op: history.Deliver, Start: d.call, End: d.ret, Outcome: history.OK,
			Topic: d.copy.topic, Partition: d.copy.partition, Offset: d.copy.offset,
			Message: messageName(d.message), ID: d.id, Handle: d.handle, Count: d.count,
		})
	}
	for i := range seen.settled {
		calls = append(calls, r.settleCall(&seen.settled[i]))
	}
	for _, op := range seen.redrives {
		if op.moved > 0 || op.outcome == unknown {
			calls = append(calls, history.Call{
				Op: history.Redrive, Start: op.call, End: op.ret, Outcome: historyOutcomes[op.outcome],
				Topic: DeadLetterTopic,
			})
		}
	}
	return calls
}

// settleCall says what settleAt has sent.
func (r *run) settleCall(s *settleOp) history.Call {
	c := history.Call{
		Start: s.call, End: s.ret, Outcome: historyOutcomes[s.outcome], Topic: s.copy.topic, Handle: s.handle,
	}
	if s.outcome == refused {
		c.Outcome = history.Gone
	}
	switch inQueue := s.copy.topic == QueueTopic; {
	case inQueue && s.verb == ack:
		c.Op = history.Delete
	case inQueue && s.verb == extend:
		c.Op, c.Visibility = history.ChangeVisibility, r.Visibility
	case inQueue:
		c.Op = history.ChangeVisibility
	case s.verb == nack:
		c.Op, c.Backoff = history.Nack, true
	case s.verb == postpone:
		c.Op, c.Delay = history.Nack, postponement
	default:
		c.Op = [...]history.Op{
			ack: history.Ack, extend: history.Extend, reject: history.Reject, release: history.Release,
		}[s.verb]
	}
	return c
}

// declaredFaults returns the faults that have a Kind, each limited to its partitions.
func (e *evidence) declaredFaults() (all []history.Fault) {
	topics, destroyed := e.run.topics(), e.destroyedMessages()
	for _, f := range e.Faults {
		if f.Kind == "" {
			continue
		}
		declared := history.Fault{
			Kind: f.Kind, Start: f.From, End: min(f.To+f.linger, history.Never), Node: f.Node, By: f.By,
		}
		if f.Kind != history.Clock {
			declared.Partitions = []history.Partition{} // nil would stand for all
		}
		for _, p := range f.Partitions {
			if slices.Contains(topics, p.Topic) {
				declared.Partitions = append(declared.Partitions, history.Partition(p))
			}
		}
		if f.Kind == history.LoseDisk || f.Kind == history.Corrupt {
			declared.Messages = map[string][]string{}
			maps.Copy(declared.Messages, destroyed[f.Cause])
		}
		all = append(all, declared)
	}
	return all
}

// destroyedMessages returns the names of the messages whose bytes were destroyed, by cause and
// topic. It searches the destroyed files only for those that were never acked, because the search
// is slow and no other message can count as lost.
func (e *evidence) destroyedMessages() map[string]map[string][]string {
	if e.Destroyed == nil {
		return nil
	}
	acked := map[int]bool{}
	for _, l := range e.run.seen.newChecker().order {
		acked[l.delivery.message] = acked[l.delivery.message] || l.mayBeAcked()
	}
	byCause := map[string]map[string][]string{}
	for payload, number := range e.run.payloads {
		if acked[number] {
			continue
		}
		if cause := e.Destroyed(payload); cause != "" {
			if byCause[cause] == nil {
				byCause[cause] = map[string][]string{}
			}
			topic := e.run.messages[number].topic
			byCause[cause][topic] = append(byCause[cause][topic], messageName(number))
		}
	}
	return byCause
}
