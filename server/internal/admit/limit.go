package admit

import (
	"runtime" // unsimulated: one tenant never waits for a CPU

	"narad/env"
)

// Limit describes one finite resource. Its units are the caller's.
type Limit struct {
	// Name identifies the limit in refusals and metrics.
	Name string
	// Capacity is shared by all tenants. Zero or less means unlimited.
	Capacity int64
	// Headroom is additional capacity for tenants that hold at most a quarter of it.
	Headroom int64
	// PerTenant caps one tenant's share. Zero or less means no cap.
	PerTenant int64
	// Refused, if set, is called with Name for each refusal and eviction. It must not block.
	Refused func(limit string)
	// Env is where claims wait. Default [env.OS].
	Env *env.Env
}

// CPUs returns how many goroutines can run in parallel, for sizing limits on CPU-bound work.
func CPUs() int { return min(runtime.GOMAXPROCS(0), runtime.NumCPU()) }

// Refusal reports that a limit was reached.
type Refusal struct{ Limit string }

func (r *Refusal) Error() string { return "the limit on " + r.Limit + " has been reached" }

// Check returns a [*Refusal] unless a tenant may take n more units. held is what it holds already,
// and total is what all tenants hold together.
func (l *Limit) Check(total, held, n int64) error {
	if n <= 0 || l.fits(total, held, n) {
		return nil
	}
	return l.Refuse()
}

// Refuse counts a refusal and returns it.
func (l *Limit) Refuse() error {
	l.count()
	return &Refusal{l.Name}
}

func (l *Limit) count() {
	if l.Refused != nil {
		l.Refused(l.Name)
	}
}

// fits reports whether a tenant that holds held units may take n more (rules S1 and S2).
func (l *Limit) fits(total, held, n int64) bool {
	if l.capped(held, n) {
		return false
	}
	unlimited := l.Capacity <= 0
	return unlimited || total+n <= l.Capacity || l.inHeadroom(total, held, n)
}

// capped reports whether n more units would exceed the cap for one tenant.
func (l *Limit) capped(held, n int64) bool { return l.PerTenant > 0 && held+n > l.PerTenant }

// inHeadroom reports whether n more units fit in the headroom, and the tenant holds little enough
// to use it.
func (l *Limit) inHeadroom(total, held, n int64) bool {
	return held+n <= l.Headroom/4 && total+n <= l.Capacity+l.Headroom
}
