package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/engine/ledger"
	"narad/env"
	"narad/inflight"
	"narad/sim"
	"narad/sim/scenario"
	"narad/wal"
)

// wait is a consume or a drain that would have taken more messages. from and until are the orders
// of the last observations before its start and its end.
type wait struct {
	*history
	step        *scenario.Step
	start, end  env.Instant
	from, until int
}

// absences explains the messages that a step has waited for in vain.
func (h *history) absences(st *scenario.Step, res *scenario.Result) (remarks []remark) {
	wantedMore := st.Word == "drain" || st.Word == "consume" && len(res.Delivered) < st.Count
	if !wantedMore || res.Status != scenario.OK || len(res.Calls) == 0 {
		return nil
	}
	// The next step begins at the instant at which this one ends, and must get no blame.
	start, end := env.Instant(res.At), h.endOf(st)-1
	w := wait{h, st, start, end, h.orderAt(start), h.orderAt(end)}
	came := map[string]bool{}
	for _, d := range res.Delivered {
		came[d.Name] = true
	}
	for id, name := range h.run.Names {
		records := slices.DeleteFunc(slices.Clone(h.records[id]), func(r *logRecord) bool {
			return r.key.Topic != st.Topic || r.storedAt > w.end
		})
		if len(records) == 0 && !came[name] && w.expects(id) {
			remarks = append(remarks, remark{name, "did not come", cmp.Or(w.unstored(id), w.damaged(id))})
		}
		for _, r := range records {
			if !w.asksFor(r.key.Partition) {
				continue
			}
			m := w.absence(r)
			m.subject = name
			// A dropped retry is of interest where its original comes, and all else where nothing
			// does.
			if m.what != "" && came[name] == (m.what == droppedRetry) {
				remarks = append(remarks, m)
			}
		}
	}
	return remarks
}

const droppedRetry = "did not come twice"

func (w wait) asksFor(partition int32) bool {
	return w.step.Word == "drain" || w.step.Partition == engine.AnyPartition || w.step.Partition == partition
}

// expects reports whether a message had been produced to the step's topic, or to its parent.
func (w wait) expects(message int) bool {
	topic := w.run.Topic(w.step.Topic)
	return slices.ContainsFunc(w.produces[message], func(p produce) bool {
		direct := p.step.Topic == topic.Topic && w.asksFor(p.step.Partition)
		return p.End <= w.end && (direct || p.step.Topic == topic.Parent && p.step.Line > topic.Line)
	})
}

// absence explains why a record was not delivered. It returns the zero remark for one that is
// simply done.
func (w wait) absence(r *logRecord) remark {
	missing := func(format string, args ...any) remark {
		return remark{what: "did not come", cause: fmt.Sprintf(format, args...)}
	}
	last := lastChange(r, w.until)
	next := first(between(r.events, w.until, w.order), func(Event, event.Leased) bool { return true })
	if next == nil { // otherwise whatever settled it was undone
		switch v := last.inner().(type) {
		case event.Acked:
			return w.stayedAcked(r, last)
		case event.CorruptSkipped:
			return missing("%s skipped its record at %s: %v", last.Node, when(last.At), v.Err)
		case event.DeadLettered:
			return missing("it went to %s as a dead letter at %s", v.Target, when(last.At))
		case event.LedgerChanged:
			if v.Kind == ledger.Died {
				return missing("%s", w.death(r, last, v.Entry))
			}
			if v.Kind == ledger.Duplicate {
				return remark{what: droppedRetry, cause: "a retry was recognized by its ID at " + when(last.At)}
			}
		}
		if cause := w.removal(r, w.until); cause != "" {
			return missing("%s", cause)
		}
	}
	if cause := w.unserved(r); cause != "" {
		return missing("%s", cause)
	}

	switch v := last.inner().(type) {
	case event.Leased:
		if cause := w.leased(grant{last, r}); cause != "" {
			return missing("%s", cause)
		}
	case event.Acked:
		if w.interruption(r, last, w.until) == nil {
			return remark{}
		}
	case event.LedgerChanged:
		due := dueAt(last, v)
		if due > w.end && v.Kind == ledger.Delayed {
			return missing("it was delayed until %s", when(due))
		}
		if due > w.end && v.Kind == ledger.Failed {
			return missing("it failed at %s, and was not due again until %s", when(last.At), when(due))
		}
	}
	return missing("%s", cmp.Or(w.withheld(r), w.damaged(r.message)))
}

