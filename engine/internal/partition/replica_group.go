package partition

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/engine/internal/entry"
	"narad/engine/internal/skew"
	"narad/engine/routing"
	"narad/engine/topicdir"
	"narad/env"
)

// replicas is the engine's side of all replication groups.
type replicas struct {
	groups      atomic.Pointer[routing.Groups] // nil until AttachGroups
	lastCursors atomic.Pointer[HandoverFunc]   // nil until WatchHandovers
	clock       *skew.Clock

	mu       sync.Mutex // guards byNumber; ordered last
	byNumber map[int]*replicaGroup
}

// AttachGroups gives the engine the logs for its replicated topics.
func (sh *Shared) AttachGroups(g routing.Groups) { sh.replicas.groups.Store(&g) }

// Groups returns the argument of AttachGroups, or nil before that call.
func (sh *Shared) Groups() routing.Groups {
	if g := sh.replicas.groups.Load(); g != nil {
		return *g
	}
	return nil
}

// memberSkews is [routing.Groups.Skews], or nil before AttachGroups.
func (sh *Shared) memberSkews() map[string]int64 {
	if groups := sh.Groups(); groups != nil {
		return groups.Skews()
	}
	return nil
}

// Replica returns the engine's copy of a group's partitions.
func (sh *Shared) Replica(group int) routing.Replica { return sh.group(group) }

// group returns the group with a number, and creates it on first use.
func (sh *Shared) group(number int) *replicaGroup {
	s := &sh.replicas
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byNumber == nil {
		s.byNumber = map[int]*replicaGroup{}
	}
	if s.byNumber[number] == nil {
		s.byNumber[number] = &replicaGroup{shared: sh, number: number, witness: entry.ParseWitness(nil)}
	}
	return s.byNumber[number]
}

// replicaGroup is this node's copy of the partitions of one group, and the state machine of that
// group's log. It implements [routing.Replica].
type replicaGroup struct {
	shared     *Shared
	number     int
	applied    atomic.Uint64  // the index of the last entry applied
	waiters    atomic.Int32   // tasks that wait for an entry to be applied
	probes     atomic.Uint64  // the position in members at which Probe continues
	steps      atomic.Uint64  // see Steps
	clockSteps skew.StepWatch // belongs to the group's task

	mu      sync.Mutex   // guards the fields below; ordered last
	members []*replica   // see held; copied on write, because callers keep the slice
	term    routing.Term // nil unless this node leads the group
	witness entry.Witness
	skipped []string // see Skipped
}

// add marks a partition as held, and makes it a member. It requires the partition's openMu.
func (g *replicaGroup) add(r *replica) {
	g.mu.Lock()
	defer g.mu.Unlock()
	// Set the flag under g.mu. Otherwise g.held could drop a former member just as it returns.
	r.held.Store(true)
	if !slices.Contains(g.members, r) {
		g.members = append(slices.Clip(g.members), r)
	}
}

// held returns the group's partitions that have a directory here. It also removes the others from
// g.members, so that a partition need not do that when it is released or retired.
func (g *replicaGroup) held() []*replica {
	g.mu.Lock()
	defer g.mu.Unlock()
	gone := func(r *replica) bool { return !r.held.Load() || r.p.Phase() == event.Retired }
	if slices.ContainsFunc(g.members, gone) {
		g.members = slices.DeleteFunc(slices.Clone(g.members), gone)
	}
	return g.members
}

// each runs do under the openMu of each partition with a directory here, and keeps the engine
// open meanwhile.
func (g *replicaGroup) each(do func(*replica) error) error { return g.eachOn(1, do) }

// eachOn is like each, with up to the given number of partitions at a time.
func (g *replicaGroup) eachOn(tasks int, do func(*replica) error) error {
	if !g.shared.gate.Enter() {
		return topicdir.ErrClosed
	}
	defer g.shared.gate.Leave()
	held := g.held()
	errs := g.spread(tasks, len(held), env.Forever, func(i int) error {
		return held[i].locked(func() error { return do(held[i]) })
	})
	return errors.Join(errs...)
}

// diskTasks is how many of a group's partitions may wait for the disk at once. Each has its own
// files to sync, and syncing them one by one would take seconds on a network volume. Many more
// tasks would compete with the syncs of the group's log, which produces wait for.
const diskTasks = 4

// spread calls do(0) to do(count-1) on up to the given number of tasks, including the caller's.
// Each task stops after the first call that ends later than until, so only a prefix of the calls
// may be made. spread returns one result for each of those. It reports ErrRetired as nil, because
// an incarnation that has ended needs no more work.
func (g *replicaGroup) spread(tasks, count int, until env.Instant, do func(i int) error) []error {
	errs := make([]error, count)
	var claimed atomic.Int64
	work := func() {
		for {
			i := int(claimed.Add(1)) - 1
			if i >= count {
				return
			}
			if err := do(i); err != ErrRetired {
				errs[i] = err
			}
			g.steps.Add(1)
			if g.shared.env.Now() > until {
				return
			}
		}
	}
	helpers := g.shared.env.NewGroup()
	for range min(tasks, count) - 1 {
		helpers.Go("replica disk", work)
	}
	work()
	helpers.Wait()
	return errs[:min(int(claimed.Load()), count)]
}

// Steps implements [routing.Replica].
func (g *replicaGroup) Steps() uint64 { return g.steps.Load() }

// find returns the partition at an address, which existed at the given metastore version. If the
// engine has no such partition, that version tells why: either the incarnation has ended since
// (ErrRetired), or the engine has yet to learn of it (routing.ErrNotReady).
func (g *replicaGroup) find(at dispatch.Address, version uint64) (*replica, error) {
	sh := g.shared
	// Read the version first. If the engine caught up just after a failed lookup, a new partition
	// would be taken for one that has ended.
	caughtUp := sh.host.AppliedVersion() >= version
	p, err := sh.host.Find(at)
	switch {
	case err != nil && caughtUp:
		return nil, ErrRetired
	case err != nil:
		return nil, fmt.Errorf("%w: the metastore is behind version %d", routing.ErrNotReady, version)
	case p.replica == nil || p.replica.group.Load() != g:
		return nil, fmt.Errorf("%w: %s is not in group %d", routing.ErrNotReady, p.key, g.number)
	}
	return p.replica, nil
}
