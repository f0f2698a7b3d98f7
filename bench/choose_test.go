package bench

import (
	"errors"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/bench/report"
	"narad/committer"
	"narad/engine"
	"narad/engine/event"
	"narad/internal/testutil/testsize"
)

// An ack is at risk in a process crash until it is written, and in a power loss until it is synced.
func TestExposure(t *testing.T) {
	a, b := engine.Key{Topic: "t"}, engine.Key{Topic: "t", Partition: 1}
	x := newExposure()
	after := func(events ...engine.Event) ackCounts {
		for _, v := range events {
			x.see(v)
		}
		x.take()
		return x.take()
	}
	written := func(err error) engine.Event { return event.Consumer{Event: committer.WindowWritten{Key: a, Err: err}} }
	synced := func(err error) engine.Event { return event.Consumer{Event: committer.WrittenOut{Key: a, Err: err}} }
	failed := errors.New("EIO")
	require.Equal(t, ackCounts{0, 3, 3}, after(event.Acked{Key: a}, event.Acked{Key: b}, event.ConsumerSnapshot{Key: a}, event.Acked{Key: a}, written(failed)))
	require.Equal(t, ackCounts{0, 2, 3}, after(written(nil), synced(failed)), "the ack after the snapshot is not written")
	require.Equal(t, ackCounts{0, 2, 2}, after(synced(nil)))

	for _, v := range []engine.Event{event.Acked{Key: a}, event.ConsumerSnapshot{Key: a}, written(nil), synced(nil), event.Acked{Key: a}} {
		x.see(v)
	}
	require.Equal(t, ackCounts{2, 3, 3}, x.take(), "the peak, not the last value")
}

// A trial runs the engine at its own interval. The default of one second would sync the partition
// at most twice. A slow disk may need several attempts.
func TestTrialUsesItsInterval(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	q := Question{Partitions: 1, Rate: 200, Batch: 1, Size: 100, Duration: 400 * time.Millisecond}
	for attempt := 1; ; attempt++ {
		got, err := Options{Dir: t.TempDir()}.try(q, 10*time.Millisecond)
		require.NoError(t, err)
		if got.StateSyncs*q.Duration.Seconds() > 3 && got.Acked > 0 && got.PowerLoss > 0 && got.Busy > 0 &&
			got.ToDisk > 0 && got.Produce > 0 {
			return
		}
		require.Less(t, attempt, 50, "%+v", got)
	}
}

func TestTimeUntilAnAckIsOnDisk(t *testing.T) {
	var at time.Duration
	x := newExposure()
	x.clock = func() int64 { return int64(at) }
	for _, v := range []engine.Event{
		event.Acked{}, event.ConsumerSnapshot{}, event.Acked{},
		event.Consumer{Event: committer.WindowWritten{}}, event.Consumer{Event: committer.WrittenOut{}},
	} {
		x.see(v)
		at += time.Second
	}
	toDisk, _ := x.takeLatencies()
	require.InDelta(t, 4, toDisk.Seconds(), 0.01)
	toDisk, _ = x.takeLatencies()
	require.InDelta(t, 3, toDisk.Seconds(), 0.01, "the second ack is still waiting")
}

// rounds is a figure in each of three rounds.
type rounds [3]float64

// adviceFor returns the answer to measurements at 100 ms and at 1 s.
func adviceFor(o Options, q Question, acked, busy [2]rounds) string {
	q.Partitions, q.Batch, q.Duration = 8, 1, time.Second
	trials := make([][]Trial, 2)
	for i, d := range []time.Duration{100 * time.Millisecond, time.Second} {
		for round := range q.Rounds {
			trials[i] = append(trials[i], Trial{Interval: d, Acked: acked[i][round], Busy: busy[i][round], StateSyncs: 8})
		}
	}
	s := o.answer(q, trials)
	return strings.Join(append(s.Answer, s.Conclusion), "\n")
}

