package torture

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"narad/client"
	"narad/sim/history"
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
		message   int
		outcome   outcome
		call, ret time.Duration
		node      string
	}
	delivery struct {
		copy      copyID
		handle    string
		message   int
		process   int
		call, ret time.Duration

		// The fields below are zero in a plain topic.
		id     string
		count  int
		dead   *client.DeadLetter
		poison bool // consumers never ack it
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

// observations are everything that clients observed across restarts, from an empty queue to a
// drained one.
type observations struct {
	visibility    time.Duration
	maxLostAckAge time.Duration // a kill must not undo a nack older than this
	produced      []produceOp
	deliveries    []delivery
	settled       []settleOp
	deaths        []death         // by process; no entry for one that is still running
	sentAt        []time.Duration // by message
	evidence      *evidence       // replaces deaths in a cluster; nil for a single node
	faults        []history.Fault // of a single node

	hasLimit     map[string]bool // the topics that have a dead-letter topic, at least in the end
	idempotent   map[int]bool    // by message
	lostConsumes []lostConsume   // in the order of ret
	redrives     []redriveOp
}

// findings is the result of torture's own rules.
type findings struct {
	violations []string
	copies     int // number of stored copies that were delivered
	doubles    int // messages delivered from more than one stored copy
}

// check applies the rules that need more than a [history.History] has:
//
//   - DEL-17: a position in a log always holds the same message.
//   - API-04, FAIL-37: a lease that was not saved does not outlast its process.
//   - INV-15: a second copy needs faults at both ends of a commit, so a single node never stores
//     one. The shared checker does not know which nodes those are, and allows it after any fault.
//   - RTY-08, RTY-09: delivery counts and dead letters match the failures; see retries.go.
func (h *observations) check() findings {
	c := h.newChecker()
	owners := map[int]map[copyID]bool{} // by message
	for _, copy := range sorted(c.byCopy) {
		leases := c.byCopy[copy]
		c.sameMessage(leases)
		c.retries(leases)
		for _, l := range leases {
			c.endsWithItsProcess(l)
			m := l.delivery.message
			if owners[m] == nil {
				owners[m] = map[copyID]bool{}
			}
			owners[m][copy] = true
		}
	}
	c.findings.copies = len(c.byCopy)
	for _, m := range slices.Sorted(maps.Keys(owners)) {
		c.storedOnce(m, sorted(owners[m]))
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
	*observations
	findings *findings
	leases   map[string]*lease
	order    []*lease
	byCopy   map[copyID][]*lease
}

// newChecker groups the history's requests by lease, and the leases by copy.
func (h *observations) newChecker() *checker {
	c := &checker{
		observations: h,
		findings:     &findings{},
		leases:       map[string]*lease{},
		byCopy:       map[copyID][]*lease{},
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
	if c.leases[d.handle] != nil { // the shared checker reports that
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

// isSaved reports whether a lease may have outlasted its process, because its topic is tracked and
// the process did not die before it was asked to stop (RTY-17).
func (c *checker) isSaved(l *lease) bool {
	d := l.delivery
	return d.count > 0 && d.process < len(c.deaths) && c.deaths[d.process].asked
}

// endsWithItsProcess checks that a handle does not work after a restart that has ended its lease.
// The shared checker allows a fault to end a lease, but does not know that one must have.
func (c *checker) endsWithItsProcess(l *lease) {
	d := l.delivery
	for _, s := range l.settles {
		restarted := s.process != d.process && !c.isSaved(l)
		if s.outcome == ok && (restarted || c.evidence.restartsOwner(d, s)) {
			c.violation("API-04: %v: handle %s of %v was accepted at %v, after a restart",
				s.copy, s.handle, d.ret, s.ret)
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

// redelivered requires a fault that undid s, which should have ruled out d.
func (c *checker) redelivered(s *settleOp, d *delivery, rule, what string) {
	var why string
	switch age := c.deathOf(s.process) - s.ret; {
	case c.evidence != nil:
		if !c.evidence.undoes(s, d) {
			why = "without a cause"
		}
	case d.process == s.process:
		why = "by the same process"
	case c.deaths[s.process].graceful:
		why = "after a graceful stop"
	case age > c.maxLostAckAge+c.deaths[s.process].stopped:
		why = fmt.Sprintf("though that was %v before the kill", age)
	}
	if why != "" {
		c.violation("%s: %v: %s at %v and delivered again at %v %s",
			rule, d.copy, what, s.ret, d.ret, why)
	}
}

// resumed counts the leases that were granted before a fault that saves them, and acked after it.
func (h *observations) resumed() (n int) {
	for _, l := range h.newChecker().leases {
		for _, s := range l.settles {
			between := func(f Fault) bool {
				return f.saves && f.hits(s.copy) && l.delivery.ret < f.From && f.To < s.call
			}
			if s.verb == ack && s.outcome == ok && slices.ContainsFunc(h.evidence.Faults, between) {
				n++
			}
		}
	}
	return n
}
