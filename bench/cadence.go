package bench

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"time"

	"narad/bench/internal/tap"
	"narad/bench/report"
	"narad/env"
	"narad/env/vfs"
)

// Options configure the benchmarks of this package.
type Options struct {
	// Dir is a directory on the disk to measure. The benchmarks remove everything that they create
	// in it.
	Dir string
	// Quick runs a smoke test, whose results are meaningless.
	Quick bool
	// Progress reports the current step.
	Progress func(format string, args ...any)
	// Child returns a process that runs [Traffic] in dir. Cadence kills it.
	Child func(dir string, interval time.Duration) *exec.Cmd

	injectFaults func(vfs.FS) vfs.FS // for tests: injects faults above the recorder
}

// pick returns the value for a quick run or for a full one.
func pick[T any](o Options, quick, full T) T {
	if o.Quick {
		return quick
	}
	return full
}

// Cell is one combination of parameters with its results.
type Cell struct {
	Design  Design `json:"design"`
	Dirty   int    `json:"dirty"`   // number of partitions with continuous acks
	Payload int    `json:"payload"` // message size in bytes
	Writers int    `json:"writers"` // number of concurrent producers

	Tick     report.Latency `json:"tick"`     // duration of a tick
	Writeout report.Latency `json:"writeout"` // time to sync one partition
	// LatePage is the time from an ack until it reaches the page cache, during which a process
	// crash undoes it.
	LatePage report.Latency `json:"late_page"`
	// LateDisk is the time from an ack until it is synced, during which a power loss undoes it.
	LateDisk report.Latency `json:"late_disk"`
	Produce  report.Latency `json:"produce"`
	Commits  float64        `json:"commits_per_second"`  // produce rate with concurrent acks
	Idle     float64        `json:"commits_beside_idle"` // produce rate without acks, before and after
	Syncs    float64        `json:"syncs_per_second"`
	OwnSyncs float64        `json:"committer_syncs_per_second"` // syncs of consumer state
	First    time.Duration  `json:"first_tick_ns"`              // longest tick while priming (PERF-05)
	// Close is the time to shut down with pending acks in every partition (PERF-08).
	Close    time.Duration `json:"close_ns"`
	Bytes    float64       `json:"bytes_per_second"`
	OwnBytes float64       `json:"committer_bytes_per_second"` // consumer state bytes
}

// OfIdle returns the produce rate with concurrent acks, relative to the rate without.
func (c Cell) OfIdle() float64 { return c.Commits / c.Idle }

// ackEvery is the interval between acks on one partition.
const ackEvery = 50 * time.Millisecond

// measure runs the benchmark for one combination of parameters.
func (o Options) measure(c Cell) (Cell, error) {
	o.Progress("%s, tick %v, commit %v: %d partitions, %d B, %d writers",
		c.Design.Name, c.Design.T, c.Design.D, c.Dirty, c.Payload, c.Writers)
	path, err := os.MkdirTemp(o.Dir, "cadence-")
	if err != nil {
		return c, err
	}
	defer os.RemoveAll(path)
	files := tap.New(vfs.OS{})
	e := env.OS().WithFS(files)
	root, err := e.FS().OpenRoot(path, false)
	if err != nil {
		return c, err
	}
	defer root.Close()
	if err := makePartitions(root, c.Dirty); err != nil {
		return c, err
	}

	m := newMeter(c.Dirty)
	design, err := c.Design.start(e, root, m)
	if err != nil {
		return c, err
	}
	prod, err := startProducers(e, root, c.Payload, c.Writers)
	if err != nil {
		return c, errors.Join(err, design.Close())
	}
	err = o.runPhases(&c, m, design, prod, files)
	err = errors.Join(err, prod.close())

	// Time a shutdown with pending acks in every partition.
	for i := range m.parts {
		m.ack(i)
		design.Dirty(i)
	}
	start := time.Now()
	err = errors.Join(err, design.Close())
	c.Close = time.Since(start)
	return c, err
}

// runPhases measures produces alone, with concurrent acks, and alone again, and stores the results
// in c.
func (o Options) runPhases(
	c *Cell, m *meter, design persister, prod *producers, files *tap.FS,
) error {
	alone := pick(o, 100*time.Millisecond, 400*time.Millisecond)
	// The phase with acks outlasts a commit interval, so that every partition is synced in it.
	beside := max(pick(o, 300*time.Millisecond, 2*time.Second), c.Design.D+c.Design.D/4)

	stop := ackAll(m, design)
	err := primed(m, c.Dirty) // the first write of each partition takes longer than later ones
	stop()
	if err != nil {
		return err
	}
	c.First = m.longestTick()

	time.Sleep(c.Design.T) // wait until the last acks are in the page cache
	idle, err := prod.run(alone)
	if err != nil {
		return err
	}

	m.reset()
	before := files.Counts()
	stop = ackAll(m, design)
	busy, err := prod.run(beside)
	done := files.Counts().Since(before)
	err = errors.Join(err, ticked(m)) // on a slow disk, one tick can outlast the produce phase
	stop()
	if err != nil {
		return err
	}
	c.fromMeter(m)

	again, err := prod.run(alone)
	if err != nil {
		return err
	}
	idle.add(again)

	c.Produce = busy.distribution()
	c.Commits = busy.rate()
	c.Idle = idle.rate()
	total, own := done.Total(), done[tap.Ahead]
	c.Syncs = float64(total.Syncs) / busy.seconds
	c.Bytes = float64(total.Bytes) / busy.seconds
	c.OwnSyncs = float64(own.Syncs) / busy.seconds
	c.OwnBytes = float64(own.Bytes) / busy.seconds
	return nil
}

