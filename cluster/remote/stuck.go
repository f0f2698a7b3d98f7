package remote

import (
	"slices"
	"time"

	"narad/cluster/transport/wire"
	"narad/env"
)

// stuckAfter is how long a failure that can end by itself must last before a link counts as stuck.
const stuckAfter = 10 * time.Second

// outage is a run of failures without a success in between. The zero value means that there is
// none.
type outage struct {
	state Class // of the latest failure
	since env.Instant
}

// extend adds a failure to the outage, or begins one.
func (o *outage) extend(f *Failure, now env.Instant) {
	if o.state == "" {
		o.since = now
	}
	o.state = f.Class.state()
}

// needsOperator reports whether a link in this state ships nothing until an operator acts.
func (c Class) needsOperator() bool {
	return slices.Index(worstFirst, c) < slices.Index(worstFirst, Unavailable)
}

// Stalled describes the links that ship nothing from this node's partitions. It does not block.
func (m *Remotes) Stalled() (all []wire.StalledChild) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.followLocked()
	for _, t := range m.targets {
		link, _ := m.state.Link(t.name.Parent, t.name.Child)
		state, stuck := t.stallLocked()
		if link.Pause.Paused { // an operator wants it to ship nothing
			state = Paused
			stuck = false
		}
		detached := link.Epoch != t.epoch
		if detached || state == Running {
			continue
		}
		all = append(all, wire.StalledChild{
			Parent: t.name.Parent,
			Child:  t.name.Child,
			Remote: t.link.Name,
			State:  string(state),
			Stuck:  stuck,
		})
	}
	return all
}

// stallLocked returns the worst reason why the link ships nothing from some partition, or Running.
// The link is stuck if that reason needs an operator, or if an outage has lasted for stuckAfter.
func (t *target) stallLocked() (state Class, stuck bool) {
	state = Running
	if f := t.obstacleLocked(); f != nil {
		state = f.Class.state()
	}

	// The link, each of its partitions, and the remote as a whole can have an outage.
	outages := []outage{t.outage}
	for _, s := range t.sinks {
		outages = append(outages, s.outage)
		if s.failure != nil {
			state = worse(state, s.failure.Class.state())
		}
	}
	if t.peer != nil {
		outages = append(outages, t.peer.outage)
	}

	for _, o := range outages {
		if o.state != "" && t.m.env.Now().Sub(o.since) >= stuckAfter {
			state = worse(state, o.state)
			stuck = true
		}
	}
	return state, stuck || state.needsOperator()
}
