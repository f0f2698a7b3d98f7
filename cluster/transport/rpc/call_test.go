package rpc

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster/transport/wire"
	"narad/env"
)

func TestHandlerSeesCallerAndDeadline(t *testing.T) {
	inWorlds(t, func(r *rig) {
		r.b.Handle(opTest, Messaging, func(q *Request) (wire.Message, error) {
			left := q.Deadline.Sub(r.b.env.Now()).Round(100 * time.Millisecond)
			return nil, fmt.Errorf("%s: %w", q.Peer, wire.Errorf(wire.Gone, "%v", left))
		})
		err := r.start(opTest, 700*time.Millisecond).Wait(nil)
		require.Equal(t, &wire.Error{Status: wire.Gone, Text: "a: 700ms"}, err)
	})
}

// longer is an opEcho request with an extra field that b does not know.
type longer struct{ newer bool }

func (m *longer) Fields(c *wire.Codec) {
	wire.Bytes(c, new([]byte))
	wire.Bool(c, &m.newer)
}

// API-12
func TestUnknownOperationsAndFieldsAreRefused(t *testing.T) {
	inWorlds(t, func(r *rig) {
		err := r.start(opTest, 0).Wait(nil)
		require.Equal(t, &wire.Error{Status: 400, Text: "unsupported rpc operation"}, err)
		err = r.a.Call(Call{Peer: "b", Op: opEcho, Body: &longer{}}, nil)
		require.Equal(t, &wire.Error{Status: 400, Text: "trailing data"}, err)

		unreadable := r.a.Call(Call{Peer: "b", Op: opEcho, Body: &wire.Raw{}}, &longer{})
		require.ErrorIs(t, unreadable, ErrUnknown)
	})
}

func TestDefaultBudgetAndLateReply(t *testing.T) {
	inWorlds(t, func(r *rig) {
		r.slow(opTest, Commits, time.Minute)
		var late []error
		call := Call{Peer: "b", Op: opTest, Late: func(reply Reply) {
			late = append(late, reply.Decode(new(wire.Raw)))
		}}
		began := r.Now()
		r.requireFailure(r.a.Call(call, nil), ErrUnknown, ErrTimeout)
		r.requireTook(began, 5*time.Second)
		r.Sleep(time.Minute)
		require.Equal(t, []error{nil}, late, "a slow handler is no silent peer")

		require.Error(t, r.a.Call(call, nil))
		r.server.CrashProcess()
		r.Sleep(time.Second)
		require.Len(t, late, 2)
		require.ErrorIs(t, late[1], ErrUnknown)
	})
}

// API-13: a cancellation affects its own call, and no other on the session.
func TestCancelWakesOnlyItsHandler(t *testing.T) {
	inWorlds(t, func(r *rig) {
		woken := 0
		r.b.Handle(opTest, Unbounded, func(q *Request) (wire.Message, error) {
			w := r.b.env.NewWaiter()
			q.OnCancel(w.Unpark)
			w.Park()
			woken++
			return nil, nil
		})
		r.slow(opOther, Messaging, 2*time.Second)
		early, p, other := r.start(opTest, 0), r.start(opTest, 0), r.start(opOther, 0)
		r.start(opTest, 0)
		early.Cancel() // while the dial that it triggered is in progress
		r.requireFailure(early.Wait(nil), ErrNotSent, ErrCancelled)
		require.False(t, p.Await(r.Now().Add(time.Second)))
		p.Cancel()
		r.requireFailure(p.Wait(nil), ErrUnknown, ErrCancelled)
		require.NoError(t, other.Wait(nil))
		require.Equal(t, 1, woken)
		r.w.Net().Partition("a", "b")
		r.Sleep(time.Minute)
		require.Equal(t, 2, woken, "the end of the session cancels too")
	})
}

func TestUndoRunsOnlyIfReplyWasMissed(t *testing.T) {
	const handling = 100 * time.Millisecond
	for name, c := range map[string]struct {
		cancelAfter  time.Duration
		held, broken bool // whether the reply is held up, and whether the session breaks
		undone       int
	}{
		"during the handler":     {handling / 2, false, false, 1},
		"after the reply came":   {time.Second, false, false, 0},
		"the reply is under way": {2 * time.Second, true, false, 1},
		"after the window":       {3 * time.Second, true, false, 0},
		"on the next session":    {time.Second, true, true, 1},
	} {
		inWorlds(t, func(r *rig) {
			undone := r.undoable(handling, nil)
			require.NoError(t, r.start(opTest, 0).Wait(nil))
			r.Sleep(1500 * time.Millisecond)
			if c.held {
				r.w.Net().Partition("b", "a")
			}
			p := r.start(opTest, 0)
			r.Sleep(c.cancelAfter)
			if c.broken {
				p.link.conn.close(errors.New("broken"))
			} else {
				p.Cancel()
			}
			r.w.Net().Heal()
			r.Sleep(time.Second)
			require.Equal(t, c.undone, *undone, name)
		})
	}
}

// CON-47
func TestUndoWindow(t *testing.T) {
	var u undos
	undone := 0
	for i := range uint64(10_000) {
		now := env.Instant(i) * env.Instant(time.Millisecond)
		u.add(callID{"a", i}, func() { undone++ }, now)
		if i%2 == 0 {
			u.run(callID{"a", i - 2000}, now)
		}
		require.LessOrEqual(t, len(u.young)+len(u.old), 4000)
	}
	require.Equal(t, 4000, undone)
}

