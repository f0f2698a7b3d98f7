package engine

import (
	"errors"
	"fmt"
	"sort"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/committer"
	"narad/engine/event"
	"narad/engine/private"
	"narad/env"
	"narad/inflight"
	"narad/segment"
	"narad/sim"
)

// Tests of quiet partitions, retention gaps and consumer state recovery, in virtual time.

// quiet leaves one unsettled lease at the frontier and n-1 messages acked above it. It returns the
// lease and when it was taken.
func (l *lab) quiet(visibility time.Duration, n int) (hole *Delivery, taken env.Instant) {
	l.topic(one(visibility))
	for i := range n {
		l.produce("t", fmt.Sprint("m", i))
	}
	taken = l.w.Now()
	hole = l.mustConsume("t")
	for range n - 1 {
		require.NoError(l.t, l.ack(l.mustConsume("t")))
	}
	return hole, taken
}

func (l *lab) committed() (frontier int64) {
	l.call(func(e *core) {
		s, err := e.Stats("t")
		require.NoError(l.t, err)
		frontier = s[0].Committed
	})
	return frontier
}

// withheld counts the reservations that had the given outcome.
func (l *lab) withheld(o inflight.Outcome) (n int) {
	for _, v := range l.events {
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
		inWorld(t, func(l *lab) {
			l.mustBoot()
			const n = 20
			hole, taken := l.quiet(visibility, n)
			require.EqualValues(t, -1, l.committed())
			for l.w.Now().Sub(taken) < visibility-100*time.Millisecond {
				_, err := l.consume("t", 0)
				require.ErrorIs(t, err, ErrEmpty)
				l.sleep(50 * time.Millisecond)
			}
			require.Positive(t, l.withheld(inflight.AllReserved))
			again, err := l.consume("t", 20*time.Second)
			require.NoError(t, err)
			require.Equal(t, hole.Offset, again.Offset)
			ended := l.w.Now().Sub(taken)
			require.GreaterOrEqual(t, ended, visibility-10*time.Millisecond)
			require.Less(t, ended, visibility+1100*time.Millisecond)
			require.NoError(t, l.ack(again))
			require.EqualValues(t, n-1, l.committed(), "the whole run at once")
			_, err = l.consume("t", 0)
			require.ErrorIs(t, err, ErrEmpty)
		})
	}
}

// REC-14, FAIL-04: the quiet window is counted from the last extend.
func TestExtendProlongsTheQuietWindow(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		hole, _ := l.quiet(3*time.Second, 4)
		l.sleep(2 * time.Second)
		extended := l.w.Now()
		l.call(func(e *core) { require.NoError(t, e.Extend("t", hole.Handle)) })
		again, err := l.consume("t", 20*time.Second)
		require.NoError(t, err)
		require.Equal(t, hole.Offset, again.Offset)
		require.GreaterOrEqual(t, l.w.Now().Sub(extended), 3*time.Second-10*time.Millisecond)
		require.Less(t, l.w.Now().Sub(extended), 4100*time.Millisecond)
	})
}

// REC-04, REC-13, REC-16: a crash ends the quiet window: the lease is forgotten, but the acks above
// it are not.
func TestCrashEndsTheQuietWindow(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		hole, _ := l.quiet(20*time.Second, 10)
		l.sleep(300 * time.Millisecond)
		l.m.CrashProcess()
		l.mustBoot()
		again, err := l.consume("t", 0)
		require.NoError(t, err)
		require.Equal(t, hole.Offset, again.Offset)
		require.NoError(t, l.ack(again))
		require.EqualValues(t, 9, l.committed())
	})
}

// REC-16, REC-18: messages whose consumers die repeatedly are all eventually delivered and acked,
// with no intervention.
func TestQuietWindowsLoseNothing(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(2 * time.Second))
		const n = 60
		for i := range n {
			l.produce("t", fmt.Sprint("m", i))
		}
		acked := map[string]bool{}
		for i := 0; len(acked) < n; i++ {
			require.Less(t, i, 20*n, "it does not drain: %d of %d", len(acked), n)
			d, err := l.consume("t", 5*time.Second)
			if errors.Is(err, ErrEmpty) {
				continue
			}
			require.NoError(t, err)
			require.False(t, acked[string(d.Payload)], "INV-07")
			if l.w.Choose(3) == 0 {
				continue // its consumer died
			}
			require.NoError(t, l.ack(d))
			acked[string(d.Payload)] = true
		}
		require.EqualValues(t, n-1, l.committed())
		require.Positive(t, l.withheld(inflight.AllReserved))
	})
}

