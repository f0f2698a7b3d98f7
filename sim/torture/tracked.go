package torture

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"narad/client"
)

// The settings of the tracked topics, and the delays that their clients ask for.
const (
	// DeadLetterTopic is the dead-letter topic of all tracked topics.
	DeadLetterTopic = "torture-dead"

	maxDeliveries = 3
	firstBackoff  = 50 * time.Millisecond
	laterBackoff  = 200 * time.Millisecond
	postponement  = 400 * time.Millisecond // of a nack with a delay
	dedupWindow   = 24 * time.Hour         // more than any clock skew
	maxAttempts   = 4                      // to produce a message with an ID
)

// smallLedgers makes a few delayed messages enough to be spilled to disk.
const smallLedgers = "NARAD_LEDGER_ENTRIES=8"

// Retry returns the settings of the tracked topics.
func Retry() client.Retry {
	return client.Retry{
		BackoffMs:     []int64{firstBackoff.Milliseconds(), laterBackoff.Milliseconds()},
		MaxDeliveries: maxDeliveries, DeadLetterTopic: DeadLetterTopic,
		DedupWindowMs: dedupWindow.Milliseconds(),
	}
}

// topics returns the topics that consumers read: those that producers write, and then the
// dead-letter topic if there is one.
func (r *run) topics() (names []string) {
	for i := range r.Topics {
		names = append(names, topicName(i))
	}
	if r.Queue {
		names = append(names, QueueTopic)
	}
	if r.Tracked > 0 {
		names = append(names, DeadLetterTopic)
	}
	return names
}

// isTracked reports whether clients may use the features of a tracked topic.
func (r *run) isTracked(topic string) bool {
	return r.tracking.Load() && slices.Contains(r.topics()[:r.Tracked], topic)
}

// addFields gives some messages of a tracked topic an ID, headers or a delay. The caller must hold
// mu.
func (r *run) addFields(m *client.Outgoing, number int, rng *rand.Rand) {
	if rng.IntN(2) == 0 {
		m.ID = fmt.Sprintf("id %d/é", number)
		m.NoDedup = !r.batches && rng.IntN(8) == 0 // the messages of a batch must agree
	}
	if rng.IntN(3) == 0 {
		m.Headers = map[string]string{"number": fmt.Sprint(number), "x.y_z": ` "é" `, "empty": ""}
	}
	if rng.IntN(4) == 0 {
		m.Delay = below(rng, min(r.Visibility, 3*time.Second))
	}

	r.trackedSent++
	s := &r.messages[number]
	s.tracked = true
	s.id = m.ID
	s.headers = m.Headers
	s.delay = m.Delay
	s.poison = r.Poison > 0 && r.trackedSent%r.Poison == 0
	r.seen.idempotent[number] = isIdempotent(*m)
}

func isIdempotent(m client.Outgoing) bool { return m.ID != "" && !m.NoDedup }

// sendDelayed produces n messages with random delays to one partition of the first tracked topic.
func (r *run) sendDelayed(n int, longest time.Duration, rng *rand.Rand) {
	batch := make([]client.Outgoing, n)
	numbers := make([]int, n)
	partition := rng.IntN(r.Partitions)
	for i := range batch {
		m, number := r.newMessageTo(topicName(0), rng)
		m.Partition = &partition
		m.Delay = below(rng, longest)
		m.NoDedup = false // the messages of a batch must agree
		batch[i] = m
		numbers[i] = number

		// newMessageTo has recorded the fields as they were before these changes.
		r.mu.Lock()
		r.messages[number].delay = m.Delay
		r.seen.idempotent[number] = isIdempotent(m)
		r.mu.Unlock()
	}
	r.sendAll(topicName(0), batch, numbers, rng)
}

