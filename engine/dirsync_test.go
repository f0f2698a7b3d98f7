package engine

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/committer"
	"narad/engine/event"
	"narad/env"
	"narad/internal/private"
	"narad/internal/testsize"
	"narad/segment"
	"narad/sim"
	"narad/sim/disk"
)

// primeDuringRolls makes several partition logs roll on every commit while the committer primes
// and levels their consumer state, on a disk whose failed directory syncs sometimes lose entries
// permanently. It then cuts the power, and returns how many records were committed.
func primeDuringRolls(seed uint64) (committed int, err error) {
	const partitions = 8
	w := sim.New(sim.Options{Seed: seed, MaxSteps: 2_000_000})
	latency := sim.DefaultLatency()
	latency.Stalls = 0
	plan := sim.FaultPlan{SyncDirLost: 150_000, Only: func(path string) bool { return strings.Contains(path, "topics/t/p") }}
	m := w.Machine("n1", sim.MachineConfig{Personality: disk.Personality(seed % 2), Latency: latency})
	ends := [partitions]int64{}
	listener := func(v Event) {
		if log, ok := v.(event.Log); ok {
			if c, ok := log.Event.(segment.Committed); ok {
				ends[log.Key.Partition] = c.Next
				committed += c.Records
			}
		}
	}
	o := Options{SegmentBytes: 4096, CommitInterval: 20 * time.Millisecond, TickInterval: 10 * time.Millisecond}
	w.Go("driver", func() {
		m.Boot(func(e *env.Env) {
			o := o
			o.Env, o.Listener = e, listener
			engine, err := OpenInternals("data", o)
			if err == nil {
				_, err = engine.CreateTopic(TopicSpec{Name: "t", Partitions: partitions, Visibility: time.Minute})
			}
			if err != nil {
				w.Fail(err)
				return
			}
			m.SetFaults(plan)
			g := e.NewGroup()
			for p := range int32(partitions) {
				g.Go("producer", func() {
					for range 12 {
						engine.Produce(Message{Topic: "t", Partition: Pin(p), Payload: make([]byte, 4200)})
					}
				})
				g.Go("consumer", func() {
					for range 12 {
						d, err := engine.Consume(&private.ConsumeRequest{Topic: "t", Partition: Pin(p), Wait: time.Second})
						if err == nil && d != nil {
							engine.Ack(d.Topic, d.Handle)
						}
					}
				})
			}
			g.Wait()
		}).WaitUntil(w.Now().Add(time.Minute))
		m.PowerLoss()
		m.ClearFaults()
		m.Boot(func(e *env.Env) {
			o := o
			o.Env = e
			engine, err := OpenInternals("data", o)
			if err != nil {
				w.Fail(err)
				return
			}
			t, err := engine.topic("t")
			if err != nil {
				w.Fail(err)
				return
			}
			for _, p := range t.partitions() {
				log, err := p.openLog()
				if err != nil {
					w.Fail(err)
					return
				}
				for offset := range ends[p.index] {
					if _, err := log.Read(offset); err != nil {
						w.Fail(fmt.Errorf("committed record %d of %v is gone: %w", offset, p.key, err))
					}
				}
			}
			engine.Close()
		}).Wait()
		w.Stop()
	})
	err = w.Run(time.Hour)
	return committed, err
}

// LOG-02, INV-04: a failed directory sync by the committer does not lose the entry of a new
// segment.
func TestPrimeDuringSegmentRoll(t *testing.T) {
	total, seeds := 0, testsize.Pick(2, 12, 160)
	for seed := range uint64(seeds) {
		n, err := primeDuringRolls(seed)
		require.NoError(t, err, "seed %d", seed)
		total += n
	}
	require.Greater(t, total, testsize.Pick(0, 0, 10_000))
}

// Q-04, D4: the directory sync after a clamp fails, although the files show the clamp. The next
// open, in this process or another, finds nothing to clamp but still makes it durable, so a record
// committed then is not already settled after a power loss.
func TestClampAfterFailedDirSync(t *testing.T) {
	for run := range 32 {
		// Which directory sync fails: the first is the log's, followed by those for consumer.ahead
		// and consumer.offset.
		nth := 2 + run%2
		inWorldWith(t, sim.MachineConfig{Personality: disk.Adversarial}, func(l *lab) {
			l.mustBoot()
			l.topic(one(0))
			l.produce("t", "a", "b")
			l.sleep(time.Second) // wait until both are in the log, which a clamp treats as settled
			var identity uint64
			l.call(func(e *core) { identity = e.topics["t"].partitions()[0].identity() })
			l.mustConsume("t")
			l.close()
			write := committer.Reseed
			if nth == 2 {
				write = committer.Seed // consumer.offset lags, so it causes no second clamp
			}
			require.NoError(t, write(l.partitionDir(), identity, committer.State{Committed: 2}))
			l.mustBoot()
			l.m.ArmFault(sim.NamesLost, sim.OpSyncDir, "data/topics/t/p00000", nth)
			_, err := l.consume("t", time.Second)
			require.Error(t, err)
			require.Zero(t, l.m.Armed())
			if run == 0 { // REC-07
				l.call(func(e *core) { require.ErrorContains(t, e.Close(), "was clamped") })
			}
			if run == 0 || run >= 16 {
				l.m.CrashProcess()
				l.mustBoot()
			}
			l.produce("t", "new")
			require.Equal(t, "new", string(l.mustConsume("t").Payload))
			l.sleep(time.Second) // until its commit is checkpointed
			require.Zero(t, count[event.OffsetFileRepaired](l))
			for range run {
				l.w.Choose(2) // a different power loss each time
			}
			l.m.PowerLoss()
			l.mustBoot()
			require.Equal(t, "new", string(l.mustConsume("t").Payload))
		})
	}
}

// D4: an alteration fails because syncing the new partitions' directories fails. The next one finds
// them and makes them durable.
func TestAlterAfterFailedDirSync(t *testing.T) {
	for run := range 8 {
		inWorldWith(t, sim.MachineConfig{Personality: disk.Adversarial}, func(l *lab) {
			l.mustBoot()
			l.topic(one(0))
			l.m.ArmFault(sim.NamesLost, sim.OpSyncDir, "data/topics/t", 1)
			three := 3
			l.call(func(e *core) {
				_, err := e.AlterTopic("t", TopicPatch{Partitions: &three})
				require.Error(t, err)
				_, err = e.AlterTopic("t", TopicPatch{Partitions: &three})
				require.NoError(t, err)
				for p := range int32(3) {
					require.NoError(t, e.Produce(Message{Topic: "t", Partition: Pin(p), Payload: []byte("m")}))
				}
			})
			l.sleep(time.Second) // until their commits are checkpointed
			for range run {
				l.w.Choose(2) // a different power loss each time
			}
			l.m.PowerLoss()
			l.mustBoot()
			for range 3 {
				l.mustConsume("t")
			}
		})
	}
}

// The committer and the log change a partition's directory under one lock; see queueState.naming.
func TestCommitterWaitsForTheLogsNames(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(0))
		l.produce("t", "a")
		d := l.mustConsume("t")
		l.call(func(*core) { l.first().logOptions().Naming.Lock() })
		require.NoError(t, l.ack(d))
		l.sleep(2 * time.Second)
		require.NotContains(t, l.partitionFiles(), "consumer.ahead")
	})
}
