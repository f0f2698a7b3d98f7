package metrics

import (
	"math"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// Histogram bucket bounds in seconds.
var (
	waitBounds    = []float64{.001, .01, .1, .5, 1, 5, 10, 30, 60}
	diskBounds    = []float64{.0001, .00025, .0005, .001, .0025, .005, .01, .05, .25, 1}
	roundBounds   = []float64{.001, .01, .1, 1, 10, 60}
	trailBounds   = []float64{.01, .05, .1, .15, .2, .5, 1, 1.25, 2, 5, 15, 60}
	requestBounds = []float64{.0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30}
)

// hist is an integer histogram. An observation costs two atomic additions. Unlike a Prometheus
// client histogram, it can be embedded in a topic's counters and dropped with them.
type hist struct {
	scale  float64 // converts observed values to the metric's unit
	bounds []float64
	limits []int64         // bounds in observed units
	counts []atomic.Uint64 // one per bound, plus one for larger values; not cumulative
	sum    atomic.Int64
}

// newSeconds returns a histogram of durations with upper bounds in seconds.
func newSeconds(bounds []float64) *hist { return newHist(bounds, 1e-9) }

// newCounts returns a histogram of numbers.
func newCounts(bounds []float64) *hist { return newHist(bounds, 1) }

func newHist(bounds []float64, scale float64) *hist {
	h := &hist{scale: scale, bounds: bounds, counts: make([]atomic.Uint64, len(bounds)+1)}
	for _, b := range bounds {
		h.limits = append(h.limits, int64(math.Round(b/scale)))
	}
	return h
}

func (h *hist) observe(v int64) {
	i := 0
	for i < len(h.limits) && v > h.limits[i] {
		i++
	}
	h.counts[i].Add(1)
	h.sum.Add(v)
}

// took observes a duration in a histogram from newSeconds.
func (h *hist) took(d time.Duration) { h.observe(int64(d)) }

// read returns the sum and the cumulative counts in the form that Prometheus expects.
func (h *hist) read() (count uint64, sum float64, buckets map[float64]uint64) {
	buckets = make(map[float64]uint64, len(h.bounds))
	for i, bound := range h.bounds {
		count += h.counts[i].Load()
		buckets[bound] = count
	}
	count += h.counts[len(h.bounds)].Load()
	return count, h.total(), buckets
}

// total returns the sum of the observations, in the metric's unit.
func (h *hist) total() float64 { return float64(h.sum.Load()) * h.scale }

func (h *hist) empty() bool {
	for i := range h.counts {
		if h.counts[i].Load() > 0 {
			return false
		}
	}
	return true
}

// histCollector exports a node-level histogram.
type histCollector struct {
	desc   *prometheus.Desc
	h      *hist
	labels []string
}

// Describe implements prometheus.Collector.
func (c histCollector) Describe(to chan<- *prometheus.Desc) { to <- c.desc }

// Collect implements prometheus.Collector.
func (c histCollector) Collect(to chan<- prometheus.Metric) {
	n, sum, buckets := c.h.read()
	to <- prometheus.MustNewConstHistogram(c.desc, n, sum, buckets, c.labels...)
}
