package observe

import (
	"math"
	"sync"
	"sync/atomic"
	"time"
)

// The console charts the last rateSamples samples, taken every rateStep.
const (
	rateStep    = 2 * time.Second
	rateSamples = 90
)

// ring holds the last samples. The oldest one is at index at.
type ring struct {
	values [rateSamples]float32
	at, n  int
}

func (r *ring) push(v float64) {
	r.values[(r.at+r.n)%rateSamples] = float32(v)
	if r.n < rateSamples {
		r.n++
	} else {
		r.at = (r.at + 1) % rateSamples
	}
}

// samples returns the samples, oldest first.
func (r *ring) samples() []float32 {
	out := make([]float32, r.n)
	for i := range out {
		out[i] = r.values[(r.at+i)%rateSamples]
	}
	return out
}

// meter turns a counter into a ring of rates per second.
type meter struct {
	ring
	last uint64
}

// sample records the rate over the given number of seconds. A counter that decreased, because
// topics were deleted, yields 0.
func (m *meter) sample(value uint64, seconds float64) {
	rate := 0.0
	if value > m.last {
		rate = math.Round(10*float64(value-m.last)/seconds) / 10 // short in JSON
	}
	m.last = value
	m.push(rate)
}

// topicRates are the rates of one topic.
type topicRates struct {
	in, acked meter
	waiting   ring
}

// rates samples the counters for the console's charts.
type rates struct {
	o *Observer

	accepted  atomic.Uint64 // WAL records
	syncs     atomic.Uint64
	syncNanos atomic.Uint64

	mu                         sync.Mutex // guards the fields below
	last                       time.Time
	in, out                    meter
	syncing                    ring // mean sync time in milliseconds
	backlog                    ring
	batch                      ring // messages per sync
	lastSyncs, lastNanos, seen uint64
	topics                     map[*topicSeries]*topicRates
}

func newRates(o *Observer) *rates { return &rates{o: o, topics: map[*topicSeries]*topicRates{}} }

func (r *rates) run(stop <-chan struct{}) {
	tick := time.NewTicker(rateStep)
	defer tick.Stop()
	r.sample(time.Now())
	for {
		select {
		case now := <-tick.C:
			r.sample(now)
		case <-stop:
			return
		}
	}
}

// sample reads all counters once.
func (r *rates) sample(now time.Time) {
	if e := r.o.engine.Load(); e != nil {
		r.o.vitals.ingress(e)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	seconds := now.Sub(r.last).Seconds()
	first := r.last.IsZero()
	r.last = now
	r.sampleTopics(seconds, first)
	syncs, nanos, accepted := r.syncs.Load(), r.syncNanos.Load(), r.accepted.Load()
	if first {
		r.in.last = accepted
	} else {
		r.in.sample(accepted, seconds)
		r.syncing.push(ratio(nanos-r.lastNanos, syncs-r.lastSyncs) / 1e6)
		r.batch.push(ratio(accepted-r.seen, syncs-r.lastSyncs))
		r.backlog.push(float64(r.o.vitals.backlog.Load()))
	}
	r.lastSyncs, r.lastNanos, r.seen = syncs, nanos, accepted
}

// sampleTopics samples each topic. The caller holds r.mu.
func (r *rates) sampleTopics(seconds float64, first bool) {
	waiting := map[string]int64{}
	for _, t := range r.o.vitals.current() {
		for i := range t.Partitions {
			waiting[t.Topic.Name] += waitingIn(&t.Partitions[i])
		}
	}
	var out uint64
	live := make(map[*topicSeries]*topicRates, len(r.topics))
	for _, s := range r.o.topics.all() {
		var in, acked uint64
		for _, p := range *s.parts.Load() {
			in, out, acked = in+p.produced.Load(), out+p.consumed.Load(), acked+p.acked.Load()
		}
		t := r.topics[s]
		if t == nil {
			t = &topicRates{}
			t.in.last, t.acked.last = in, acked
		} else {
			t.in.sample(in, seconds)
			t.acked.sample(acked, seconds)
			t.waiting.push(float64(waiting[s.name]))
		}
		live[s] = t
	}
	r.topics = live
	if first {
		r.out.last = out
		return
	}
	r.out.sample(out, seconds)
}

func ratio(sum, n uint64) float64 {
	if n == 0 {
		return 0
	}
	return float64(sum) / float64(n)
}
