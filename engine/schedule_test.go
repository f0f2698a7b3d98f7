package engine_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/ledger"
	"narad/internal/statefile"
	"narad/segment"
	"narad/sim"
	"narad/sim/enginetest"
)

// RTY-05, RTY-11: whichever read fails, no message comes early, and no duplicate comes at all.
func TestIntakeSurvivesAFailedCall(t *testing.T) {
	enginetest.RunWithEachCallFailing(t, sim.FailRetryable, func(l *enginetest.Lab, arm func()) {
		o := enginetest.TinyLedger
		o.CacheBytes, o.SegmentBytes = 1, 4<<10
		require.NoError(t, l.Boot(o))
		l.CreateTopic(enginetest.TrackedSpec)
		l.ProduceBatch(enginetest.Delayed(12, 2*time.Second)...)
		for _, id := range []string{"a", "b", "a"} {
			l.ProduceBatch(engine.Message{ID: id, Payload: make([]byte, 5<<10), Delay: time.Hour})
			l.Sleep(100 * time.Millisecond)
		}
		l.Close()
		l.EditPartition(ledger.Quarantine) // every record is taken in again
		arm()
		require.NoError(t, l.Boot(o))
		l.Sleep(5 * time.Second)
		l.Machine.ClearFaults()
		l.Sleep(2 * time.Second)
		require.Len(t, l.DrainPartition("t", 0), 12)
		require.EqualValues(t, 2, l.Stats().Delayed)
	})
}

// RTY-05: only a slow append of a delayed message is noted on disk. A note that cannot be written
// or read fails neither a produce nor a start.
func TestNoteOfSlowAppends(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		const note = statefile.IngressDir + "/" + statefile.SlowAppendsName
		isNoted := func() bool {
			_, _, err := l.Machine.Disk().Lookup(l.Machine.Disk().Root(), "data/"+note)
			return err == nil
		}
		l.MustBoot()
		l.CreateTopic(enginetest.TrackedSpec)
		l.ProduceBatch(enginetest.Delayed(1, time.Minute)...)
		l.SetSyncTime(time.Second)
		l.ProduceBatch(enginetest.Delayed(1, 0)...)
		l.Machine.SetFaults(sim.FaultPlan{OpenEIO: 1e6, Only: enginetest.HasSuffix(statefile.IngressDir)})
		l.ProduceBatch(enginetest.Delayed(1, time.Minute)...)
		l.Machine.ClearFaults()
		require.False(t, isNoted())
		m := engine.Message{Payload: []byte("a")}
		m.Fields = (&segment.Attributes{ID: "a", SentMs: 1, DelayMs: 5000}).Append(nil)
		l.ProduceBatch(m)
		require.True(t, isNoted())
		l.SetSyncTime(0)
		l.Close()
		l.Tamper(note, enginetest.ReplaceBy([]byte("torn")))
		l.MustBoot()
	})
}

// RTY-05: the time in the WAL counts towards a delay, across a restart.
func TestDelayCountsFromTheProduce(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		l.Call(func(e *engine.Core) { e.Dispatcher().Stop() })
		l.ProduceBatch(enginetest.Delayed(1, 20*time.Second)...)
		accepted := l.World.Now()
		l.Machine.CrashProcess()
		l.Sleep(15 * time.Second)
		l.MustBoot()
		l.ConsumeAfter(accepted, 20*time.Second)
	})
}

// RTY-05: nor does it count after a restart before the message was dispatched.
func TestSlowAppendIsRememberedAcrossRestarts(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		l.Call(func(e *engine.Core) { e.Dispatcher().Stop() })
		l.Machine.SetLatency(sim.Latency{Sync: sim.Range{Min: 4 * time.Second, Max: 4 * time.Second}})
		l.Call(func(e *engine.Core) { // the delay counts although the last batch of the append has none
			errs := make([]error, 2)
			e.ProduceBatches([][]engine.Message{
				{{Topic: "t", Payload: []byte("a"), Delay: 20 * time.Second}},
				{{Topic: "none", Payload: []byte("b")}},
			}, errs)
			require.NoError(t, errs[0])
		})
		accepted := l.World.Now()
		l.Machine.CrashProcess()
		l.Machine.SetLatency(sim.Latency{})
		l.Sleep(15 * time.Second)
		l.MustBoot()
		l.ConsumeAfter(accepted, 20*time.Second)
	})
}

// RTY-05: a disk that is slow to read a delayed message does not postpone it.
func TestSlowReadLengthensNoDelay(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		// Messages that fill several frames, and no cache, make the ledger read from the disk.
		require.NoError(t, l.Boot(engine.Options{CacheBytes: 1}))
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		slow := sim.Range{Min: 2 * time.Second, Max: 2 * time.Second}
		l.Machine.SetLatency(sim.Latency{Read: slow, Waits: 1_000_000})
		large := engine.Message{Payload: make([]byte, 512<<10), Delay: 2 * time.Minute}
		l.ProduceBatch(large, large, large)
		accepted := l.World.Now()
		l.Sleep(100 * time.Second)
		l.Machine.SetLatency(sim.Latency{})
		l.ConsumeAfter(accepted, 2*time.Minute)
	})
}

// RTY-05: the sending time of a message that is produced again may be from another node's clock.
func TestDelayIgnoresTheSendingTime(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		a := segment.Attributes{ID: "a", SentMs: 1, DelayMs: 5000}
		m := engine.Message{Payload: []byte("a")}
		m.Fields = a.Append(nil)
		l.ProduceBatch(m)
		l.ConsumeAfter(l.World.Now(), 5*time.Second)
	})
}
