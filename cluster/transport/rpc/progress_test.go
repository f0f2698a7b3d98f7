package rpc

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster/transport/wire"
	"narad/sim"
)

const shortBudget = 500 * time.Millisecond

// onNarrowLink runs a test on an open session that carries 1 MiB a second.
func onNarrowLink(t *testing.T, test func(r *rig)) {
	for seed := range uint64(2) {
		inWorld(t, seed, func(r *rig) {
			require.NoError(t, r.echo())
			r.w.Net().Configure(sim.NetConfig{BytesPerSecond: 1 << 20})
			test(r)
		})
	}
}

func (r *rig) upload(op wire.Op, size int) *Pending {
	return r.a.Start(Call{Peer: "b", Op: op, Body: bytesOf(size), Budget: shortBudget})
}

// awaitAll waits for each call in a task of its own, as their callers would.
func (r *rig) awaitAll(calls ...*Pending) {
	callers := r.NewGroup()
	for _, p := range calls {
		callers.Go("caller", func() { require.NoError(r, p.Wait(nil)) })
	}
	callers.Wait()
}

// On a slow link, a budget that covered the transfer would make every large consume return nothing,
// after it had sent its messages in vain.
func TestRepliesOutlastTheirBudget(t *testing.T) {
	for size, calls := range map[int]int{2 << 20: 4, readBuffer / 2: 400} {
		onNarrowLink(t, func(r *rig) {
			undone := r.undoable(0, bytesOf(size))
			var all []*Pending
			for range calls {
				all = append(all, r.start(opTest, shortBudget))
			}
			r.awaitAll(all...)
			require.Zero(t, *undone)
		})
	}
}

func TestSmallCallOutlastsATransferAheadOfIt(t *testing.T) {
	onNarrowLink(t, func(r *rig) {
		large := r.upload(opEcho, 8<<20) // and as much comes back
		r.awaitAll(large, r.upload(opEcho, 1))
	})
}

func TestBudgetStartsWhenTheRequestHasArrived(t *testing.T) {
	onNarrowLink(t, func(r *rig) {
		r.slow(opTest, Commits, shortBudget*9/10)
		require.NoError(t, r.upload(opTest, 2<<20).Wait(nil))

		r.slow(opTest, Commits, time.Minute)
		began := r.Now()
		r.requireFailure(r.upload(opTest, 2<<20).Wait(nil), ErrUnknown, ErrTimeout)
		r.requireTook(began, 2*time.Second+shortBudget)
	})
}

func TestOtherTransfersDoNotExtendAHungCall(t *testing.T) {
	inWorlds(t, func(r *rig) {
		r.slow(opTest, Commits, time.Minute)
		require.NoError(t, r.echo())
		hung, began := r.start(opTest, shortBudget), r.Now()
		for !hung.Await(r.Now().Add(10 * time.Millisecond)) {
			r.upload(opEcho, 32<<10)
		}
		r.requireFailure(hung.Wait(nil), ErrUnknown, ErrTimeout)
		r.requireTook(began, shortBudget)
	})
}

func TestTransferThatStopsTimesOut(t *testing.T) {
	onNarrowLink(t, func(r *rig) {
		r.undoable(0, bytesOf(8<<20))
		p := r.start(opTest, shortBudget)
		require.False(t, p.Await(r.Now().Add(2*time.Second)))
		require.True(t, p.Receiving())
		r.w.Net().Partition("b", "a")
		require.True(t, p.Await(r.Now().Add(transferGap)))
		r.requireFailure(p.Wait(nil), ErrUnknown, ErrTimeout)
	})
}

func TestPeerThatKeepsTimingOutIsReported(t *testing.T) {
	inWorld(t, 1, func(r *rig) {
		var reports []PeerTimingOut
		r.a.timingOut = func(v PeerTimingOut) { reports = append(reports, v) }
		r.slow(opTest, Unbounded, 2*time.Second)
		timeOut := func(calls int, pause time.Duration) {
			for range calls {
				require.ErrorIs(t, r.start(opTest, time.Second).Wait(nil), ErrTimeout)
				require.NoError(t, r.echo())
				r.Sleep(pause)
			}
		}
		timeOut(5, timeoutMemory)
		require.Empty(t, reports)
		timeOut(10, 9*time.Second)
		require.Equal(t, []PeerTimingOut{{"b", 3, opTest}, {"b", 6, opTest}}, reports)
	})
}
