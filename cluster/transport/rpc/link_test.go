package rpc

import (
	"bytes"
	"errors"
	"io"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster/transport/wire"
	"narad/sim"
)

// changes counts a peer's link changes and checks that up and down alternate.
func (r *rig) changes(e *Endpoint, peer string, inbound bool) *int {
	n := new(int)
	e.Watch(func(c Change) {
		require.Equal(r, Change{Peer: peer, Up: *n%2 == 0, Inbound: inbound}, c)
		*n++
	})
	return n
}

func TestLinkReconnectsWithoutACall(t *testing.T) {
	inWorlds(t, func(r *rig) {
		changes := r.changes(r.a, "b", false)
		r.slow(opTest, Messaging, time.Hour)
		p := r.start(opTest, time.Hour)
		r.Sleep(time.Second)
		r.server.CrashProcess()
		began := r.Now()
		require.ErrorIs(t, p.Wait(nil), ErrUnknown)
		require.ErrorIs(t, r.echo(), ErrNotSent)
		r.requireTook(began, 0)
		require.True(t, r.a.Unreachable("b"))
		r.Sleep(time.Minute)
		r.bootServer()
		r.Sleep(3 * time.Second)
		require.False(t, r.a.Unreachable("b"))
		r.Sleep(5 * time.Minute)
		require.Equal(t, 3, *changes, "an idle session stays")
	})
}

func TestBothEndsNoticeACutInEitherDirection(t *testing.T) {
	for _, way := range [][2]string{{"a", "b"}, {"b", "a"}} {
		inWorlds(t, func(r *rig) {
			atA, atB := r.changes(r.a, "b", false), r.changes(r.b, "a", true)
			require.NoError(t, r.echo())
			r.w.Net().Partition(way[0], way[1])
			began := r.Now()
			r.requireFailure(r.start(opEcho, time.Hour).Wait(nil), ErrUnknown, errSilent)
			r.requireTook(began, 6*time.Second)
			r.Sleep(25 * time.Second)
			require.Equal(t, []int{2, 2}, []int{*atA, *atB})
			began = r.Now()
			require.ErrorIs(t, r.echo(), ErrNotSent)
			r.requireTook(began, 0)
			r.w.Net().Heal()
			r.Sleep(100 * time.Millisecond)
			require.NoError(t, r.echo())
		})
	}
}

func TestSlowBulkCopyDelaysNoCall(t *testing.T) {
	inWorld(t, 1, func(r *rig) {
		r.w.Net().Configure(sim.NetConfig{BytesPerSecond: 128 << 10})
		bulk := r.a.Start(Call{
			Peer: "b", Op: opEcho, Body: bytesOf(2 << 20), Budget: time.Minute, Bulk: true,
		})
		began := r.Now()
		require.NoError(t, r.echo())
		r.requireTook(began, 0)
		require.NoError(t, bulk.Wait(nil))
	})
}

// Large replies stay out of the backlog, where they would delay small ones and end the session.
func TestLargeRepliesTakeTurns(t *testing.T) {
	inWorld(t, 1, func(r *rig) {
		const size = chunk
		r.w.Net().Configure(sim.NetConfig{BytesPerSecond: 20 * size})
		large := bytesOf(size)
		r.b.Handle(opTest, Unbounded, func(*Request) (wire.Message, error) { return large, nil })
		var calls []*Pending
		for range 32 {
			calls = append(calls, r.start(opTest, time.Minute))
		}
		r.Sleep(100 * time.Millisecond)
		began := r.Now()
		require.NoError(t, r.echo())
		require.Less(t, r.Now().Sub(began), 500*time.Millisecond)
		for _, c := range calls[1:] {
			c.Cancel()
		}
		require.NoError(t, calls[0].Wait(nil))
		require.NoError(t, r.start(opTest, 500*time.Millisecond).Wait(nil), "cancelled replies are sent")
	})
}

func TestWaitingReplyIsUndoneWithItsSession(t *testing.T) {
	inWorld(t, 1, func(r *rig) {
		const calls = 8
		undone := r.undoable(0, bytesOf(1<<20))
		s := r.raw() // never reads
		for n := range uint64(calls) {
			h := wire.Header{Kind: wire.FrameRequest, Code: uint16(opTest), Call: n, Budget: time.Minute}
			s.Write(wire.AppendFrame(nil, h, nil))
		}
		r.Sleep(2 * ioTimeout)
		require.Equal(t, calls-2, *undone) // one was being written, and one was queued
	})
}

func TestWaitingRepliesAreBounded(t *testing.T) {
	inWorld(t, 1, func(r *rig) {
		const size, excess = 4 << 20, 3
		undone := r.undoable(0, bytesOf(size))
		s := r.raw()                                          // never reads
		for n := range uint64(2 + maxPending/size + excess) { // one is being written, one is queued
			h := wire.Header{Kind: wire.FrameRequest, Code: uint16(opTest), Call: n, Budget: time.Minute}
			s.Write(wire.AppendFrame(nil, h, nil))
			r.Sleep(10 * time.Millisecond)
		}
		require.Equal(t, excess, *undone)
	})
}

