package history

import (
	"slices"
	"time"
)

// A fanout-only parent finishes a message once every child has its copy (FAN-17). No client sees
// that happen, so this file finds the earliest time at which it may have. Until then the parent
// owes the message like any other topic, and its children owe theirs regardless.

// handedOnFrom returns the time from which t may have finished m, which p has produced, by passing
// it to its children. It returns Never if t must keep m.
func (c *checker) handedOnFrom(t *topic, m *message, p *Call) time.Duration {
	if !t.hasBeenFanoutOnly() || p.NoCopies && p.Topic == t.name {
		return Never
	}
	from := m.sent
	hasCopy := slices.ContainsFunc(t.during(from, Never), func(v Topic) bool { return v.FeedsRemote })
	for _, child := range t.children {
		from = max(from, child.pausedUntil(t, m.sent))
		hasCopy = hasCopy || c.mayHaveCopy(child, t, m, p)
	}
	for i, v := range t.versions {
		if hasCopy && v.FanoutOnly && t.until(i) >= from {
			return max(from, v.Start)
		}
	}
	return Never
}

func (t *topic) hasBeenFanoutOnly() bool {
	return slices.ContainsFunc(t.versions, func(v Topic) bool { return v.FanoutOnly })
}

// pausedUntil returns the end of a time from since on in which t has certainly been a paused child
// of parent, or beginning.
func (t *topic) pausedUntil(parent *topic, since time.Duration) time.Duration {
	versions := t.during(since, Never)
	other := slices.IndexFunc(versions, func(v Topic) bool { return v.Parent != parent.name || !v.LinkPaused })
	switch {
	case other == 0 || versions[0].End > since:
		return beginning
	case other < 0:
		return Never
	}
	return versions[other].Start
}

// mayHaveCopy reports whether child has delivered m, or may have got it without a client seeing it.
func (c *checker) mayHaveCopy(child, parent *topic, m *message, p *Call) bool {
	if slices.ContainsFunc(m.copies, func(k *storedCopy) bool { return slices.Contains(child.letters, k.topic) }) {
		return true
	}
	isLinked := func(v Topic) bool { return v.Parent == parent.name }
	mayHide := func(holder *topic) bool {
		return holder.drained < p.End || c.rule(c.lossClaim(holder, m, p)).void <= c.latest
	}
	return slices.ContainsFunc(child.during(m.sent, Never), isLinked) && slices.ContainsFunc(child.letters, mayHide)
}