func (c *Cell) fromMeter(m *meter) {
	m.mu.Lock()
	defer m.mu.Unlock()
	c.Tick = report.Distribution(m.ticks)
	c.Writeout = report.Distribution(m.outs)
	c.LatePage = report.Distribution(m.latePage)
	c.LateDisk = report.Distribution(m.lateDisk)
}

// ackAll acks one message per partition every ackEvery, until stop is called.
func ackAll(m *meter, p persister) (stop func()) {
	quit, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		for {
			start := time.Now()
			for i := range m.parts {
				m.ack(i)
				p.Dirty(i)
			}
			select {
			case <-quit:
				return
			case <-time.After(ackEvery - time.Since(start)):
			}
		}
	}()
	return func() { close(quit); <-done }
}

// primeLimit bounds the wait for the initial writes, or for a tick.
const primeLimit = time.Minute

// primed waits for the initial state write of n partitions.
func primed(m *meter, n int) error {
	for start := time.Now(); m.windowCount() < n; time.Sleep(time.Millisecond) {
		if time.Since(start) > primeLimit {
			return fmt.Errorf("the state of only %d of %d partitions was written within %v",
				m.windowCount(), n, primeLimit)
		}
	}
	return ticked(m)
}

// ticked waits until a tick has completed since the meter was last reset.
func ticked(m *meter) error {
	for start := time.Now(); m.longestTick() == 0; time.Sleep(time.Millisecond) {
		if time.Since(start) > primeLimit {
			return fmt.Errorf("no tick ended within %v", primeLimit)
		}
	}
	return nil
}

// Cadence measures the cost of persisting consumer state at different intervals, and counts the
// acks that a crash undoes.
func Cadence(o Options) ([]report.Section, error) {
	var sections []report.Section
	for _, part := range []func() (report.Section, error){
		o.compareDesigns, o.sweepInterval, o.sweepTick, o.sweepPayload, o.sweepWriters, o.returnedAcks,
	} {
		s, err := part()
		if err != nil {
			return sections, err
		}
		sections = append(sections, s)
	}
	return sections, nil
}

func (o Options) dirtyCounts() []int { return pick(o, []int{12, 64}, []int{12, 64, 256, 1024}) }

// baseline returns the default parameters. Each measurement varies one of them.
func baseline(d Design) Cell { return Cell{Design: d, Dirty: 64, Payload: 1024, Writers: 1} }

// compareDesigns compares the designs for several numbers of partitions (PERF-06, PERF-07,
// PERF-09).
func (o Options) compareDesigns() (report.Section, error) {
	const x = "partitions with acks"
	s := cellSection("Designs, by the number of partitions with acks", "partitions")
	var cells []Cell
	produce := report.Plot{Title: "Produce rate with acks, relative to without", X: x, Y: "ratio", LogX: true}
	tick := report.Plot{Title: "Longest tick", X: x, Y: "ms", LogX: true, LogY: true}
	tail := report.Plot{Title: "99th percentile of a produce", X: x, Y: "ms", LogX: true}
	syncs := report.Plot{Title: "Consumer state syncs", X: x, Y: "per second", LogX: true, LogY: true}
	for _, n := range o.dirtyCounts() {
		for _, d := range []Design{twoCadences, eachTick, parallelTick} {
			c := baseline(d)
			c.Dirty = n
			c, err := o.measure(c)
			if err != nil {
				return s, err
			}
			cells = append(cells, c)
			addCell(&s.Table, c, n)
			produce.Add(d.Name, float64(n), c.OfIdle())
			tick.Add(d.Name, float64(n), report.Milliseconds(c.Tick.Max))
			tail.Add(d.Name, float64(n), report.Milliseconds(c.Produce.P99))
			syncs.Add(d.Name, float64(n), c.OwnSyncs)
		}
	}
	s.Data = cells
	s.Plots = []report.Plot{produce, tick, tail, syncs}
	s.Notes = []string{
		"“two cadences” is the committer itself. The others are models that sync on every tick, one " +
			"file at a time or eight.",
		"fsyncs/s counts those of consumer state. p99 is that of a produce. “to cache” and “to disk” are the " +
			"p99 of the time until an ack survives a process crash and a power loss. --json has more figures.",
		"Config keys begin with storage." + keyPrefix + ".",
	}
	return s, nil
}

