package torture

import (
	"cmp"
	"slices"
	"time"
)

// Effect is a set of deviations that the delivery contract allows after a fault.
type Effect uint16

// The effects of a fault on its partitions.
const (
	// EndsLeases: a lease may end early.
	EndsLeases Effect = 1 << iota
	// UndoesAcks: acks that returned after Fault.Since may be lost.
	UndoesAcks
	// HidesCommits: a commit may succeed without its sender learning or remembering so. This also
	// applies to the messages that Fault.Node has accepted.
	HidesCommits
	// ForgetsCommits: Fault.Node may forget that it has committed the messages that it accepted.
	// Commits to its own partitions are not affected.
	ForgetsCommits
	// Unavailable: commits may fail for long enough to be rerouted.
	Unavailable
	// Diverges: the log or its consumer state may be replaced by an older one. Offsets may be
	// reused, and a message in the partition or accepted by Fault.Node may be stored again.
	Diverges
	// RepeatsForwards: a dead letter may be stored without its source being settled.
	RepeatsForwards
	// SkewsClock: a wall clock jumps, which may shorten a delay or a pause in any partition.
	SkewsClock
	// Freezes: Fault.Node does not run at all, so the leases that expire meanwhile are no failures.
	Freezes
	// Deposes: a replicated partition's old leader may grant and settle leases beside the new one.
	Deposes
)

// Partition names a partition of a topic.
type Partition struct {
	Topic string
	Index int
}

// Fault is something that happened to a node and its partitions between two times.
type Fault struct {
	Cause           string
	Effects         Effect
	Node            string
	Partitions      []Partition
	Since, From, To time.Duration

	// The remaining fields describe the faults of this package's own cluster runs.

	// certain: the leases did end, so that a lease that outlives the fault is a violation.
	certain bool
	// saves: the leases of tracked topics must outlast the fault (RTY-17).
	saves bool
	// repeated: the fault may have ended any number of a copy's leases, not just one.
	repeated bool
	// linger is how long after To commits may still fail or go unconfirmed.
	linger time.Duration
}

// end returns the last time at which the fault can have had the effect.
func (f *Fault) end(effect Effect) time.Duration {
	if effect == HidesCommits || effect == Unavailable {
		return f.To + f.linger
	}
	return f.To
}

func (f *Fault) hits(c copyID) bool {
	return slices.Contains(f.Partitions, Partition{c.topic, c.partition})
}

// endsLeasesOf reports whether the fault may end a lease on c early. The queue's leases are stored,
// with their wall-clock expiry, and so outlast a graceful stop or a move.
func (f *Fault) endsLeasesOf(c copyID) bool {
	if c.topic == QueueTopic {
		return f.Effects&SkewsClock != 0 || (f.Effects&(UndoesAcks|Diverges) != 0 && f.hits(c))
	}
	return f.Effects&EndsLeases != 0 && f.hits(c)
}

// Evidence is what the owner of a [Traffic] knows about its faults. Nothing else excuses an
// anomaly.
type Evidence struct {
	Faults []Fault
	// Destroyed returns the fault that destroyed a stored copy of the payload, or "". It may be
	// nil.
	Destroyed func(payload string) (cause string)
	// Replicated reports whether a topic has three copies, so that no fault excuses the loss of its
	// messages or a second copy of one. It may be nil.
	Replicated func(topic string) bool
	// Excused is called for each anomaly that a fault explains. It may be nil.
	Excused func(anomaly, cause string)
}

// evidence applies the contract to an Evidence. The nil value explains nothing.
//
// A cluster's client does not know which process granted a lease. The history is therefore treated
// as coming from one process, and redeliveries are explained by faults on the partition's owner.
// Leases and ack responses are checked only by porcupine.
type evidence struct {
	Evidence
	run *run
	// realTime is set for real processes, which can time out on each other without any fault
	// whenever the machine is busy.
	realTime bool
	// exactlyOnce is set if there are no faults or nacks, so that no copy may be delivered twice.
	exactlyOnce bool
}