// damaged names the step that has damaged a file to which a message had been written, or returns
// "".
func (w wait) damaged(message int) string {
	for _, st := range slices.Backward(w.run.Steps) {
		res := w.run.Results[st]
		if res == nil || res.StruckAt > w.end {
			continue
		}
		for _, s := range w.stores {
			hit := func(d scenario.NodePath) bool {
				return d.Node == s.node && strings.HasPrefix(s.path+"/", d.Path+"/")
			}
			if s.message == message && s.order <= w.orderAt(res.StruckAt) && slices.ContainsFunc(res.Damaged, hit) {
				return fmt.Sprintf("it was in %s of %s, which line %d damaged%s",
					(&fileCopy{stored: s}).where(), s.node, st.Line, w.faultsBefore(w.end))
			}
		}
	}
	return ""
}

// leased describes a lease that has hidden its record until the end of the wait, or returns "".
func (w wait) leased(g grant) string {
	end := w.follow(g, w.until)
	cause := fmt.Sprintf("it was leased from %s until %s", when(g.At), when(end.expiry))
	if end.cause == "" {
		return cause
	}
	swept := first(between(w.ofPartition[g.key], g.Order, w.until), func(e Event, _ event.LeasesExpired) bool {
		return e.At >= end.expiry
	})
	if end.expiry > w.start && swept == nil && w.interruption(g.logRecord, g.Event, w.until) == nil {
		return cause + ", and the wait ended before the next sweep for expired leases"
	}
	return ""
}

// lastChange returns the last event that has leased, postponed or settled a record, or a zero
// Event.
func lastChange(r *logRecord, until int) Event {
	for _, e := range slices.Backward(between(r.events, 0, until)) {
		switch e.inner().(type) {
		case event.Leased, event.Acked, event.LedgerChanged, event.DeadLettered, event.CorruptSkipped:
			return e
		}
	}
	return Event{}
}

// stayedAcked explains an ack that a fault could have undone.
func (w wait) stayedAcked(r *logRecord, ack Event) remark {
	s, next := w.interruption(r, ack, w.until), w.reopening(r, ack, w.until)
	if s == nil || next == nil || w.removal(r, w.until) != "" || w.unserved(r) != "" {
		return remark{}
	}
	return remark{what: "did not come back", cause: w.kept(r, ack, s, next)}
}

// unserved says why a record was out of reach, or returns "".
func (w wait) unserved(r *logRecord) string {
	if w.replicated(r.key.Topic) {
		return w.noMajority()
	}
	var owner Event // the last one to show that a node had the record
	for _, e := range between(w.ofPartition[r.key], 0, w.until) {
		v, ok := e.inner().(event.Log)
		end, reported := highWatermark(v)
		if !ok || !reported || v.Incarnation != r.incarnation || e.At < r.storedAt {
			continue
		}
		if end > r.offset {
			owner = e
		} else if owner.Order > 0 && w.diskLoss(owner.Node, owner.Order, e.Order) == nil {
			return fmt.Sprintf("it was stored as %v, but the log that %s opened at %s ended before that%s",
				r, e.Node, when(e.At), w.faultsBefore(e.At))
		} else if owner.Order > 0 {
			break // new records will get its offset
		}
	}
	if owner.Order == 0 {
		return ""
	}
	if s := w.diskLoss(owner.Node, owner.Order, w.until); s != nil {
		return fmt.Sprintf("it was only in %v, which went with %v", r.key, s)
	}
	if down := w.downThroughout(owner.Node); down != "" {
		return fmt.Sprintf("it was only in %v on %s, and %s", r.key, owner.Node, down)
	}
	if cut := w.isolation(owner.Node); cut != nil {
		return fmt.Sprintf("it was only in %v on %s, which line %d had cut off", r.key, owner.Node, cut.Line)
	}
	return ""
}

