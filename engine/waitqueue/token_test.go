package waitqueue

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/env"
)

// fixedSource is a source with a fixed number of messages. The test plays the pump.
type fixedSource int

func (fixedSource) ServeQueue()      {}
func (fixedSource) Observe(Event)    {}
func (s fixedSource) Available() int { return int(s) }

func queueOf(messages fixedSource) *Queue {
	q := new(Queue)
	q.Init(NewPump(env.OS()), messages)
	return q
}

// Rule LapsedToBack of the token protocol; package cluster/consume tests the others.
func TestLapsedHolderGoesToTheBack(t *testing.T) {
	q := queueOf(1)
	var hold *Hold
	notify := func(h *Hold) { hold = h }
	q.Register("vanished", time.Hour, notify)
	require.True(t, q.Offer(q.Pop(Any)))
	q.Register("vanished", time.Hour, notify)
	q.Register("alive", time.Hour, notify)
	require.False(t, q.Offer(q.Pop(Any)))
	require.Nil(t, q.Hold("alive", hold.ID), "a holder ends only its own holds")
	hold.end(HoldLapsed)
	hold.Claimed() // too late, and without effect
	require.True(t, q.Offer(q.Pop(Any)))
	require.Equal(t, "alive", hold.Holder)
	require.Equal(t, 1, q.Holds())
	hold.end(HoldLapsed) // this holder has no token to move
	require.Zero(t, q.Holds())
}

// PUMP-07: a notification that is skipped while the pump has the only token is made up for.
func TestTokenPutBackAfterTheQueueLookedEmpty(t *testing.T) {
	q := queueOf(0)
	q.Register("stays", time.Hour, nil)
	q.Register("goes", time.Hour, nil)
	require.Same(t, q, q.pump.next())
	popped := q.Pop(Any)
	drop(q, "goes")
	q.Notify()
	require.False(t, q.Offer(popped))
	require.Equal(t, 1, q.pump.Backlog())
}

// TOK-16, TOK-19
func TestTokenChangesWhileThePumpHasIt(t *testing.T) {
	q := queueOf(10)
	notified := 0
	register := func() { q.Register("a", time.Hour, func(*Hold) { notified++ }) }
	for _, meanwhile := range []func(){register, func() { drop(q, "a") }, q.Retire} {
		register()
		require.Zero(t, q.Live(), "a token is no request")
		popped := q.Pop(Any)
		meanwhile()
		require.True(t, q.Offer(popped))
		require.Equal(t, 1, notified)
		require.False(t, q.Present())
	}
	require.Zero(t, q.Holds())
	require.False(t, q.Register("a", time.Hour, nil), "the queue is retired")
}

// TOK-29: tokens that come and go leave nothing behind in the queue.
func TestRegistrationsDoNotGrowTheQueue(t *testing.T) {
	q := queueOf(0)
	for range 1000 {
		q.Register("stays", time.Hour, nil)
		q.Register("goes", time.Hour, nil)
		drop(q, "goes")
	}
	require.LessOrEqual(t, q.shared.n, 3)
	require.Zero(t, testing.AllocsPerRun(100, func() { q.Register("stays", time.Hour, nil) }))
}

// BenchmarkRegister shows that the cost of a registration does not depend on the queue's length.
func BenchmarkRegister(b *testing.B) {
	for _, kind := range []string{"new", "replace"} {
		for _, entries := range []int{1, 1000} {
			b.Run(fmt.Sprintf("%s/entries=%d", kind, entries), func(b *testing.B) {
				q := queueOf(0)
				for range entries {
					q.Join(new(Entry), func() {})
				}
				for b.Loop() {
					if q.Register("peer", time.Hour, nil); kind == "new" {
						drop(q, "peer")
					}
				}
			})
		}
	}
}

func drop(q *Queue, holder string) { q.Drop(func(h string) bool { return h == holder }) }
