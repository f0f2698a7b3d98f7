package auth

import (
	"sync"
	"time"
)

// Failed-login limits: a burst, then one per interval. The name limits apply to each user name, and
// the node limits to all names with recent failures combined.
const (
	nameBurst = 5
	nameEvery = 12 * time.Second
	nodeBurst = 32
	nodeEvery = time.Second / 4
)

// bucket is a token bucket that holds up to burst tokens and regains one per interval.
type bucket struct {
	burst int
	every time.Duration
	full  time.Time // when the bucket will be full again
}

// missing returns how many tokens the bucket is short of full, rounded up.
func (b *bucket) missing(now time.Time) int {
	if !b.full.After(now) {
		return 0
	}
	return int((b.full.Sub(now) + b.every - 1) / b.every)
}

func (b *bucket) take(now time.Time) bool {
	if b.missing(now) >= b.burst {
		return false
	}
	if b.full.Before(now) {
		b.full = now
	}
	b.full = b.full.Add(b.every)
	return true
}

func (b *bucket) refund() { b.full = b.full.Add(-b.every) }

// budget limits failed logins, per name and for the whole node (rules A3 and A4).
type budget struct {
	now func() time.Time

	mu    sync.Mutex
	node  bucket
	names map[string]*bucket // names with recent failures or with attempts in progress
	sweep int                // len(names) at which to evict full buckets
}

const minSweep = 1024

func newBudget(now func() time.Time) *budget {
	return &budget{
		now: now, node: bucket{burst: nodeBurst, every: nodeEvery}, names: map[string]*bucket{}, sweep: minSweep,
	}
}

// charge records which tokens an attempt took.
type charge struct {
	name  string
	clean bool // the name had no recent failures, so no node token was taken
}

// take charges a login attempt in advance. It returns false if the attempt is over budget.
func (b *budget) take(name string) (charge, bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := b.now()
	own := b.names[name]
	if own == nil {
		own = &bucket{burst: nameBurst, every: nameEvery}
	}
	c := charge{name: name, clean: own.missing(now) == 0}
	if own.missing(now) >= nameBurst || !c.clean && !b.node.take(now) {
		return charge{}, false
	}
	own.take(now)
	b.names[name] = own
	b.forget(now)
	return c, true
}

// refund returns the tokens of an attempt that succeeded or was never made.
func (b *budget) refund(c charge) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if own := b.names[c.name]; own != nil {
		own.refund()
		if own.missing(b.now()) == 0 {
			delete(b.names, c.name)
		}
	}
	if !c.clean {
		b.node.refund()
	}
}

// forget evicts names without recent failures, each time the number of names doubles.
func (b *budget) forget(now time.Time) {
	if len(b.names) < b.sweep {
		return
	}
	for name, own := range b.names {
		if own.missing(now) == 0 {
			delete(b.names, name)
		}
	}
	b.sweep = max(minSweep, 2*len(b.names))
}
