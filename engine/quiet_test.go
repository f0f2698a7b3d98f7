package engine_test

import (
	"errors"
	"fmt"
	"sort"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/committer"
	"narad/engine"
	"narad/engine/event"
	"narad/engine/private"
	"narad/env"
	"narad/inflight"
	"narad/segment"
	"narad/sim"
	"narad/sim/enginetest"
)

// Tests of quiet partitions, retention gaps and consumer state recovery, in virtual time.

// quiet leaves one unsettled lease at the frontier and n-1 messages acked above it. It returns the
// lease and when it was taken.
func quiet(l *enginetest.Lab, visibility time.Duration, n int) (hole *engine.Delivery, taken env.Instant) {
	l.CreateTopic(enginetest.PlainSpec(visibility))
	for i := range n {
		l.Produce("t", fmt.Sprint("m", i))
	}
	taken = l.World.Now()
	hole = l.MustConsume("t")
	for range n - 1 {
		require.NoError(l.T, l.Ack(l.MustConsume("t")))
	}
	return hole, taken
}

func committed(l *enginetest.Lab) (frontier int64) {
	l.Call(func(e *engine.Core) {
		s, err := e.Stats("t")
		require.NoError(l.T, err)
		frontier = s[0].Committed
	})
	return frontier
}

// withheld counts the reservations that had the given outcome.
func withheld(l *enginetest.Lab, o inflight.Outcome) (n int) {
	for _, v := range l.Events {
		if w, ok := v.(event.Withheld); ok && w.Outcome == o {
			n++
		}
	}
	return n
}

// REC-13, REC-14, REC-15, REC-16, REC-18, INF-30: with one lease at the frontier and
// everything above it acked, consumers get nothing (reported as all_reserved, not an error) until
// the lease expires after one visibility timeout. One ack of the hole then clears the whole run,
// with no intervention.
func TestQuietPartition(t *testing.T) {
	for _, visibility := range []time.Duration{2 * time.Second, 5 * time.Second, 11 * time.Second} {
		enginetest.Run(t, func(l *enginetest.Lab) {
			l.MustBoot()
			const n = 20
			hole, taken := quiet(l, visibility, n)
			require.EqualValues(t, -1, committed(l))
			for l.World.Now().Sub(taken) < visibility-100*time.Millisecond {
				_, err := l.Consume("t", 0)
				require.ErrorIs(t, err, engine.ErrEmpty)
				l.Sleep(50 * time.Millisecond)
			}
			require.Positive(t, withheld(l, inflight.AllReserved))
			again, err := l.Consume("t", 20*time.Second)
			require.NoError(t, err)
			require.Equal(t, hole.Offset, again.Offset)
			ended := l.World.Now().Sub(taken)
			require.GreaterOrEqual(t, ended, visibility-10*time.Millisecond)
			require.Less(t, ended, visibility+1100*time.Millisecond)
			require.NoError(t, l.Ack(again))
			require.EqualValues(t, n-1, committed(l), "the whole run at once")
			_, err = l.Consume("t", 0)
			require.ErrorIs(t, err, engine.ErrEmpty)
		})
	}
}

// REC-14, FAIL-04: the quiet window is counted from the last extend.
func TestExtendProlongsTheQuietWindow(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		hole, _ := quiet(l, 3*time.Second, 4)
		l.Sleep(2 * time.Second)
		extended := l.World.Now()
		l.Call(func(e *engine.Core) { require.NoError(t, e.Extend("t", hole.Handle)) })
		again, err := l.Consume("t", 20*time.Second)
		require.NoError(t, err)
		require.Equal(t, hole.Offset, again.Offset)
		require.GreaterOrEqual(t, l.World.Now().Sub(extended), 3*time.Second-10*time.Millisecond)
		require.Less(t, l.World.Now().Sub(extended), 4100*time.Millisecond)
	})
}

