package engine

import (
	"time"

	"narad/engine/event"
	"narad/env"
)

// A lone message is the only one of its produce, for a tracked topic, on a quiet node. It is
// accepted with one sync, that of its partition; see dispatch/lone.go. Plain topics keep the two
// syncs that are specified for them.

// streamGap is the longest pause of a producer that sends one message after another.
const streamGap = time.Millisecond

// IsLone reports whether a produce of messages would probably wait for its partition. It shares no
// sync with other produces then, so a caller that serves those should not wait for it. IsLone does
// not block on I/O.
func (e *core) IsLone(messages []Message) bool {
	if len(messages) != 1 || hasDelay(messages[0]) {
		return false
	}
	t, err := e.topic(messages[0].Topic)
	return err == nil && t.takesLone() && e.dispatcher.IsQuiet()
}

// takesLone reports whether the topic's messages gain by being committed at once. Those of a stream
// that no consumer waits for do not: the WAL confirms them sooner, and they then share commits.
func (t *topic) takesLone() bool {
	if t.IsDirect() || !t.Settings().Tracked {
		return false
	}
	now := t.engine.env.Now()
	return t.Awaited(now) || now.Sub(env.Instant(t.acceptedAt.Load())) > streamGap
}

// commitLone is like append for a lone message without a delay. It does nothing, and returns false,
// if a has other records, or if the partition is not known to be ready.
func (a *walAppend) commitLone() (seq uint64, taken bool, err error) {
	t := a.groups[0].topic
	if len(a.records) > 1 || a.accepted || !t.takesLone() {
		return 0, false, nil
	}
	p := t.Partitions()[a.partitions[0]]
	if p.Phase() != event.Serving || p.RefusedNow() != nil || !p.IsLogOpen() {
		return 0, false, nil
	}
	return a.ingress.dispatcher.CommitLone(a.records[0])
}