// withGap creates a topic from which retention has removed all but the newest segments before any
// were consumed. It returns the oldest remaining offset.
func (l *lab) withGap(o Options) (oldest int64) {
	o.SegmentBytes = 4096
	require.NoError(l.t, l.boot(o))
	l.topic(one(5 * time.Second))
	for i := range 40 {
		l.produce("t", fmt.Sprint("m", i)+strings.Repeat(".", 400))
		l.sleep(50 * time.Millisecond) // one commit each
	}
	l.close()
	dir := l.partitionDir()
	names := l.logs(dir)
	require.Greater(l.t, len(names), 3)
	for _, name := range names[:len(names)-2] {
		require.NoError(l.t, dir.Remove(name))
	}
	require.NoError(l.t, dir.Remove(segment.BoundsFile)) // as after retention
	require.NoError(l.t, dir.Sync())
	_, err := fmt.Sscanf(names[len(names)-2], "%d.log", &oldest)
	require.NoError(l.t, err)
	require.NoError(l.t, l.boot(o))
	return oldest
}

func jumps(l *lab) (all []event.FrontierJumped) {
	for _, v := range l.events {
		if j, ok := v.(event.FrontierJumped); ok {
			all = append(all, j)
		}
	}
	return all
}

// INF-32, INF-33, COM-60: one consume crosses a retention gap in one step and
// delivers the oldest remaining message. The jump is reported once and persisted like an ack.
func TestRetentionGap(t *testing.T) {
	inWorld(t, func(l *lab) {
		oldest := l.withGap(Options{})
		d, err := l.consume("t", 0)
		require.NoError(t, err)
		require.Equal(t, oldest, d.Offset)
		require.True(t, strings.HasPrefix(string(d.Payload), fmt.Sprintf("m%d.", oldest)))
		require.Equal(t, []event.FrontierJumped{{Key: Key{Topic: "t", Partition: 0}, From: -1, Oldest: oldest}}, jumps(l))
		require.Equal(t, oldest-1, l.committed())
		l.sleep(300 * time.Millisecond) // nobody acked: the jump itself is persisted
		l.m.CrashProcess()
		require.NoError(t, l.boot(Options{SegmentBytes: 4096}))
		again, err := l.consume("t", 0)
		require.NoError(t, err)
		require.Equal(t, oldest, again.Offset)
		require.Len(t, jumps(l), 1, "the jump was undone")
		l.sleep(1500 * time.Millisecond)
		l.m.PowerLoss()
		require.NoError(t, l.boot(Options{SegmentBytes: 4096}))
		_, err = l.consume("t", 0)
		require.NoError(t, err)
		require.Len(t, jumps(l), 1)
	})
}

