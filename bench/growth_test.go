package bench

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"narad/bench/load"
	"narad/bench/report"
	"narad/cluster/node"
	"narad/committer"
	"narad/engine"
	"narad/engine/private"
	"narad/env"
	"narad/env/vfs"
	"narad/internal/openfiles"
	"narad/sim/disk"
)

// BenchmarkGrowth compares the CPU time per message at size 10,000 with that at size 10. The sizes
// take turns, one round per iteration, so that machine noise affects both. Run it with -benchtime
// 11x: the rounds then span four periods of the consumer.offset writes.
func BenchmarkGrowth(b *testing.B) {
	const rest = 2500 * time.Millisecond // how long the committer stays busy after a message
	// A partition's consumer.offset is first written one period after its first message.
	const settle = committer.OffsetFileEvery + rest
	brief := pace{rest: rest, round: time.Second}
	idle := pace{rest: settle, round: time.Second}
	steady := pace{warm: settle, rest: rest, round: 4 * time.Second, bursts: true}
	for _, c := range []struct {
		name  string
		pace  pace
		build func(b *testing.B, n int) subject
	}{
		{"topics", brief, manyTopics},
		{"parked-elsewhere", brief, func(b *testing.B, n int) subject { return manyParked(b, n, "other") }},
		{"parked", brief, func(b *testing.B, n int) subject { return manyParked(b, n, "t") }},
		{"idle-partitions", idle, func(b *testing.B, n int) subject {
			return roundRobin(b, memoryEngine(b), n, 10)
		}},
		{"partitions", steady, func(b *testing.B, n int) subject {
			return roundRobin(b, memoryEngine(b), n, n)
		}},
		{"disk", steady, func(b *testing.B, n int) subject {
			requireFiles(b, n)
			return roundRobin(b, openEngine(b, b.TempDir(), engine.Options{WALPreallocate: true}), n, n)
		}},
		{"http", steady, roundRobinHTTP},
	} {
		b.Run(c.name, func(b *testing.B) { c.pace.compare(b, c.build(b, 10), c.build(b, scaled(10_000))) })
	}
}

// subject is an engine or a server at one size.
type subject struct {
	send func() error // produces, consumes and acks one message
	cpu  func() time.Duration
}

// pace is the schedule of a comparison.
type pace struct {
	warm, rest time.Duration // warm-up of the larger subject, and the pause after it
	round      time.Duration
	bursts     bool // some work is periodic; a median would miss it, so rounds are averaged
}

// compare compares each round of large with the mean of the rounds of ten around it.
func (p pace) compare(b *testing.B, ten, large subject) {
	large.cost(b, p.warm)
	time.Sleep(scaled(p.rest))
	runtime.GC()
	rounds := medians{}
	var sum, sumTen float64
	before := ten.cost(b, p.round)
	for b.Loop() {
		cost, after := large.cost(b, p.round), ten.cost(b, p.round)
		baseline := (before + after) / 2
		rounds.add("cpu-µs/msg", cost)
		rounds.add("x-ten", cost/baseline)
		sum, sumTen, before = sum+cost, sumTen+baseline, after
	}
	rounds.report(b)
	if p.bursts {
		b.ReportMetric(sum/float64(b.N), "cpu-µs/msg")
		b.ReportMetric(sum/sumTen, "x-ten")
	}
}

// cost sends messages for d and returns the CPU time per message in µs. This includes the sync of
// consumer state, which follows up to one second and one tick later.
func (s subject) cost(b *testing.B, d time.Duration) float64 {
	begin, cpu, n := time.Now(), s.cpu(), 0
	for ; n == 0 || time.Since(begin) < scaled(d); n++ {
		if err := s.send(); err != nil {
			b.Fatal(err)
		}
	}
	time.Sleep(scaled(1200 * time.Millisecond))
	return float64((s.cpu() - cpu).Microseconds()) / float64(n)
}

// memoryEngine returns an engine on a simulated disk without latency, so that only the engine's own
// work is measured. Its file budget covers all partitions.
func memoryEngine(b *testing.B) *engine.Internals {
	world := env.OS().WithFS(disk.FS(disk.New(disk.Ordered)))
	return openEngine(b, "data", engine.Options{Env: world, MaxConsumerFiles: 20_000})
}

