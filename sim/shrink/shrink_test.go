package shrink

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/env"
	"narad/sim"
)

// toy is a simulation with a planted bug: two writers update a counter without a lock, which only a
// badly timed crash exposes.
func toy(in Input, trace *sim.Trace) Outcome {
	choices := in.Choices
	if choices == nil && in.Tail == 0 {
		choices = []uint32{}
	}
	w := sim.New(sim.Options{Seed: in.Tail, Tail: in.Tail != 0, Choices: choices, Record: true, Trace: trace, MaxSteps: 20_000})
	writers := min(1+w.Choose(6), int(in.Bounds[0]))
	rounds := min(1+w.Choose(40), int(in.Bounds[1]))
	plan := w.Drawn()
	counter, crashed, done := 0, false, 0
	used := 0
	for i := range writers {
		w.Go(fmt.Sprintf("writer%d", i), func() {
			for range rounds {
				seen := counter
				w.Env().Sleep(w.Duration(0, 5*time.Millisecond))
				counter = seen + 1
				used++
				if w.Choose(10) == 7 {
					crashed = true
				}
			}
			done++
		})
	}
	w.Go("watcher", func() {
		for done < writers {
			w.Env().Sleep(time.Millisecond)
		}
		if counter != writers*rounds && crashed {
			w.Fail(fmt.Errorf("lost updates"))
		}
	})
	o := Outcome{Plan: plan, Bounds: []int64{int64(writers), int64(rounds)}, Weight: 0}
	if err := w.Run(time.Minute); err != nil {
		o.Fingerprint = strings.SplitN(err.Error(), ":", 2)[0]
	}
	o.Choices, o.Weight = w.Choices(), int64(used)
	return o
}

func failingToy(t *testing.T) (Input, Outcome) {
	for seed := uint64(1); seed < 100; seed++ {
		in := Input{Tail: seed, Bounds: []int64{100, 100}}
		if o := toy(in, nil); o.Fingerprint == "lost updates" && len(o.Choices) > 200 {
			return in, o
		}
	}
	t.Fatal("no seed fails")
	return Input{}, Outcome{}
}

func shrinkToy(t *testing.T, in Input, workers int) Result {
	r, err := Shrink(context.Background(), in, Options{
		Run: func(in Input) Outcome { return toy(in, nil) }, Least: []int64{1, 1}, Workers: workers, Runs: 5000,
		Label: func(in Input) (labels []string) {
			toy(in, &sim.Trace{Choice: func(sim.Choice) { labels = append(labels, Site()) }})
			return labels
		},
	})
	require.NoError(t, err)
	return r
}

// A failing run shrinks at least tenfold and still fails the same way.
func TestShrink(t *testing.T) {
	in, before := failingToy(t)
	r := shrinkToy(t, in, 2)
	require.True(t, r.Done)
	require.LessOrEqual(t, len(r.Input.Choices)*10, len(before.Choices))
	require.LessOrEqual(t, r.Outcome.Weight*10, before.Weight)
	require.Equal(t, []int64{2, 1}, r.Outcome.Bounds, "a lost update needs at least two writers and one round")
	again := toy(r.Input, nil)
	require.Equal(t, "lost updates", again.Fingerprint)
}

// The number of workers does not change the result.
func TestShrinkIsDeterministic(t *testing.T) {
	in, _ := failingToy(t)
	one, four := shrinkToy(t, in, 1), shrinkToy(t, in, 4)
	require.Equal(t, one.Input, four.Input)
	require.Equal(t, one.Accepted, four.Accepted)
}

func TestShrinkPassingInput(t *testing.T) {
	_, err := Shrink(context.Background(), Input{Bounds: []int64{1, 1}}, Options{Run: func(in Input) Outcome { return toy(in, nil) }})
	require.ErrorIs(t, err, ErrPasses)
}

func TestShrinkKeepsItsBudget(t *testing.T) {
	in, _ := failingToy(t)
	r, err := Shrink(context.Background(), in, Options{Run: func(in Input) Outcome { return toy(in, nil) }, Least: []int64{1, 1}, Runs: 20})
	require.NoError(t, err)
	require.False(t, r.Done)
	require.Less(t, r.Runs, 120)
}

// The single decision that the failure depends on is reported.
func TestNeighbours(t *testing.T) {
	in, _ := failingToy(t)
	r := shrinkToy(t, in, 2)
	var drawn []Drawn
	toy(r.Input, &sim.Trace{Choice: func(c sim.Choice) {
		drawn = append(drawn, Drawn{At: c.At.Sub(0), Task: c.Task.String(), Site: Site(), N: c.N, Value: c.Value})
	}})
	list, err := Neighbours(NeighbourOptions{
		Drawn: drawn, Fingerprint: "lost updates", Count: 100,
		Run: func(c []uint32) string { return toy(Input{Choices: c, Bounds: r.Outcome.Bounds}, nil).Fingerprint },
	})
	require.NoError(t, err)
	var decisive []string
	for _, d := range list {
		if d.Decisive() && d.N == 10 {
			decisive = append(decisive, fmt.Sprint(d.Value))
			require.Contains(t, d.Site, "toy")
			require.Contains(t, d.Task, "writer")
		}
	}
	require.Equal(t, []string{"7"}, decisive, "the crash alone")
}