// downThroughout says since when a node had been down, or returns "" if it ran during the wait.
func (w wait) downThroughout(node string) string {
	if down := w.downAt(node, w.start); down == w.downAt(node, w.end) {
		return down
	}
	return ""
}

// noMajority names the nodes that were down if fewer than two ran, and otherwise returns "".
func (w wait) noMajority() string {
	var causes []string
	nodes := w.view.Nodes()
	for _, n := range nodes {
		if down := w.downThroughout(n.Name()); down != "" {
			causes = append(causes, down)
		}
	}
	if len(nodes)-len(causes) >= 2 {
		return ""
	}
	return "its replicas had no majority: " + strings.Join(causes, ", and ")
}

// isolation returns the step that kept a node from all those that the wait has asked, or nil.
func (w wait) isolation(node string) (cut *scenario.Step) {
	if slices.ContainsFunc(w.run.Results[w.step].Calls, func(c *scenario.Call) bool { return c.Node == node }) {
		return nil
	}
	for _, st := range w.run.Steps {
		switch res := w.run.Results[st]; {
		case res == nil:
		case st.Word == "cut" && !st.Remote && slices.Equal(res.Victims, []string{node}) && res.StruckAt <= w.start:
			cut = st
		case st.Word == "heal" && env.Instant(res.At) <= w.end:
			cut = nil
		}
	}
	return cut
}

// withheld says what has kept a partition from leasing an available record, or returns "".
func (w wait) withheld(r *logRecord) string {
	if w.run.Topic(r.key.Topic).Spec.Ordered {
		if name := w.predecessor(r); name != "" {
			return "it waited for " + name + ", which has the same key and was not settled"
		}
	}
	if cause := w.limitAt(r, w.end); cause != "" {
		return cause
	}
	for _, e := range slices.Backward(between(w.ofPartition[r.key], 0, w.until)) {
		switch v := e.inner().(type) {
		case event.Withheld:
			capped := v.Outcome == inflight.InFlightCap || v.Outcome == inflight.AheadCap
			if !capped || e.Order <= w.from {
				return ""
			}
			return fmt.Sprintf("%v leased nothing at %s: %s", r.key, when(e.At), whyNot(v.Outcome))
		case event.PartitionRefused:
			return fmt.Sprintf("%s refused to serve %v at %s: %s", e.Node, r.key, when(e.At), firstLine(v.Err.Error()))
		case event.PartitionServed, event.LeaseTableOpened:
			return ""
		}
	}
	return ""
}

// predecessor names an earlier message with r's key that was leased or in a backoff, or returns "".
func (w wait) predecessor(r *logRecord) string {
	key := w.produces[r.message][0].step.Key
	for _, d := range w.deliveries {
		earlier := d.lease.logRecord
		sameLog := earlier.key == r.key && earlier.incarnation == r.incarnation
		if !sameLog || earlier.offset >= r.offset || string(d.Key) != key {
			continue
		}
		switch lastChange(earlier, w.until).inner().(type) {
		case event.Leased, event.LedgerChanged:
			return w.run.Names[d.message]
		}
	}
	return ""
}

// unstored says why a message had not reached the step's topic.
func (w wait) unstored(message int) string {
	sent := w.sentBy(message, w.end)
	if len(sent) == 0 {
		p := w.produces[message][0]
		return fmt.Sprintf("its produce on line %d got %q", p.step.Line, p.Status)
	}
	if topic := w.run.Topic(w.step.Topic); sent[0].step.Topic != topic.Topic {
		for _, r := range w.records[message] {
			if due := r.storedAt.Add(topic.Delay); r.key.Topic == topic.Parent && topic.Delay > 0 && due > w.end {
				return fmt.Sprintf("it reached %s at %s, and is copied %v later",
					topic.Parent, when(r.storedAt), topic.Delay)
			}
		}
	} else if cause := w.undispatched(message); cause != "" {
		return cause
	}
	for _, r := range w.records[message] {
		if r.key.Topic == w.step.Topic {
			return fmt.Sprintf("it reached %v only at %s%s", r.key, when(r.storedAt), w.faultsBefore(w.end))
		}
	}
	if len(sent) > 1 || sent[0].Status == scenario.OK || len(w.records[message]) > 0 {
		return ""
	}

	failed := fmt.Sprintf("its produce on line %d got %q", sent[0].step.Line, sent[0].Status)
	switch write, found := w.firstWrite(message); {
	case !found:
		return failed + ", and no write of it was completed"
	case write.synced == nil && write.stop != nil && write.stop.lostPower && write.stop.at <= w.end:
		return fmt.Sprintf("%s; %v, and not synced before %v", failed, write, write.stop)
	default:
		return fmt.Sprintf("%s; %v, but reached no partition%s", failed, write, w.faultsBefore(w.end))
	}
}

