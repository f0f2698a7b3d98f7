package torture

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"narad/client"
)

// copyID names one stored copy of a message.
type copyID struct {
	topic     string
	partition int
	offset    int64
}

// String implements fmt.Stringer.
func (c copyID) String() string { return fmt.Sprintf("%s/%d @%d", c.topic, c.partition, c.offset) }

// outcome is the result of a request, as its client saw it.
type outcome uint8

const (
	unknown outcome = iota // no response, or an inconclusive one
	ok                     // 202, 204
	refused                // 410, or a request that never reached the server
)

var outcomeNames = [...]string{unknown: "unknown", ok: "ok", refused: "refused"}

// Times are durations since the start of the history. process is the number of the server process
// that received the request.
type (
	produceOp struct {
		message int
		outcome outcome
	}
	delivery struct {
		copy      copyID
		handle    string
		message   int
		process   int
		call, ret time.Duration

		// The fields below are zero in a plain topic.
		count  int
		dead   *client.DeadLetter
		due    time.Duration // when the message was sent, plus its delay
		poison bool          // consumers never ack it
	}
	settleOp struct {
		copy      copyID
		handle    string
		verb      verb
		process   int
		call, ret time.Duration
		outcome   outcome
	}
	// death is the end of a server process.
	death struct {
		at       time.Duration // just before the signal was sent
		over     time.Duration // when the process had exited
		graceful bool
		asked    bool // to stop, whether or not that succeeded
		// stopped is the total time for which SIGSTOP paused the process, and so delayed its ticks.
		stopped    time.Duration
		diskFailed bool // during the last part of that time
	}
)

type verb uint8

const (
	ack verb = iota
	nack
	extend
	postpone // a nack with a delay
	reject
	release
)

var verbNames = [...]string{
	ack: "ack", nack: "nack", extend: "extend",
	postpone: "postpone", reject: "reject", release: "release",
}

// fails reports whether v counts as a failure.
func (v verb) fails() bool { return v == nack || v == postpone || v == reject }

// history is everything that clients observed across restarts, from an empty queue to a drained
// one.
type history struct {
	visibility    time.Duration
	maxLostAckAge time.Duration // a kill must not lose an ack older than this
	produced      []produceOp
	deliveries    []delivery
	settled       []settleOp
	deaths        []death         // by process; no entry for one that is still running
	sentAt        []time.Duration // by message
	evidence      *evidence       // replaces deaths in a cluster; nil for a single node

	hasLimit     map[string]bool // the topics that have a dead-letter topic, at least in the end
	idempotent   map[int]bool    // by message
	lostConsumes []lostConsume   // in the order of ret
	redrives     []redriveOp
}

// findings is the result of checking a history.
type findings struct {
	violations []string
	undone     int           // deliveries after an ack with 204, each explained by a kill
	oldest     time.Duration // maximum age of such an ack at the kill
	copies     int           // number of stored copies that were delivered
	doubles    int           // messages delivered from more than one stored copy
}

// check verifies the following:
//
//   - INV-02, FAIL-12: a message that got a 202 has a copy whose ack got a 204 or no response.
//   - DEL-17: no message is delivered whose produce never reached the server. A copy always holds
//     the same message.
//   - INV-15: a message is stored once, however the server died. These clients resend only
//     messages with an ID, which must be delivered from one copy (RTY-12).
//   - INV-05: no copy is leased while another lease on it is definitely live. No handle is issued
//     twice.
//   - INV-06, API-04, FAIL-37: 204 only for a lease that may be live, and never for one from an
//     earlier process; 410 only for a lease that may have ended.
//   - INV-08, DEL-07, REC-05: a copy whose ack got a 204 is redelivered only if a kill followed
//     within maxLostAckAge, and never after a graceful stop (REC-07).
//   - RTY-03: in a tracked topic, that copy may be a dead letter. See also retries.go.
func (h *history) check() findings {
	c := h.newChecker()
	owners := map[int]map[copyID]bool{} // by message
	acked := map[int]bool{}
	for _, copy := range sorted(c.byCopy) {
		leases := c.byCopy[copy]
		c.sameMessage(leases)
		c.leasing(leases)
		c.staysSettled(leases)
		c.retries(leases)
		for _, l := range leases {
			m := l.delivery.message
			if owners[m] == nil {
				owners[m] = map[copyID]bool{}
			}
			owners[m][copy] = true
			acked[m] = acked[m] || l.mayBeAcked()
		}
	}
	c.findings.copies = len(c.byCopy)
	for _, m := range slices.Sorted(maps.Keys(owners)) {
		c.storedOnce(m, sorted(owners[m]))
	}
	attempts := map[int]Outcomes{}
	for _, p := range h.produced {
		o := attempts[p.message]
		o.add(p.outcome)
		attempts[p.message] = o
	}
	for _, m := range slices.Sorted(maps.Keys(attempts)) {
		o := attempts[m]
		if o.OK > 0 && !acked[m] && !c.evidence.explainsLoss(m) {
			c.violation("message %d got 202 and was never acknowledged (%d copies delivered)",
				m, len(owners[m]))
		}
		if o.OK+o.Unknown == 0 && owners[m] != nil {
			c.violation("message %d was delivered though its produce never reached the server", m)
		}
	}
	return *c.findings
}