func TestTopicsTakeTurnsAtAGate(t *testing.T) {
	inWorld(t, 1, func(r *rig) {
		r.slow(wire.OpConsume, Messaging, time.Second)
		r.slow(wire.OpReplay, Messaging, time.Second)
		for range 5 * minSlots {
			r.a.Start(Call{Peer: "b", Op: wire.OpReplay, Body: &wire.Replay{Topic: "busy"}, Budget: time.Minute})
		}
		began := r.Now()
		quiet := Call{Peer: "b", Op: wire.OpConsume, Body: &wire.Consume{Topic: "quiet"}, Budget: time.Minute}
		require.NoError(t, r.a.Call(quiet, nil))
		r.requireTook(began, 2*time.Second)
	})
}

func TestStalledPeerLosesItsSession(t *testing.T) {
	inWorld(t, 1, func(r *rig) {
		request := wire.Header{Kind: wire.FrameRequest, Code: uint16(opEcho)}
		frame := wire.AppendFrame(nil, request, wire.Append(nil, bytesOf(400<<10)))
		s := r.raw()
		var err error
		for range 12 {
			_, err = s.Write(frame)
			r.Sleep(time.Second)
		}
		require.Error(t, err)
	})
}

// API-14
func TestOversizedFrameEndsSession(t *testing.T) {
	inWorld(t, 1, func(r *rig) {
		s, began := r.raw(), r.Now()
		s.Write(bytes.Repeat([]byte{0xff}, wire.HeaderSize))
		got, _ := io.ReadAll(s)
		require.Empty(t, got)
		r.requireTook(began, 0)
	})
}

// No input from a peer makes an endpoint panic, hang or fail the next session.
func FuzzSession(f *testing.F) {
	for kind := range wire.FramePong + 2 {
		for _, op := range []uint16{uint16(opEcho), uint16(opTest), 1 << 15} {
			h := wire.Header{Kind: wire.FrameRequest, Code: op, Call: 1, Budget: time.Second}
			first := wire.AppendFrame(nil, h, []byte{2, 7})
			h.Kind = kind
			f.Add(wire.AppendFrame(first, h, nil))
		}
	}
	f.Fuzz(func(t *testing.T, input []byte) {
		inWorld(t, 1, func(r *rig) {
			r.undoable(time.Millisecond, nil)
			r.raw().Write(input)
			r.Sleep(time.Second)
			require.NoError(t, r.echo())
		})
	})
}

type numbered struct{ n int }

func (m *numbered) Fields(c *wire.Codec) { wire.Int(c, &m.n) }

// callOutcome records what happened to one call in a stress test.
type callOutcome struct {
	err         error
	ran, undone int
}

// stress makes calls while links break, and returns their outcomes.
func (r *rig) stress() []callOutcome {
	outcomes, lastInline := make([]callOutcome, 200), -1
	r.changes(r.a, "b", false)
	r.changes(r.b, "a", true)
	serve := func(q *Request) (wire.Message, error) {
		var m numbered
		require.NoError(r, q.Decode(&m))
		outcomes[m.n].ran++
		q.Undo(func() { outcomes[m.n].undone++ })
		if q.handler.class == Inline {
			require.Greater(r, m.n, lastInline, "requests keep their order")
			lastInline = m.n
		} else {
			r.b.env.Sleep(r.w.Duration(0, 50*time.Millisecond))
		}
		return &m, nil
	}
	r.b.Handle(opTest, Inline, serve)
	r.b.Handle(opOther, Transfers, serve)
	config := r.w.Net().Config()
	config.Break, config.Slow, config.SlowBy.Max = 40_000, 20_000, time.Second/2
	r.w.Net().Configure(config)
	for i := range outcomes {
		p := r.a.Start(Call{
			Peer: "b", Op: opTest + wire.Op(r.w.Choose(2)), Body: &numbered{i},
			Budget: r.w.Duration(0, 200*time.Millisecond),
		})
		r.Go("caller", func() {
			var got numbered
			if outcomes[i].err = p.Wait(&got); outcomes[i].err == nil {
				require.Equal(r, i, got.n)
			}
		})
		r.Sleep(r.w.Duration(0, 10*time.Millisecond))
	}
	r.Sleep(10 * time.Second)
	return outcomes
}

// The first frame of a broken session can arrive after that of its successor, so sessions must be
// ordered by the time of their accept.
func TestOutcomesAreAccurateUnderStress(t *testing.T) {
	seen := map[string]bool{}
	judge := func(r *rig) {
		for _, f := range r.stress() {
			switch {
			case f.err == nil:
				seen["done"] = true
				require.Equal(t, callOutcome{ran: 1}, f)
			case errors.Is(f.err, ErrNotSent):
				seen["not sent"] = true
				require.Zero(t, f.ran, "%v", f.err)
			default:
				seen["unknown"] = true
				require.ErrorIs(t, f.err, ErrUnknown)
				require.True(t, f.undone <= f.ran && f.ran <= 1, "%+v", f)
			}
		}
	}
	for seed := range uint64(50) {
		require.Equal(t, inWorld(t, seed, judge).Hash(), inWorld(t, seed, judge).Hash())
	}
	require.Len(t, seen, 3)
}