// first returns the first matching fault that has the effect and overlaps the interval, or nil.
func (e *evidence) first(effect Effect, from, to time.Duration, matches func(*Fault) bool) *Fault {
	for i := range e.Faults {
		f := &e.Faults[i]
		overlaps := f.end(effect) >= from && f.From <= to
		if f.Effects&effect != 0 && overlaps && matches(f) {
			return f
		}
	}
	return nil
}

// find is like first, but returns the fault's cause, or "".
func (e *evidence) find(effect Effect, from, to time.Duration, matches func(*Fault) bool) string {
	if f := e.first(effect, from, to, matches); f != nil {
		return f.Cause
	}
	return ""
}

func (e *evidence) excuse(anomaly, cause string) bool {
	if cause != "" && e.Excused != nil {
		e.Excused(anomaly, cause)
	}
	return cause != ""
}

func (e *evidence) replicated(message int) bool {
	return e.Replicated != nil && e.Replicated(e.run.messages[message].topic)
}

func (e *evidence) explainsLoss(message int) bool {
	if e == nil || e.Destroyed == nil || e.replicated(message) {
		return false
	}
	for payload, number := range e.run.payloads {
		if number == message {
			return e.excuse("message lost", e.Destroyed(payload))
		}
	}
	return false
}

// undoing returns a fault that can have undone request s before delivery d, or nil.
func (e *evidence) undoing(s *settleOp, d *delivery) *Fault {
	undoes := func(f *Fault) bool { return f.hits(d.copy) && s.ret >= f.Since }
	f := e.first(UndoesAcks, s.call, d.ret, undoes)
	if f != nil {
		e.excuse("ack undone", f.Cause)
	}
	return f
}

// explainsCopies applies "When a message is stored twice" in docs/reference/delivery.md.
func (e *evidence) explainsCopies(message int, copies []copyID, leases map[copyID][]*lease) bool {
	if e == nil || e.replicated(message) {
		return false
	}
	sent, seen := e.run.history.sentAt[message], time.Duration(0)
	for _, c := range copies {
		first := slices.IndexFunc(leases[c], func(l *lease) bool {
			return l.delivery.message == message
		})
		seen = max(seen, leases[c][first].delivery.ret)
	}
	atSender := func(f *Fault) bool { return slices.Contains(e.run.messages[message].nodes, f.Node) }
	return e.explainsStores(sent, seen, copies, atSender, !e.run.history.idempotent[message])
}

// explainsStores is explainsCopies for any sender.
func (e *evidence) explainsStores(
	sent, seen time.Duration, copies []copyID, atSender func(*Fault) bool, reroutable bool,
) bool {
	for i := 1; i < len(copies); i++ {
		reroutable = reroutable && copies[i].partition != copies[i-1].partition
	}
	atOwner := func(f *Fault) bool { return slices.ContainsFunc(copies, f.hits) }
	atEitherEnd := func(f *Fault) bool { return atOwner(f) || atSender(f) }
	hidden := cmp.Or(e.find(HidesCommits, sent, seen, atEitherEnd),
		e.find(ForgetsCommits, sent, seen, atSender))
	away := e.find(Unavailable, sent, seen, atOwner)
	if reroutable && hidden != "" && away != "" {
		return e.excuse("rerouted after a commit", hidden+"+"+away)
	}
	return e.excuse("stored again", e.find(Diverges, sent, seen, atEitherEnd))
}

// explainsLetters reports whether a fault explains the extra dead letters, which no death does.
func (e *evidence) explainsLetters(
	sent, seen time.Duration, extra int, sources, letters []copyID,
) bool {
	atSource := func(f *Fault) bool { return slices.ContainsFunc(sources, f.hits) }
	return e.excuse("forwarded again", e.find(UndoesAcks|RepeatsForwards, sent, seen, atSource)) ||
		extra == 1 && e.explainsLostResult(sent, seen, letters) ||
		e.explainsStores(sent, seen, letters, atSource, true)
}

// explainsLostResult reports whether a failover in a replicated dead-letter topic explains one more
// letter: the forwarder cannot know whether the old leader has stored it (REP-07).
func (e *evidence) explainsLostResult(sent, seen time.Duration, letters []copyID) bool {
	if e.Replicated == nil || !e.Replicated(DeadLetterTopic) {
		return false
	}
	atLetter := func(f *Fault) bool { return slices.ContainsFunc(letters, f.hits) }
	return e.excuse("forwarded again", e.find(UndoesAcks, sent, seen, atLetter))
}