// API-14
func TestLargeOrLateCallIsIsolated(t *testing.T) {
	inWorld(t, 1, func(r *rig) {
		const largest = 16<<20 - 4 // four bytes hold the length
		tooLarge := bytesOf(largest + 1)
		undone := r.undoable(0, tooLarge)
		r.slow(opOther, Messaging, 4*time.Second)
		other := r.start(opOther, 0)
		require.NoError(t, r.a.Call(Call{Peer: "b", Op: opEcho, Body: bytesOf(largest)}, nil))
		err := r.a.Call(Call{Peer: "b", Op: opEcho, Body: tooLarge}, nil)
		r.requireFailure(err, ErrNotSent, wire.ErrTooLarge)
		r.requireFailure(r.start(opTest, -1).Wait(nil), ErrNotSent, ErrTimeout)
		require.Equal(t, wire.Failed, wire.StatusOf(r.start(opTest, 0).Wait(nil)))
		require.Equal(t, 1, *undone)
		require.NoError(t, other.Wait(nil))
	})
}

// each class of handlers has its own concurrency limit.
func TestHandlerClassesHaveSeparateLimits(t *testing.T) {
	inWorlds(t, func(r *rig) {
		commits := r.slow(opTest, Commits, time.Second)
		r.slow(opOther, Messaging, 0)
		for range 64 {
			r.start(opTest, 0)
		}
		began := r.Now()
		expires, waits := r.start(opTest, time.Second/2), r.start(opTest, 0)
		require.NoError(t, r.start(opOther, 0).Wait(nil))
		r.requireTook(began, 0)
		require.NoError(t, waits.Wait(nil))
		r.requireTook(began, 2*time.Second)
		require.ErrorIs(t, expires.Wait(nil), ErrNotSent)
		require.Equal(t, 65, *commits)
	})
}

func TestDrainFinishesRunningRequestsAndRejectsNewOnes(t *testing.T) {
	inWorlds(t, func(r *rig) {
		runs := r.slow(opTest, Commits, time.Second)
		running := r.start(opTest, 0)
		r.Sleep(time.Second / 2)
		r.b.env.Go("stop", func() {
			require.True(t, r.b.Drain(Commits, env.Forever))
			r.b.Close()
		})
		require.ErrorIs(t, r.start(opTest, 0).Wait(nil), ErrNotSent)
		require.NoError(t, r.echo())
		require.NoError(t, running.Wait(nil))
		require.Equal(t, 1, *runs)
		r.a.Close()
		r.requireFailure(r.echo(), ErrNotSent, ErrClosed)
	})
}

func TestDeferredRepliesHoldNeitherTheReaderNorASlot(t *testing.T) {
	for _, class := range []Class{Inline, Messaging} {
		inWorlds(t, func(r *rig) {
			r.b.Handle(opTest, class, func(q *Request) (wire.Message, error) {
				return q.Defer(func() (wire.Message, error) {
					r.b.env.Sleep(time.Second)
					return &wire.Raw{7}, nil
				})
			})
			var calls []*Pending
			for range 3 * minSlots {
				calls = append(calls, r.start(opTest, 1500*time.Millisecond))
			}
			require.NoError(t, r.echo())
			for _, p := range calls {
				var reply wire.Raw
				require.NoError(t, p.Wait(&reply))
				require.Equal(t, wire.Raw{7}, reply)
			}
		})
	}
}

func TestOnlySoleCallsOnQuietSessionsAreWrittenDirectly(t *testing.T) {
	inWorld(t, 2, func(r *rig) {
		require.NoError(r, errors.Join(r.echo(), r.echo())) // the first may share the hello's write
		s := r.a.findLink(route{peer: "b"}).conn.session.(*readySession)
		direct := func(calls int) (written []bool) {
			var started []*Pending
			for range calls {
				s.asked = 0
				before := s.written
				started = append(started, r.a.Start(Call{Peer: "b", Op: opEcho, Body: &wire.Raw{7}}))
				written = append(written, s.written > before)
			}
			for _, p := range started {
				require.NoError(r, p.Wait(nil))
			}
			return written
		}
		require.Equal(r, []bool{true, false, false}, direct(3))
		require.Equal(r, []bool{false}, direct(1), "the last write was shared")
		require.Equal(r, []bool{true}, direct(1))
	})
}

// Frames that are queued during another task's write must neither overlap it nor be forgotten.
func TestDirectWritesAndTheWriterTakeTurns(t *testing.T) {
	for seed := range uint64(10) {
		inWorld(t, 2*seed, func(r *rig) {
			r.writeTime = time.Millisecond
			r.slow(opTest, Messaging, time.Millisecond)
			callers := r.NewGroup()
			for i := range 3 {
				callers.Go("caller", func() {
					for k := range 30 {
						r.Sleep(time.Duration((i+1)*k%17) * 300 * time.Microsecond)
						call := Call{Peer: "b", Op: opEcho + wire.Op(k%2), Body: &wire.Raw{7}, Budget: busyPing / 2}
						require.NoError(r, r.a.Call(call, nil))
					}
				})
			}
			callers.Wait()
		})
	}
}