// latePlot plots how long acks take to be persisted, against the parameter x that at returns.
func latePlot(x string, cells []Cell, at func(Cell) float64) report.Plot {
	p := report.Plot{
		Title: "Time from an ack until it is persisted, 99th percentile",
		X:     x, Y: "ms", LogX: true, LogY: true,
	}
	for _, c := range cells {
		p.Add("page cache (process crash)", at(c), report.Milliseconds(c.LatePage.P99))
		p.Add("disk (power loss)", at(c), report.Milliseconds(c.LateDisk.P99))
	}
	return p
}

// sweepInterval varies D, the commit interval of the real committer.
func (o Options) sweepInterval() (report.Section, error) {
	s := cellSection("Commit interval", commitKey)
	var designs []Design
	for _, ms := range pick(o, []int{100}, []int{10, 100, 300, 1000, 5000}) {
		d := time.Duration(ms) * time.Millisecond
		designs = append(designs, Design{Name: "committer", T: tickOf(d), D: d, Parallel: 1, Real: true})
	}
	cells, err := o.sweep(&s, designs, func(c *Cell) any { return c.Design.D.Milliseconds() })
	interval := func(c Cell) float64 { return report.Milliseconds(c.Design.D) }
	s.Plots = []report.Plot{latePlot(commitKey, cells, interval), ofIdle(commitKey, cells, interval)}
	return s, err
}

// sweepTick varies T. It uses the model, because the committer's T is at most 100 ms.
func (o Options) sweepTick() (report.Section, error) {
	s := cellSection("Tick interval, with a commit interval of 1 s", tickKey)
	var designs []Design
	d := pick(o, 200*time.Millisecond, time.Second)
	for _, ms := range pick(o, []int{100}, []int{10, 50, 100, 250, 1000}) {
		t := time.Duration(ms) * time.Millisecond
		designs = append(designs, Design{Name: "model", T: t, D: d, Parallel: 1})
	}
	cells, err := o.sweep(&s, designs, func(c *Cell) any { return c.Design.T.Milliseconds() })
	tick := func(c Cell) float64 { return report.Milliseconds(c.Design.T) }
	s.Plots = []report.Plot{latePlot(tickKey, cells, tick)}
	return s, err
}

func (o Options) sweepPayload() (report.Section, error) {
	s := cellSection("Size of the produced messages", "bytes")
	sizes := pick(o, []int{1024}, []int{100, 1024, 16 << 10})
	_, err := o.sweepBoth(&s, sizes, func(c *Cell, n int) { c.Payload = n })
	return s, err
}

func (o Options) sweepWriters() (report.Section, error) {
	s := cellSection("Number of concurrent producers", "producers")
	counts := pick(o, []int{16}, []int{1, 16, 64})
	cells, err := o.sweepBoth(&s, counts, func(c *Cell, n int) { c.Writers = n })
	writers := func(c Cell) float64 { return float64(c.Writers) }
	s.Plots = []report.Plot{ofIdle("producers", cells, writers)}
	return s, err
}

// sweepBoth varies one parameter for the committer and for the serial baseline.
func (o Options) sweepBoth(
	s *report.Section, values []int, set func(*Cell, int),
) (all []Cell, err error) {
	for _, v := range values {
		cells, err := o.sweep(s, []Design{twoCadences, eachTick}, func(c *Cell) any {
			set(c, v)
			return v
		})
		if err != nil {
			return all, err
		}
		all = append(all, cells...)
	}
	s.Data = all
	return all, nil
}

// sweep measures a cell for each design and adds it to the table. vary may change the cell, and
// returns the value of the parameter that the table varies.
func (o Options) sweep(
	s *report.Section, designs []Design, vary func(*Cell) any,
) (cells []Cell, err error) {
	for _, d := range designs {
		c := baseline(d)
		value := vary(&c)
		if c, err = o.measure(c); err != nil {
			return cells, err
		}
		cells = append(cells, c)
		addCell(&s.Table, c, value)
	}
	s.Data = cells
	return cells, nil
}

// ofIdle plots [Cell.OfIdle] against the parameter x that at returns.
func ofIdle(x string, cells []Cell, at func(Cell) float64) report.Plot {
	p := report.Plot{
		Title: "Produce rate with acks, relative to without", X: x, Y: "ratio", LogX: true,
	}
	for _, c := range cells {
		p.Add(c.Design.Name, at(c), c.OfIdle())
	}
	return p
}

func cellSection(title, varied string) report.Section {
	return report.Section{Title: title, Table: report.Table{Columns: []string{
		"design", varied, "produces/s", "÷ no acks", "p99", "fsyncs/s", "to cache", "to disk",
	}}}
}

func addCell(t *report.Table, c Cell, varied any) {
	t.Add(c.Design.Name, varied, c.Commits, c.OfIdle(), c.Produce.P99, c.OwnSyncs,
		c.LatePage.P99, c.LateDisk.P99)
}
