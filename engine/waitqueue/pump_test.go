package waitqueue

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/env"
)

// PUMP-08, PUMP-09: notifying an empty queue takes no lock.
func TestNotifyTakesNoLock(t *testing.T) {
	var q Queue
	q.Init(NewPump(env.OS()), nil)
	q.mu.Lock()
	q.pump.mu.Lock()
	notified := make(chan struct{})
	go func() {
		q.Notify()
		close(notified)
	}()
	select {
	case <-notified:
	case <-time.After(20 * time.Second):
		t.Fatal("Notify waits for a lock")
	}
}

// PUMP-08, PUMP-09: notifying a non-empty queue does not allocate.
func TestMarkAllocatesNothing(t *testing.T) {
	var q Queue
	q.Init(NewPump(env.OS()), nil)
	q.Join(new(Entry), func() {})
	require.Zero(t, testing.AllocsPerRun(1000, func() {
		q.Notify()
		q.Notify()
		q.pump.next()
	}))
}
