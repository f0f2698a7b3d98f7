package auth

import (
	"maps"
	"slices"
	"sync"
	"time"
)

// rate describes a token bucket that holds up to burst tokens and regains one per interval.
type rate struct {
	burst int
	every time.Duration
}

const (
	nameBurst = 5
	nameEvery = 12 * time.Second
	nodeBurst = 32
	nodeEvery = time.Second / 4

	cleanAfter = 10 * time.Minute // how long after its last failure an address is clean again
)

// Failed-login limits (rules A3 and A8).
var (
	perName     = rate{nameBurst, nameEvery}
	perNode     = rate{nodeBurst, nodeEvery} // all names with recent failures combined
	nameReserve = rate{32, nameEvery}        // for clean addresses only
	noise       = rate{32, time.Second / 4}  // an address is noisy once it has no token
)

// bucket is the time at which a token bucket will be full again.
type bucket struct{ full time.Time }

func (b *bucket) isFull(now time.Time) bool { return !b.full.After(now) }

func (b *bucket) has(r rate, now time.Time) bool {
	return !b.full.After(now.Add(time.Duration(r.burst-1) * r.every))
}

// take takes a token if there is one.
func (b *bucket) take(r rate, now time.Time) bool {
	if !b.has(r, now) {
		return false
	}
	if b.full.Before(now) {
		b.full = now
	}
	b.full = b.full.Add(r.every)
	return true
}

func (b *bucket) refund(r rate) { b.full = b.full.Add(-r.every) }

// nameBudget is the state of a name with recent failures or with attempts in progress.
type nameBudget struct {
	own, reserve bucket

	refused   []credential // the latest maxRefused, oldest first
	wrong     []credential // retried and then found wrong, likewise
	retriedAt time.Time    // when refused credentials that may be right were last presented again
}

const maxRefused = 64

func remember(list []credential, c credential) []credential {
	if len(list) == maxRefused {
		list = slices.Delete(list, 0, 1)
	}
	return append(list, c)
}

// addressBudget is the state of an address with recent failures or with attempts in progress.
type addressBudget struct {
	failed, noise bucket
	pending       int // attempts in progress
}

// budget limits failed logins.
type budget struct {
	now func() time.Time

	mu        sync.Mutex
	node      bucket
	names     map[string]*nameBudget
	addresses map[string]*addressBudget
	sweep     int // number of entries at which to evict idle ones
}

const (
	minSweep     = 1024
	maxAddresses = 1 << 16
)

func newBudget(now func() time.Time) *budget {
	return &budget{
		now: now, names: map[string]*nameBudget{}, addresses: map[string]*addressBudget{}, sweep: minSweep,
	}
}

// charge records which tokens an attempt took.
type charge struct {
	name       *nameBudget
	address    *addressBudget
	credential credential
	clean      bool // the name had no recent failures, so no node token was taken
	reserve    bool // the only token came from the name's reserve
	trusted    bool // the address was clean
}

// take charges a login attempt in advance. It returns false if the attempt is over budget.
func (b *budget) take(name, address string, cred credential) (charge, bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := b.now()
	b.forget(now)
	n, a := entry(b.names, name), entry(b.addresses, address)
	c := charge{
		name: n, address: a, credential: cred,
		clean: n.own.isFull(now), trusted: a.failed.isFull(now) && a.pending == 0,
	}
	// An owner retries one password and a guesser moves on, so a retry has the next token.
	retry := slices.Contains(n.refused, cred) && !slices.Contains(n.wrong, cred)
	if retry {
		n.retriedAt = now
	}
	yields := !retry && !c.clean && now.Sub(n.retriedAt) < 2*nameEvery
	switch {
	case !yields && n.own.has(perName, now) && (c.clean || b.node.take(perNode, now)):
		n.own.take(perName, now)
	case c.trusted && n.reserve.take(nameReserve, now):
		c.reserve = true
	default:
		if !slices.Contains(n.refused, cred) {
			n.refused = remember(n.refused, cred)
		}
		return charge{}, false
	}
	a.pending++
	return c, true
}

func entry[T any](m map[string]*T, key string) *T {
	if m[key] == nil {
		m[key] = new(T)
	}
	return m[key]
}

// refund returns the tokens of an attempt that succeeded or was never made.
func (b *budget) refund(c charge) {
	b.mu.Lock()
	defer b.mu.Unlock()
	c.address.pending--
	c.name.retriedAt = time.Time{}
	if c.reserve {
		c.name.reserve.refund(nameReserve)
		return
	}
	c.name.own.refund(perName)
	if !c.clean {
		b.node.refund(perNode)
	}
}

// fail records that an attempt had the wrong password.
func (b *budget) fail(c charge) {
	b.mu.Lock()
	defer b.mu.Unlock()
	c.address.pending--
	c.address.failed.full = b.now().Add(cleanAfter)
	if slices.Contains(c.name.refused, c.credential) && !slices.Contains(c.name.wrong, c.credential) {
		c.name.wrong, c.name.retriedAt = remember(c.name.wrong, c.credential), time.Time{}
	}
}

// noisy counts a failed or refused login, and reports whether the address has had many.
func (b *budget) noisy(address string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := b.now()
	b.forget(now)
	return !entry(b.addresses, address).noise.take(noise, now)
}

// forget evicts entries without recent failures, each time their number doubles. Beyond
// maxAddresses it evicts arbitrary addresses, which costs no more than the names' reserves.
func (b *budget) forget(now time.Time) {
	if len(b.names)+len(b.addresses) < b.sweep {
		return
	}
	maps.DeleteFunc(b.names, func(_ string, n *nameBudget) bool {
		return n.own.isFull(now) && n.reserve.isFull(now)
	})
	maps.DeleteFunc(b.addresses, func(_ string, a *addressBudget) bool {
		return a.pending == 0 && (a.failed.isFull(now) && a.noise.isFull(now) || len(b.addresses) > maxAddresses)
	})
	b.sweep = max(minSweep, 2*(len(b.names)+len(b.addresses)))
}