// storedOnce checks that each copy of a message but the first has a cause.
func (c *checker) storedOnce(message int, copies []copyID) {
	var sources, letters []copyID
	for _, copy := range copies {
		if copy.topic == DeadLetterTopic {
			letters = append(letters, copy)
		} else {
			sources = append(sources, copy)
		}
	}
	if len(letters) > 0 {
		c.deadLetters(message, sources, letters)
	}
	switch {
	case len(sources) < 2:
	case c.mayBeRedriven(message, sources):
		c.endsOnce(message, copies)
	default:
		c.findings.doubles++
		switch {
		case c.evidence.explainsCopies(message, sources, c.byCopy):
		case c.idempotent[message]:
			c.violation("RTY-12: message %d has an ID and was delivered from %d copies: %v",
				message, len(sources), sources)
		default:
			c.violation("message %d was produced once and is stored %d times: %v",
				message, len(sources), sources)
		}
	}
}

func sorted[V any](m map[copyID]V) []copyID {
	keys := make([]copyID, 0, len(m))
	for k := range m {
		keys = append(keys, k)
	}
	slices.SortFunc(keys, func(a, b copyID) int {
		return cmp.Or(cmp.Compare(a.topic, b.topic), cmp.Compare(a.partition, b.partition),
			cmp.Compare(a.offset, b.offset))
	})
	return keys
}

// lease is a delivery together with the requests for its handle, in the order of the calls.
type lease struct {
	delivery *delivery
	settles  []*settleOp
}

// mayBeAcked reports whether an ack of the lease succeeded or may have.
func (l *lease) mayBeAcked() bool {
	return slices.ContainsFunc(l.settles, func(s *settleOp) bool {
		return s.verb == ack && s.outcome != refused
	})
}

type checker struct {
	*history
	findings *findings
	leases   map[string]*lease
	order    []*lease
	byCopy   map[copyID][]*lease
}

// newChecker groups the history's requests by lease, and the leases by copy.
func (h *history) newChecker() *checker {
	c := &checker{
		history:  h,
		findings: &findings{},
		leases:   map[string]*lease{},
		byCopy:   map[copyID][]*lease{},
	}
	for i := range h.deliveries {
		c.deliver(&h.deliveries[i])
	}
	for i := range h.settled {
		c.attach(&h.settled[i])
	}
	return c
}

func (c *checker) violation(format string, args ...any) {
	c.findings.violations = append(c.findings.violations, fmt.Sprintf(format, args...))
}

func (c *checker) deliver(d *delivery) {
	if c.leases[d.handle] != nil {
		c.violation("handle %s was given out twice", d.handle)
		return
	}
	l := &lease{delivery: d}
	c.leases[d.handle] = l
	c.order, c.byCopy[d.copy] = append(c.order, l), append(c.byCopy[d.copy], l)
}

func (c *checker) attach(s *settleOp) {
	l := c.leases[s.handle]
	if l == nil {
		c.violation("handle %s was settled and never given out: the clients are broken", s.handle)
		return
	}
	l.settles = append(l.settles, s)
	slices.SortStableFunc(l.settles, func(a, b *settleOp) int { return cmp.Compare(a.call, b.call) })
}

// deathOf returns the earliest time at which a process can have exited.
func (c *checker) deathOf(process int) time.Duration {
	if process < len(c.deaths) {
		return c.deaths[process].at
	}
	return 1<<63 - 1
}

// certainlyLiveUntil returns a time before which the lease cannot have ended: the first attempt to
// end it, the death of its process, or the earliest expiry. Only attempts before the given one
// count.
func (c *checker) certainlyLiveUntil(l *lease, before *settleOp) time.Duration {
	end := min(c.deathOf(l.delivery.process), l.delivery.call+c.visibility)
	for _, s := range l.settles {
		if s == before {
			break
		}
		switch {
		case s.verb != extend:
			return min(end, s.call)
		case s.outcome == ok && s.ret < end: // certainly renewed in time
			end = min(c.deathOf(l.delivery.process), s.call+c.visibility)
		}
	}
	return end
}

