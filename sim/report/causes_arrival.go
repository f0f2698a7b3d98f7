package report

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"

	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/engine/ledger"
	"narad/env"
	"narad/sim/scenario"
)

// arrivals explains a step's deliveries. The first one of an accepted message needs no explanation,
// unless a limit has held it up.
func (h *history) arrivals(st *scenario.Step) (remarks []remark) {
	type inTopic struct {
		message int
		topic   string
	}
	ofRecord, ofMessage := map[*logRecord]*delivery{}, map[inTopic]*delivery{}
	for _, d := range h.deliveries {
		same, twin := ofRecord[d.lease.logRecord], ofMessage[inTopic{d.message, d.Topic}]
		ofRecord[d.lease.logRecord], ofMessage[inTopic{d.message, d.Topic}] = d, d
		if d.step != st {
			continue
		}
		m := remark{subject: h.run.Names[d.message]}
		switch sent := h.sentBy(d.message, d.lease.At); {
		case same != nil:
			m.what, m.cause = "came back", h.redelivery(same, d)
		case twin != nil:
			m.what, m.cause = "came twice", h.secondCopy(twin, d)
		case d.DeadLetter != nil:
			m.what, m.cause = "is a dead letter", h.deadLetter(d)
		case len(sent) == 1 && sent[0].Status != scenario.OK:
			m.what = fmt.Sprintf("came although line %d got %q", sent[0].step.Line, sent[0].Status)
			m.cause = h.survival(d)
		default:
			if m.what, m.cause = "came late", h.lateness(d); m.cause == "" {
				continue
			}
		}
		remarks = append(remarks, m)
	}
	return remarks
}

// redelivery says why a record was delivered again.
func (h *history) redelivery(before, d *delivery) string {
	end := h.follow(before.lease, d.lease.Order)
	if end.ack != nil {
		return h.undone("its ack", d.lease.logRecord, *end.ack, d.lease.Order)
	}

	// A death or a backoff would have kept it away, unless that was undone.
	r := d.lease.logRecord
	last := lastChange(r, d.lease.Order-1)
	switch v := last.inner().(type) {
	case event.DeadLettered:
		return h.undone("its removal as a dead letter", r, last, d.lease.Order)
	case event.LedgerChanged:
		due := dueAt(last, v)
		drift := 10*time.Millisecond + due.Sub(last.At)/100
		early := due.Sub(d.lease.At) > drift && !h.run.Has("skew")
		if v.Kind == ledger.Died || v.Kind == ledger.Failed && early {
			return h.undone("its failure", r, last, d.lease.Order)
		}
	}
	return end.cause
}

// dueAt returns when a change has made a message due.
func dueAt(e Event, v event.LedgerChanged) env.Instant {
	return e.At.Add(time.Duration(v.DueMs-v.NowMs) * time.Millisecond)
}

// secondCopy says why a topic has two records of one message.
func (h *history) secondCopy(twin, d *delivery) string {
	var causes []string
	if sent := h.sentBy(d.message, d.lease.At); len(sent) > 1 {
		var lines []string
		for _, p := range sent {
			lines = append(lines, fmt.Sprintf("line %d (%s)", p.step.Line, p.Status))
		}
		cause := "it was produced on " + english.WordSeries(lines, "and")
		if !sent[0].step.WithID {
			cause += ", without an ID"
		}
		causes = append(causes, cause)
	}
	earlier := between(h.Events, 0, d.lease.Order)
	rerouted := first(earlier, func(e Event, v dispatch.Rerouted) bool {
		return slices.ContainsFunc(h.accepted[d.message], func(at walRecord) bool {
			return at.node == e.Node && slices.Contains(v.Seqs, at.seq)
		})
	})
	if rerouted != nil && twin.Partition != d.Partition {
		causes = append(causes, fmt.Sprintf("%s rerouted it at %s, because %v had not confirmed it",
			rerouted.Node, when(rerouted.At), keyOf(rerouted.inner())))
	}
	if times := h.forwardings(d); len(times) > 1 {
		causes = append(causes, "it was sent as a dead letter at "+english.WordSeries(times, "and")+
			h.faultsBefore(d.lease.At))
	}
	if cause := h.redrive(d); cause != "" {
		causes = append(causes, cause)
	}
	if causes == nil {
		return ""
	}
	return fmt.Sprintf("%s, so it is stored as %v and as %v",
		strings.Join(causes, "; "), twin.lease.logRecord, d.lease.logRecord)
}

// forwardings returns the times at which a message had been sent to d's topic as a dead letter.
func (h *history) forwardings(d *delivery) (times []string) {
	for _, r := range h.records[d.message] {
		for _, e := range between(h.ofPartition[r.key], 0, d.lease.Order) {
			v, ok := e.inner().(event.Forwarding)
			if ok && v.Target == d.Topic && v.Incarnation == r.incarnation && slices.Contains(v.Offsets, r.offset) {
				times = append(times, when(e.At))
			}
		}
	}
	return times
}

// redrive names the last step before d that has taken the message's dead letter to send it back.
func (h *history) redrive(d *delivery) string {
	for _, st := range slices.Backward(h.run.Steps) {
		res := h.run.Results[st]
		if res == nil || st.Word != "redrive" || st.Topic != h.run.Topic(d.Topic).Spec.DeadLetterTopic {
			continue
		}
		during := func(e Event, _ event.Leased) bool {
			return e.At.Sub(0) >= res.At && e.At <= min(h.endOf(st), d.lease.storedAt)
		}
		for _, r := range h.records[d.message] {
			if r.key.Topic == st.Topic && first(r.events, during) != nil {
				return fmt.Sprintf("line %d redrove its dead letter", st.Line)
			}
		}
	}
	return ""
}

// deadLetter says why a message has left the topic in which it failed.
func (h *history) deadLetter(d *delivery) string {
	for _, r := range slices.Backward(h.records[d.message]) {
		for _, e := range slices.Backward(between(r.events, 0, h.orderAt(d.lease.storedAt))) {
			v, ok := e.inner().(event.LedgerChanged)
			if ok && v.Kind == ledger.Died && v.Dying == d.DeadLetter.Reason && r.key.Topic == d.DeadLetter.Topic {
				return h.death(r, e, v.Entry)
			}
		}
	}
	return ""
}

// death says why a record died with the event e.
func (h *history) death(r *logRecord, e Event, entry ledger.Entry) string {
	switch entry.Dying {
	case engine.ReasonRejected:
		return "it was rejected at " + when(e.At)
	}
	cause := fmt.Sprintf("it reached the limit of %s in %s",
		english.Plural(int(entry.Failures), "failure", ""), r.key.Topic)
	for _, earlier := range slices.Backward(between(r.events, 0, e.Order)) {
		if _, leased := earlier.inner().(event.Leased); leased {
			// A nack is reported just after the death that it causes.
			if end := h.follow(grant{earlier, r}, h.orderAt(e.At)); end.cause != "" {
				return cause + " when " + end.cause
			}
			break
		}
	}
	return cause + " at " + when(e.At)
}

// survival says how a message was stored whose produce has failed.
func (h *history) survival(d *delivery) string {
	w, found := h.firstWrite(d.message)
	switch {
	case !found:
		return "no write of it had returned, but its bytes were recovered"
	case w.synced != nil:
		return fmt.Sprintf("%v, and synced at %s", w, when(w.synced.End))
	case w.stop != nil:
		return fmt.Sprintf("%v, and survived %v without a completed sync", w, w.stop)
	}
	return w.String()
}
