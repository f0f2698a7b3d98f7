package model

import (
	"fmt"

	"github.com/anishathalye/porcupine"
)

// CopyOp is an operation on one stored copy of a message, identified by (topic, partition, offset).
type CopyOp uint8

// Operations on a copy.
const (
	OpReserve CopyOp = iota // the owner leased the copy; instantaneous
	OpAck                   // a client call, spanning invocation to return
	OpExtend
	OpNack
	OpRelease // the owner released the lease; instantaneous
	OpCrash   // the owner crashed; instantaneous
	OpFinal   // the end of the run, after the drain
)

// CopyInput is an operation and its times, which are part of the input because porcupine has no
// clock. All are true time in nanoseconds.
type CopyInput struct {
	Op        CopyOp
	Nonce     int64
	Call, Ret int64
	// ExpiryLow and ExpiryHigh bound the expiry of the lease that OpReserve takes or OpExtend
	// re-arms.
	ExpiryLow, ExpiryHigh int64
}

// CopyOutput is the response that the caller received.
type CopyOutput uint8

// The possible responses.
const (
	OK CopyOutput = iota
	Gone
	Unknown // no response: the operation may or may not have taken effect
)

// copyState is a state of [Copy].
type copyState struct {
	phase     uint8
	nonce     int64
	low, high int64 // earliest and latest possible lease expiry
	// The copy has been settled at some point. A crash may undo that, and a later crash may restore
	// it.
	was bool
}

const (
	free uint8 = iota
	leased
	settled
)

// Copy is the sequential specification of one stored copy, which is free, leased or settled
// (INV-06).
//
//	reserve(n)  free, or leased and possibly expired          → leased(n)
//	ack(n)      leased(n) and possibly live: ok → settled; otherwise gone, no change
//	extend(n)   leased(n) and possibly live: ok, new expiry; otherwise gone
//	nack(n)     leased(n) and possibly live: ok → free; otherwise gone
//	crash       leased → free; settled stays, or goes free (within INV-08 and INV-09,
//	            which other checks cover); a copy that was settled once may become settled
//	            again: a power loss can restore a window that an earlier one had torn (INV-11)
//	final       settled
func Copy() porcupine.Model {
	return (&porcupine.NondeterministicModel{
		Init: func() []any { return []any{copyState{}} },
		Step: func(state, input, output any) []any {
			in := input.(CopyInput)
			next := stepCopy(nil, state.(copyState), &in, output.(CopyOutput))
			states := make([]any, len(next))
			for i := range next {
				states[i] = next[i]
			}
			return states
		},
		Equal:             func(a, b any) bool { return a == b },
		DescribeOperation: func(in, out any) string { return describeCopy(in.(CopyInput), out.(CopyOutput)) },
		DescribeState:     func(s any) string { return fmt.Sprintf("%+v", s.(copyState)) },
	}).ToModel()
}

// stepCopy appends the states that may follow an operation.
func stepCopy(next []copyState, s copyState, in *CopyInput, out CopyOutput) []copyState {
	switch in.Op {
	case OpReserve:
		mayHaveExpired := s.phase == leased && in.Ret >= s.low
		if s.phase == free || mayHaveExpired {
			next = append(next, copyState{leased, in.Nonce, in.ExpiryLow, in.ExpiryHigh, s.was})
		}
	case OpRelease:
		if s.phase == leased && s.nonce == in.Nonce {
			next = append(next, copyState{was: s.was})
		}
	case OpCrash:
		if s.was {
			next = append(next, copyState{phase: settled, was: true})
		}
		next = append(next, copyState{was: s.was})
		if out == Unknown { // the event may not have affected this copy
			next = append(next, s)
		}
	case OpFinal:
		if s.phase == settled {
			next = append(next, s)
		}
	default:
		next = stepHandle(next, s, in, out)
	}
	return next
}

// stepHandle handles an ack, extend or nack. Without a response, the operation may or may not have
// taken effect (FAIL-06). A retried call settles the copy at most once (FAIL-07).
func stepHandle(next []copyState, s copyState, in *CopyInput, out CopyOutput) []copyState {
	holds := s.phase == leased && s.nonce == in.Nonce
	if out != Gone && holds && in.Call < s.high {
		switch in.Op {
		case OpAck:
			next = append(next, copyState{phase: settled, was: true})
		case OpExtend:
			next = append(next, copyState{leased, s.nonce, in.ExpiryLow, in.ExpiryHigh, s.was})
		case OpNack:
			next = append(next, copyState{was: s.was})
		}
	}
	mayBeGone := !holds || in.Ret >= s.low
	if out == Unknown || (out == Gone && mayBeGone) {
		next = append(next, s)
	}
	return next
}

func describeCopy(in CopyInput, out CopyOutput) string {
	op := [...]string{"reserve", "ack", "extend", "nack", "release", "crash", "final"}[in.Op]
	result := [...]string{"ok", "gone", "no response"}[out]
	if in.Op >= OpRelease || in.Op == OpReserve {
		return fmt.Sprintf("%s(%d)", op, in.Nonce)
	}
	return fmt.Sprintf("%s(%d) → %s", op, in.Nonce, result)
}

// CopyOperation is an operation on a copy and its outcome. Histories are stored in this form
// because it holds no pointers and is a third the size of porcupine's; most histories never reach
// porcupine.
type CopyOperation struct {
	CopyInput
	Client int32
	Output CopyOutput
}

// Operations converts a history for porcupine.
func Operations(history []CopyOperation) []porcupine.Operation {
	ops := make([]porcupine.Operation, len(history))
	for i, op := range history {
		ops[i] = porcupine.Operation{ClientId: int(op.Client), Input: op.CopyInput, Call: op.Call, Output: op.Output, Return: op.Ret}
	}
	return ops
}

// Sequential checks a history without overlapping operations, given in recorded order. Such a
// history has only one ordering, so it can be stepped through [Copy] without a search. If any
// operations overlap, ok is false and legal is meaningless.
func Sequential(ops []CopyOperation) (legal, ok bool) {
	for i := 1; i < len(ops); i++ {
		before, after := &ops[i-1], &ops[i]
		// Only the owner's events have a known order within one instant.
		bothByOwner := before.Op.byOwner() && after.Op.byOwner()
		unordered := before.Ret == after.Call && !bothByOwner
		if before.Ret > after.Call || unordered {
			return false, false
		}
	}

	states := make([]copyState, 1, 4)
	next := make([]copyState, 0, 4)
	for i := range ops {
		next = next[:0]
		for _, s := range states {
			next = stepCopy(next, s, &ops[i].CopyInput, ops[i].Output)
		}
		states, next = next, states
		if len(states) == 0 {
			return false, true
		}
	}
	return true, true
}