// possiblyLiveUntil returns a time after which the lease cannot be live.
func (c *checker) possiblyLiveUntil(l *lease, before *settleOp) time.Duration {
	end := l.delivery.ret + c.visibility
	for _, s := range l.settles {
		if s == before {
			break
		}
		switch {
		case s.verb != extend && s.outcome == ok:
			return min(end, s.ret)
		case s.verb == extend && s.outcome != refused:
			end = max(end, s.ret+c.visibility)
		}
	}
	return end
}

// leasing checks the leases of one copy. In a cluster that is mostly left to porcupine.
func (c *checker) leasing(leases []*lease) {
	switch {
	case c.evidence == nil:
		for _, l := range leases {
			c.settles(l)
		}
		c.exclusive(leases)
	case c.evidence.exactlyOnce && len(leases) > 1:
		c.violation("%v was delivered %d times without a cause", leases[0].delivery.copy, len(leases))
	}
}

// isSaved reports whether a lease may have outlasted its process, because its topic is tracked and
// the process did not die before it was asked to stop (RTY-17).
func (c *checker) isSaved(l *lease) bool {
	d := l.delivery
	return d.count > 0 && d.process < len(c.deaths) && c.deaths[d.process].asked
}

// settles checks the responses to the requests for one handle.
func (c *checker) settles(l *lease) {
	for _, s := range l.settles {
		switch {
		case s.process == l.delivery.process:
		case c.isSaved(l):
			continue // porcupine checks it
		case s.outcome == ok:
			c.violation("%v: handle %s of process %d was accepted by process %d",
				s.copy, s.handle, l.delivery.process, s.process)
			continue
		default:
			continue
		}
		if s.outcome == ok && s.call > c.possiblyLiveUntil(l, s) {
			c.violation("%v: handle %s was accepted at %v, %v after its lease must have ended",
				s.copy, s.handle, s.call, s.call-c.possiblyLiveUntil(l, s))
		}
		if s.outcome == refused && s.ret < c.certainlyLiveUntil(l, s) {
			c.violation("%v: handle %s got 410 at %v, %v before its lease could end",
				s.copy, s.handle, s.ret, c.certainlyLiveUntil(l, s)-s.ret)
		}
	}
}

func (c *checker) sameMessage(leases []*lease) {
	first := leases[0].delivery
	for _, l := range leases[1:] {
		if l.delivery.message != first.message && !c.evidence.diverged(leases, "offset reused") {
			c.violation("%v was message %d and then message %d",
				first.copy, first.message, l.delivery.message)
		}
	}
}

// exclusive checks that no copy was leased while another lease of it was certainly live.
func (c *checker) exclusive(leases []*lease) {
	for _, a := range leases {
		until := c.certainlyLiveUntil(a, nil)
		for _, b := range leases {
			sameProcess := b.delivery.process == a.delivery.process
			during := b.delivery.call >= a.delivery.ret && b.delivery.ret < until
			if a != b && sameProcess && during {
				c.violation("%v: leased to two at once: %s at %v and %s at %v, the first live until %v at least",
					a.delivery.copy, a.delivery.handle, a.delivery.ret, b.delivery.handle,
					b.delivery.ret, until)
			}
		}
	}
}

// staysSettled checks that every redelivery after an ack is explained by a kill.
func (c *checker) staysSettled(leases []*lease) {
	for _, a := range leases {
		for _, s := range a.settles {
			if s.verb != ack || s.outcome != ok {
				continue
			}
			for _, b := range leases {
				if b.delivery.call >= s.ret && b.delivery.message == a.delivery.message {
					c.redelivered(s, b.delivery, "INV-08", "acknowledged")
				}
			}
		}
	}
}

// redelivered requires a fault that undid s, which should have ruled out d.
func (c *checker) redelivered(s *settleOp, d *delivery, rule, what string) {
	var why string
	switch age := c.deathOf(s.process) - s.ret; {
	case c.evidence != nil:
		if f := c.evidence.undoing(s, d); f != nil {
			c.noteUndone(f.From - s.ret)
		} else {
			why = "without a cause"
		}
	case d.process == s.process:
		why = "by the same process"
	case c.deaths[s.process].graceful:
		why = "after a graceful stop"
	case age > c.maxLostAckAge+c.deaths[s.process].stopped:
		why = fmt.Sprintf("though that was %v before the kill", age)
	default:
		c.noteUndone(age)
	}
	if why != "" {
		c.violation("%s: %v: %s at %v and delivered again at %v %s",
			rule, d.copy, what, s.ret, d.ret, why)
	}
}

func (c *checker) noteUndone(age time.Duration) {
	c.findings.undone++
	c.findings.oldest = max(c.findings.oldest, age)
}
