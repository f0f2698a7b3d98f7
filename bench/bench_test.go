package bench

import (
	"encoding/json"
	"errors"
	"io"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/bench/load"
	"narad/bench/report"
	"narad/engine"
	"narad/env"
	"narad/env/vfs"
	"narad/internal/testsize"
)

// The meter measures each write from the oldest ack that it covers. Acks after the snapshot belong
// to the next write.
func TestMeter(t *testing.T) {
	m := newMeter(1)
	m.ack(0)
	time.Sleep(2 * time.Millisecond)
	require.EqualValues(t, 1, m.snapshot(0))
	m.ack(0) // after the snapshot: belongs to the next write
	m.windowWritten(0)
	require.Len(t, m.latePage, 1)
	require.GreaterOrEqual(t, m.latePage[0], int64(2*time.Millisecond))
	m.writtenOut(0, time.Millisecond)
	require.GreaterOrEqual(t, m.lateDisk[0], m.latePage[0])
	m.writtenOut(0, time.Millisecond)
	require.Len(t, m.lateDisk, 1, "nothing was on its way")
	require.EqualValues(t, 2, m.snapshot(0))
	m.windowWritten(0)
	require.Len(t, m.latePage, 2)
	require.Less(t, m.latePage[1], m.latePage[0])
}

// Every design eventually syncs every ack.
func TestDesigns(t *testing.T) {
	for _, d := range []Design{twoCadences, eachTick, parallelTick} {
		t.Run(d.Name, func(t *testing.T) {
			e := env.OS()
			root, err := e.FS().OpenRoot(t.TempDir(), false)
			require.NoError(t, err)
			defer root.Close()
			d.T, d.D = 10*time.Millisecond, 20*time.Millisecond
			m := newMeter(3)
			require.NoError(t, makePartitions(root, 3))
			p, err := d.start(e, root, m)
			require.NoError(t, err)
			for i := range 3 {
				m.ack(i)
				p.Dirty(i)
			}
			require.NoError(t, primed(m, 3))
			require.Eventually(t, func() bool {
				m.mu.Lock()
				defer m.mu.Unlock()
				return len(m.lateDisk) == 3
			}, time.Minute, time.Millisecond)
			require.NoError(t, p.Close())
		})
	}
}

func TestMeasure(t *testing.T) {
	o := Options{Dir: t.TempDir(), Quick: true, Progress: t.Logf}
	c := baseline(eachTick)
	c.Dirty = 4
	c, err := o.measure(c)
	require.NoError(t, err)
	require.Positive(t, c.Commits)
	require.Positive(t, c.Idle)
	require.Positive(t, c.OwnSyncs)
	require.Greater(t, c.Syncs, c.OwnSyncs)
	require.Positive(t, c.Tick.Count)
	require.Positive(t, c.First)
	require.Positive(t, c.Close)
}

// judge reports undone acks with their age, and detects one outside the guaranteed window.
func TestReturnedJudge(t *testing.T) {
	r := Returned{Promised: 100}
	acks := map[messageID]int64{{0, 1}: 1000, {0, 2}: 1900, {1, 1}: 1950}
	r.judge(acks, 2000, map[messageID]bool{{0, 2}: true, {1, 1}: true, {1, 2}: true})
	require.Equal(t, 2, r.Back)
	require.Equal(t, 3, r.Acks)
	require.EqualValues(t, 100, r.Oldest)
	require.True(t, r.Kept())
	r.judge(acks, 2000, map[messageID]bool{{0, 1}: true})
	require.EqualValues(t, 1000, r.Oldest)
	require.False(t, r.Kept())
	require.Equal(t, 1.5, r.Mean)
	require.Equal(t, 2, r.Images)
}

// lyingFS ignores syncs of consumer state.
type lyingFS struct{ vfs.FS }

type lyingDir struct{ vfs.Dir }

type lyingFile struct{ vfs.File }

func (f lyingFS) OpenRoot(path string, create bool) (vfs.Dir, error) {
	d, err := f.FS.OpenRoot(path, create)
	return lyingDir{d}, err
}

func (d lyingDir) OpenDir(name string) (vfs.Dir, error) {
	sub, err := d.Dir.OpenDir(name)
	return lyingDir{sub}, err
}

func (d lyingDir) Open(name string) (vfs.File, error) {
	f, err := d.Dir.Open(name)
	if err == nil && isState(name) {
		f = lyingFile{f}
	}
	return f, err
}

func (d lyingDir) Create(name string) (vfs.File, error) {
	f, err := d.Dir.Create(name)
	if err == nil && isState(name) {
		f = lyingFile{f}
	}
	return f, err
}

func isState(name string) bool { return len(name) > 9 && name[len(name)-9:] == "mer.ahead" }

func (lyingFile) Sync() error { return nil }

// On a correct disk, a power loss undoes only acks within the guaranteed window. A disk that
// ignores syncs loses older ones, which the benchmark must detect.
func TestPowerCut(t *testing.T) {
	testsize.Require(t, testsize.Default)
	o := Options{Dir: t.TempDir(), Quick: true, Progress: t.Logf}
	r, err := o.powerCut(50 * time.Millisecond)
	require.NoError(t, err)
	require.Positive(t, r.Acks)
	require.True(t, r.Kept(), "%+v", r)
	require.Less(t, r.Back, r.Acks)
	o.injectFaults = func(below vfs.FS) vfs.FS { return lyingFS{below} }
	r, err = o.powerCut(50 * time.Millisecond)
	require.NoError(t, err)
	require.False(t, r.Kept(), "%+v", r)
}