// through produces a message to a partition, then consumes and acks one.
func through(e *engine.Internals, topic string, partition int32) error {
	m := engine.Message{Topic: topic, Partition: engine.Pin(partition), Payload: payload}
	if err := e.Produce(m); err != nil {
		return err
	}
	return takeOne(e, topic, partition)
}

// takeOne consumes and acks a message.
func takeOne(e *engine.Internals, topic string, partition int32) error {
	d, err := e.Consume(&private.ConsumeRequest{Topic: topic, Partition: engine.Pin(partition), Wait: 20 * time.Second})
	if err != nil {
		return err
	}
	return e.Ack(topic, d.Handle)
}

// manyTopics has n topics and uses one of them.
func manyTopics(b *testing.B, n int) subject {
	e := memoryEngine(b)
	for i := range n {
		createTopic(b, e, fmt.Sprint("t", i), 1)
	}
	return subject{func() error { return through(e, "t0", 0) }, load.OwnCPU}
}

// manyParked uses topic "t" while n consumers are parked on the given topic.
func manyParked(b *testing.B, n int, topic string) subject {
	e := memoryEngine(b)
	createTopic(b, e, "t", 3)
	createTopic(b, e, "other", 3)
	acked := park(b, e, topic, n)
	if topic != "t" {
		return subject{func() error { return through(e, "t", engine.AnyPartition) }, load.OwnCPU}
	}
	return subject{func() error {
		if err := e.Produce(engine.Message{Topic: "t", Payload: payload}); err != nil {
			return err
		}
		return <-acked
	}, load.OwnCPU}
}

// park starts n consumers that long-poll and ack until the benchmark ends. The returned channel
// receives the result of each ack.
func park(b *testing.B, e *engine.Internals, topic string, n int) <-chan error {
	acked := make(chan error, 1)
	for range n {
		r, done := &private.ConsumeRequest{Topic: topic, Wait: engine.MaxWait}, make(chan struct{})
		b.Cleanup(func() { r.Cancel(); <-done })
		go func() {
			defer close(done)
			for {
				if d, err := e.Consume(r); err == nil {
					acked <- e.Ack(topic, d.Handle)
				} else if !errors.Is(err, engine.ErrEmpty) {
					return
				}
			}
		}()
	}
	time.Sleep(time.Duration(n) * 20 * time.Microsecond) // let them park
	return acked
}

// openPartitions opens n partitions, 100 per topic, by sending a message through each. It returns a
// function that sends through the first used of them in turn.
func openPartitions(
	b *testing.B, n, used int, create func(topic string, partitions int), send func(string, int) error,
) func() error {
	const perTopic = 100
	var topics []string
	for i := range n {
		if i%perTopic == 0 {
			topics = append(topics, fmt.Sprint("t", i/perTopic))
			create(topics[i/perTopic], perTopic)
		}
		require.NoError(b, send(topics[i/perTopic], i%perTopic))
	}
	i := 0
	return func() error {
		i = (i + 1) % used
		return send(topics[i/perTopic], i%perTopic)
	}
}

func roundRobin(b *testing.B, e *engine.Internals, n, used int) subject {
	create := func(topic string, partitions int) { createTopic(b, e, topic, partitions) }
	send := func(topic string, p int) error { return through(e, topic, int32(p)) }
	return subject{openPartitions(b, n, used, create, send), load.OwnCPU}
}

// roundRobinHTTP sends messages of 1 KiB to a server process and counts that process's CPU time.
func roundRobinHTTP(b *testing.B, n int) subject {
	requireFiles(b, n)
	binary, err := load.FindServer(os.Getenv("NARAD_BINARY"), b.TempDir())
	require.NoError(b, err)
	server, err := load.StartNarad(binary, b.TempDir())
	require.NoError(b, err)
	b.Cleanup(func() { assert.NoError(b, server.Stop()) })
	client, err := server.Dial()
	require.NoError(b, err)
	b.Cleanup(func() { client.Close() })
	create := func(topic string, partitions int) { require.NoError(b, server.CreateTopic(topic, partitions)) }
	send := func(topic string, p int) error { return client.Through(topic, p, 1024) }
	cpu := func() time.Duration { spent, _ := server.CPU(); return spent }
	return subject{openPartitions(b, n, n, create, send), cpu}
}