// REC-04, REC-13, REC-16: a crash ends the quiet window: the lease is forgotten, but the acks above
// it are not.
func TestCrashEndsTheQuietWindow(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		hole, _ := quiet(l, 20*time.Second, 10)
		l.Sleep(300 * time.Millisecond)
		l.Machine.CrashProcess()
		l.MustBoot()
		again, err := l.Consume("t", 0)
		require.NoError(t, err)
		require.Equal(t, hole.Offset, again.Offset)
		require.NoError(t, l.Ack(again))
		require.EqualValues(t, 9, committed(l))
	})
}

// REC-16, REC-18: messages whose consumers die repeatedly are all eventually delivered and acked,
// with no intervention.
func TestQuietWindowsLoseNothing(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(2 * time.Second))
		const n = 60
		for i := range n {
			l.Produce("t", fmt.Sprint("m", i))
		}
		acked := map[string]bool{}
		for i := 0; len(acked) < n; i++ {
			require.Less(t, i, 20*n, "it does not drain: %d of %d", len(acked), n)
			d, err := l.Consume("t", 5*time.Second)
			if errors.Is(err, engine.ErrEmpty) {
				continue
			}
			require.NoError(t, err)
			require.False(t, acked[string(d.Payload)], "INV-07")
			if l.World.Choose(3) == 0 {
				continue // its consumer died
			}
			require.NoError(t, l.Ack(d))
			acked[string(d.Payload)] = true
		}
		require.EqualValues(t, n-1, committed(l))
		require.Positive(t, withheld(l, inflight.AllReserved))
	})
}

// withGap creates a topic from which retention has removed all but the newest segments before any
// were consumed. It returns the oldest remaining offset.
func withGap(l *enginetest.Lab, o engine.Options) (oldest int64) {
	o.SegmentBytes = 4096
	require.NoError(l.T, l.Boot(o))
	l.CreateTopic(enginetest.PlainSpec(5 * time.Second))
	for i := range 40 {
		l.Produce("t", fmt.Sprint("m", i)+strings.Repeat(".", 400))
		l.Sleep(50 * time.Millisecond) // one commit each
	}
	l.Close()
	dir := l.PartitionDir()
	names := l.SegmentNames(dir)
	require.Greater(l.T, len(names), 3)
	for _, name := range names[:len(names)-2] {
		require.NoError(l.T, dir.Remove(name))
	}
	require.NoError(l.T, dir.Remove(segment.BoundsFile)) // as after retention
	require.NoError(l.T, dir.Sync())
	_, err := fmt.Sscanf(names[len(names)-2], "%d.log", &oldest)
	require.NoError(l.T, err)
	require.NoError(l.T, l.Boot(o))
	return oldest
}

func jumps(l *enginetest.Lab) (all []event.FrontierJumped) {
	for _, v := range l.Events {
		if j, ok := v.(event.FrontierJumped); ok {
			all = append(all, j)
		}
	}
	return all
}

// INF-32, INF-33, COM-60: one consume crosses a retention gap in one step and
// delivers the oldest remaining message. The jump is reported once and persisted like an ack.
func TestRetentionGap(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		oldest := withGap(l, engine.Options{})
		d, err := l.Consume("t", 0)
		require.NoError(t, err)
		require.Equal(t, oldest, d.Offset)
		require.True(t, strings.HasPrefix(string(d.Payload), fmt.Sprintf("m%d.", oldest)))
		require.Equal(t, []event.FrontierJumped{{Key: engine.Key{Topic: "t", Partition: 0}, From: -1, Oldest: oldest}}, jumps(l))
		require.Equal(t, oldest-1, committed(l))
		l.Sleep(300 * time.Millisecond) // nobody acked: the jump itself is persisted
		l.Machine.CrashProcess()
		require.NoError(t, l.Boot(engine.Options{SegmentBytes: 4096}))
		again, err := l.Consume("t", 0)
		require.NoError(t, err)
		require.Equal(t, oldest, again.Offset)
		require.Len(t, jumps(l), 1, "the jump was undone")
		l.Sleep(1500 * time.Millisecond)
		l.Machine.PowerLoss()
		require.NoError(t, l.Boot(engine.Options{SegmentBytes: 4096}))
		_, err = l.Consume("t", 0)
		require.NoError(t, err)
		require.Len(t, jumps(l), 1)
	})
}