// INF-34: when several consumes reach a retention gap, one jumps and the others reserve
// again above it. Each gets a message, and none gets ErrLeaseGone.
func TestConsumesMeetAtTheGap(t *testing.T) {
	lost := 0
	for seed := range uint64(20) {
		w := sim.New(sim.Options{Seed: seed})
		l := &lab{t: t, w: w}
		slow := sim.DefaultLatency()
		slow.Stalls, slow.Waits = 0, 1_000_000
		l.m = w.Machine("n1", sim.MachineConfig{Latency: slow})
		w.Go("script", func() {
			oldest := l.withGap(Options{})
			const consumers = 4
			var waits []func()
			got := make([]int64, consumers)
			for i := range consumers {
				waits = append(waits, l.start(func(e *core) {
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
			w.Stop()
		})
		require.NoError(t, w.Run(time.Hour))
		require.False(t, t.Failed(), "seed %d", seed)
		lost += count[event.JumpLost](l)
	}
	require.Positive(t, lost, "two consumes never met at the gap (S-25): the test proves nothing")
}

// INF-08, INF-10: with slow reads, concurrent consumes reserve before they read, so no two get the
// same offset and no read is wasted.
func TestClaimComesBeforeRead(t *testing.T) {
	slow := sim.DefaultLatency()
	slow.Stalls, slow.Waits = 0, 1_000_000
	slow.Read = sim.Range{Min: 20 * time.Millisecond, Max: 60 * time.Millisecond}
	inWorldWith(t, sim.MachineConfig{Latency: slow}, func(l *lab) {
		l.mustBoot()
		l.topic(one(5 * time.Second))
		for i := range 5 {
			l.produce("t", fmt.Sprint("m", i))
			l.sleep(300 * time.Millisecond)
		}
		l.call(func(e *core) { // load the lease table, so that the consumes race
			_, err := e.Stats("t")
			require.NoError(t, err)
		})
		got := map[int64]int{}
		empty := 0
		var waits []func()
		for range 8 {
			waits = append(waits, l.start(func(e *core) {
				d, err := e.Consume(&private.ConsumeRequest{Topic: "t"})
				if errors.Is(err, ErrEmpty) {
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
		require.Equal(t, 5, count[event.Leased](l))
		require.Positive(t, l.withheld(inflight.AllReserved), "claims were out while others looked")
	})
}

// INF-22: every way of ending a lease without an ack makes the message available again.
func TestEveryLeaseEndRedelivers(t *testing.T) {
	for name, end := range map[string]func(l *lab, d *Delivery){
		"expiry": func(l *lab, d *Delivery) { l.sleep(3500 * time.Millisecond) },
		"nack":   func(l *lab, d *Delivery) { l.call(func(e *core) { require.NoError(l.t, e.Nack("t", d.Handle)) }) },
		"give-back": func(l *lab, d *Delivery) {
			l.call(func(e *core) { e.topics["t"].release(d, event.CauseCancel) })
		},
		"crash":      func(l *lab, d *Delivery) { l.m.CrashProcess(); l.mustBoot() },
		"power loss": func(l *lab, d *Delivery) { l.m.PowerLoss(); l.mustBoot() },
		"stop":       func(l *lab, d *Delivery) { l.close(); l.mustBoot() },
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(l *lab) {
				l.mustBoot()
				l.topic(one(3 * time.Second))
				l.produce("t", "a")
				d := l.mustConsume("t")
				_, err := l.consume("t", 0)
				require.ErrorIs(t, err, ErrEmpty)
				end(l, d)
				again, err := l.consume("t", 0)
				require.NoError(t, err)
				require.Equal(t, d.Offset, again.Offset)
				require.ErrorIs(t, l.ack(d), ErrLeaseGone)
				require.NoError(t, l.ack(again))
			})
		})
	}
}

// INF-41, REC-03, REC-04, REC-05: after a crash the partition is rebuilt from its files
// and log alone. Everything acked before the last tick is settled, and everything else is
// redelivered immediately.
func TestRebuiltFromDiskAndLog(t *testing.T) {
	for seed := range uint64(15) {
		inSeed(t, seed, func(l *lab) {
			w := l.w
			l.mustBoot()
			l.topic(one(time.Minute))
			n := 5 + w.Choose(20)
			for i := range n {
				l.produce("t", fmt.Sprint("m", i))
			}
			open := map[int64]bool{}
			for i := range n {
				open[int64(i)] = true
			}
			for range w.Choose(n + 1) {
				d := l.mustConsume("t")
				if w.Choose(3) > 0 {
					require.NoError(t, l.ack(d))
					delete(open, d.Offset)
				}
			}
			l.sleep(300 * time.Millisecond)
			l.m.CrashProcess()
			l.mustBoot()
			got := map[int64]bool{}
			for {
				d, err := l.consume("t", 0)
				if errors.Is(err, ErrEmpty) {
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
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(TopicSpec{Name: "t", Partitions: 3})
		for p := range int32(3) {
			l.call(func(e *core) {
				require.NoError(t, e.Produce(Message{Topic: "t", Partition: Pin(p), Payload: []byte("x")}))
			})
		}
		for range 3 {
			require.NoError(t, l.ack(l.mustConsume("t")))
		}
		l.close()
		l.events = nil
		// Any read of consumer state would now fail.
		l.m.SetFaults(sim.FaultPlan{ReadEIO: 1_000_000, Only: func(path string) bool { return strings.Contains(path, "consumer.") }})
		l.mustBoot()
		l.sleep(3 * time.Second)
		require.Zero(t, count[event.LeaseTableOpened](l))
		l.call(func(e *core) {
			_, err := e.Consume(&private.ConsumeRequest{Topic: "t", Partition: Pin(1)})
			require.Error(t, err, "a consume reads it")
			require.False(t, errors.Is(err, ErrEmpty))
		})
		l.m.SetFaults(sim.FaultPlan{})
		l.call(func(e *core) {
			_, err := e.Consume(&private.ConsumeRequest{Topic: "t", Partition: Pin(1)})
			require.ErrorIs(t, err, ErrEmpty)
		})
		require.Equal(t, 1, count[event.LeaseTableOpened](l), "only for the touched partition")
	})
}

// REC-02: only the partition's own files determine what is settled.
func TestConsumerStateComesFromItsOwnFiles(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(0))
		for i := range 5 {
			l.produce("t", fmt.Sprint("m", i))
		}
		for range 2 {
			require.NoError(t, l.ack(l.mustConsume("t")))
		}
		var identity uint64
		l.call(func(e *core) { identity = identityOf(e.topics["t"].Partitions()[0]) })
		l.close()
		require.NoError(t, committer.Reseed(l.partitionDir(), identity, committer.State{Committed: 2, Ahead: []int64{4}}))
		l.mustBoot()
		require.EqualValues(t, 3, l.mustConsume("t").Offset)
		_, err := l.consume("t", 0)
		require.ErrorIs(t, err, ErrEmpty)
		require.EqualValues(t, 2, l.committed())
	})
}

// COM-50, Q-59: a slow disk while one partition's lease table is created under openMu
// does not block other partitions.
func TestSlowConsumerStateBlocksNoOthers(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(TopicSpec{Name: "t", Partitions: 4})
		for p := range int32(4) {
			l.call(func(e *core) {
				require.NoError(t, e.Produce(Message{Topic: "t", Partition: Pin(p), Payload: []byte("x")}))
			})
		}
		for range 4 {
			l.mustConsume("t")
		}
		l.close()
		slow := sim.DefaultLatency()
		slow.Stalls, slow.Waits = 0, 1_000_000
		slow.Read = sim.Range{Min: 4 * time.Second, Max: 4 * time.Second}
		l.mustBoot()
		l.m.SetLatency(slow)
		first := l.start(func(e *core) { // its reads of consumer.ahead take seconds
			_, err := e.Consume(&private.ConsumeRequest{Topic: "t", Partition: Pin(0)})
			require.NoError(t, err)
		})
		l.sleep(500 * time.Millisecond)
		fast := sim.DefaultLatency()
		fast.Stalls = 0
		l.m.SetLatency(fast)
		start := l.w.Now()
		for p := int32(1); p < 4; p++ {
			l.call(func(e *core) {
				_, err := e.Consume(&private.ConsumeRequest{Topic: "t", Partition: Pin(p)})
				require.NoError(t, err)
			})
		}
		require.Less(t, l.w.Now().Sub(start), time.Second)
		first()
		require.Greater(t, l.w.Now().Sub(start), time.Second, "the first call was not delayed, so the test is vacuous")
	})
}

// COM-02, COM-10, COM-11: with D = 100 ms there is a single cadence, as in earlier releases, and an
// ack is on disk about one tick later.
func TestSingleCadence(t *testing.T) {
	inWorld(t, func(l *lab) {
		require.NoError(t, l.boot(Options{CommitInterval: 100 * time.Millisecond}))
		l.topic(one(0))
		l.produce("t", "a", "b", "c")
		require.NoError(t, l.ack(l.mustConsume("t")))
		l.sleep(300 * time.Millisecond)
		require.NoError(t, l.ack(l.mustConsume("t")))
		// Two ticks and a sync. The default interval would take a second.
		l.sleep(250 * time.Millisecond)
		l.m.PowerLoss()
		require.NoError(t, l.boot(Options{CommitInterval: 100 * time.Millisecond}))
		require.EqualValues(t, 2, l.mustConsume("t").Offset)
	})
	lost := 0
	// Control: with the default interval the ack is sometimes lost.
	for seed := range uint64(12) {
		inSeed(t, seed, func(l *lab) {
			l.mustBoot()
			l.topic(one(0))
			l.produce("t", "a", "b", "c")
			require.NoError(t, l.ack(l.mustConsume("t")))
			l.sleep(1300*time.Millisecond + time.Duration(seed)*100*time.Millisecond)
			require.NoError(t, l.ack(l.mustConsume("t")))
			l.sleep(250 * time.Millisecond)
			l.m.PowerLoss()
			l.mustBoot()
			if l.mustConsume("t").Offset == 1 {
				lost++
			}
		})
	}
	require.Positive(t, lost)
}
