package bench

import (
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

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
		if got.StateSyncs*q.Duration.Seconds() > 3 && got.Acked > 0 && got.PowerLoss > 0 && got.Busy > 0 {
			return
		}
		require.Less(t, attempt, 50, "%+v", got)
	}
}

func TestAnswer(t *testing.T) {
	for name, c := range map[string]struct {
		rate        float64
		acked, busy [3]float64 // at 100 ms, 1 s and 3 s
		want        []string
	}{
		"all qualify":      {1000, [3]float64{1000, 1000, 1000}, [3]float64{}, []string{`_ms": 100}}`, "keeps up"}},
		"one falls behind": {1000, [3]float64{900, 990, 1000}, [3]float64{}, []string{`_ms": 1000}}`, "-interval 1s"}},
		"two are busy":     {1000, [3]float64{1000, 1000, 1000}, [3]float64{1, .3, .1}, []string{`_ms": 3000}}`, "keeps up"}},
		"all are busy":     {1000, [3]float64{1000, 1000, 1000}, [3]float64{1, 1, .5}, []string{`_ms": 3000}}`, "longer --intervals"}},
		"all fall behind":  {9000, [3]float64{500, 990, 1000}, [3]float64{}, []string{`_ms": 1000}}`, "no interval reached"}},
		"unlimited rate":   {0, [3]float64{500, 990, 1000}, [3]float64{}, []string{`_ms": 1000}}`, "near the best"}},
	} {
		q := Question{Partitions: 8, Rate: c.rate, Batch: 1, Duration: time.Second}
		var trials []Trial
		for i, d := range []time.Duration{100 * time.Millisecond, time.Second, 3 * time.Second} {
			trials = append(trials, Trial{Interval: d, Acked: c.acked[i], Busy: c.busy[i]})
		}
		text := strings.Join(q.answer(trials).Answer, "\n")
		for _, want := range c.want {
			require.Contains(t, text, want, name)
		}
		require.Equal(t, strings.HasPrefix(name, "all ") && name != "all qualify", strings.Contains(text, "WARNING"), name)
	}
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

// The reports tell the user which config keys to set, so the server must have them.
func TestConfigKeysExist(t *testing.T) {
	page, err := os.ReadFile("../docs/reference/config.md") // generated from the server's keys
	require.NoError(t, err)
	for _, key := range []string{commitKey, tickKey} {
		require.Contains(t, string(page), "`storage."+keyPrefix+key+"`")
	}
}