func anywhere(*Fault) bool { return true }

// explainsRedriven reports whether a fault can have duplicated a message on one of its ways to the
// dead-letter topic and back. Clients do not know which nodes those involved.
func (e *evidence) explainsRedriven(sent, seen time.Duration) bool {
	return e != nil && e.excuse("redriven twice", e.find(^SkewsClock, sent, seen, anywhere))
}

// explainsRevival reports whether a fault on a copy's partition can have undone its death between
// two of its deliveries.
func (e *evidence) explainsRevival(first, last *delivery) bool {
	hits := func(f *Fault) bool { return f.hits(last.copy) }
	return e != nil && e.excuse("death undone", e.find(UndoesAcks|Diverges, first.call, last.ret, hits))
}

// explainsHaste reports whether a clock jumped during a delay or a pause.
func (e *evidence) explainsHaste(from, to time.Duration) bool {
	return e != nil && e.excuse("delivered early", e.find(SkewsClock, from, to, anywhere))
}

// losesResponses reports whether a response from one node to another may have been lost.
func (e *evidence) losesResponses(from, to time.Duration) bool {
	if e == nil {
		return false
	}
	return e.realTime || e.find(HidesCommits, from, to, anywhere) != ""
}

// diverged reports whether a position's log was replaced while or after it was leased.
func (e *evidence) diverged(leases []*lease, anomaly string) bool {
	if e == nil {
		return false
	}
	first, last := leases[0].delivery, leases[len(leases)-1].delivery
	until := last.ret
	for _, l := range leases {
		for _, s := range l.settles {
			until = max(until, s.ret)
		}
	}
	if !leases[len(leases)-1].acked() { // the log may have gone before the next delivery
		until = time.Duration(never)
	}
	return e.excuse(anomaly, e.find(Diverges, first.call, until, func(f *Fault) bool {
		return f.hits(first.copy)
	}))
}

// twoLeaders reports whether a deposed leader can have served one of a copy's requests while
// another leader had leased it too.
func (e *evidence) twoLeaders(leases []*lease) bool {
	if e == nil || len(leases) < 2 {
		return false
	}
	hits := func(f *Fault) bool { return f.hits(leases[0].delivery.copy) }
	var cause string
	for _, l := range leases {
		cause = cmp.Or(cause, e.find(Deposes, l.delivery.call, l.delivery.ret, hits))
		for _, s := range l.settles {
			cause = cmp.Or(cause, e.find(Deposes, s.call, s.ret, hits))
		}
	}
	return e.excuse("leased by two leaders", cause)
}

// deposesDuring returns a fault that can have left a copy with two leaders during both of its
// deliveries, or "".
func (e *evidence) deposesDuring(a, b *delivery) string {
	if e == nil {
		return ""
	}
	return e.find(Deposes, a.call, a.ret, func(f *Fault) bool {
		return f.hits(a.copy) && f.From <= b.ret && b.call <= f.To
	})
}

// acked reports whether an ack of the lease succeeded.
func (l *lease) acked() bool {
	return slices.ContainsFunc(l.settles, func(s *settleOp) bool {
		return s.verb == ack && s.outcome == ok
	})
}

// leaseEnds returns the faults that may have ended one of the leases of a copy.
func (e *evidence) leaseEnds(leases []*lease, until time.Duration) (ends []Fault) {
	if e == nil {
		return nil
	}
	from := until
	for _, l := range leases {
		from = min(from, l.delivery.call)
	}
	for _, f := range e.Faults {
		overlaps := f.To >= from && f.From <= until
		if !overlaps || !f.endsLeasesOf(leases[0].delivery.copy) {
			continue
		}
		times := 1
		if f.repeated || f.Effects&SkewsClock != 0 {
			times = len(leases)
		}
		ends = append(ends, slices.Repeat([]Fault{f}, times)...)
	}
	return ends
}
