package model

import (
	"slices"

	"github.com/anishathalye/porcupine"
)

const (
	// never is later than the end of any run.
	never = int64(1) << 62
	// ranks is the number of timestamps into which [Ordered] divides a nanosecond.
	ranks = 1 << 10
)

// Ordered returns the operations with timestamps that encode their order. Porcupine treats
// operations with equal timestamps as concurrent, but the owner's events happened in the recorded
// order even if no simulated time passed between them. Each therefore gets its own rank within the
// nanosecond. A client operation still overlaps every event at its call and return instants.
//
// [Copy] is unaffected, because it reads the times in the inputs.
func Ordered(ops []porcupine.Operation) []porcupine.Operation {
	ordered := slices.Clone(ops)
	instant := int64(-1) // of the owner's previous event
	rank := int64(0)
	for i := range ordered {
		op := &ordered[i]
		if op.Input.(CopyInput).Op.byOwner() {
			if op.Call != instant {
				instant = op.Call
				rank = 0
			}
			rank++
			op.Call = op.Call*ranks + rank
			op.Return = op.Call
			continue
		}

		op.Call *= ranks
		if op.Return < never/ranks {
			op.Return = op.Return*ranks + ranks - 1
		} else {
			op.Return = never // there was no response, and scaling would overflow
		}
	}
	return ordered
}

// byOwner reports whether op is an instantaneous owner event rather than a client call.
func (op CopyOp) byOwner() bool { return op != OpAck && op != OpExtend && op != OpNack }
