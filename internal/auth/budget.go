package auth

import (
	"maps"
	"slices"
	"strings"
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

// Failed-login limits (rules A3, A8 and A9).
var (
	perName     = rate{nameBurst, nameEvery}
	perNode     = rate{nodeBurst, nodeEvery} // all names with recent failures combined
	nameReserve = rate{32, nameEvery}        // for clean addresses only
	perAddress  = rate{1, cleanAfter}        // wrong guesses at cached credentials
	perSite     = rate{16, time.Minute}      // those, and uses of reserves, by all addresses of an IPv6 /48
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
	failed, missed bucket
	pending        int // attempts in progress
}

// budget limits failed logins.
type budget struct {
	now func() time.Time

	mu        sync.Mutex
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
	return &budget{
		now: now, names: map[string]*nameBudget{}, addresses: map[string]*addressBudget{},
		sites: map[string]*bucket{}, sweep: minSweep,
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
	retry := slices.Contains(n.refused, cred) && !slices.Contains(n.wrong, cred)
	if retry {
		n.retriedAt = now
	}
	yields := !retry && !c.clean && now.Sub(n.retriedAt) < 2*nameEvery
	switch {
	case !yields && n.own.has(perName, now) && (c.clean || b.node.take(perNode, now)):
		n.own.take(perName, now)
	case c.trusted && c.site.has(perSite, now) && n.reserve.take(nameReserve, now):
		c.site.take(perSite, now)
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
		c.site.refund(perSite)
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
func (b *budget) forget(now time.Time) {
	if len(b.names)+len(b.addresses)+len(b.sites) < b.sweep {
		return
	}
	maps.DeleteFunc(b.names, func(_ string, n *nameBudget) bool {
		return n.own.isFull(now) && n.reserve.isFull(now)
	})
	maps.DeleteFunc(b.addresses, func(_ string, a *addressBudget) bool {
		return a.pending == 0 && (a.failed.isFull(now) && a.missed.isFull(now) || len(b.addresses) > maxAddresses)
	})
	maps.DeleteFunc(b.sites, func(_ string, s *bucket) bool {
		return s.isFull(now) || len(b.sites) > maxAddresses
	})
	b.sweep = max(minSweep, 2*(len(b.names)+len(b.addresses)+len(b.sites)))
}