// checkFields checks that a message has the ID and headers that it was produced with (RTY-04). An
// ID that the server chose must be the one that was seen first; see checkRenames for the exception.
// The caller must hold mu.
func (r *run) checkFields(m *client.Message, number int) {
	s := &r.messages[number]
	if s.id == "" {
		s.id = m.ID
	}
	at := copyID{m.Topic, m.Partition, m.Offset}
	if !s.tracked && m.Topic == s.topic && m.ID != "" && s.copyIDs[at] == "" {
		if s.copyIDs == nil {
			s.copyIDs = map[copyID]string{}
		}
		s.copyIDs[at] = m.ID
		if m.ID != s.id {
			r.renames = append(r.renames, rename{number, at, r.clock()})
		}
	}
	wrongID := m.ID != "" && m.ID != s.id
	if id, stored := s.copyIDs[at]; stored {
		wrongID = m.ID != "" && m.ID != id
	} else if slices.Contains(slices.Collect(maps.Values(s.copyIDs)), m.ID) {
		wrongID = false
	}
	missingID := s.tracked && m.ID == ""
	if wrongID || missingID || !maps.Equal(m.Headers, s.headers) {
		r.violations = append(r.violations,
			fmt.Sprintf("RTY-04: %v: message %d has ID %q and headers %q, not %q and %q",
				at, number, m.ID, m.Headers, s.id, s.headers))
	}
}

// rename is a copy of a message whose ID differs from the first that was seen.
type rename struct {
	message int
	copy    copyID
	seen    time.Duration
}

// checkRenames requires a reason for each rename. A message that a plain topic accepted is named
// after its WAL record, and so gets another ID only if a recovery or a restore ingests it again.
func (r *run) checkRenames(v *Report) {
	e := r.seen.evidence
	for _, x := range r.renames {
		sent := r.seen.sentAt[x.message]
		if e == nil || !e.waive("renamed", e.find(Diverges, sent, x.seen, anywhere)) {
			v.Violations = append(v.Violations,
				fmt.Sprintf("RTY-04: %v: message %d has a second ID", x.copy, x.message))
		}
	}
}

// failure returns one of the ways to end a delivery without an ack.
func (r *run) failure(d delivery) verb {
	if r.isTracked(d.copy.topic) && d.count > 0 {
		return []verb{nack, nack, nack, nack, nack, nack, postpone, reject, release}[rand.IntN(9)]
	}
	return nack
}

// redrive moves dead letters back to their sources.
func (r *run) redrive(limit int) {
	op := redriveOp{call: r.clock()}
	result, err := r.now().client.Redrive(context.Background(), DeadLetterTopic,
		client.RedriveOptions{Max: limit})
	op.ret = r.clock()
	op.outcome = outcomeOf(err)
	op.moved = result.Moved
	r.mu.Lock()
	defer r.mu.Unlock()
	if result.Refused > 0 {
		r.violations = append(r.violations,
			fmt.Sprintf("a redrive at %v refused %d messages", op.call, result.Refused))
	}
	r.seen.redrives = append(r.seen.redrives, op)
}

// Tracking counts what the clients observed in tracked topics, other than [QueueTopic].
type Tracking struct {
	Messages int // accepted
	Poison   int // of those, the ones that consumers never ack outside the dead-letter topic
	// DeadPoison and DeadOthers count the accepted messages that came from the dead-letter topic.
	DeadPoison, DeadOthers int
	Redriven               int   // as reported by the redrives
	Repeats                Range // records stored by repeated produces
	Failures               Range // nacks and expired leases, provided that no node lost a response
}

// Range is an inclusive range of counts.
type Range struct{ Min, Max int }

// Contains reports whether n is in the range.
func (r Range) Contains(n int64) bool { return int64(r.Min) <= n && n <= int64(r.Max) }

func (r *run) countTracked() (t Tracking) {
	h := &r.seen
	dead := map[int]bool{} // by message
	t.Failures.Max = len(h.lostConsumes)
	for _, l := range h.newChecker().order {
		d := l.delivery
		if d.copy.topic == QueueTopic {
			continue
		}
		dead[d.message] = dead[d.message] || d.dead != nil
		failed := func(s *settleOp) bool { return s.verb.fails() && s.outcome == ok }
		if d.count > 0 && slices.ContainsFunc(l.settles, failed) {
			t.Failures.Min++
		}
		tracked := d.count > 0 || r.isTracked(d.copy.topic) // a lease may predate the switch
		if tracked && !l.acked() && !l.released() {
			t.Failures.Max++
		}
	}

	for _, op := range h.redrives {
		t.Redriven += op.moved
	}

	for number, s := range r.messages {
		t.Repeats.Min += max(s.attempts.OK-1, 0)
		t.Repeats.Max += s.repeats()
		if !s.tracked || s.topic == QueueTopic || s.attempts.OK == 0 {
			continue
		}
		t.Messages++
		if s.poison {
			t.Poison++
		}
		if dead[number] && s.poison {
			t.DeadPoison++
		} else if dead[number] {
			t.DeadOthers++
		}
	}
	return t
}
