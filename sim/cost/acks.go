package cost

import (
	"time"

	"narad/sim/history"
)

// Copy is a message at one offset of one partition.
type Copy struct {
	Topic, Message string
	Partition      int
	Offset         int64
}

// acks is what has become of a history's deliveries.
type acks struct {
	standing map[Copy]time.Duration // when each was acked, unless it has come back since
	// duplicates counts the deliveries of a message that its topic has delivered before, and that
	// no consumer has given back. undone counts those of them whose copy had been acked.
	duplicates, undone int
}

// followAcks follows the calls that have succeeded by end.
func followAcks(calls []history.Call, end time.Duration) acks {
	type lease struct{ topic, handle string }
	a := acks{standing: map[Copy]time.Duration{}}
	leases := map[lease]Copy{}
	isOut := map[[2]string]bool{} // by topic and message
	for _, c := range calls {
		if c.Outcome != history.OK || c.End > end {
			continue
		}
		switch leased := leases[lease{c.Topic, c.Handle}]; c.Op {
		case history.Deliver:
			k := Copy{c.Topic, c.Message, c.Partition, c.Offset}
			if _, wasAcked := a.standing[k]; wasAcked {
				a.undone++
				delete(a.standing, k)
			}
			if isOut[[2]string{c.Topic, c.Message}] {
				a.duplicates++
			}
			leases[lease{c.Topic, c.Handle}], isOut[[2]string{c.Topic, c.Message}] = k, true
		case history.Ack:
			a.standing[leased] = c.End
		case history.Nack, history.Release, history.Reject:
			isOut[[2]string{c.Topic, leased.Message}] = false
		}
	}
	return a
}

// NewProbe describes a power loss at the instant at, after which a node has delivered the copies
// for which cameBack is true. It considers the acks from since on.
func NewProbe(calls []history.Call, since, at time.Duration, cameBack func(Copy) bool) (p Probe) {
	for k, acked := range followAcks(calls, at).standing { // order-free: a count and a maximum
		if acked >= since && cameBack(k) {
			p.Acks++
			p.Oldest = max(p.Oldest, at-acked)
		}
	}
	return p
}
