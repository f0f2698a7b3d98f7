package console

import (
	"math"
	"slices"
	"sync"
	"time"

	"narad/cluster"
	"narad/cluster/health"
	"narad/engine/private"
	"narad/server/observe/metrics"
)

// The console charts the last rateSamples samples, taken every rateStep.
const (
	rateStep    = cluster.SampleStep
	rateSamples = 90
)

// ring holds the last samples. The oldest one is at index at.
type ring struct {
	values [rateSamples]float32
	at, n  int
}

// push adds a sample. In a full ring it replaces the oldest.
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

func (r *ring) sum() (sum float32) {
	for _, v := range r.values {
		sum += v
	}
	return sum
}

// recent returns at most the last n samples, without the leading zeros that a series omits.
func (r *ring) recent(n int) series {
	s := r.samples()
	s = s[max(len(s)-n, 0):]
	first := slices.IndexFunc(s, func(v float32) bool { return v != 0 })
	if first < 0 {
		return nil
	}
	return s[first:]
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
	in, acked, failed meter
	waiting           ring
	activity          activity
}

// rates samples the counters for the console's charts.
type rates struct {
	metrics *metrics.Metrics

	mu      sync.Mutex      // guards the fields below
	last    time.Time       // time of the previous sample
	totals  metrics.Traffic // at the previous sample
	in, out meter
	syncing ring // mean sync time in milliseconds
	backlog ring
	batch   ring // messages per sync
	topics  map[metrics.SeriesID]*topicRates
}

func newRates(m *metrics.Metrics) *rates {
	return &rates{metrics: m, topics: map[metrics.SeriesID]*topicRates{}}
}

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

// sample reads all counters once. A rate needs two readings, so the first call adds no sample.
func (r *rates) sample(now time.Time) {
	totals := r.metrics.Traffic()

	r.mu.Lock()
	defer r.mu.Unlock()
	seconds := now.Sub(r.last).Seconds()
	r.sampleTopics(totals.Topics, now)
	var delivered uint64
	for _, t := range totals.Topics {
		delivered += t.Consumed
	}

	if r.last.IsZero() {
		r.in.last = totals.Accepted
		r.out.last = delivered
	} else {
		syncs := totals.Syncs - r.totals.Syncs
		r.in.sample(totals.Accepted, seconds)
		r.out.sample(delivered, seconds)
		r.syncing.push(ratio(uint64(totals.SyncTime-r.totals.SyncTime), syncs) / 1e6)
		r.batch.push(ratio(totals.Accepted-r.totals.Accepted, syncs))
		r.backlog.push(float64(totals.Backlog))
	}
	r.last = now
	r.totals = totals
}

// sampleTopics samples each topic, and forgets deleted ones. The caller holds r.mu.
func (r *rates) sampleTopics(topics []metrics.TopicTraffic, now time.Time) {
	seconds := now.Sub(r.last).Seconds()
	waiting, byName := map[string]int64{}, map[string]*private.TopicView{}
	views := r.metrics.Topics()
	for v := range views {
		t := &views[v]
		byName[t.Topic.Name] = t
		for i := range t.Partitions {
			if n := health.BacklogOf(&t.Partitions[i]).Waiting; n != 0 {
				waiting[t.Topic.Name] += n
			}
		}
	}

	for _, totals := range topics {
		t := r.topics[totals.Series]
		if t == nil {
			t = &topicRates{}
			r.topics[totals.Series] = t
		}
		t.activity.sample(totals, byName[totals.Name], now)
		if r.last.IsZero() {
			t.in.last, t.acked.last, t.failed.last = totals.Produced, totals.Acked, totals.Failed
		} else { // the counters of a new topic have started from zero
			t.in.sample(totals.Produced, seconds)
			t.acked.sample(totals.Acked, seconds)
			t.failed.sample(totals.Failed, seconds)
			t.waiting.push(float64(waiting[totals.Name]))
		}
	}
	if len(r.topics) == len(topics) {
		return
	}
	live := make(map[metrics.SeriesID]*topicRates, len(topics))
	for _, totals := range topics {
		live[totals.Series] = r.topics[totals.Series]
	}
	r.topics = live
}

// ratio returns sum/n, or 0 if n is 0.
func ratio(sum, n uint64) float64 {
	if n == 0 {
		return 0
	}
	return float64(sum) / float64(n)
}
