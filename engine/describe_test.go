package engine_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/engine/ledger"
	"narad/engine/private"
	"narad/sim"
	"narad/sim/enginetest"
)

// OBS-10: lag is visible without a consumer and without opening anything.
func TestDescribe(t *testing.T) {
	dir := t.TempDir()
	e, err := engine.OpenCore(dir, engine.Options{})
	require.NoError(t, err)
	_, err = e.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 3})
	require.NoError(t, err)
	v, err := e.Describe("t")
	require.NoError(t, err)
	require.Len(t, v.Partitions, 3)
	require.Equal(t, private.PartitionView{Partition: 1}, v.Partitions[1], "nothing is open, nothing is known")

	for range 3 {
		require.NoError(t, e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(1), Payload: []byte("payload")}))
	}
	d, err := e.Consume(&private.ConsumeRequest{Topic: "t", Partition: engine.Pin(1), Wait: engine.MaxWait})
	require.NoError(t, err)
	require.NoError(t, e.Ack("t", d.Handle))
	_, err = e.Consume(&private.ConsumeRequest{Topic: "t", Partition: engine.Pin(1), Wait: engine.MaxWait})
	require.NoError(t, err)
	require.Eventually(t, func() bool {
		v, err := e.Describe("t")
		return err == nil && v.Partitions[1].HighWatermark == 3
	}, 10*time.Second, time.Millisecond)
	v, err = e.Describe("t")
	require.NoError(t, err)
	p := v.Partitions[1]
	require.True(t, p.Open && p.LogKnown && p.ConsumerKnown)
	require.Equal(t, []int64{0, 3, 0, 1, 0, 1, 2, 0}, []int64{p.Oldest, p.HighWatermark, p.Committed, int64(p.Segments), int64(p.AckedAhead), int64(p.Leases), p.Lag(), p.Missed()})
	require.Positive(t, p.Bytes)
	ms, ok := e.CommittedAt("t", 1, 1)
	require.True(t, ok)
	require.InDelta(t, e.Env().Wall().UnixMilli(), ms, 60_000)
	_, ok = e.CommittedAt("t", 1, 3)
	require.False(t, ok, "beyond the end")
	_, err = e.Describe("none")
	require.ErrorIs(t, err, engine.ErrTopicNotFound)
	require.NoError(t, e.Close())
	_, err = e.Describe("t")
	require.ErrorIs(t, err, engine.ErrClosed)
	_, ok = e.CommittedAt("t", 1, 1)
	require.False(t, ok)
	require.Zero(t, e.Gate().Calls(), "a refused call is not counted")

	e, err = engine.OpenCore(dir, engine.Options{})
	require.NoError(t, err)
	defer e.Close()
	v, err = e.Describe("t")
	require.NoError(t, err)
	require.False(t, v.Partitions[1].LogKnown, "not loaded yet")
	_, ok = e.CommittedAt("t", 1, 0)
	require.False(t, ok)
	require.NoError(t, e.LoadStats("t", 1))
	v, err = e.Describe("t")
	require.NoError(t, err)
	p = v.Partitions[1]
	require.False(t, p.Open, "closed again")
	require.True(t, p.LogKnown && p.ConsumerKnown)
	require.Equal(t, []int64{0, 3, 0, 2}, []int64{p.Oldest, p.HighWatermark, p.Committed, p.Lag()})
	require.ErrorIs(t, e.LoadStats("t", 7), engine.ErrInvalid)
	learned, ok := e.CommittedAt("t", 1, 1)
	require.True(t, ok)
	require.Equal(t, ms, learned)
	_, ok = e.CommittedAt("t", 1, 2)
	require.False(t, ok, "not without opening the log")

	d, err = e.Consume(&private.ConsumeRequest{Topic: "t", Partition: engine.Pin(1)})
	require.NoError(t, err)
	require.EqualValues(t, 1, d.Offset, "learning has leased nothing")
	require.NoError(t, e.LoadStats("t", 1))
	v, err = e.Describe("t")
	require.NoError(t, err)
	require.True(t, v.Partitions[1].Open, "an active partition stays open")
	require.Equal(t, 1, v.Partitions[1].Leases)
}

// Whichever call fails, LoadStats reports it or is right, and no wrong figure stays cached.
func TestLoadStatsSurvivesEveryFault(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		l.ProduceInto(0, enginetest.Texts(4)...)
		require.NoError(t, l.Ack(l.MustConsume("t")))
		require.NoError(t, l.Ack(l.MustConsume("t")))
		for call, injected := 1, true; injected; call++ {
			l.Close()
			l.MustBoot()
			l.Sleep(time.Second)
			l.Call(func(e *engine.Core) {
				l.Machine.ArmFault(sim.FailRetryable, sim.OpAny, "", call)
				err := e.LoadStats("t", 0)
				injected = l.Machine.Armed() == 0
				l.Machine.ClearFaults()
				if err != nil {
					require.NoError(t, e.LoadStats("t", 0))
				}
				v := firstPartition(l).View()
				got := []int64{v.HighWatermark, v.Committed, v.Waiting}
				require.Equal(t, []int64{4, 1, 2}, got, "call %d", call)
				require.Less(t, v.OverdueMs, time.Hour.Milliseconds(), "call %d", call)
				require.True(t, injected || v.OverdueMs > 0)
			})
		}
	})
}

