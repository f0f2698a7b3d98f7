package partition

import (
	"slices"
	"sync"

	"narad/engine/private"
	"narad/env"
)

// A backup ends by reading the messages that were stored in its last moments, finished or not
// (package backup). A topic with DeleteAcked would remove them within seconds, so the backup places
// a hold, under which the reclaimer neither removes nor compacts the topic's segments (RCL-10).
//
// A hold lives only in memory, and can fail in many ways, all of which the backup notices by the
// gaps in what it reads. So it yields to everything else: it lapses unless it is renewed, it does
// not apply while the disk is nearly full, and no size limit counts what it keeps.

// maxHoldsPerUser bounds the memory of holds. A further one replaces the least recently renewed.
const maxHoldsPerUser = 16

// holds are the holds on a node's topics.
type holds struct {
	mu  sync.Mutex
	all []hold // in the order of their last renewals
}

type hold struct {
	private.Hold // with sorted Topics
	until        env.Instant
}

// Hold places, renews or releases a hold. It is safe for concurrent use, and does not block.
func (rc *Reclaimer) Hold(h private.Hold) {
	now := rc.shared.env.Now()
	h.Topics = slices.Sorted(slices.Values(h.Topics))

	s := &rc.holds
	s.mu.Lock()
	defer s.mu.Unlock()
	s.all = slices.DeleteFunc(s.all, func(other hold) bool {
		return other.until <= now || other.User == h.User && other.ID == h.ID
	})
	if h.All || len(h.Topics) > 0 {
		s.all = append(s.all, hold{h, now.Add(private.HoldTime)})
	}
	count := 0
	for i, other := range slices.Backward(s.all) {
		if other.User != h.User {
			continue
		}
		if count++; count > maxHoldsPerUser {
			s.all = slices.Delete(s.all, i, i+1)
			break
		}
	}
}

// isHeld reports whether a hold applies to a partition. The caller must first have found out what
// is settled and copied. Whatever it then frees was so before any hold that it has missed.
func (rc *Reclaimer) isHeld(p *Partition) bool {
	if rc.shared.space.Room() < 0 {
		return false
	}
	now := rc.shared.env.Now()
	rc.holds.mu.Lock()
	defer rc.holds.mu.Unlock()
	return slices.ContainsFunc(rc.holds.all, func(h hold) bool {
		_, isNamed := slices.BinarySearch(h.Topics, p.key.Topic)
		return now < h.until && (h.All || isNamed)
	})
}
