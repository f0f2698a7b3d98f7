package remote

import (
	"cmp"
	"slices"
	"time"

	"narad/env"
	"narad/internal/metastore"
)

// target is one link's state on this node, shared by all its sinks. Remotes.mu guards its fields.
//
// Records are sent only while verified is set. A passed check sets it. It is cleared by a failure
// that concerns the link or the whole remote, and by a change to either. A routine check of a
// verified target does not interrupt sending.
type target struct {
	m     *Remotes
	name  LinkName
	epoch string
	sinks []*sink

	link    *metastore.RemoteLink
	peer    *peer // nil: the remote is missing
	tracked bool  // the parent is tracked

	verified   bool         // records may be sent
	failure    *Failure     // specific to this link
	outage     outage       // of the checks that failed for this link alone
	verifiedAt int64        // Unix seconds
	checkAt    env.Instant  // when the next check is due; 0 means at once
	checking   bool         // a check is running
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
	p := t.m.peerLocked(link.Name)
	becameTracked := parent.Tracked && !t.tracked
	if p == t.peer && link == t.link && !becameTracked {
		return
	}

	t.peer, t.link = p, link
	if becameTracked {
		t.tracked = true
	}
	t.verified = false
	t.failure, t.outage = nil, outage{}
	t.checkAt = 0
	t.wakeLocked()
}

func (t *target) wakeLocked() {
	for _, w := range t.waiters {
		w.Set()
	}
	t.waiters = nil
}

// usableLocked reports whether the remote exists and this node has a connection to it.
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
	c.mayProduce = t.verified
	// A probe is the only check that runs against a failing or unproven remote (M4).
	probe := p.gate.closedBy != nil || !p.gate.proven
	t.checking = true
	p.gate.probing = probe

	return func() {
		f := c.routine(link.TargetID)

		t.m.mu.Lock()
		defer t.m.mu.Unlock()
		t.checking = false
		if probe {
			p.gate.probing = false
		}
		sameSubject := t.peer == p && t.link == link && t.tracked == c.tracked
		// A check that began before an outage proves nothing about the time after it.
		predatesOutage := !probe && p.gate.closedBy != nil
		if sameSubject && !predatesOutage && f != errStopping {
			t.endCheckLocked(f)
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

// endCheckLocked applies a check's result to the link and its remote. f is nil if it passed.
func (t *target) endCheckLocked(f *Failure) {
	p := t.peer
	p.noteContactLocked(f)
	if f != nil {
		t.m.opts.Event(Failed{t.name, p.Name, f.Class, true})
	}
	if f != nil && f.Class.ofRemote() {
		p.closeGateLocked(f)
		// Let another link make the next probe, in case only this topic is affected.
		if at := slices.Index(t.m.targets, t); at >= 0 {
			t.m.targets = append(slices.Delete(t.m.targets, at, at+1), t)
		}
		return
	}

	p.openGateLocked() // the remote responded, even if this topic failed
	if f != nil {
		t.outage.extend(f, t.m.env.Now())
		t.failLocked(f)
		return
	}
	t.outage = outage{}
	t.verified = true
	t.verifiedAt = t.m.unixNow()
	t.failure = nil
	t.checkAt = t.m.env.Now().Add(time.Duration(p.Limits.CheckIntervalMs) * time.Millisecond)
}

// failLocked stops the link until a check passes. Such a failure usually needs an operator, so that
// check is not soon.
func (t *target) failLocked(f *Failure) {
	t.verified = false
	t.failure = f
	t.checkAt = t.m.env.Now().Add(maxBackoff)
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
	ofLink := !f.Class.ofRemote() && !f.Class.ofRecord()
	if p == t.peer && ofLink {
		t.failLocked(f)
	}
	t.m.wakeAllLocked()
}

// untilCheckLocked returns the time until a check can re-enable sending. It is 0 or less while one
// is due or running.
func (t *target) untilCheckLocked() time.Duration {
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

// tryAwait returns the peer, a failure, or an event that is set when it is worth trying again.
func (t *target) tryAwait() (_ *peer, _ *Failure, checked *env.Event) {
	t.m.mu.Lock()
	defer t.m.mu.Unlock()
	t.m.followLocked()
	switch {
	case t.verified:
		return t.peer, nil, nil
	case t.untilCheckLocked() > 0:
		return nil, cmp.Or(t.obstacleLocked(), errUnverified), nil
	}
	checked = t.m.env.NewEvent()
	t.waiters = append(t.waiters, checked)
	return nil, nil, checked
}

// requestBytes returns the size limit of the next request, or a failure if p can no longer be used.
// tracked says whether the records have fields.
func (t *target) requestBytes(p *peer, tracked bool) (bytes int, f *Failure) {
	t.m.mu.Lock()
	defer t.m.mu.Unlock()
	t.m.followLocked()
	l, _ := t.m.state.Link(t.name.Parent, t.name.Child)
	switch {
	case l.Epoch != t.epoch, l.Pause.Paused:
		f = errStopping
	case !t.verified, t.peer != p, tracked && !t.tracked:
		f = cmp.Or(t.obstacleLocked(), errUnverified)
	}
	return p.chunkBytes, f
}
