package consume

import (
	"sync"
	"time"
)

// transferGoal is how long a reply should take to arrive. Its leases run meanwhile, so on a narrow
// link a full batch could expire on its way every time.
const transferGoal = time.Second

// batchLimits holds the most messages to request from each owner whose link is too narrow for a
// topic's full batches.
type batchLimits struct {
	mu      sync.Mutex // guards byOwner
	byOwner map[string]int32
}

// apply lowers count to the owner's limit.
func (b *batchLimits) apply(owner string, count int32) int32 {
	b.mu.Lock()
	defer b.mu.Unlock()
	if limit, limited := b.byOwner[owner]; limited {
		return min(count, limit)
	}
	return count
}

// note adjusts an owner's limit to the time that a reply with n messages took to arrive. A slow
// reply lowers the limit to what would have met transferGoal, and a fast, full one doubles it.
func (b *batchLimits) note(owner string, n int32, took time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	limit, limited := b.byOwner[owner]
	switch {
	case took > transferGoal:
		if b.byOwner == nil {
			b.byOwner = map[string]int32{}
		}
		b.byOwner[owner] = max(int32(time.Duration(n)*transferGoal/took), 1)
	case limited && n >= limit && took < transferGoal/2:
		b.byOwner[owner] = 2 * limit
	}
}