func TestParseBench(t *testing.T) {
	ns, allocs := parseBench([]byte(`goos: linux
BenchmarkPERF02/scan-2    100   600 ns/op   8 B/op   3 allocs/op
BenchmarkPERF02/scan-2    100   550.1 ns/op   8 B/op   4 allocs/op
BenchmarkPERF13/10000 5 1 ns/op
BenchmarkPERF14 5 fast ns/op
PASS
`))
	require.InDeltaMapValues(t, map[string]float64{"02/scan": 550.1, "13/10000": 1}, ns, 1e-6)
	require.Equal(t, map[string]float64{"02/scan": 3}, allocs)
}

func TestJudge(t *testing.T) {
	require.Equal(t, reproduced, judge(4.5, 5.5))
	require.Equal(t, direction, judge(2, 5.5))
	require.Equal(t, refuted, judge(1, 5.5))
	require.Equal(t, reproduced, judgeFlat(1.1, 1.2))
	require.Equal(t, refuted, judgeFlat(1.3, 1.2))
}

// Each round is compared with the baseline rounds on either side, so ratios stay correct on a
// machine that is slowing down. A round with no measurable work is not an error.
func TestCompare(t *testing.T) {
	r := compare(costs{{cpu: 10}, {cpu: 20}, {cpu: 30}, {cpu: 40}}, costs{{cpu: 15}, {cpu: 50}, {cpu: 70}}, false)
	require.Equal(t, comparison{cost{cpu: 25}, cost{cpu: 50}, 2, []report.Ratio{1, 2, 2}}, r)
	require.Equal(t, "2.00 (1.00–2.00)", Point{Of10: r.ratio, Rounds: r.ratios}.relative())
	require.Equal(t, "2.00 (1.25–3.00)", Point{Of10: 2, Rounds: []report.Ratio{1, 1.25, 2, 3, 9}}.relative())
	require.Equal(t, "1.50", Point{Of10: 1.5}.relative())

	r = compare(costs{{cpu: 10, wall: 2}, {cpu: 30, wall: 4}, {cpu: 10, wall: 2}}, costs{{cpu: 20, wall: 3}, {cpu: 60, wall: 5}}, true)
	require.Equal(t, comparison{cost{20, 3}, cost{40, 4}, 2, []report.Ratio{1, 3}}, r)

	r = compare(costs{{}, {}}, costs{{cpu: 1}}, false)
	require.Equal(t, "– (–––)", Point{Of10: r.ratio, Rounds: r.ratios}.relative())
	_, err := json.Marshal(Point{Of10: r.ratio, Rounds: r.ratios})
	require.NoError(t, err)
}

// A failed part keeps its partial results and does not stop the others.
func TestGrowthParts(t *testing.T) {
	part := func(name string, rows int, err error) growthPart {
		return growthPart{name, func() (report.Section, error) {
			s := report.Section{Title: name}
			for range rows {
				s.Table.Add("x")
			}
			return s, err
		}}
	}
	parts := []growthPart{part("a", 1, nil), part("b", 1, io.EOF), part("c", 0, io.EOF), part("d", 0, nil)}
	titles := func(sections []report.Section) (all string) {
		for _, s := range sections {
			all += s.Title
		}
		return all
	}
	o := Options{Progress: t.Logf}
	sections, err := o.inParts(parts)
	require.Equal(t, "abd", titles(sections))
	require.EqualError(t, err, "growth: b: EOF\ngrowth: c: EOF")
	o.Only = "d"
	sections, err = o.inParts(parts)
	require.NoError(t, err)
	require.Equal(t, "d", titles(sections))
	o.Only = "e"
	_, err = o.inParts(parts)
	require.EqualError(t, err, `growth has no part "e"; the parts are a, b, c, d`)
}

// Run Growth's parts at small sizes and check that each produces results.
func TestGrowthSections(t *testing.T) {
	testsize.Require(t, testsize.Long)
	o := Options{Dir: t.TempDir(), Quick: true, Progress: t.Logf}
	narad, err := load.FindServer("", t.TempDir())
	require.NoError(t, err)
	o.Server = func(dir string) (*load.Server, error) { return load.StartNarad(narad, dir) }
	for _, part := range []func() error{
		func() error {
			_, err := o.compareWithTen(5, o.brief(), func(n int) (*subject, error) { return manyParked(n, true) })
			return err
		},
		func() error { _, err := o.aheadCost(3); return err },
		func() error { s, err := o.growPartitions(); require.Len(t, s.Table.Rows, 4); return err },
		func() error { s, err := o.growDisk(); require.Len(t, s.Table.Rows, 3); return err },
		func() error { s, err := o.growChildren(); require.Len(t, s.Table.Rows, 4); return err },
		func() error {
			s, err := o.growHTTP()
			require.NoError(t, err)
			require.Len(t, s.Table.Rows, 2)
			return nil
		},
		func() error { s, err := o.memory(); require.Len(t, s.Table.Rows, 3); return err },
	} {
		require.NoError(t, part())
	}
	_, err = delivered(t.TempDir(), engine.Options{})
	require.True(t, errors.Is(err, engine.ErrTopicNotFound))
}
