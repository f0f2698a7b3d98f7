package waitqueue

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

// PUMP-08: Present is lock-free, so it returns even while another task holds the lock.
func TestPresentTakesNoLock(t *testing.T) {
	var q Queue
	require.True(t, q.Join(&Entry{partition: Any}, func() {}))
	q.mu.Lock()
	defer q.mu.Unlock()
	asked := make(chan bool)
	go func() { asked <- q.Present() }()
	select {
	case present := <-asked:
		require.True(t, present)
	case <-time.After(10 * time.Second):
		t.Fatal("Present waits for the lock")
	}
	require.Zero(t, testing.AllocsPerRun(1000, func() { q.Present() }))
}

// PUMP-20, INV-32: under any sequence of operations, marked entries never outnumber live ones by
// more than one, order is preserved, and an emptied queue releases a large buffer.
func TestFIFO(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var f ring
		var want []*Entry // the live ones, in order
		var hand *Entry
		t.Repeat(map[string]func(*rapid.T){
			"push": func(*rapid.T) {
				w := &Entry{}
				f.pushBack(w)
				want = append(want, w)
			},
			"pop": func(t *rapid.T) {
				w := f.pop()
				if len(want) == 0 {
					require.Nil(t, w)
					return
				}
				require.Same(t, want[0], w)
				want = want[1:]
				w.state = popped
				hand = w
			},
			"put back": func(t *rapid.T) {
				if hand == nil {
					t.Skip("nothing in hand")
				}
				hand.state = queued
				f.pushFront(hand) // PUMP-16
				want = append([]*Entry{hand}, want...)
				hand = nil
			},
			"leave": func(t *rapid.T) {
				if len(want) == 0 {
					t.Skip("no waiters")
				}
				i := rapid.IntRange(0, len(want)-1).Draw(t, "who")
				want[i].state = left
				want = append(append([]*Entry{}, want[:i]...), want[i+1:]...)
				f.leave()
			},
			"": func(t *rapid.T) {
				require.Equal(t, len(want), f.live)
				require.LessOrEqual(t, f.n-f.live, f.live+1)
			},
		})
	})
}

func TestFIFOReleasesItsBuffer(t *testing.T) {
	var f ring
	for range 10_000 {
		f.pushBack(&Entry{})
	}
	for f.pop() != nil {
	}
	require.LessOrEqual(t, len(f.buf), smallRing)
}

// PUMP-20: a leaving entry is marked in place, and no others are touched until marked
// entries outnumber live ones.
func TestLeaveTouchesNoOtherEntry(t *testing.T) {
	const n = 1000
	q := &Queue{}
	all := make([]*Entry, n)
	for i := range all {
		all[i] = &Entry{partition: Any}
		require.True(t, q.Join(all[i], func() {}))
	}
	f := &q.shared
	before := append([]*Entry(nil), f.buf...)
	for i := 0; i < n/2; i++ { // marked entries do not outnumber live ones yet
		require.True(t, q.Leave(all[(i*7)%n], func() {}))
	}
	require.Equal(t, n, f.n, "a departing waiter removes its entry")
	require.Equal(t, n/2, f.live)
	require.Zero(t, f.head)
	require.Equal(t, len(before), len(f.buf))
	for i := range before {
		require.Same(t, before[i], f.buf[i], "entry %d moved", i)
	}
}

// PUMP-23: a party that gives up too late must take what it was served.
func TestServedEntryCannotLeave(t *testing.T) {
	q, e := queueOf(1), new(Entry)
	e.Init(new(token), Any)
	q.Join(e, func() {})
	require.True(t, q.Serve(q.Pop(Any), func() {}))
	require.False(t, q.Leave(e, func() { t.Error("it left") }))
}

// sleeper is a party that counts its wake-ups.
type sleeper int

func (s *sleeper) Wake() { *s++ }

// WakeAll and Retire reach every FIFO, and nobody joins a retired queue to wait for good.
func TestEveryPartyIsWoken(t *testing.T) {
	q := queueOf(0)
	var woken sleeper
	join := func(partition int32) bool {
		e := new(Entry)
		e.Init(&woken, partition)
		return q.Join(e, func() {})
	}
	for _, partition := range []int32{Any, Any, 0, 2} {
		require.True(t, join(partition))
	}
	q.WakeAll()
	require.EqualValues(t, 4, woken)
	q.Retire()
	require.EqualValues(t, 8, woken)
	require.False(t, join(Any))
}
