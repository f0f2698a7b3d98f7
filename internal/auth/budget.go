package auth

import (
	"sync"
	"time"
)

// Limits on failed logins: burst failures in a row, then one more each interval. The name limits
// hold for one user name, the node limits for all names with recent failures together.
const (
	nameBurst = 5
	nameEvery = 12 * time.Second
	nodeBurst = 32
	nodeEvery = time.Second / 4
)

// bucket is a token bucket: it holds up to burst tokens, and one token returns every interval.
type bucket struct {
	burst int
	every time.Duration
	full  time.Time // when the bucket will be full again
}

// missing returns how many tokens the bucket lacks. A token that is on its way back counts as
// missing.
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
	sweep int                // size of names at which full buckets are removed
}

const sweepMin = 1024

func newBudget(now func() time.Time) *budget {
	return &budget{
		now: now, node: bucket{burst: nodeBurst, every: nodeEvery}, names: map[string]*bucket{}, sweep: sweepMin,
	}
}

// charge records which tokens an attempt took.
type charge struct {
	name  string
	clean bool // the name had no recent failures, so the attempt took no token of the node
}

// take charges a login attempt before it is made. It returns false if the attempt is not allowed
// now.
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

// forget removes names without recent failures. It runs each time the number of names has doubled.
func (b *budget) forget(now time.Time) {
	if len(b.names) < b.sweep {
		return
	}
	for name, own := range b.names {
		if own.missing(now) == 0 {
			delete(b.names, name)
		}
	}
	b.sweep = max(sweepMin, 2*len(b.names))
}