func TestAdvice(t *testing.T) {
	full, behind, noisy := rounds{995, 1000, 1005}, rounds{500, 510, 520}, rounds{800, 990, 1000}
	idle, busy := rounds{.01, .02, .03}, rounds{.8, .9, 1}
	const tie = "whether 100ms qualifies.\nMeasure again"
	for name, c := range map[string]struct {
		rate        float64
		acked, busy [2]rounds
		want        string
	}{
		"both qualify":      {1000, [2]rounds{full, full}, [2]rounds{idle, idle}, `_ms": 100}}`},
		"one falls behind":  {1000, [2]rounds{behind, full}, [2]rounds{idle, idle}, `_ms": 1000}}`},
		"one is busy":       {1000, [2]rounds{full, full}, [2]rounds{busy, idle}, `_ms": 1000}}`},
		"both are busy":     {1000, [2]rounds{full, full}, [2]rounds{busy, busy}, "longer --intervals"},
		"both fall behind":  {9000, [2]rounds{behind, full}, [2]rounds{idle, idle}, "no interval reached"},
		"rounds disagree":   {1000, [2]rounds{full, full}, [2]rounds{{.1, .15, .3}, idle}, tie},
		"barely below":      {1000, [2]rounds{full, full}, [2]rounds{{.12, .17, .19}, idle}, tie},
		"barely above":      {1000, [2]rounds{full, full}, [2]rounds{{.21, .23, .3}, idle}, tie},
		"the last is noisy": {1000, [2]rounds{behind, noisy}, [2]rounds{idle, idle}, "whether 1s qualifies"},
		"unlimited":         {0, [2]rounds{behind, full}, [2]rounds{idle, idle}, `_ms": 1000}}`},
		"unlimited, noisy":  {0, [2]rounds{full, noisy}, [2]rounds{idle, idle}, "whether 100ms or 1s"},
	} {
		text := adviceFor(Options{}, Question{Rate: c.rate, Rounds: 3}, c.acked, c.busy)
		require.Contains(t, text, c.want, name)
		last := `no config: .*`
		if strings.HasSuffix(c.want, "}}") || c.want == tie {
			last = `config: {.*}`
		}
		require.Regexp(t, "\n"+last+"$", text, name)
		require.Equal(t, 1, strings.Count(text, "config: "), name)
		require.Equal(t, !strings.HasPrefix(last, "no"), strings.Contains(text, "Use "), name)
		for line := range strings.Lines(text) {
			require.LessOrEqual(t, len([]rune(line)), 100, line)
		}
	}
}

func TestNoAdviceForADesignThatNeverSyncs(t *testing.T) {
	trials := slices.Repeat([]Trial{{Interval: time.Second, Acked: 9}}, 3)
	s := Options{}.answer(Question{Rounds: 3}, [][]Trial{trials})
	require.Contains(t, s.Conclusion, "synced nothing")
}

func TestRangesAndLimitAreDrawn(t *testing.T) {
	var trials []Trial
	for _, busy := range []float64{.1, .3, .15} {
		trials = append(trials, Trial{Interval: time.Second, Busy: busy})
	}
	s := Options{Quick: true}.answer(Question{}, [][]Trial{trials})
	require.Equal(t, []string{
		"  busy                                  | limit of 20%",
		"  1s      ...............###############|##############...............  10–30%",
	}, s.Answer)
	require.Equal(t, [][3]float64{{1000, 10, 30}}, s.Plots[0].Series[0].Ranges)

	var page strings.Builder
	require.NoError(t, report.WriteHTML(&page, &report.Report{Sections: []report.Section{s}}))
	require.Regexp(t, `stroke-dasharray[^>]*><text[^>]*>at most 20%</text>.*<path d="M`, page.String())
	require.NotRegexp(t, "NaN|Inf", page.String())
}

func TestNoAdviceFromTooLittle(t *testing.T) {
	acked := [2]rounds{{9, 9, 9}, {9, 9, 9}}
	require.Regexp(t, "\nno config: .*$", adviceFor(Options{Quick: true}, Question{Rounds: 3}, acked, [2]rounds{}))
	require.Regexp(t, "\nno config: .*$", adviceFor(Options{}, Question{Rounds: 2}, acked, [2]rounds{}))
}

// The topics of a trial add up to the user's partitions and rate.
func TestQuestionSpecs(t *testing.T) {
	for _, n := range []int{1, engine.MaxPartitions, engine.MaxPartitions + 1, 1000, maxPartitions} {
		partitions, rate := 0, 0.0
		for _, s := range (Question{Partitions: n, Rate: 500, Batch: 1}).specs() {
			require.LessOrEqual(t, s.Partitions, engine.MaxPartitions)
			partitions, rate = partitions+s.Partitions, rate+s.Rate
		}
		require.Equal(t, n, partitions)
		require.InDelta(t, 500, rate, 1e-6)
	}
}

// The reports tell the user which config key to set, so the server must have it.
func TestConfigKeyExists(t *testing.T) {
	page, err := os.ReadFile("../docs/reference/config.md") // generated from the server's keys
	require.NoError(t, err)
	require.Contains(t, string(page), "`storage."+keyPrefix+commitKey+"`")
}