// undispatched says why an accepted message had not left its WAL, or returns "".
func (w wait) undispatched(message int) string {
	write, found := w.firstWrite(message)
	if !found || len(w.accepted[message]) != 1 {
		return ""
	}
	at := w.accepted[message][0]
	since := between(w.Events, write.Order, w.until)
	accepted := first(since, func(e Event, v event.Accepted) bool { return at == walRecord{e.Node, v.Seq} })
	if accepted == nil {
		return ""
	}
	to := accepted.inner().(event.Accepted)
	if cause := w.topicEnd(to.Incarnation, w.until); cause != "" {
		return cause
	}
	damage := first(since, func(e Event, v event.WAL) bool {
		d, ok := v.Event.(wal.Damaged)
		return ok && e.Node == at.node && d.First <= at.seq && at.seq < d.Next
	})
	if damage != nil {
		return fmt.Sprintf("%s found it damaged in its WAL at %s", at.node, when(damage.At))
	}
	if cause := w.damaged(message); cause != "" && len(w.records[message]) == 0 {
		return cause
	}
	cause := ""
	if s := w.diskLoss(at.node, accepted.Order, w.until); s != nil {
		cause = fmt.Sprint("it was still in the WAL, which went with ", s)
	} else if down := w.downAt(at.node, w.end); down != "" {
		cause = fmt.Sprintf("it was still in the WAL of %s, and %s", at.node, down)
	}
	for _, e := range between(w.ofPartition[to.Key], accepted.Order, w.until) {
		if e.Node != at.node {
			continue
		}
		switch v := e.inner().(type) {
		case dispatch.Recognised:
			if v.Seq == at.seq {
				return ""
			}
		case dispatch.DispatchFailed:
			if cause == "" {
				cause = fmt.Sprintf("it waited on %s, whose commit to %v failed at %s: %s%s",
					at.node, v.Key, when(e.At), firstLine(v.Err.Error()), w.faultsBefore(e.At))
			}
		}
	}
	return cause
}

// sentBy returns the produces of a message that had begun by an instant, and may have stored it.
func (h *history) sentBy(message int, at env.Instant) []produce {
	return slices.DeleteFunc(slices.Clone(h.produces[message]), func(p produce) bool {
		refused := p.Status == scenario.Down || p.Status == scenario.Refused || p.Status == scenario.Unavailable
		return refused || h.run.Results[p.step].At > at.Sub(0)
	})
}

// logWrite is the write with which a message first reached a file.
type logWrite struct {
	DiskCall
	file   string
	stop   *stop     // the next one of its node, or nil
	synced *DiskCall // the next sync of the file, if it succeeded before that
}

func (w logWrite) String() string {
	return fmt.Sprintf("it was written to %s of %s at %s", w.file, w.Machine, when(w.End))
}

func (h *history) firstWrite(message int) (w logWrite, found bool) {
	i := slices.IndexFunc(h.stores, func(s stored) bool { return s.message == message })
	if i < 0 {
		return w, false
	}
	s := h.stores[i]
	i, _ = slices.BinarySearchFunc(h.Disk, s.order, func(c DiskCall, order int) int { return c.Order - order })
	w = logWrite{DiskCall: h.Disk[i], file: (&fileCopy{stored: s}).where()}
	w.stop = h.findStop(s.node, func(next stop) bool { return next.order > s.order })
	for _, c := range h.Disk[i:] {
		if c.Machine == s.node && c.Path == s.path && c.Op == sim.OpSync && c.Start >= w.End {
			if !c.Failed && (w.stop == nil || c.Order < w.stop.order) {
				w.synced = &c
			}
			break
		}
	}
	return w, true
}