// INF-34: when several consumes reach a retention gap, one jumps and the others reserve
// again above it. Each gets a message, and none gets ErrLeaseGone.
func TestConsumesMeetAtTheGap(t *testing.T) {
	lost := 0
	for seed := range uint64(20) {
		slow := sim.DefaultLatency()
		slow.Stalls, slow.Waits = 0, 1_000_000
		config := enginetest.Config{Seed: seed, Machine: sim.MachineConfig{Latency: slow}}
		enginetest.RunWith(t, config, func(l *enginetest.Lab) {
			oldest := withGap(l, engine.Options{})
			const consumers = 4
			var waits []func()
			got := make([]int64, consumers)
			for i := range consumers {
				waits = append(waits, l.Start(func(e *engine.Core) {
					d, err := e.Consume(&private.ConsumeRequest{Topic: "t", Wait: 2 * time.Second})
					if err != nil {
						t.Errorf("INF-34: a consume at the gap returned %v", err)
						return
					}
					got[i] = d.Offset
				}))
			}
			for _, wait := range waits {
				wait()
			}
			sort.Slice(got, func(i, j int) bool { return got[i] < got[j] })
			require.Equal(t, []int64{oldest, oldest + 1, oldest + 2, oldest + 3}, got)
			require.Len(t, jumps(l), 1)
			lost += enginetest.Count[event.JumpLost](l)
		})
		require.False(t, t.Failed(), "seed %d", seed)
	}
	require.Positive(t, lost, "two consumes never met at the gap (S-25): the test proves nothing")
}

// INF-08, INF-10: with slow reads, concurrent consumes reserve before they read, so no two get the
// same offset and no read is wasted.
func TestClaimComesBeforeRead(t *testing.T) {
	slow := sim.DefaultLatency()
	slow.Stalls, slow.Waits = 0, 1_000_000
	slow.Read = sim.Range{Min: 20 * time.Millisecond, Max: 60 * time.Millisecond}
	enginetest.RunWith(t, enginetest.Config{Seed: 1, Machine: sim.MachineConfig{Latency: slow}}, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(5 * time.Second))
		for i := range 5 {
			l.Produce("t", fmt.Sprint("m", i))
			l.Sleep(300 * time.Millisecond)
		}
		l.Call(func(e *engine.Core) { // load the lease table, so that the consumes race
			_, err := e.Stats("t")
			require.NoError(t, err)
		})
		got := map[int64]int{}
		empty := 0
		var waits []func()
		for range 8 {
			waits = append(waits, l.Start(func(e *engine.Core) {
				d, err := e.Consume(&private.ConsumeRequest{Topic: "t"})
				if errors.Is(err, engine.ErrEmpty) {
					empty++
					return
				}
				require.NoError(t, err)
				got[d.Offset]++
			}))
		}
		for _, wait := range waits {
			wait()
		}
		require.Equal(t, map[int64]int{0: 1, 1: 1, 2: 1, 3: 1, 4: 1}, got)
		require.Equal(t, 3, empty)
		require.Equal(t, 5, enginetest.Count[event.Leased](l))
		require.Positive(t, withheld(l, inflight.AllReserved), "claims were out while others looked")
	})
}