// requireFiles skips the benchmark unless n active partitions can each hold a file descriptor.
func requireFiles(b *testing.B, n int) {
	const reserve = 200
	limit := vfs.OS{}.OpenFileLimit()
	if s := openfiles.Divide(limit); limit > 0 && n > limit-s.Consumers-s.Bounds-s.Dirs-reserve {
		b.Skipf("the limit of %d open files is too low for %d partitions", limit, n)
	}
}

// BenchmarkStateSync measures what COM-03 and COM-05 require for each active partition: one write
// and one sync of its consumer state. It is a lower bound for what BenchmarkGrowth/disk adds.
func BenchmarkStateSync(b *testing.B) {
	const slot, perTick = 4096, 500 // a state file has two slots (COM-12)
	files := make([]vfs.File, scaled(10_000))
	requireFiles(b, len(files))
	dir, err := vfs.OS{}.OpenRoot(b.TempDir(), false)
	require.NoError(b, err)
	defer dir.Close()
	for i := range files {
		files[i], err = dir.Create(fmt.Sprint(i))
		require.NoError(b, err)
		defer files[i].Close()
	}
	writeAll := func(data []byte) {
		for tick := range slices.Chunk(files, perTick) {
			for _, f := range tick {
				_, err := f.WriteAt(data, 0)
				require.NoError(b, err)
			}
			for _, f := range tick {
				require.NoError(b, f.Sync())
			}
		}
	}
	writeAll(make([]byte, 2*slot))
	cpu := load.OwnCPU()
	for b.Loop() {
		writeAll(make([]byte, vfs.SectorSize))
	}
	b.ReportMetric(float64((load.OwnCPU()-cpu).Microseconds())/float64(b.N*len(files)), "cpu-µs/file")
}

// eachBacklog runs a sub-benchmark for each backlog size, with a closed data directory.
func eachBacklog(b *testing.B, run func(b *testing.B, dir string)) {
	for _, n := range []int{scaled(1000), scaled(1_000_000)} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			dir := b.TempDir()
			e, err := engine.Private.Open(dir, engine.Options{})
			require.NoError(b, err)
			createTopic(b, e, "t", 12)
			for batch := range slices.Chunk(messages(n), 1000) {
				require.NoError(b, e.ProduceBatch("t", batch))
			}
			awaitDispatch(b, e)
			require.NoError(b, e.Close())
			run(b, dir)
		})
	}
}

// BenchmarkBacklog measures a produce, consume and ack behind a backlog, on the real disk.
func BenchmarkBacklog(b *testing.B) {
	eachBacklog(b, func(b *testing.B, dir string) {
		e := openEngine(b, dir, engine.Options{})
		for b.Loop() {
			require.NoError(b, through(e, "t", engine.AnyPartition))
		}
	})
}

// BenchmarkStartup measures the time from Open to the first delivery, with a warm page cache.
func BenchmarkStartup(b *testing.B) {
	eachBacklog(b, func(b *testing.B, dir string) {
		start := func() float64 {
			begin := time.Now()
			e, err := engine.Private.Open(dir, engine.Options{})
			require.NoError(b, err)
			_, err = e.Consume(&private.ConsumeRequest{Topic: "t", Wait: 20 * time.Second})
			took := time.Since(begin)
			require.NoError(b, errors.Join(err, e.Close()))
			return report.Milliseconds(took)
		}
		rounds := medians{}
		for b.Loop() {
			rounds.add("clean-ms", start())
			require.NoError(b, os.Remove(filepath.Join(dir, "clean"))) // forces crash recovery
			rounds.add("crash-ms", start())
		}
		rounds.report(b)
	})
}

// BenchmarkAckedAhead measures a produce, consume and ack while n to n+100 messages are acked ahead
// of an unacked one.
func BenchmarkAckedAhead(b *testing.B) {
	for _, n := range []int{1, 128, 1024} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			e := memoryEngine(b)
			rounds := medians{}
			for i := 0; b.Loop(); i++ {
				topic := fmt.Sprint("t", i) // a new one, because every ack adds to the count
				_, err := e.CreateTopic(engine.TopicSpec{Name: topic, MaxInFlight: 8192, MaxAckedAhead: 8192})
				require.NoError(b, err)
				require.NoError(b, e.Produce(engine.Message{Topic: topic, Partition: engine.Pin(0), Payload: payload}))
				_, err = e.Consume(&private.ConsumeRequest{Topic: topic, Wait: 20 * time.Second})
				require.NoError(b, err)
				send := func(count int) (micros float64) {
					begin := time.Now()
					for range count {
						require.NoError(b, through(e, topic, 0))
					}
					return float64(time.Since(begin).Microseconds()) / float64(count)
				}
				send(n)
				rounds.add("µs/msg", send(100))
			}
			rounds.report(b)
		})
	}
}

