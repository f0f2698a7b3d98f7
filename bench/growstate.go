package bench

import (
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"runtime"
	"time"

	"narad/bench/report"
	"narad/engine"
)

// backlogSizes returns the backlogs to measure, in messages.
func (o Options) backlogSizes() []int {
	sizes := pick(o, []int{1000, 10_000}, []int{1000, 10_000, 100_000, 1_000_000})
	if o.Big {
		sizes = append(sizes, 10_000_000)
	}
	return sizes
}

// growBacklog measures per-message cost with a backlog of N messages, on the real disk.
func (o Options) growBacklog() (report.Section, error) {
	g := newGrowth("Number of waiting messages", "messages", "the fewest")
	dir, err := os.MkdirTemp(o.Dir, "backlog-")
	if err != nil {
		return g.s, err
	}
	defer os.RemoveAll(dir)
	e, err := engine.Open(filepath.Join(dir, "data"), engine.Options{})
	if err != nil {
		return g.s, err
	}
	defer e.Close()
	if _, err := e.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 12}); err != nil {
		return g.s, err
	}
	filled := 0
	for _, n := range o.backlogSizes() {
		o.Progress("growth: %d waiting messages", n)
		if err := fillTopic(e, "t", n-filled); err != nil {
			return g.s, err
		}
		few := min(pick(o, 25, 500), n/10) // do not exhaust the backlog
		take, err := measureCost(few, func(int) error { return takeOne(e, "t", engine.AnyPartition) })
		if err != nil {
			return g.s, err
		}
		filled = n - (costRounds+1)*few
		g.add("consume and ack", n, take)
		both, err := measureCost(few, func(int) error { return through(e, "t", engine.AnyPartition) })
		if err != nil {
			return g.s, err
		}
		g.add("produce, consume and ack", n, both)
	}
	return g.section("On the real disk, with messages of 256 B in 12 partitions, one after the other. " +
		"Without --big the largest size is a million."), nil
}

// growAhead measures per-message cost with N messages acked ahead of an unacked one.
func (o Options) growAhead() (report.Section, error) {
	g := newGrowth("Number of messages acked above an unacked one", "acked ahead", "the fewest")
	for _, n := range pick(o, []int{1, 64}, []int{1, 16, 128, 512, 1024}) {
		o.Progress("growth: %d acked ahead", n)
		c, err := o.aheadCost(n)
		if err != nil {
			return g.s, err
		}
		g.add("produce, consume and ack", n, c)
	}
	return g.section("On a simulated disk without delays. During the measurement the number of acked " +
		"messages grows by a tenth."), nil
}

func (o Options) aheadCost(n int) (cost, error) {
	best := cost{math.Inf(1), math.Inf(1)}
	for range pick(o, 1, 5) { // use a fresh engine, because the acked-ahead count grows
		e, err := memoryEngine()
		if err != nil {
			return best, err
		}
		spec := engine.TopicSpec{Name: "t", Partitions: 3, MaxInFlight: 8192, MaxAckedAhead: 8192}
		_, err = e.CreateTopic(spec)
		if err == nil {
			err = e.Produce(engine.Message{Topic: "t", Partition: engine.Pin(0), Payload: growthPayload})
		}
		if err == nil {
			// Lease the first message and never ack it.
			_, err = e.Consume(&engine.ConsumeRequest{Topic: "t", Partition: engine.Pin(0), Wait: 20 * time.Second})
		}
		for i := 0; i < n && err == nil; i++ {
			err = through(e, "t", 0)
		}
		var c cost
		if err == nil {
			c, err = measureCost(max(100, n/10), func(int) error { return through(e, "t", 0) })
		}
		if err = errors.Join(err, e.Close()); err != nil {
			return best, err
		}
		best.cpu, best.wall = min(best.cpu, c.cpu), min(best.wall, c.wall)
	}
	return best, nil
}

// Footprint is the memory used by one idle object, such as a topic.
type Footprint struct {
	Object string  `json:"what"`
	N      int     `json:"n"`     // number of objects measured
	Bytes  float64 `json:"bytes"` // per object
}

