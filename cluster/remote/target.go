package remote

import (
	"cmp"
	"slices"
	"time"

	"narad/env"
	"narad/internal/metastore"
)

// target is one link's state on this node, shared by all its sinks. Remotes.mu guards its fields.
type target struct {
	m     *Remotes
	name  LinkName
	epoch string
	sinks []*sink

	link    *metastore.RemoteLink
	peer    *peer // nil: the remote is missing
	tracked bool  // the parent is tracked

	verified   bool     // records may be sent
	failure    *Failure // specific to this link
	outage     outage   // of the checks that failed for this link alone
	can        Capabilities
	verifiedAt int64 // Unix seconds
	checkAt    env.Instant
	checking   bool
	waiters    []*env.Event // sinks waiting for a check
}

// followLocked schedules a new check if the link or its remote has changed, or the parent has
// become tracked.
func (t *target) followLocked() {
	link := t.link
	if l, _ := t.m.state.Link(t.name.Parent, t.name.Child); l.Epoch == t.epoch {
		link = l.Remote
	}
	parent, _ := t.m.state.Topic(t.name.Parent)
	if p := t.m.peerLocked(link.Name); p != t.peer || link != t.link || parent.Tracked && !t.tracked {
		t.tracked = t.tracked || parent.Tracked
		t.peer, t.link, t.verified, t.failure, t.checkAt = p, link, false, nil, 0
		t.outage = outage{}
		t.wakeLocked()
	}
}

func (t *target) wakeLocked() {
	for _, w := range t.waiters {
		w.Set()
	}
	t.waiters = nil
}

func (t *target) usableLocked() bool { return t.peer != nil && t.peer.unusable == nil }

// obstacleLocked returns the reason that records cannot be sent, or nil.
func (t *target) obstacleLocked() *Failure {
	if t.peer == nil {
		return Failf(RemoteMissing, "there is no remote %s", t.link.Name)
	}
	return cmp.Or(t.peer.unusable, t.peer.gate.closedBy, t.failure)
}

// dueLocked returns the time of the next check.
func (t *target) dueLocked() env.Instant {
	if !t.usableLocked() || t.checking || t.peer.gate.probing {
		return env.Forever
	}
	return max(t.checkAt, t.peer.gate.until)
}

// beginCheckLocked returns a check to be run in its own task.
func (t *target) beginCheckLocked() func() {
	p, link := t.peer, t.link
	c := &check{peer: p, scope: &t.m.scope, topic: link.Topic, tracked: t.tracked}
	if t.verified {
		c.Can = t.can
	}
	probe := p.gate.closedBy != nil || !p.gate.proven
	t.checking, p.gate.probing = true, probe
	return func() {
		f := c.routine(link.TargetID)
		t.m.mu.Lock()
		defer t.m.mu.Unlock()
		t.checking, p.gate.probing = false, p.gate.probing && !probe
		// A check that began before an outage proves nothing about the time after it.
		if t.peer == p && t.link == link && t.tracked == c.tracked && f != errStopping && (probe || p.gate.closedBy == nil) {
			t.endCheckLocked(c.Can, f)
		}
		t.m.wakeAllLocked()
	}
}

// wakeAllLocked wakes the waiting sinks and the loop.
func (m *Remotes) wakeAllLocked() {
	for _, t := range m.targets {
		t.wakeLocked()
	}
	m.loop.Wake()
}

func (t *target) endCheckLocked(can Capabilities, f *Failure) {
	p := t.peer
	if p.touchLocked(f); f != nil {
		t.m.opts.Event(Failed{t.name, p.Name, f.Class, true})
	}
	if f != nil && f.Class.wide() {
		p.shutLocked(f)
		// Let another link make the next probe, in case only this topic is affected.
		if at := slices.Index(t.m.targets, t); at >= 0 {
			t.m.targets = append(slices.Delete(t.m.targets, at, at+1), t)
		}
		return
	}
	p.gate.closedBy, p.gate.proven, p.outage = nil, true, outage{} // the remote responded
	if f != nil {
		t.outage.extend(f, t.m.env.Now())
		t.failLocked(f)
		return
	}
	t.outage = outage{}
	t.verified, t.failure, t.can, t.verifiedAt = true, nil, can, t.m.unixNow()
	t.checkAt = t.m.env.Now().Add(time.Duration(p.Limits.CheckIntervalMs) * time.Millisecond)
}

func (t *target) failLocked(f *Failure) {
	t.verified, t.failure, t.checkAt = false, f, t.m.env.Now().Add(maxBackoff)
}

// note records the outcome of a produce request, and how long it took.
func (t *target) note(p *peer, f *Failure, took time.Duration) {
	if f == errStopping {
		return
	}
	t.m.mu.Lock()
	defer t.m.mu.Unlock()
	p.noteLocked(f, took)
	if f == nil {
		return
	}
	t.m.opts.Event(Failed{t.name, p.Name, f.Class, false})
	if p == t.peer && !f.Class.wide() && !f.Class.ofRecord() {
		t.failLocked(f)
	}
	t.m.wakeAllLocked()
}

// pauseLocked returns the time until a check can re-enable sending. It is 0 or less while one is
// due or running.
func (t *target) pauseLocked() time.Duration {
	if !t.usableLocked() {
		return maxBackoff
	}
	return max(t.checkAt, t.peer.gate.until).Sub(t.m.env.Now())
}

// await returns the peer once records may be sent. It waits for a check, but not through a backoff.
func (t *target) await(in *scope) (*peer, *Failure) {
	for {
		p, f, checked := t.tryAwait()
		if checked == nil {
			return p, f
		}
		if !in.wait(checked) {
			return nil, errStopping
		}
	}
}

// errUnverified rejects records because the target must be checked first.
var errUnverified = Failf(Unknown, "the target is being checked")

func (t *target) tryAwait() (_ *peer, _ *Failure, checked *env.Event) {
	t.m.mu.Lock()
	defer t.m.mu.Unlock()
	switch t.m.followLocked(); {
	case t.verified:
		return t.peer, nil, nil
	case t.pauseLocked() > 0:
		return nil, cmp.Or(t.obstacleLocked(), errUnverified), nil
	}
	checked = t.m.env.NewEvent()
	t.waiters = append(t.waiters, checked)
	return nil, nil, checked
}

// requestLimits returns the limits for the next request, or a failure if p can no longer be used.
// tracked says whether the records have fields.
func (t *target) requestLimits(p *peer, tracked bool) (can Capabilities, bytes int, f *Failure) {
	t.m.mu.Lock()
	defer t.m.mu.Unlock()
	t.m.followLocked()
	l, _ := t.m.state.Link(t.name.Parent, t.name.Child)
	switch {
	case l.Epoch != t.epoch || l.Pause.Paused:
		f = errStopping
	case !t.verified || t.peer != p || tracked && !t.tracked:
		f = cmp.Or(t.obstacleLocked(), errUnverified)
	}
	return t.can, p.chunkBytes, f
}
