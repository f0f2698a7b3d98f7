package bench

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"narad/bench/report"
)

// Growth measures how costs scale with the number of topics, partitions, consumers and messages. A
// failed part keeps its partial results and does not stop the others.
func Growth(o Options) ([]report.Section, error) {
	return o.inParts([]growthPart{
		{"topics", o.growTopics}, {"partitions", o.growPartitions}, {"disk", o.growDisk},
		{"http", o.growHTTP}, {"parked", o.growParked}, {"backlog", o.growBacklog},
		{"ahead", o.growAhead}, {"memory", o.memory}, {"start", o.startUp},
		{"children", o.growChildren},
	})
}

type growthPart struct {
	name string
	run  func() (report.Section, error)
}

func (o Options) inParts(parts []growthPart) (sections []report.Section, failed error) {
	var names []string
	known := o.Only == ""
	for _, part := range parts {
		names = append(names, part.name)
		if o.Only != "" && part.name != o.Only {
			continue
		}
		known = true
		s, err := part.run()
		if err != nil {
			err = fmt.Errorf("growth: %s: %w", part.name, err)
			o.Progress("%v", err)
			failed = errors.Join(failed, err)
		}
		if err == nil || len(s.Table.Rows) > 0 {
			sections = append(sections, s)
		}
	}
	if !known {
		return nil, fmt.Errorf("growth has no part %q; the parts are %s", o.Only, strings.Join(names, ", "))
	}
	return sections, failed
}

// FlatTitles lists the sections whose costs should stay constant. Each section's data is a list of
// [Point].
var FlatTitles = []string{"Number of topics", "Number of open partitions", "Number of waiting consumers"}

// Point is the per-message cost at one size, such as 1000 topics.
type Point struct {
	Series string  `json:"series"`
	N      int     `json:"n"`
	CPU    float64 `json:"cpu_us"` // µs of CPU time for produce, dispatch, consume and ack
	Wall   float64 `json:"micros"` // µs of wall time, one message at a time
	// Of10 is the CPU time relative to size ten, or to the smallest size.
	Of10   report.Ratio   `json:"of_at_ten"`
	Rounds []report.Ratio `json:"rounds,omitempty"` // per-round ratios, ascending
}

// relative formats the ratio, followed by the rounds' interquartile range.
func (p Point) relative() string {
	text := report.Number(float64(p.Of10))
	if n := len(p.Rounds); n > 0 {
		text += fmt.Sprintf(" (%s–%s)",
			report.Number(float64(p.Rounds[n/4])), report.Number(float64(p.Rounds[n-1-n/4])))
	}
	return text
}

// growth collects the points of one section.
type growth struct {
	s     report.Section
	cpu   report.Plot
	all   []Point
	first map[string]float64 // CPU time at the smallest size, by series
}

func newGrowth(title, x, against string) *growth {
	columns := []string{"", x, "CPU µs/message", "relative to " + against, "µs one by one"}
	return &growth{
		s:     report.Section{Title: title, Table: report.Table{Columns: columns}},
		cpu:   report.Plot{Title: title, X: x, Y: "CPU µs a message", LogX: true},
		first: map[string]float64{},
	}
}

// add adds a point. Its ratio is relative to the first point of the series.
func (g *growth) add(series string, n int, c cost) {
	if _, ok := g.first[series]; !ok {
		g.first[series] = c.cpu
	}
	g.put(series, n, c, report.Ratio(c.cpu/g.first[series]))
}

// put adds a point with an explicit ratio and optional per-round ratios.
func (g *growth) put(series string, n int, c cost, ratio report.Ratio, rounds ...report.Ratio) {
	if n == flat {
		g.first[series] = c.cpu
	}
	p := Point{series, n, c.cpu, c.wall, ratio, rounds}
	g.all = append(g.all, p)
	g.s.Table.Add(series, n, p.CPU, p.relative(), p.Wall)
	g.cpu.Add(series, math.Max(float64(n), 0.5), p.CPU)
}

// section returns the finished section.
func (g *growth) section(notes ...string) report.Section {
	g.s.Notes, g.s.Data, g.s.Plots = notes, g.all, []report.Plot{g.cpu}
	return g.s
}

func (o Options) sizes() []int { return pick(o, []int{10, 100}, []int{10, 100, 1000, 10_000}) }

// usedSizes returns the numbers of active partitions to test. Each takes minutes to measure.
func (o Options) usedSizes() []int { return pick(o, []int{20}, []int{1000, 10_000}) }

// series is one line in a cost plot.
type series struct {
	name  string
	build func(n int) (*subject, error) // returns the subject of size n
}

// grow measures each series at all sizes and adds the points to g.
func (o Options) grow(g *growth, p pace, sizes []int, all ...series) error {
	for _, s := range all {
		for i, n := range sizes {
			o.Progress("growth: %d %s, %s", n, g.cpu.X, s.name)
			r, err := o.compareWithTen(n, p, s.build)
			if err != nil {
				return err
			}
			if i == 0 && !slices.Contains(sizes, flat) {
				g.put(s.name, flat, r.ten, 1)
			}
			g.put(s.name, n, r.size, r.ratio, r.ratios...)
		}
	}
	return nil
}

const inTurns = "Measured on a simulated disk without delays, so that only the engine's work counts. " +
	"Each size alternates with size ten. Brackets show the interquartile range of the rounds. "

// growTopics measures per-message cost with N topics.
func (o Options) growTopics() (report.Section, error) {
	g := newGrowth(FlatTitles[0], "topics", "ten")
	err := o.grow(g, o.brief(), o.sizes(), series{"one of them in use", manyTopics})
	return g.section(inTurns), err
}

// growPartitions measures per-message cost with N open partitions.
func (o Options) growPartitions() (report.Section, error) {
	g := newGrowth(FlatTitles[1], "partitions", "ten")
	ten := series{"ten of them in use", func(n int) (*subject, error) { return manyPartitions(n, flat) }}
	all := series{"all in use, in turn", func(n int) (*subject, error) { return manyPartitions(n, n) }}
	err := o.grow(g, o.idle(), o.sizes(), ten)
	if err == nil {
		err = o.grow(g, o.steady(), pick(o, []int{20}, []int{10_000}), all)
	}
	return g.section(inTurns + "The engine writes consumer state for each partition in use, so more " +
		"partitions in use cause more writes."), err
}

// growParked measures per-message cost with N parked consumers.
func (o Options) growParked() (report.Section, error) {
	g := newGrowth(FlatTitles[2], "consumers", "ten")
	other := func(n int) (*subject, error) { return manyParked(n, false) }
	same := func(n int) (*subject, error) { return manyParked(n, true) }
	err := o.grow(g, o.brief(), append([]int{1}, o.sizes()...),
		series{"of another topic", other}, series{"of the same topic, in turn", same})
	return g.section(inTurns + "In the same topic each message goes to the consumer that has waited " +
		"longest. This consumer acks the message and waits again."), err
}