// INF-22: every way of ending a lease without an ack makes the message available again.
func TestEveryLeaseEndRedelivers(t *testing.T) {
	for name, end := range map[string]func(l *enginetest.Lab, d *engine.Delivery){
		"expiry": func(l *enginetest.Lab, d *engine.Delivery) { l.Sleep(3500 * time.Millisecond) },
		"nack": func(l *enginetest.Lab, d *engine.Delivery) {
			l.Call(func(e *engine.Core) { require.NoError(l.T, e.Nack("t", d.Handle)) })
		},
		"give-back": func(l *enginetest.Lab, d *engine.Delivery) {
			l.Call(func(e *engine.Core) { e.TopicsByName()["t"].Release(d, event.CauseCancel) })
		},
		"crash":      func(l *enginetest.Lab, d *engine.Delivery) { l.Machine.CrashProcess(); l.MustBoot() },
		"power loss": func(l *enginetest.Lab, d *engine.Delivery) { l.Machine.PowerLoss(); l.MustBoot() },
		"stop":       func(l *enginetest.Lab, d *engine.Delivery) { l.Close(); l.MustBoot() },
	} {
		t.Run(name, func(t *testing.T) {
			enginetest.Run(t, func(l *enginetest.Lab) {
				l.MustBoot()
				l.CreateTopic(enginetest.PlainSpec(3 * time.Second))
				l.Produce("t", "a")
				d := l.MustConsume("t")
				_, err := l.Consume("t", 0)
				require.ErrorIs(t, err, engine.ErrEmpty)
				end(l, d)
				again, err := l.Consume("t", 0)
				require.NoError(t, err)
				require.Equal(t, d.Offset, again.Offset)
				require.ErrorIs(t, l.Ack(d), engine.ErrLeaseGone)
				require.NoError(t, l.Ack(again))
			})
		})
	}
}

// INF-41, REC-03, REC-04, REC-05: after a crash the partition is rebuilt from its files
// and log alone. Everything acked before the last tick is settled, and everything else is
// redelivered immediately.
func TestRebuiltFromDiskAndLog(t *testing.T) {
	for seed := range uint64(15) {
		enginetest.RunWith(t, enginetest.Config{Seed: seed}, func(l *enginetest.Lab) {
			w := l.World
			l.MustBoot()
			l.CreateTopic(enginetest.PlainSpec(time.Minute))
			n := 5 + w.Choose(20)
			for i := range n {
				l.Produce("t", fmt.Sprint("m", i))
			}
			open := map[int64]bool{}
			for i := range n {
				open[int64(i)] = true
			}
			for range w.Choose(n + 1) {
				d := l.MustConsume("t")
				if w.Choose(3) > 0 {
					require.NoError(t, l.Ack(d))
					delete(open, d.Offset)
				}
			}
			l.Sleep(300 * time.Millisecond)
			l.Machine.CrashProcess()
			l.MustBoot()
			got := map[int64]bool{}
			for {
				d, err := l.Consume("t", 0)
				if errors.Is(err, engine.ErrEmpty) {
					break
				}
				require.NoError(t, err)
				require.False(t, got[d.Offset])
				got[d.Offset] = true
			}
			require.Equal(t, open, got)
		})
	}
}

// REC-01: starting reads no consumer state; the first consume that touches a partition reads that
// partition's.
func TestConsumerStateIsReadAtFirstTouch(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 3})
		for p := range int32(3) {
			l.Call(func(e *engine.Core) {
				require.NoError(t, e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(p), Payload: []byte("x")}))
			})
		}
		for range 3 {
			require.NoError(t, l.Ack(l.MustConsume("t")))
		}
		l.Close()
		l.Events = nil
		// Any read of consumer state would now fail.
		l.Machine.SetFaults(sim.FaultPlan{ReadEIO: 1_000_000, Only: func(path string) bool { return strings.Contains(path, "consumer.") }})
		l.MustBoot()
		l.Sleep(3 * time.Second)
		require.Zero(t, enginetest.Count[event.LeaseTableOpened](l))
		l.Call(func(e *engine.Core) {
			_, err := e.Consume(&private.ConsumeRequest{Topic: "t", Partition: engine.Pin(1)})
			require.Error(t, err, "a consume reads it")
			require.False(t, errors.Is(err, engine.ErrEmpty))
		})
		l.Machine.SetFaults(sim.FaultPlan{})
		l.Call(func(e *engine.Core) {
			_, err := e.Consume(&private.ConsumeRequest{Topic: "t", Partition: engine.Pin(1)})
			require.ErrorIs(t, err, engine.ErrEmpty)
		})
		require.Equal(t, 1, enginetest.Count[event.LeaseTableOpened](l), "only for the touched partition")
	})
}

