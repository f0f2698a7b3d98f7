package client

import (
	"slices"
	"sync/atomic"
	"time"
)

// WorkMonitor shows the state of the call to [Client.Work] that has it in its [WorkOptions]. The
// zero value is ready for use, and it is safe for concurrent use.
type WorkMonitor struct{ work atomic.Pointer[work] }

// WorkState says whether Work can do its jobs.
type WorkState struct {
	// Connected is set if the latest request for messages has succeeded. A request fails only once
	// the client's retries are used up, and none is sent while all handlers are busy.
	Connected bool
	// NotReady is set from a handler's [ErrNotReady] or a failed probe until a handler has another
	// result, or until 5 s after the backoff if none has any. With several topics, that
	// must be so for all of them.
	NotReady bool
	// Slowed is set during a slowdown of any topic; see [ErrSlowdown].
	Slowed bool
}

// State returns the current state. It is the zero value before Work starts and after it returns.
func (m *WorkMonitor) State() WorkState {
	w := m.work.Load()
	if w == nil {
		return WorkState{}
	}
	now := time.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	isReady := func(t *workTopic) bool { return !t.standby.isRecent(now) }
	return WorkState{
		Connected: w.connected.Load(),
		NotReady:  w.standby.isRecent(now) || !slices.ContainsFunc(w.topics, isReady),
		Slowed:    w.countSlowedLocked(now) > 0,
	}
}