func TestOthers(t *testing.T) {
	require.Equal(t, []uint32{1}, others(2, 0))
	require.Equal(t, []uint32{0, 8, 6, 2}, others(10, 7))
	require.Empty(t, others(1, 0))
}

// A task that depends on map iteration order makes two runs diverge, and the report shows where.
func TestCompareFindsNondeterminism(t *testing.T) {
	run := func(tr *sim.Trace) {
		w := sim.New(sim.Options{Seed: 1, Trace: tr})
		w.Go("steady", func() {
			for range 50 {
				w.Env().Sleep(w.Duration(0, time.Millisecond))
			}
		})
		w.Go("planted", func() {
			m := map[int]int{}
			for i := range 64 {
				m[i] = i
			}
			for range 20 {
				for k := range m { // order-free: not at all; this is the planted bug
					w.Env().Sleep(time.Duration(k) * time.Microsecond)
				}
			}
		})
		if err := w.Run(time.Minute); err != nil {
			panic(err)
		}
	}
	d := Compare(run)
	require.NotNil(t, d)
	require.Positive(t, d.Event)
	require.NotEqual(t, d.Sides[0].What, d.Sides[1].What)
	text := d.String()
	require.Contains(t, text, "planted", "the task is named")
	require.Contains(t, text, "TestCompareFindsNondeterminism", "with its stack")
	require.NotEmpty(t, d.Sides[0].Before)
}

// Choices with different ranges are reported at their call site.
func TestCompareFindsChoices(t *testing.T) {
	n := make(chan int, 2)
	n <- 5
	n <- 6
	d := Compare(func(tr *sim.Trace) {
		among := <-n
		w := sim.New(sim.Options{Seed: 1, Trace: tr})
		w.Go("one", func() { w.Choose(among) })
		w.Run(time.Minute)
	})
	require.NotNil(t, d)
	require.Contains(t, d.Sides[0].What, "draws")
	require.Contains(t, d.Sides[0].Stack+d.Sides[1].Stack, "TestCompareFindsChoices")
}

func TestCompareEqualAndShorter(t *testing.T) {
	steps := func(tr *sim.Trace, n int) {
		w := sim.New(sim.Options{Seed: 1, Trace: tr})
		w.Go("one", func() {
			for range n {
				w.Env().Sleep(time.Millisecond)
			}
		})
		w.Run(time.Minute)
	}
	require.Nil(t, Compare(func(tr *sim.Trace) { steps(tr, 30) }))
	lengths := make(chan int, 2)
	lengths <- 3
	lengths <- 4
	d := Compare(func(tr *sim.Trace) { steps(tr, <-lengths) })
	require.NotNil(t, d)
	require.Contains(t, d.Sides[0].What+d.Sides[1].What, "ended")
}

// Tracing does not change a run.
func TestTraceChangesNothing(t *testing.T) {
	in := Input{Tail: 9, Bounds: []int64{100, 100}}
	var last env.Instant
	quiet := toy(in, nil)
	traced := toy(in, &sim.Trace{
		Step: func(s sim.Step) { last = s.At }, Choice: func(sim.Choice) { Site() }, Line: func(sim.Line) {}, Disk: func(sim.DiskCall) {}, End: func() {},
	})
	require.Equal(t, quiet, traced)
	require.Positive(t, last)
}

// Only Options.Run is required; bounds then shrink towards zero.
func TestShrinkDefaults(t *testing.T) {
	run := func(in Input) (o Outcome) {
		if o.Bounds = in.Bounds; in.Bounds[0] >= 3 {
			o.Fingerprint = "too large"
		}
		return o
	}
	r, err := Shrink(context.Background(), Input{Bounds: []int64{100}}, Options{Run: run})
	require.NoError(t, err)
	require.Equal(t, []int64{3}, r.Input.Bounds)
}

// Whole parts go before any single call, and in few runs.
func TestPartsAreDroppedFirst(t *testing.T) {
	parts := []Part{{0, "cuts"}, {0, "crashes"}, {0, "pauses"}, {1, "n1"}, {1, "n2"}, {1, "n3"}}
	run := func(in Input) Outcome {
		o := Outcome{Dropped: in.Dropped}
		o.Parts = slices.DeleteFunc(slices.Clone(parts), func(p Part) bool {
			return slices.Contains(in.Dropped, p.Name)
		})
		o.Weight = int64(len(o.Parts))
		if !slices.Contains(in.Dropped, "crashes") {
			o.Fingerprint = "lost"
		}
		return o
	}
	r, err := Shrink(context.Background(), Input{}, Options{Run: run, Runs: 19, Workers: 1})
	require.NoError(t, err)
	require.Equal(t, []Part{{0, "crashes"}}, r.Outcome.Parts)
}

// S1 holds even if a run understates the bounds that it has reached.
func TestResultReplays(t *testing.T) {
	run := func(in Input) Outcome {
		o := Outcome{Bounds: []int64{in.Bounds[0] / 2}}
		if in.Bounds[0] >= 10 {
			o.Fingerprint = "lost"
		}
		return o
	}
	for _, bound := range []int64{10, 1000} {
		r, err := Shrink(context.Background(), Input{Bounds: []int64{bound}}, Options{Run: run})
		require.NoError(t, err)
		require.Equal(t, "lost", run(r.Input).Fingerprint)
	}
}
