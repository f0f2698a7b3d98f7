package engine

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine/event"
	"narad/internal/ledger"
	"narad/internal/private"
	"narad/sim"
)

func (l *lab) setSyncTime(d time.Duration) {
	l.m.SetLatency(sim.Latency{Sync: sim.Range{Min: d, Max: d}})
}

func pinned(messages []Message, partition int32) []Message {
	for i := range messages {
		messages[i].Partition = Pin(partition)
	}
	return messages
}

// RTY-06, RTY-08: a crash undoes one tick, however many journals are being synced and however long
// that takes. Syncs that are late are reported.
func TestSlowSyncsDoNotDelayWrites(t *testing.T) {
	inWorld(t, func(l *lab) {
		const partitions, rounds = 20, 12
		l.mustBoot()
		l.topic(TopicSpec{Name: "t", Partitions: partitions, Tracked: true})
		for p := range int32(partitions) {
			l.send(pinned(delayed(rounds, 0), p)...)
		}
		l.sleep(3 * time.Second)
		require.Zero(t, count[event.LedgersLate](l))
		l.setSyncTime(3 * time.Second)
		for range rounds {
			for range partitions {
				l.apply(l.mustConsume("t"), private.Action{Op: private.OpNackAfter, For: time.Hour})
			}
			l.sleep(250 * time.Millisecond)
		}
		require.Equal(t, 1, count[event.LedgersLate](l))
		l.m.CrashProcess()
		l.setSyncTime(time.Millisecond)
		l.mustBoot()
		l.requireEmpty("t", time.Second)
	})
}

// A partition whose intake, spill, checkpoint and forwarding all hang holds up no other.
func TestStuckLedgerStallsNoOther(t *testing.T) {
	inWorld(t, func(l *lab) {
		require.NoError(t, l.boot(tiny))
		l.topic(TopicSpec{Name: "dead", Partitions: 1, Tracked: true})
		l.topic(TopicSpec{Name: "t", Partitions: 2, MaxDeliveries: 1, DeadLetterTopic: "dead"})
		l.send(pinned(delayed(3, 0), 0)...)
		first := l.mustConsume("t")
		l.sleep(time.Second)
		var stuck *tracker
		l.call(func(e *core) {
			stuck = e.topics["t"].partitions()[0].tracker()
			stuck.refilling.Lock()
			stuck.spilling.Lock()
			stuck.syncing.Lock()
			stuck.p.queue.fence.Lock()
			stuck.p.dropLog(stuck.p.log) // the forwarder has to reopen it
			stuck.spillJob.request()
		})
		l.apply(first, private.Action{Op: private.OpNack})
		l.send(pinned(append(delayed(50, time.Hour), Message{Payload: []byte("last")}), 1)...)
		l.sleep(2 * time.Second)
		l.call(func(e *core) {
			d, err := e.Consume(&private.ConsumeRequest{Topic: "t", Partition: Pin(1)})
			require.NoError(t, err)
			require.NoError(t, e.Nack("t", d.Handle))
		})
		require.Equal(t, "last", string(l.mustConsume("dead").Payload))
	})
}

// A busy partition gets the memory that idle ones do not use, and so writes few runs.
func TestBusyLedgerAmongIdleOnes(t *testing.T) {
	inWorld(t, func(l *lab) {
		const partitions = 100
		require.NoError(t, l.boot(Options{LedgerEntries: partitions * 2 * ledger.MinCapacity}))
		l.topic(TopicSpec{Name: "t", Partitions: partitions, Tracked: true})
		for p := range int32(partitions) {
			l.send(pinned(delayed(1, time.Hour), p)...)
		}
		for range 40 {
			l.send(pinned(delayed(50, time.Hour), 0)...)
			l.sleep(100 * time.Millisecond)
		}
		require.EqualValues(t, 2001, l.stats().Delayed)
		require.Less(t, count[event.LedgerSpilled](l), 20)
	})
}

