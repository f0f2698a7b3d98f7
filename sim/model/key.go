package model

import (
	"fmt"

	"github.com/anishathalye/porcupine"
)

// KeyOp is an operation on one key of an ordered topic.
type KeyOp uint8

// The operations of [Key].
const (
	KeyProduce  KeyOp = iota // from its first attempt until one is accepted
	KeyDeliver               // a response with one or more of the key's messages
	KeyAck                   // an ack that has succeeded
	KeyMayAck                // an ack that may or may not have taken effect
	KeyGiveBack              // a nack or release of the first open message of a response
)

// KeyInput is an operation of [Key]. A message is named by its place among those of its key, from
// 0, in the order of their offsets. Searching all orders of concurrent produces instead would take
// exponential time. Times are true time in nanoseconds.
type KeyInput struct {
	Op    KeyOp
	Place int // the message, or the first of a delivery

	// After is the place of the message before it in the batch of a KeyProduce, or -1.
	After int

	Lease int  // numbers the deliveries, from 1
	Last  bool // an ack is of the last message of its delivery

	// The remaining fields are for KeyDeliver.

	Count    int   // of its messages
	Ret      int64 // when the response arrived
	Until    int64 // the earliest time at which its leases can expire
	UndoneAt int64 // the time of the first crash that may have undone it, or a later one if none
	// DeadFrom is the lowest place from which all messages before Place became dead letters or may
	// have expired. No client is told when that happens.
	DeadFrom int
	// RewindsTo is the lowest place whose settling a crash may have undone by now.
	RewindsTo int
}

func (in KeyInput) String() string {
	switch in.Op {
	case KeyProduce:
		return fmt.Sprintf("produce #%d", in.Place)
	case KeyDeliver:
		return fmt.Sprintf("deliver #%d to #%d as lease %d", in.Place, in.Place+in.Count-1, in.Lease)
	case KeyAck:
		return fmt.Sprintf("ack #%d of lease %d", in.Place, in.Lease)
	case KeyMayAck:
		return fmt.Sprintf("ack #%d of lease %d, outcome unknown", in.Place, in.Lease)
	}
	return fmt.Sprintf("give back lease %d", in.Lease)
}

// KeyRule is a promise of an ordered topic. Each includes those before it.
type KeyRule uint8

// The rules of [Key].
const (
	InAcceptedOrder KeyRule = iota // the places agree with the order of the produces (ORD-11)
	NoOvertaking                   // a message waits until its predecessors are settled (ORD-12)
	BoundedRewind                  // a key goes back only as far as a crash explains (ORD-14)
	OneWorker                      // a key with a live lease is not delivered (ORD-13)
)

// keyState is a state of [Key].
type keyState struct {
	produced int
	// The key's first open message is at next, or up to mayBeNext after an ack without a response.
	next, mayBeNext int
	reached         int // all messages below may have been settled at some time

	lease    int   // the latest delivery
	until    int64 // when it ends at the earliest, or 0 once the client has ended it
	undoneAt int64
}

// Key is the sequential specification of one key: a FIFO queue whose head is leased to one consumer
// at a time, and that a crash may rewind. It enforces the rules up to the given one.
func Key(upTo KeyRule) porcupine.Model {
	return porcupine.Model{
		Init: func() any { return keyState{undoneAt: never} },
		Step: func(state, input, _ any) (bool, any) {
			s := state.(keyState)
			ok := s.step(input.(KeyInput), upTo)
			return ok, s
		},
	}
}

func (s *keyState) step(in KeyInput, upTo KeyRule) bool {
	switch {
	case in.Op == KeyProduce:
		s.produced++
		return in.Place == s.produced-1 && in.After < in.Place
	case upTo == InAcceptedOrder:
		return true
	case in.Op == KeyDeliver:
		return s.deliver(in, upTo)
	}

	current := in.Lease == s.lease
	if current && (in.Last || in.Op == KeyGiveBack) {
		s.until = 0
	}
	// An ack of an earlier lease can succeed only at a deposed leader, and so may not count.
	if in.Op == KeyAck || (in.Op == KeyMayAck && current) {
		s.mayBeNext = max(s.mayBeNext, in.Place+1)
		s.reached = max(s.reached, in.Place+1)
	}
	if in.Op == KeyAck && current {
		s.next = in.Place + 1
	}
	return true
}

func (s *keyState) deliver(in KeyInput, upTo KeyRule) bool {
	undone := in.Ret >= s.undoneAt
	highest := s.mayBeNext
	if undone {
		highest = s.reached // a second crash can bring back the acks that the first had undone
	}
	switch {
	case in.Place+in.Count > s.produced, in.DeadFrom > highest:
		return false
	case upTo >= BoundedRewind && in.Place < min(s.next, in.RewindsTo):
		return false
	case upTo >= OneWorker && in.Ret < s.until && !undone:
		return false
	}
	s.next, s.mayBeNext, s.reached = in.Place, in.Place, max(s.reached, in.Place)
	s.lease, s.until, s.undoneAt = in.Lease, in.Until, in.UndoneAt
	return true
}
