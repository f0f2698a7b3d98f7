package model

import (
	"slices"

	"github.com/anishathalye/porcupine"
)

// The interval checker decides the same question as porcupine does with [Copy], but without
// searching over all orderings. The owner's operations (reserve, release, crash and the final
// check) happen at known instants, which divide the history into epochs, each running from a
// reservation to the next instant. A client operation can change the copy only in the epoch of its
// own nonce, so each epoch is checked using only its few operations: can it end leased, nacked or
// acked, and is one of those states compatible with the next instant?

// never is later than the end of any run.
const never = int64(1) << 62

// maxEpochOps is the maximum number of operations per nonce that the checker handles, since it
// tries all their orderings.
const maxEpochOps = 20

// Ordered returns the operations with timestamps that encode their order. Simultaneous owner events
// keep their recorded order. A client operation overlaps every event at its call and return
// instants. The specification reads the times in the inputs, not these.
func Ordered(ops []porcupine.Operation) []porcupine.Operation {
	const room = 1 << 10 // how many events one nanosecond can hold
	ordered := slices.Clone(ops)
	at, rank := int64(-1), int64(0)
	for i := range ordered {
		op := &ordered[i]
		if isInstant(op) {
			if op.Call != at {
				at, rank = op.Call, 0
			}
			rank++
			op.Call = op.Call*room + rank
			op.Return = op.Call
			continue
		}
		op.Call *= room
		if op.Return < never/room {
			op.Return = op.Return*room + room - 1
		} else {
			op.Return = never
		}
	}
	return ordered
}

func isInstant(op *porcupine.Operation) bool {
	return op.Input.(CopyInput).Op.byOwner()
}

// byOwner reports whether op is an instantaneous owner event rather than a client call.
func (op CopyOp) byOwner() bool { return op != OpAck && op != OpExtend && op != OpNack }

// Linearizable reports whether [Copy] allows the history of one copy. ops must come from [Ordered].
// decided is false if a nonce has too many operations to check.
func Linearizable(ops []porcupine.Operation) (legal, decided bool) {
	var instants []porcupine.Operation
	byNonce := map[int64][]porcupine.Operation{}
	for _, op := range ops {
		if isInstant(&op) {
			instants = append(instants, op)
			continue
		}
		nonce := op.Input.(CopyInput).Nonce
		if byNonce[nonce] = append(byNonce[nonce], op); len(byNonce[nonce]) > maxEpochOps {
			return false, false
		}
	}
	return followEpochs(instants, byNonce), true
}

// followEpochs carries the state of the copy from instant to instant.
func followEpochs(instants []porcupine.Operation, byNonce map[int64][]porcupine.Operation) bool {
	slices.SortStableFunc(instants, func(a, b porcupine.Operation) int {
		switch {
		case a.Call < b.Call:
			return -1
		case a.Call > b.Call:
			return 1
		}
		return 0
	})
	reserved := map[int64]bool{}
	state := state{free: true}
	for i := range instants {
		in := instants[i].Input.(CopyInput)
		if !state.step(in) {
			return false
		}
		if in.Op != OpReserve {
			continue
		}
		// A nonce that is used twice would make epochs indistinguishable; INV-05 forbids it.
		if reserved[in.Nonce] {
			return false
		}
		reserved[in.Nonce] = true
		e := epoch{from: instants[i].Call, to: never, low: in.ExpiryLow, high: in.ExpiryHigh, ops: byNonce[in.Nonce]}
		if i+1 < len(instants) {
			e.to = instants[i+1].Call
		}
		was := state.was
		state = e.after()
		state.nonce, state.was = in.Nonce, was || state.settled
		if !state.possible() {
			return false
		}
	}
	for nonce, ops := range byNonce { // order-free: each nonce is checked independently
		if !reserved[nonce] && slices.ContainsFunc(ops, func(op porcupine.Operation) bool { return op.Output.(CopyOutput) == OK }) {
			return false
		}
	}
	return true
}

// state is the set of states that a copy can be in before an instant.
type state struct {
	free, settled bool
	was           bool // the copy may have been settled at some time
	// possible leases under the nonce of the last reservation; they differ only in their expiry
	leases []held
	nonce  int64
}

// held is a lease with its earliest possible end.
type held struct{ low int64 }

func (s *state) possible() bool { return s.free || s.settled || len(s.leases) > 0 }

// step applies an instant to the state. For a reservation it only checks that the copy can be
// reserved.
func (s *state) step(in CopyInput) bool {
	switch in.Op {
	case OpReserve:
		return s.free || slices.ContainsFunc(s.leases, func(l held) bool { return in.Ret >= l.low })
	case OpRelease:
		if len(s.leases) == 0 || s.nonce != in.Nonce {
			return false
		}
		*s = state{free: true, was: s.was}
	// A crash forgets leases. It may undo an ack, or restore one that an earlier crash undid.
	case OpCrash:
		*s = state{free: true, settled: s.was, was: s.was}
	case OpFinal:
		if !s.settled {
			return false
		}
		*s = state{settled: true, was: true}
	}
	return true
}

// epoch is the time from a reservation to the next instant.
type epoch struct {
	from, to  int64
	low, high int64 // bounds of the expiry
	ops       []porcupine.Operation
}

// after returns the possible states at the end of the epoch. It tries every ordering of the nonce's
// operations, placing each inside the epoch or, if it has no effect, outside.
func (e *epoch) after() state {
	if len(e.ops) == 0 {
		return state{leases: []held{{e.low}}}
	}
	var end state
	seen := map[placed]bool{}
	var place func(p placed)
	place = func(p placed) {
		if seen[p] {
			return
		}
		seen[p] = true
		if p.done == 1<<len(e.ops)-1 {
			switch p.phase {
			case leased:
				end.leases = append(end.leases, held{p.low})
			case settled:
				end.settled = true
			case free:
				end.free = true
			}
			return
		}
		for i := range e.ops {
			if p.done>>i&1 == 0 && e.next(p.done, i) {
				e.put(p, i, place)
			}
		}
	}
	place(placed{phase: leased, low: e.low, high: e.high})
	return end
}

// placed is a partial order of the operations of an epoch, with the state that it leads to.
type placed struct {
	done      uint64 // bit i: operation i has been placed
	phase     uint8
	low, high int64
}

// next reports whether operation i may come next: no remaining operation ended before it began.
func (e *epoch) next(done uint64, i int) bool {
	for j := range e.ops {
		if j != i && done>>j&1 == 0 && e.ops[j].Return < e.ops[i].Call {
			return false
		}
	}
	return true
}

// put calls then for each state that placing operation i next can lead to.
func (e *epoch) put(p placed, i int, then func(placed)) {
	op := e.ops[i]
	in, out := op.Input.(CopyInput), op.Output.(CopyOutput)
	inside := op.Return > e.from && op.Call < e.to
	outside := op.Call < e.from || op.Return > e.to
	p.done |= 1 << i
	if out == Unknown || out == Gone && (outside || p.phase != leased || in.Ret >= p.low) {
		then(p)
	}
	if out == Gone || !inside || p.phase != leased || in.Call >= p.high {
		return
	}
	switch in.Op {
	case OpAck:
		p.phase = settled
	case OpNack:
		p.phase = free
	case OpExtend:
		p.low, p.high = in.ExpiryLow, in.ExpiryHigh
	}
	then(p)
}