// RTY-07: delayed messages hide no due ones while their entries cannot be spilled.
func TestFullDiskHidesNoDueMessage(t *testing.T) {
	inWorld(t, func(l *lab) {
		const due, later = ledger.MaxCapacity / 4, 3 * ledger.MaxCapacity
		l.m.Disk().SetCapacity(64 * mib)
		require.NoError(t, l.boot(Options{Coarse: true}))
		l.topic(TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		for range 4 {
			l.send(delayed(due/4, 0)...) // keeps the intake from the others
		}
		for range later / 512 {
			l.send(delayed(512, time.Hour)...)
		}
		l.send(Message{Payload: []byte("last")})
		l.sleep(2 * time.Second)
		free := l.fill()
		for i := range due {
			d := l.mustConsume("t")
			require.Equal(t, fmt.Sprint(i%(due/4)), string(d.Payload))
			require.NoError(t, l.ack(d))
		}
		require.Equal(t, "last", string(l.mustConsume("t").Payload))
		require.Zero(t, count[event.LedgerSpilled](l))
		free()
		l.sleep(3 * time.Second)
		require.Positive(t, count[event.LedgerSpilled](l))
		require.EqualValues(t, later, l.stats().Delayed)
	})
}

// A drained partition gets no rounds of the timer or the reclaimer, and is on time when used again.
func TestDrainedPartitionRests(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(TopicSpec{
			Name: "t", Partitions: 1, Tracked: true, DeleteAcked: true, Visibility: 2 * time.Second,
		})
		for range 2 {
			start := l.w.Now()
			l.send(Message{Topic: "t", Payload: []byte("a"), Delay: time.Second})
			l.sleep(500 * time.Millisecond)
			s := &l.engine.trackers
			p := s.all()[0].p
			require.EqualValues(t, 1, p.view().Delayed, "the commit alone has ended the rest")
			l.consumeAfter(start, time.Second)
			d := l.mustConsume("t")
			require.Equal(t, 2, d.DeliveryCount, "the timer's sleep is no stall")
			require.NoError(t, l.ack(d))

			l.sleep(20 * time.Second)
			v := p.view()
			require.Equal(t, v.HighWatermark, v.Oldest)
			require.True(t, p.emptied.Load())
			require.Empty(t, s.inRounds())
			require.True(t, s.asleep)
		}
	})
}

// A deleted topic's ledger stays attached for a moment after its directory has gone. That failure
// is not reported, but a spill must still back off.
func TestUnreportedSpillFailureBacksOff(t *testing.T) {
	inWorld(t, func(l *lab) {
		require.NoError(t, l.boot(tiny))
		l.topic(TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		attempts := 0
		isRun := func(path string) bool { return strings.Contains(path, "/"+ledger.JournalName+"-") }
		l.m.SetFaults(sim.FaultPlan{WriteEIO: 1_000_000, Only: isRun})
		l.send(delayed(50, time.Hour)...)
		l.sleep(3 * time.Second)
		l.m.SetFaults(sim.FaultPlan{OpenEIO: 1_000_000, Only: func(string) bool {
			attempts++
			return attempts < 1000
		}})
		l.call(func(e *core) {
			p := e.topics["t"].partitions()[0]
			require.True(t, p.tracker().needsSpill())
			p.queue.fence.Lock()
			defer p.queue.fence.Unlock()
			require.NoError(t, p.shut(event.Retired))
			e.env.Sleep(3 * time.Second)
		})
		require.Positive(t, attempts)
		require.Less(t, attempts, 100)
	})
}

func TestChangeOfATopicIsNoLedgerFailure(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		l.stats()
		old := l.partition().tracker()
		l.call(func(*core) {
			for _, err := range []error{ErrTopicChanged, ErrTopicNotFound} {
				old.forwardRetry.note(old, event.OpForward, err)
			}
		})
		require.Zero(t, count[event.LedgerFailed](l))

		l.purge("t")
		l.stats()
		l.call(func(*core) {
			old.onLedger(func(*ledger.Ledger) { t.Error("a detached ledger is used") })
		})
	})
}

// Jobs may still be queued when their ledger is dropped. By then the files are its successor's.
func TestLateJobsOfADroppedLedger(t *testing.T) {
	for _, age := range []time.Duration{0, 3 * time.Second} { // before and after the first write
		inWorld(t, func(l *lab) {
			l.mustBoot()
			l.setSyncTime(time.Microsecond) // the purge comes before the next tick
			l.topic(TopicSpec{Name: "t", Partitions: 1, Tracked: true, Visibility: time.Hour})
			l.requireEmpty("t", time.Second)
			l.send(delayed(2, 0)...)
			l.apply(l.mustConsume("t"), pauseForHour)
			l.sleep(age)
			l.apply(l.mustConsume("t"), pauseForHour)
			old := l.first().tracker()
			l.purge("t")
			l.sleep(time.Second)
			l.m.AimFault(sim.FailEIO, sim.OpAny, contains("/t/p00000"))
			l.call(func(*core) {
				old.append()
				old.sync()
				old.checkpoint()
				old.spill()
			})
			require.Equal(t, 1, l.m.Armed(), "a job has made a file call")
		})
	}
}

// The monotonic clock has an arbitrary origin. In a synctest bubble it is negative.
func TestLedgerWorksOnANegativeClock(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		e := openReal(t, dir)
		defer e.Close()
		require.Negative(t, e.Now())
		for _, spec := range []TopicSpec{
			{Name: "dead", Partitions: 1, Tracked: true},
			{Name: "t", Partitions: 1, MaxDeliveries: 1, DeadLetterTopic: "dead"},
		} {
			_, err := e.CreateTopic(spec)
			require.NoError(t, err)
		}
		require.NoError(t, e.Produce(Message{Topic: "t", Payload: []byte("a")}))
		for _, topic := range []string{"t", "dead"} {
			d, err := e.Consume(&private.ConsumeRequest{Topic: topic, Wait: 5 * time.Second})
			require.NoError(t, err, topic)
			require.NoError(t, e.Nack(topic, d.Handle))
		}
	})
}
