package auth

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"narad/env"
	"narad/internal/pace"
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

// Failed-login limits (rules A3, A8 and A9).
var (
	perName     = rate{nameBurst, nameEvery}
	perNode     = rate{nodeBurst, nodeEvery} // all names with recent failures combined
	nameReserve = rate{32, nameEvery}        // for clean addresses only
	perAddress  = rate{1, cleanAfter}        // wrong guesses at cached credentials
	// perSite limits wrong guesses at cached credentials and uses of reserves together, for all
	// addresses of an IPv6 /48.
	perSite = rate{16, time.Minute}
)

// bucket is a token bucket in which each missing token is one interval of debt. Its zero value is
// full.
type bucket struct{ pace.Pacer }

func (b *bucket) isFull(now env.Instant) bool { return b.Debt(now) == 0 }

// has reports whether at least one token is left.
func (b *bucket) has(r rate, now env.Instant) bool {
	return b.Debt(now) <= time.Duration(r.burst-1)*r.every
}

// take takes a token if there is one.
func (b *bucket) take(r rate, now env.Instant) bool {
	ok := b.has(r, now)
	if ok {
		b.Charge(now, r.every)
	}
	return ok
}

// nameBudget is the state of a name with recent failures or with attempts in progress.
type nameBudget struct {
	own, reserve bucket

	// These fields give an owner who retries precedence over a guesser (A8). Both lists hold the
	// latest maxRefused credentials, oldest first.
	refused []credential // were over budget, and so never checked
	wrong   []credential // were refused, then retried and found wrong
	// reservedUntil keeps the next token for a retry, after refused credentials that may be right
	// were presented again.
	reservedUntil env.Instant
}

const maxRefused = 64

// isRetry reports whether credentials were refused before, and are not known to be wrong.
func (n *nameBudget) isRetry(c credential) bool {
	return slices.Contains(n.refused, c) && !slices.Contains(n.wrong, c)
}

// remember appends to a list, dropping its oldest entry if it is full.
func remember(list []credential, c credential) []credential {
	if len(list) == maxRefused {
		list = slices.Delete(list, 0, 1)
	}
	return append(list, c)
}

// addressBudget is the state of an address with recent failures or with attempts in progress.
type addressBudget struct {
	failed  bucket // full if the address is clean (A8)
	missed  bucket // wrong guesses at cached credentials (A9)
	pending int    // attempts in progress
}

// budget limits failed logins.
type budget struct {
	now func() env.Instant // counts from the creation of the budget

	mu        sync.Mutex // guards the fields below, and the entries that charges point to
	node      bucket
	names     map[string]*nameBudget
	addresses map[string]*addressBudget
	sites     map[string]*bucket
	sweep     int // number of entries at which to evict idle ones
}

const (
	minSweep     = 1024
	maxAddresses = 1 << 16
)

func newBudget(now func() time.Time) *budget {
	created := now()
	return &budget{
		now:       func() env.Instant { return env.Instant(now().Sub(created)) },
		names:     map[string]*nameBudget{},
		addresses: map[string]*addressBudget{},
		sites:     map[string]*bucket{},
		sweep:     minSweep,
	}
}

// charge records which tokens an attempt took.
type charge struct {
	name       *nameBudget
	address    *addressBudget
	site       *bucket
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
		name: n, address: a, site: b.site(address), credential: cred,
		clean: n.own.isFull(now), trusted: a.failed.isFull(now) && a.pending == 0,
	}

	// An owner retries one password and a guesser moves on, so a retry has the next token.
	retry := n.isRetry(cred)
	if retry {
		n.reservedUntil = now.Add(2 * nameEvery)
	}
	yields := !retry && !c.clean && now < n.reservedUntil

	granted := !yields && b.takeOwn(c, now)
	if !granted && c.trusted {
		c.reserve = c.takeReserve(now)
		granted = c.reserve
	}
	if !granted {
		if !slices.Contains(n.refused, cred) {
			n.refused = remember(n.refused, cred)
		}
		return charge{}, false
	}
	a.pending++
	return c, true
}

// takeOwn takes a token from the name and, unless the name is clean, one from the node (A3, A4). If
// either is missing, it takes nothing.
func (b *budget) takeOwn(c charge, now env.Instant) bool {
	if !c.name.own.has(perName, now) {
		return false
	}
	if !c.clean && !b.node.take(perNode, now) {
		return false
	}
	return c.name.own.take(perName, now)
}

// takeReserve takes a token from the name's reserve and one from the site (A8, A9). If either is
// missing, it takes nothing.
func (c charge) takeReserve(now env.Instant) bool {
	if !c.site.has(perSite, now) || !c.name.reserve.take(nameReserve, now) {
		return false
	}
	return c.site.take(perSite, now)
}

// site returns the bucket of an address's IPv6 /48, whose 65,536 addresses one customer can own.
// Any other address gets a full bucket.
func (b *budget) site(address string) *bucket {
	network, ok := strings.CutSuffix(address, "::/64")
	if !ok {
		return new(bucket)
	}
	groups := strings.Split(network+":0:0", ":") // the :: may stand for some of the first three
	return entry(b.sites, strings.Join(groups[:3], ":"))
}

// entry returns the value for a key, creating it if necessary.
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
	c.name.reservedUntil = 0
	if c.reserve {
		c.name.reserve.Refund(nameReserve.every)
		c.site.Refund(perSite.every)
		return
	}
	c.name.own.Refund(perName.every)
	if !c.clean {
		b.node.Refund(perNode.every)
	}
}

// fail records that an attempt had the wrong password.
func (b *budget) fail(c charge) {
	b.mu.Lock()
	defer b.mu.Unlock()
	c.address.pending--
	c.address.failed.Pacer = pace.Empty(b.now().Add(cleanAfter))
	if c.name.isRetry(c.credential) { // it was not the owner, so others need not yield to it
		c.name.wrong = remember(c.name.wrong, c.credential)
		c.name.reservedUntil = 0
	}
}

// compareCached accounts for a comparison with a cached credential, and reports whether it lets the
// address in. A mismatch is charged at once, because the client need not wait for the refusal: the
// lack of a prompt success tells it as much.
func (b *budget) compareCached(address string, matches bool) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := b.now()
	b.forget(now)
	a, site := entry(b.addresses, address), b.site(address)
	if !a.missed.has(perAddress, now) || !site.has(perSite, now) {
		return false
	}
	if !matches {
		a.missed.take(perAddress, now)
		site.take(perSite, now)
	}
	return matches
}

// forget evicts entries without recent failures, each time their number doubles. Beyond
// maxAddresses it evicts arbitrary addresses, which gives each of them one more guess.
func (b *budget) forget(now env.Instant) {
	if len(b.names)+len(b.addresses)+len(b.sites) < b.sweep {
		return
	}
	maps.DeleteFunc(b.names, func(_ string, n *nameBudget) bool {
		return n.own.isFull(now) && n.reserve.isFull(now)
	})
	maps.DeleteFunc(b.addresses, func(_ string, a *addressBudget) bool {
		clean := a.failed.isFull(now) && a.missed.isFull(now)
		return a.pending == 0 && (clean || len(b.addresses) > maxAddresses)
	})
	maps.DeleteFunc(b.sites, func(_ string, s *bucket) bool {
		return s.isFull(now) || len(b.sites) > maxAddresses
	})
	b.sweep = max(minSweep, 2*(len(b.names)+len(b.addresses)+len(b.sites)))
}