// BenchmarkIdleMemory measures the heap and stacks held by an unused topic with three partitions, a
// partition after one message, and a parked consumer.
func BenchmarkIdleMemory(b *testing.B) {
	inUse := func() float64 {
		time.Sleep(300 * time.Millisecond) // let the committer allocate its state too
		runtime.GC()
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return float64(m.HeapAlloc + m.StackInuse)
	}
	rounds := medians{}
	each := func(unit string, n int, create func(n int)) {
		before := inUse()
		create(n)
		rounds.add(unit, (inUse()-before)/float64(n))
	}
	for b.Loop() {
		e := openEngine(b, b.TempDir(), engine.Options{})
		each("B/topic", scaled(1000), func(n int) {
			for i := range n {
				createTopic(b, e, fmt.Sprint("idle", i), 3)
			}
		})
		each("B/partition", 100, func(n int) { roundRobin(b, e, n, n) })
		each("B/consumer", scaled(10_000), func(n int) { park(b, e, "t0", n) })
	}
	rounds.report(b)
}

// BenchmarkChildren measures what fan-out costs the parent on a single node. Sixteen producers send
// messages of 100 B for 3 s per iteration, at 5,000 per second or as fast as they can.
func BenchmarkChildren(b *testing.B) {
	for _, pacing := range []string{"paced", "unpaced"} {
		for _, children := range []int{0, 1, 10, 100} {
			b.Run(fmt.Sprint(pacing, "/", children), func(b *testing.B) {
				benchmarkChildren(b, children, pacing == "paced")
			})
		}
	}
}

func benchmarkChildren(b *testing.B, children int, paced bool) {
	const producers, interval = 16, time.Second / 5000
	n, err := node.Open(b.TempDir(), node.Options{})
	require.NoError(b, err)
	defer n.Close()
	parent, err := n.CreateTopic(engine.TopicSpec{Name: "parent"})
	require.NoError(b, err)
	for i := range children {
		_, err = n.Fanout.Create(parent, engine.TopicSpec{Name: fmt.Sprint("child", i)}, 0)
		require.NoError(b, err)
	}
	m := engine.Message{Topic: "parent", Payload: make([]byte, 100)}
	round := func(d time.Duration, rounds medians) {
		var group sync.WaitGroup
		took := make([][]int64, producers)
		begin, cpu := time.Now(), load.OwnCPU()
		for p := range producers {
			group.Go(func() {
				for i := p; i == p || time.Since(begin) < d; i += producers {
					if paced {
						time.Sleep(time.Duration(i)*interval - time.Since(begin))
					}
					sent := time.Now()
					if !assert.NoError(b, n.Produce(m)) {
						return
					}
					took[p] = append(took[p], int64(time.Since(sent)))
				}
			})
		}
		group.Wait()
		end, latency := time.Now(), report.Distribution(took...)
		require.NoError(b, n.Fanout.Flush(parent, time.Minute))
		require.Eventually(b, func() bool {
			for _, c := range n.Fanout.Here() {
				if c.Lag > 0 {
					return false
				}
			}
			return true
		}, 10*time.Minute, 10*time.Millisecond, "the children do not catch up")
		rounds.add("msgs/s", float64(latency.Count)/end.Sub(begin).Seconds())
		rounds.add("p99-ms", report.Milliseconds(latency.P99))
		rounds.add("catch-up-ms", report.Milliseconds(time.Since(end)))
		rounds.add("cpu-µs/msg", float64((load.OwnCPU()-cpu).Microseconds())/float64(latency.Count))
	}
	round(20*time.Millisecond, medians{}) // opens the logs
	rounds := medians{}
	for b.Loop() {
		round(scaled(3*time.Second), rounds)
	}
	rounds.report(b)
}
