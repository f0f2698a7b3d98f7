package remote

import (
	"slices"
	"sync"
	"time"

	"narad/env"
)

// quota rate-limits one kind of request on this node. This stops a script from flooding the
// metastore, or from using the cluster to scan hosts or guess passwords.
type quota struct {
	what   string
	limit  int
	within time.Duration
}

var (
	remoteWrites = quota{"changes to remotes", 10, time.Minute}
	childWrites  = quota{"changes to remote children", 60, time.Minute}
)

func testsOf(remote string) quota { return quota{"checks of " + remote, 1, 5 * time.Second} }

func refusalsOf(parent string) quota {
	return quota{"checks for unshipped records of " + parent, 1, 10 * time.Second}
}

// QuotaError reports a rate-limited request, which may be retried later.
type QuotaError struct {
	What  string
	After time.Duration
}

func (e *QuotaError) Error() string { return "too many " + e.What + "; try again later" }

// use is one request, which counts against its quota until it expires.
type use struct {
	quota
	until env.Instant
}

// quotas holds the uses that have not expired.
type quotas struct {
	mu   sync.Mutex // guards uses
	uses []use
}

// spend counts a use. The error is a [*QuotaError].
func (m *Remotes) spend(q quota) error {
	now := m.env.Now()
	all := &m.quotas
	all.mu.Lock()
	defer all.mu.Unlock()
	all.uses = slices.DeleteFunc(all.uses, func(u use) bool { return u.until <= now })

	spent := slices.DeleteFunc(slices.Clone(all.uses), func(u use) bool { return u.quota != q })
	if len(spent) >= q.limit {
		// There is room again when the oldest use expires.
		return &QuotaError{What: q.what, After: spent[0].until.Sub(now)}
	}
	all.uses = append(all.uses, use{q, now.Add(q.within)})
	return nil
}

// refund forgets the uses of a quota.
func (m *Remotes) refund(q quota) {
	m.quotas.mu.Lock()
	defer m.quotas.mu.Unlock()
	m.quotas.uses = slices.DeleteFunc(m.quotas.uses, func(u use) bool { return u.quota == q })
}
