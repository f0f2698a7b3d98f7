package bench

import (
	"os"
	"path/filepath"
	"time"

	"narad/bench/report"
	"narad/engine"
	"narad/env/vfs"
	"narad/internal/record"
)

// RawLoopTitle is the title of the section that RawLoop returns.
const RawLoopTitle = "Embedded produce by one writer, compared with a bare write and sync"

// RawLoop compares a single writer's produces to an embedded engine with two bare loops that write
// and sync the same frame. One appends to a growing file; the other overwrites a prewritten file,
// which is faster. All three are measured alternately.
func RawLoop(o Options, size int) (s report.Section, err error) {
	s = report.Section{Title: RawLoopTitle, Table: report.Table{Columns: []string{
		"ingress WAL", "produces/s", "append loop/s", "engine ÷ append", "prewritten loop/s",
		"engine ÷ prewritten", "produce p50", "p99", "append p50", "p99", "prewritten p50", "p99",
	}}}
	s.Notes = []string{"Medians of the turns. Meanwhile the engine also dispatches each message: it " +
		"commits the message to its partition, with further syncs."}
	var data []RawTurns
	for _, prepared := range []bool{false, true} {
		t, err := o.rawTurns(size, prepared)
		if err != nil {
			return s, err
		}
		name := map[bool]string{false: "growing files", true: "files prepared in advance"}[prepared]
		s.Table.Add(name, report.Median(t.Produces), report.Median(t.Appends), t.OfAppends,
			report.Median(t.Bare), t.Ratio, t.Produce.P50, t.Produce.P99, t.Append.P50, t.Append.P99,
			t.Loop.P50, t.Loop.P99)
		data = append(data, t)
	}
	s.Data = data
	return s, nil
}

// RawTurns is the result of RawLoop for one preallocation setting.
type RawTurns struct {
	// Prepared is set if the engine preallocates its WAL segments.
	Prepared  bool           `json:"prepared"`
	Produces  []float64      `json:"produces_per_second"`
	Appends   []float64      `json:"appends_per_second"` // rate of the append loop
	OfAppends report.Ratio   `json:"of_appends"`         // Produces ÷ Appends
	Bare      []float64      `json:"bare_per_second"`    // rate of the prewritten loop
	Ratio     report.Ratio   `json:"ratio"`              // Produces ÷ Bare
	Produce   report.Latency `json:"produce"`
	Append    report.Latency `json:"append"`
	Loop      report.Latency `json:"loop"`
}

func (o Options) rawTurns(size int, prepared bool) (t RawTurns, err error) {
	dir, err := os.MkdirTemp(o.Dir, "raw-")
	if err != nil {
		return t, err
	}
	defer os.RemoveAll(dir)
	e, err := openRaw(dir, prepared)
	if err != nil {
		return t, err
	}
	defer e.Close()
	root, err := vfs.OS{}.OpenRoot(dir, false)
	if err != nil {
		return t, err
	}
	defer root.Close()
	payload := make([]byte, size)
	frame := record.AppendWALFrame(nil, 1, payload)
	bare, err := newBareLoop(root, "bare", frame, pick(o, int64(1<<20), int64(64<<20)))
	if err != nil {
		return t, err
	}
	defer bare.close()
	growing, err := newBareLoop(root, "append", frame, 0)
	if err != nil {
		return t, err
	}
	defer growing.close()
	t.Prepared = prepared
	err = o.takeTurns(&t, e, payload, bare, growing)
	return t, err
}

// openRaw opens an engine in dir with a topic "t".
func openRaw(dir string, prepared bool) (*engine.Engine, error) {
	e, err := engine.Open(filepath.Join(dir, "data"), engine.Options{WALPreallocate: prepared})
	if err != nil {
		return nil, err
	}
	if _, err := e.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 12}); err != nil {
		e.Close()
		return nil, err
	}
	return e, nil
}

// takeTurns measures the two loops and the produces alternately.
func (o Options) takeTurns(
	t *RawTurns, e *engine.Engine, payload []byte, bare, growing *bareLoop,
) error {
	produce := func() error {
		return e.Produce(engine.Message{Topic: "t", Payload: payload})
	}
	var ofAppends, ratios []float64
	var produced, appended, looped slice
	length := pick(o, 100*time.Millisecond, 500*time.Millisecond)
	for range pick(o, 1, 9) {
		a, err := loopFor(length, bare.write)
		if err != nil {
			return err
		}
		c, err := loopFor(length, growing.write)
		if err != nil {
			return err
		}
		b, err := loopFor(length, produce)
		if err != nil {
			return err
		}
		awaitDispatch(e) // keep dispatch from competing with the next bare loop
		t.Bare, t.Appends = append(t.Bare, a.rate()), append(t.Appends, c.rate())
		t.Produces = append(t.Produces, b.rate())
		ratios, ofAppends = append(ratios, b.rate()/a.rate()), append(ofAppends, b.rate()/c.rate())
		produced.add(b)
		appended.add(c)
		looped.add(a)
	}
	t.Ratio, t.OfAppends = report.Ratio(report.Median(ratios)), report.Ratio(report.Median(ofAppends))
	t.Produce, t.Append, t.Loop = produced.distribution(), appended.distribution(), looped.distribution()
	return nil
}

// awaitDispatch waits until all accepted messages are stored in partitions.
func awaitDispatch(e *engine.Engine) {
	for i := e.Internals().Ingress(); i.Next > i.Checkpoint; i = e.Internals().Ingress() {
		time.Sleep(time.Millisecond)
	}
}

// loopFor calls do repeatedly for d.
func loopFor(d time.Duration, do func() error) (s slice, err error) {
	begin := time.Now()
	var took []int64
	for last := begin; last.Sub(begin) < d; {
		if err := do(); err != nil {
			return s, err
		}
		at := time.Now()
		took = append(took, int64(at.Sub(last)))
		last = at
	}
	return slice{count: int64(len(took)), seconds: time.Since(begin).Seconds(), latency: [][]int64{took}}, nil
}