// memory measures the footprint of idle topics, partitions and consumers, on the real disk.
func (o Options) memory() (report.Section, error) {
	s := report.Section{Title: "Memory for idle objects", Table: report.Table{
		Columns: []string{"", "number", "bytes each"},
	}}
	dir, err := os.MkdirTemp(o.Dir, "memory-")
	if err != nil {
		return s, err
	}
	defer os.RemoveAll(dir)
	e, err := engine.Open(filepath.Join(dir, "data"), engine.Options{})
	if err != nil {
		return s, err
	}
	defer e.Close()
	var all []Footprint
	add := func(object string, n int, before uint64) {
		f := Footprint{object, n, float64(int64(inUse())-int64(before)) / float64(n)}
		all = append(all, f)
		s.Table.Add(f.Object, f.N, f.Bytes)
	}
	n := pick(o, 50, 1000)
	o.Progress("growth: memory")
	before := inUse()
	for i := range n {
		spec := engine.TopicSpec{Name: fmt.Sprintf("idle%06d", i), Partitions: 3}
		if _, err := e.CreateTopic(spec); err != nil {
			return s, err
		}
	}
	add("topic with 3 partitions, never used", n, before)
	parts := pick(o, 10, 100)
	if _, err := e.CreateTopic(engine.TopicSpec{Name: "open", Partitions: parts}); err != nil {
		return s, err
	}
	before = inUse()
	for i := range parts {
		if err := through(e, "open", int32(i)); err != nil {
			return s, err
		}
	}
	time.Sleep(300 * time.Millisecond) // let the committer allocate its state too
	add("partition after a message", parts, before)
	waiting := pick(o, 100, 10_000)
	before = inUse()
	p := parkConsumers(e, "open", waiting)
	time.Sleep(300*time.Millisecond + time.Duration(waiting)*20*time.Microsecond)
	add("waiting consumer, with its goroutine", waiting, before)
	p.stop()
	s.Data = all
	s.Notes = []string{"Heap and stacks in use after a garbage collection. A consumer over HTTP also " +
		"needs the buffers and goroutines of a connection."}
	return s, nil
}

// inUse returns the heap and stack size after a garbage collection.
func inUse() uint64 {
	runtime.GC()
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapAlloc + m.StackInuse
}

// Start records the time from opening an engine to its first delivery.
type Start struct {
	Messages int           `json:"messages"`   // backlog size
	Bytes    int64         `json:"bytes"`      // size of the data directory
	Clean    time.Duration `json:"clean_ns"`   // after a graceful stop
	Unclean  time.Duration `json:"unclean_ns"` // after a crash
}

// startUp measures Start for data directories of several sizes.
func (o Options) startUp() (report.Section, error) {
	const x = "waiting messages"
	s := report.Section{Title: "Time from the start to the first delivery", Table: report.Table{
		Columns: []string{x, "data", "after a graceful stop", "after a crash"},
	}}
	plot := report.Plot{Title: s.Title, X: x, Y: "ms", LogX: true}
	dir, err := os.MkdirTemp(o.Dir, "start-")
	if err != nil {
		return s, err
	}
	defer os.RemoveAll(dir)
	data := filepath.Join(dir, "data")
	filled := 0
	var all []Start
	for _, n := range o.backlogSizes() {
		o.Progress("growth: start with %d messages", n)
		if err := fillDirectory(data, n-filled); err != nil {
			return s, err
		}
		filled = n
		st := Start{Messages: n, Bytes: treeBytes(data)}
		if st.Clean, err = timeStart(data); err != nil {
			return s, err
		}
		// Removing the clean-shutdown marker forces crash recovery.
		if err := os.Remove(filepath.Join(data, "clean")); err != nil {
			return s, err
		}
		if st.Unclean, err = timeStart(data); err != nil {
			return s, err
		}
		all = append(all, st)
		s.Table.Add(st.Messages, report.Bytes(float64(st.Bytes)), st.Clean, st.Unclean)
		plot.Add("after a graceful stop", float64(n), report.Milliseconds(st.Clean))
		plot.Add("after a crash", float64(n), report.Milliseconds(st.Unclean))
	}
	s.Data, s.Plots = all, []report.Plot{plot}
	s.Notes = []string{"The files are in the page cache. For “after a crash” the benchmark removes the " +
		"file that marks a graceful stop."}
	return s, nil
}

// fillDirectory adds n messages to the data directory.
func fillDirectory(data string, n int) error {
	e, err := engine.Open(data, engine.Options{})
	if err != nil {
		return err
	}
	_, err = e.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 12})
	if err == nil || errors.Is(err, engine.ErrTopicExists) {
		err = fillTopic(e, "t", n)
	}
	return errors.Join(err, e.Close())
}

// timeStart returns the time from opening an engine to its first delivery.
func timeStart(data string) (time.Duration, error) {
	begin := time.Now()
	e, err := engine.Open(data, engine.Options{})
	if err != nil {
		return 0, err
	}
	_, err = e.Consume(&engine.ConsumeRequest{Topic: "t", Wait: 20 * time.Second})
	took := time.Since(begin)
	return took, errors.Join(err, e.Close())
}

// treeBytes returns the total size of the files under dir.
func treeBytes(dir string) (n int64) {
	filepath.Walk(dir, func(_ string, info os.FileInfo, err error) error {
		if err == nil && info.Mode().IsRegular() {
			n += info.Size()
		}
		return nil
	})
	return n
}