// REC-02: only the partition's own files determine what is settled.
func TestConsumerStateComesFromItsOwnFiles(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		for i := range 5 {
			l.Produce("t", fmt.Sprint("m", i))
		}
		for range 2 {
			require.NoError(t, l.Ack(l.MustConsume("t")))
		}
		var identity uint64
		l.Call(func(e *engine.Core) { identity = identityOf(e.TopicsByName()["t"].Partitions()[0]) })
		l.Close()
		require.NoError(t, committer.Reseed(l.PartitionDir(), identity, committer.State{Committed: 2, Ahead: []int64{4}}))
		l.MustBoot()
		require.EqualValues(t, 3, l.MustConsume("t").Offset)
		_, err := l.Consume("t", 0)
		require.ErrorIs(t, err, engine.ErrEmpty)
		require.EqualValues(t, 2, committed(l))
	})
}

// COM-50, Q-59: a slow disk while one partition's lease table is created under openMu
// does not block other partitions.
func TestSlowConsumerStateBlocksNoOthers(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 4})
		for p := range int32(4) {
			l.Call(func(e *engine.Core) {
				require.NoError(t, e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(p), Payload: []byte("x")}))
			})
		}
		for range 4 {
			l.MustConsume("t")
		}
		l.Close()
		slow := sim.DefaultLatency()
		slow.Stalls, slow.Waits = 0, 1_000_000
		slow.Read = sim.Range{Min: 4 * time.Second, Max: 4 * time.Second}
		l.MustBoot()
		l.Machine.SetLatency(slow)
		first := l.Start(func(e *engine.Core) { // its reads of consumer.ahead take seconds
			_, err := e.Consume(&private.ConsumeRequest{Topic: "t", Partition: engine.Pin(0)})
			require.NoError(t, err)
		})
		l.Sleep(500 * time.Millisecond)
		fast := sim.DefaultLatency()
		fast.Stalls = 0
		l.Machine.SetLatency(fast)
		start := l.World.Now()
		for p := int32(1); p < 4; p++ {
			l.Call(func(e *engine.Core) {
				_, err := e.Consume(&private.ConsumeRequest{Topic: "t", Partition: engine.Pin(p)})
				require.NoError(t, err)
			})
		}
		require.Less(t, l.World.Now().Sub(start), time.Second)
		first()
		require.Greater(t, l.World.Now().Sub(start), time.Second, "the first call was not delayed, so the test is vacuous")
	})
}

// COM-02, COM-10, COM-11: with D = 100 ms there is a single cadence, as in earlier releases, and an
// ack is on disk about one tick later.
func TestSingleCadence(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		require.NoError(t, l.Boot(engine.Options{CommitInterval: 100 * time.Millisecond}))
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Produce("t", "a", "b", "c")
		require.NoError(t, l.Ack(l.MustConsume("t")))
		l.Sleep(300 * time.Millisecond)
		require.NoError(t, l.Ack(l.MustConsume("t")))
		// Two ticks and a sync. The default interval would take a second.
		l.Sleep(250 * time.Millisecond)
		l.Machine.PowerLoss()
		require.NoError(t, l.Boot(engine.Options{CommitInterval: 100 * time.Millisecond}))
		require.EqualValues(t, 2, l.MustConsume("t").Offset)
	})
	lost := 0
	// Control: with the default interval the ack is sometimes lost.
	for seed := range uint64(12) {
		enginetest.RunWith(t, enginetest.Config{Seed: seed}, func(l *enginetest.Lab) {
			l.MustBoot()
			l.CreateTopic(enginetest.PlainSpec(0))
			l.Produce("t", "a", "b", "c")
			require.NoError(t, l.Ack(l.MustConsume("t")))
			l.Sleep(1300*time.Millisecond + time.Duration(seed)*100*time.Millisecond)
			require.NoError(t, l.Ack(l.MustConsume("t")))
			l.Sleep(250 * time.Millisecond)
			l.Machine.PowerLoss()
			l.MustBoot()
			if l.MustConsume("t").Offset == 1 {
				lost++
			}
		})
	}
	require.Positive(t, lost)
}
