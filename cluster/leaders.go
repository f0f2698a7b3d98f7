package cluster

import (
	"slices"
	"sync"
	"sync/atomic"

	"narad/internal/metastore"
)

// overlay is what a node knows about the leaders of the replication groups. Leaders are not stored
// in the metastore, so that a failover needs no quorum there. Instead, the node lays them over each
// state that its store returns. Code that looks up a partition's owner, as for a consume or an ack,
// thus finds a replicated partition's leader in the same way.
type overlay struct {
	leaders atomic.Pointer[metastore.Leaders] // nil until the first is known
	view    atomic.Pointer[overlaid]

	watchMu  sync.Mutex // guards watchers
	watchers []*func()  // copy-on-write
}

// overlaid caches a stored state with the leaders laid over it. Readers recognize an unchanged
// state by its address, so State must return the same pointer until either input changes.
type overlaid struct {
	stored  *metastore.State
	leaders *metastore.Leaders
	state   *metastore.State
}

// State implements [metastore.Store].
func (l *localStore) State() *metastore.State {
	stored, leaders := l.Replicated.State(), l.leaders.Load()
	if leaders == nil {
		return stored
	}
	v := l.view.Load()
	if v == nil || v.stored != stored || v.leaders != leaders {
		v = &overlaid{stored, leaders, stored.WithLeaders(leaders)}
		l.view.Store(v)
	}
	return v.state
}

// Watch implements [metastore.Store]. fn is also called when a group has a new leader.
func (l *localStore) Watch(fn func()) (cancel func()) {
	unwatch := l.Replicated.Watch(fn)
	l.watchMu.Lock()
	defer l.watchMu.Unlock()
	l.watchers = append(slices.Clip(l.watchers), &fn)
	return func() {
		unwatch()
		l.watchMu.Lock()
		defer l.watchMu.Unlock()
		isMine := func(w *func()) bool { return w == &fn }
		l.watchers = slices.DeleteFunc(slices.Clone(l.watchers), isMine)
	}
}

// setLeaders publishes the leaders, if they have changed. Calls must not overlap.
func (o *overlay) setLeaders(leaders metastore.Leaders) {
	if known := o.leaders.Load(); known != nil && *known == leaders {
		return
	}
	o.leaders.Store(&leaders)
	o.watchMu.Lock()
	watchers := o.watchers
	o.watchMu.Unlock()
	for _, fn := range watchers {
		(*fn)()
	}
}
