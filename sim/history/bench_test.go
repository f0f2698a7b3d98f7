package history

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// BenchmarkMillionCalls reads and checks a file as "narad-sim check" does. That must take less than
// a minute and 1 GiB.
func BenchmarkMillionCalls(b *testing.B) {
	calls := 1_000_000
	if testing.Short() {
		calls = 10_000
	}
	path := filepath.Join(b.TempDir(), "history.jsonl")
	file, err := os.Create(path)
	require.NoError(b, err)
	defer file.Close()
	require.NoError(b, syntheticHistory(calls).Write(file))
	debug.FreeOSMemory()

	stop := watchMemory()
	for b.Loop() {
		_, err := file.Seek(0, 0)
		require.NoError(b, err)
		h, err := Read(file)
		require.NoError(b, err)
		requireProvesMuch(b, Check(h))
	}
	peak := stop()
	b.ReportMetric(float64(peak)/(1<<20), "peak-MiB")
	require.Less(b, peak, uint64(1<<30))
}

// The benchmark is worth something only if its history is legal and exercises the checker.
func TestSyntheticHistoryPasses(t *testing.T) {
	h := syntheticHistory(10_000)
	require.NoError(t, h.Validate())
	requireProvesMuch(t, Check(h))
}

func requireProvesMuch(t testing.TB, v *Verdict) {
	if len(v.Violations) > 0 {
		t.Fatalf("%v\n%s", v.Violations[0], v.Violations[0].Story())
	}
	require.Zero(t, v.Undecided)
	require.Empty(t, v.Inconclusive())
	for p, count := range v.Tally {
		require.Equal(t, Promise(p) < Progress, count.Judged > 0, Promise(p))
	}
}

// watchMemory samples the memory that the process holds. stop returns the most that it has seen.
func watchMemory() (stop func() uint64) {
	done, result := make(chan struct{}), make(chan uint64)
	go func() {
		var peak uint64
		for {
			var m runtime.MemStats
			runtime.ReadMemStats(&m)
			peak = max(peak, m.Sys-m.HeapReleased)
			select {
			case <-time.After(20 * time.Millisecond):
			case <-done:
				result <- peak
				return
			}
		}
	}()
	return func() uint64 {
		close(done)
		return <-result
	}
}

// synthesizer invents the calls of a correct cluster. Each takes effect at one instant, and begins
// and ends a random time away from that, so that the calls about one message often overlap.
type synthesizer struct {
	*History
	rng     *rand.Rand
	keyFree map[[2]string]time.Duration // by topic and key, when its last message was acked
}

const (
	syntheticLease   = 2 * time.Second
	syntheticBackoff = 100 * time.Millisecond
)

// syntheticHistory has about n calls, at 500 messages a second, in every kind of topic. It has a
// fault every five seconds.
func syntheticHistory(n int) *History {
	s := synthesizer{
		History: &History{Header: Header{Nodes: 3}},
		rng:     rand.New(rand.NewPCG(1, 2)),
		keyFree: map[[2]string]time.Duration{},
	}
	for _, replicas := range []int{1, 3} {
		for _, kind := range []Kind{Plain, Tracked, DurableLeases, Ordered} {
			t := Topic{
				Name: fmt.Sprint(kind, "-", replicas), Kind: kind, Replicas: replicas, Partitions: 4,
				Visibility: syntheticLease, Retention: 24 * time.Hour,
			}
			if kind == DurableLeases {
				t.Limits = Limits{Concurrency: 400, Rate: 2000, KeyConcurrency: 20}
			}
			s.Topics = append(s.Topics, t)
		}
	}

	now := time.Second
	for i := 0; len(s.Calls) < n; i++ {
		now += 2 * time.Millisecond
		s.addMessage(&s.Topics[s.rng.IntN(len(s.Topics))], i, now)
	}
	kinds := []FaultKind{Crash, Stop, Cut, PowerLoss, Pause, Move}
	for i, at := 0, 2*time.Second; at < now; i, at = i+1, at+5*time.Second {
		s.Faults = append(s.Faults, Fault{Kind: kinds[i%len(kinds)], Start: at, End: at + time.Second/2})
	}
	slices.SortStableFunc(s.Calls, func(a, b Call) int { return cmp.Compare(a.End, b.End) })
	end := s.Calls[len(s.Calls)-1].End
	for _, t := range s.Topics {
		s.Calls = append(s.Calls, Call{Op: Drained, Start: end, End: end + syntheticLease, Outcome: OK, Topic: t.Name})
	}
	return s.History
}

func (s *synthesizer) add(c Call, at time.Duration, outcome Outcome) {
	const latency = int64(20 * time.Millisecond)
	c.Start = at - time.Duration(s.rng.Int64N(latency))
	c.End = at + time.Duration(s.rng.Int64N(latency))
	c.Outcome, c.Node = outcome, fmt.Sprint("n", s.rng.IntN(3))
	s.Calls = append(s.Calls, c)
}

// addMessage adds the whole life of a message that is accepted at the given time.
func (s *synthesizer) addMessage(t *Topic, number int, at time.Duration) {
	const step = 5 * time.Millisecond
	key := s.rng.IntN(64)
	m := Call{
		Topic: t.Name, Message: fmt.Sprint("message-", number), Key: fmt.Sprint("key-", key),
		Content: fmt.Sprintf("%08x", s.rng.Uint32()),
	}
	produce := m
	produce.Op = Produce
	if (t.Kind == Tracked || t.Kind == DurableLeases) && s.rng.IntN(4) == 0 {
		produce.Delay = time.Second
	}
	s.add(produce, at, OK)
	at += produce.Delay
	if t.Kind == Ordered {
		at = max(at, s.keyFree[[2]string{t.Name, m.Key}])
	}

	m.Op, m.Partition, m.Offset = Deliver, key%t.Partitions, int64(number)
	for acked := false; !acked; {
		m.Handle = fmt.Sprintf("%d:%d:%d", m.Partition, m.Offset, s.rng.Int64())
		if t.Kind != Plain {
			m.Count++
		}
		s.add(m, at+step, OK)
		at += 2 * step
		settle := Call{Op: Ack, Topic: t.Name, Handle: m.Handle}
		switch n := s.rng.IntN(100); {
		case n < 5:
			if settle.Op = Nack; t.Kind != Plain {
				settle.Delay = syntheticBackoff
			}
			s.add(settle, at, OK)
			at += settle.Delay
		case n < 7: // the ack comes after the expiry
			at += syntheticLease
			s.add(settle, at, Gone)
		case n < 9: // the response to the ack is lost, and so its retry finds no lease
			s.add(settle, at, Unknown)
			s.add(settle, at+step, Gone)
			acked = true
		case n < 11: // acked twice
			s.add(settle, at, OK)
			s.add(settle, at+syntheticBackoff, Gone)
			acked = true
		default:
			s.add(settle, at, OK)
			acked = true
		}
	}
	s.keyFree[[2]string{t.Name, m.Key}] = at
}
