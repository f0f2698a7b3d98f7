package engine_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/dispatch"
	"narad/sim"
	"narad/sim/enginetest"
)

const loneSync = 4 * time.Millisecond

// readyForLone creates topic t, whose only partition is open and has had one message.
func readyForLone(l *enginetest.Lab, spec engine.TopicSpec) {
	l.T.Helper()
	l.MustBoot()
	spec.Name, spec.Partitions = "t", 1
	l.CreateTopic(spec)
	l.SetSyncTime(loneSync)
	l.Produce("t", "first")
	require.Equal(l.T, []string{"first"}, l.Drain("t"))
	l.Sleep(3 * time.Second)
}

// timeProduce returns how long a produce takes.
func timeProduce(l *enginetest.Lab, payload string) time.Duration {
	l.T.Helper()
	start := l.World.Now()
	l.Produce("t", payload)
	return l.Since(start)
}

// RTY-18. A plain topic keeps both of its syncs.
func TestLoneMessageTakesOneSync(t *testing.T) {
	for syncs, spec := range []engine.TopicSpec{1: {Tracked: true}, 2: {}} {
		if syncs == 0 {
			continue
		}
		enginetest.Run(t, func(l *enginetest.Lab) {
			readyForLone(l, spec)
			_, delivery := l.StartConsume(engine.AnyPartition, time.Minute)
			start := l.World.Now()
			l.Produce("t", "lone")
			_, err := delivery()
			require.NoError(t, err)
			require.EqualValues(t, syncs, l.Since(start)/loneSync)
		})
	}
}

// The caller of ProduceBatches serves other clients too, and must not wait for a partition.
func TestRoundHasNoLoneMessage(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		readyForLone(l, engine.TopicSpec{Tracked: true})
		l.Call(func(e *engine.Core) {
			batch, errs := []engine.Message{{Topic: "t", Payload: []byte("x")}}, make([]error, 1)
			require.True(t, e.IsLone(batch))
			e.ProduceBatches([][]engine.Message{batch}, errs)
			require.NoError(t, errs[0])
		})
		require.Zero(t, enginetest.Count[dispatch.LoneAccepted](l))
	})
}

// Without a consumer, a stream gains nothing from a commit for each message.
func TestStreamTakesTheWAL(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		readyForLone(l, engine.TopicSpec{Tracked: true})
		before := enginetest.Count[dispatch.Stored](l)
		sendTo(l, 0, 100)
		l.Sleep(time.Second)
		require.Len(t, dispatchedTo(l, 0), 101)
		require.Less(t, enginetest.Count[dispatch.Stored](l)-before, 50)
	})
}

// RTY-18: whatever the partition does with a lone message, its producer gets a prompt 202, and the
// message is stored once, whenever the node stops.
func TestLoneMessageSwitchesToTheWAL(t *testing.T) {
	faults := map[string]sim.Fault{
		"stall": sim.Stall, "failed sync": sim.FailRetryable,
		"sync that loses the write": sim.SyncLost, "failed sync that stays visible": sim.SyncVisible,
	}
	for fault, f := range faults { // order-free: separate tests
		for stop, restart := range enginetest.Restarts { // order-free: separate tests
			t.Run(fault+", "+stop, func(t *testing.T) {
				enginetest.Run(t, func(l *enginetest.Lab) {
					readyForLone(l, engine.TopicSpec{Tracked: true})
					l.Machine.SetLatency(sim.Latency{
						Sync:  sim.Range{Min: loneSync, Max: loneSync},
						Stall: sim.Range{Min: 2 * time.Second, Max: 2 * time.Second},
					})
					l.Machine.AimFault(f, sim.OpSync, enginetest.SegmentsOf("p00000"))
					require.Less(t, timeProduce(l, "lone"), dispatch.LoneWait+2*loneSync)
					require.Less(t, timeProduce(l, "next"), 2*loneSync, "it does not try the partition")
					require.Equal(t, 1, enginetest.Count[dispatch.LoneAccepted](l))
					restart(l)
					l.Sleep(5 * time.Second)
					require.Equal(t, []string{"lone", "next"}, l.Drain("t"))
				})
			})
		}
	}
}

// A crash drops the lone messages from the WAL. Those that get their numbers are not taken for
// retries, and none is stored again if the WAL has it after all.
func TestLoneMessagesAndRestarts(t *testing.T) {
	for stop, restart := range enginetest.Restarts { // order-free: separate tests
		for _, pause := range []time.Duration{0, 1050 * time.Millisecond} {
			t.Run(fmt.Sprint(stop, ", ", pause), func(t *testing.T) {
				enginetest.Run(t, func(l *enginetest.Lab) {
					readyForLone(l, engine.TopicSpec{Tracked: true})
					l.Produce("t", "lone")
					require.EqualValues(t, 2, l.Engine.WAL().Next(), "the WAL lacks it so far")
					l.Sleep(pause)
					restart(l)
					l.Produce("t", "a", "b")
					require.Equal(t, []string{"lone", "a", "b"}, l.Drain("t"))
				})
			})
		}
	}
}

// The WAL writes a lone message although its partition has it. Until the checkpoint has passed it,
// the partition must keep it, to recognize a retry (RCL-04).
func TestDeferredRecordMayBeResent(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		readyForLone(l, engine.TopicSpec{Tracked: true})
		l.Produce("t", "lone")
		passed := func() (passed bool) {
			l.Call(func(e *engine.Core) {
				senders, err := e.Senders()
				require.NoError(t, err)
				passed = senders.WAL.Passed(3)
			})
			return passed
		}
		require.False(t, passed())
		l.Sleep(2 * time.Second)
		require.True(t, passed())
	})
}

// A failed WAL stops lone messages like all others, because nothing would stand behind a commit.
func TestLoneMessageNeedsTheWAL(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		readyForLone(l, engine.TopicSpec{Tracked: true})
		l.Machine.AimFault(sim.FailRetryable, sim.OpSync, enginetest.HasSuffix(".wal"))
		l.Produce("t", "lone")
		l.Sleep(2 * time.Second)
		l.Call(func(e *engine.Core) {
			require.ErrorIs(t, e.Produce(engine.Message{Topic: "t", Payload: []byte("x")}), engine.ErrProduceFailed)
		})
		enginetest.Restarts["killed"](l)
		require.Equal(t, []string{"lone"}, l.Drain("t"))
	})
}
