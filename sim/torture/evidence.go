package torture

import (
	"cmp"
	"slices"
	"time"

	"narad/sim/history"
)

// Effect is a set of deviations that torture's own rules allow after a fault.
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

	// Kind is what the shared checker is told of the fault, or "" for nothing. By is the size of a
	// [history.Clock].
	Kind history.FaultKind
	By   time.Duration

	// The remaining fields describe the faults of this package's own cluster runs.

	// certain: the owner's process did end, and with it each lease that was not saved.
	certain bool
	// saves: the leases of tracked topics must outlast the fault (RTY-17).
	saves bool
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
	// Waived is called for each anomaly that a fault explains to torture's own rules. It may be
	// nil.
	Waived func(anomaly, cause string)
	// Header describes the cluster to the shared checker.
	Header history.Header
}

// evidence applies the contract to an Evidence. The nil value explains nothing.
//
// A cluster's client does not know which process granted a lease. The history is therefore treated
// as coming from one process, and redeliveries are explained by faults on the partition's owner.
type evidence struct {
	Evidence
	run *run
	// realTime is set for real processes, which can time out on each other without any fault
	// whenever the machine is busy.
	realTime bool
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

func (e *evidence) waive(anomaly, cause string) bool {
	if cause != "" && e.Waived != nil {
		e.Waived(anomaly, cause)
	}
	return cause != ""
}

func (e *evidence) hasThreeCopies(topic string) bool {
	return e != nil && e.Replicated != nil && e.Replicated(topic)
}

// undoes reports whether a fault can have undone request s before delivery d.
func (e *evidence) undoes(s *settleOp, d *delivery) bool {
	undoes := func(f *Fault) bool { return f.hits(d.copy) && s.ret >= f.Since }
	return e.waive("failure undone", e.find(UndoesAcks, s.call, d.ret, undoes))
}

// restartsOwner reports whether the process that granted a lease has certainly ended between its
// delivery d and request s, without saving it. A saved lease stays on disk for a while, so it may
// outlast a later kill too.
func (e *evidence) restartsOwner(d *delivery, s *settleOp) bool {
	if e == nil {
		return false
	}
	saves := func(f *Fault) bool { return f.saves && f.hits(d.copy) }
	if d.count > 0 && e.first(EndsLeases, d.call, s.ret, saves) != nil {
		return false
	}
	between := func(f *Fault) bool {
		return f.certain && f.hits(d.copy) && d.ret < f.From && f.To < s.call
	}
	return e.first(EndsLeases, d.ret, s.call, between) != nil
}

// explainsCopies applies "When a message is stored twice" in docs/reference/delivery.md.
func (e *evidence) explainsCopies(message int, copies []copyID, leases map[copyID][]*lease) bool {
	if e == nil || e.hasThreeCopies(e.run.messages[message].topic) {
		return false
	}
	sent, seen := e.run.seen.sentAt[message], time.Duration(0)
	for _, c := range copies {
		first := slices.IndexFunc(leases[c], func(l *lease) bool {
			return l.delivery.message == message
		})
		seen = max(seen, leases[c][first].delivery.ret)
	}
	atSender := func(f *Fault) bool { return slices.Contains(e.run.messages[message].nodes, f.Node) }
	return e.explainsStores(sent, seen, copies, atSender, !e.run.seen.idempotent[message])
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
		return e.waive("rerouted after a commit", hidden+"+"+away)
	}
	return e.waive("stored again", e.find(Diverges, sent, seen, atEitherEnd))
}

// explainsLetters reports whether a fault explains the extra dead letters, which no death does.
func (e *evidence) explainsLetters(
	sent, seen time.Duration, extra int, sources, letters []copyID,
) bool {
	atSource := func(f *Fault) bool { return slices.ContainsFunc(sources, f.hits) }
	return e.waive("forwarded again", e.find(UndoesAcks|RepeatsForwards, sent, seen, atSource)) ||
		extra == 1 && e.explainsLostResult(sent, seen, letters) ||
		e.explainsStores(sent, seen, letters, atSource, true)
}

// explainsLostResult reports whether a failover in a replicated dead-letter topic explains one more
// letter: the forwarder cannot know whether the old leader has stored it (REP-07).
func (e *evidence) explainsLostResult(sent, seen time.Duration, letters []copyID) bool {
	if !e.hasThreeCopies(DeadLetterTopic) {
		return false
	}
	atLetter := func(f *Fault) bool { return slices.ContainsFunc(letters, f.hits) }
	return e.waive("forwarded again", e.find(UndoesAcks, sent, seen, atLetter))
}

func anywhere(*Fault) bool { return true }

// explainsRedriven reports whether a fault can have duplicated a message on one of its ways to the
// dead-letter topic and back. Clients do not know which nodes those involved.
func (e *evidence) explainsRedriven(sent, seen time.Duration) bool {
	return e != nil && e.waive("redriven twice", e.find(^SkewsClock, sent, seen, anywhere))
}

// explainsRevival reports whether a fault on a copy's partition can have undone its death between
// two of its deliveries.
func (e *evidence) explainsRevival(first, last *delivery) bool {
	hits := func(f *Fault) bool { return f.hits(last.copy) }
	return e != nil && e.waive("death undone", e.find(UndoesAcks|Diverges, first.call, last.ret, hits))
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
		until = history.Never
	}
	return e.waive(anomaly, e.find(Diverges, first.call, until, func(f *Fault) bool {
		return f.hits(first.copy)
	}))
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