// A coarse listener counts the same messages.
func TestCoarseEvents(t *testing.T) {
	counts := func(coarse bool) (all map[string]int) {
		all = map[string]int{}
		var mu = make(chan struct{}, 1)
		e, err := engine.OpenCore(t.TempDir(), engine.Options{Coarse: coarse, Listener: func(v engine.Event) {
			mu <- struct{}{}
			defer func() { <-mu }()
			switch v := v.(type) {
			case dispatch.Stored:
				all["stored"] += v.Records
				all["stored bytes"] += int(v.Bytes)
			case event.Delivered:
				all["delivered"]++
				all["delivered bytes"] += v.Bytes
			case event.Acked:
				all["settled"]++
			case event.Accepted, dispatch.Dispatched, event.Leased, event.ConsumerSnapshot, event.WaiterJoined, event.WaiterServed, event.WaiterLeft, event.PumpPass, event.PumpPutBack, event.Replayed:
				all["detail"]++
			}
		}})
		require.NoError(t, err)
		_, err = e.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 3})
		require.NoError(t, err)
		for range 5 {
			require.NoError(t, e.Produce(engine.Message{Topic: "t", Key: []byte("k"), Payload: []byte("payload")}))
			d, err := e.Consume(&private.ConsumeRequest{Topic: "t", Wait: engine.MaxWait})
			require.NoError(t, err)
			require.NoError(t, e.Ack("t", d.Handle))
		}
		require.NoError(t, e.Close())
		return all
	}
	fine, coarse := counts(false), counts(true)
	require.Positive(t, fine["detail"])
	delete(fine, "detail")
	require.Equal(t, map[string]int{"stored": 5, "stored bytes": 40, "delivered": 5, "delivered bytes": 40, "settled": 5}, fine)
	require.Equal(t, fine, coarse, "and none of the details")
}

func TestStatsOfAPartitionThatDoesNotOpen(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		l.Machine.AimFault(sim.FailEIO, sim.OpOpen, enginetest.HasSuffix("p00000"))
		require.ErrorIs(t, l.Stats().Refused, engine.ErrRefused)
	})
}

func TestLoadStatsClosesOnlyWhatItOpened(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Produce("t", "a")
		l.Sleep(time.Second)
		l.Call(func(e *engine.Core) { require.NoError(t, e.LoadStats("t", 0)) })
		require.True(t, firstPartition(l).View().Open)
	})
}

func TestDescribeShowsAFailingLedger(t *testing.T) {
	for _, file := range []func(string) bool{enginetest.HasSuffix(ledger.JournalName), enginetest.HasSuffix(".run")} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			require.NoError(t, l.Boot(enginetest.TinyLedger))
			l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
			l.Machine.SetFaults(sim.FaultPlan{MetaEIO: 1e6, WriteEIO: 1e6, Only: file})
			l.ProduceBatch(enginetest.Delayed(50, time.Hour)...)
			l.Sleep(3 * time.Second)
			require.True(t, firstPartition(l).View().LedgerFailing)
			l.Machine.ClearFaults()
			l.Sleep(time.Minute)
			require.False(t, firstPartition(l).View().LedgerFailing)
		})
	}
}

// An older metastore leaves spill logs for incarnations and partitions that it does not know.
func TestDescribeOmitsUnknownSpillLogs(t *testing.T) {
	for _, knowsTopic := range []bool{false, true} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			older := backUpMetastore(l)
			if l.CreateTopic(enginetest.PlainSpec(0)); knowsTopic {
				older = backUpMetastore(l)
			}
			l.AlterTopic("t", engine.TopicPatch{Partitions: new(2)})
			l.Hide("topics/t/p")
			sendNumbered(l, "t", 1, 0, 1)
			l.Sleep(dispatch.SpillAfter + 2*time.Second)
			l.Close()
			l.Machine.ClearFaults()
			older()
			if l.MustBoot(); !knowsTopic {
				l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 2})
			}
			require.Len(t, l.Engine.SpillLogs(), 1)
			v, err := l.Engine.Describe("t")
			require.NoError(t, err)
			for _, p := range v.Partitions {
				require.Nil(t, p.Spilled)
			}
		})
	}
}

// A message that the ledger has not reached is overdue since its commit.
func TestLoadStatsKnowsTheAgeOfAnUnseenMessage(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Produce("t", "a")
		l.Sleep(time.Minute)
		enginetest.Restarts["graceful"](l)
		l.AlterTopic("t", engine.TopicPatch{Tracked: new(true)})
		l.Call(func(e *engine.Core) { require.NoError(t, e.LoadStats("t", 0)) })
		require.InDelta(t, time.Minute.Milliseconds(), firstPartition(l).View().OverdueMs, 1000)
	})
}
