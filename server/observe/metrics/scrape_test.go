package metrics

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/expfmt"
	"github.com/stretchr/testify/require"

	"narad/cluster/health"
	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/engine/private"
	"narad/internal/metastore"
	"narad/segment"
)

func scrape(m *Metrics, target string, h http.Header) *httptest.ResponseRecorder {
	w, r := httptest.NewRecorder(), httptest.NewRequest("GET", target, nil)
	if h != nil {
		r.Header = h
	}
	m.Handler().ServeHTTP(w, r)
	return w
}

// discarded is a response of which only the lines are counted.
type discarded struct{ lines int }

func (*discarded) Header() http.Header { return http.Header{} }
func (*discarded) WriteHeader(int)     {}

func (d *discarded) Write(p []byte) (int, error) {
	d.lines += bytes.Count(p, []byte("\n"))
	return len(p), nil
}

// withTopics returns the metrics of tracked topics whose partitions have all had a message.
func withTopics(topics int, partitions int32) *Metrics {
	m := New(Config{})
	var views []private.TopicView
	for i := range topics {
		v := private.TopicView{Topic: metastore.Topic{Name: fmt.Sprint("t", i), Partitions: partitions}}
		v.Topic.Tracked = true
		m.Listen(event.TopicCreated{Topic: v.Topic})
		for p := range partitions {
			key := engine.Key{Topic: v.Topic.Name, Partition: p}
			m.Listen(event.Log{Key: key, Event: segment.Committed{Records: 1, Syncs: 1}})
			var view private.PartitionView
			view.Partition, view.LogKnown, view.ConsumerKnown, view.Tracked = p, true, true, true
			v.Partitions = append(v.Partitions, view)
		}
		views = append(views, v)
	}
	m.polled.views.set(views)
	return m
}

// A scrape used to build all series before it wrote any, and two histograms for each partition made
// up half of them. docs/reference/metrics.md gives these numbers of series.
func TestScrapeOfManyTopics(t *testing.T) {
	cost := func(m *Metrics) (lines int, allocated int64) {
		var before, after runtime.MemStats
		var w discarded
		runtime.ReadMemStats(&before)
		m.Handler().ServeHTTP(&w, httptest.NewRequest("GET", "/metrics", nil))
		runtime.ReadMemStats(&after)
		return w.lines, int64(after.TotalAlloc - before.TotalAlloc)
	}
	const perTopic, perPartition = 18, 24
	base, baseBytes := cost(withTopics(1, 1))
	for _, size := range []struct{ topics, partitions int }{{1000, 1}, {10, 100}} {
		lines, allocated := cost(withTopics(size.topics, int32(size.partitions)))
		require.Equal(t, (size.topics-1)*perTopic+(size.topics*size.partitions-1)*perPartition, lines-base)
		require.Less(t, allocated-baseBytes, int64(1<<20))
	}
}

// The wide families read as Prometheus's own encoder would write them, except that it gives whole
// numbers a fraction in OpenMetrics.
func TestTextIsLikeTheLibrarys(t *testing.T) {
	const odd = "a\"b\\c\nd"
	h := newSeconds(waitBounds)
	h.took(20 * time.Millisecond)
	h.took(time.Hour)
	one := rows[int]{byTopic, func(to *textWriter, _ *snapshot, visit func(int)) {
		to.row(odd)
		visit(0)
	}}
	wide := []*wideFamily{
		one.counter("a_total", "A.", func(to *textWriter, _ int) { to.count(7, "x") }, "cause"),
		one.counter("b", "B.", func(to *textWriter, _ int) { to.count(0) }),
		one.gauge("c", "C.", func(to *textWriter, _ int) { to.gauge(-1.5e-7) }),
		one.histogram("d", "D.", func(to *textWriter, _ int) { to.histogram(h, "x") }, "zone"),
		one.histogram("e", "Empty.", func(to *textWriter, _ int) { to.histogram(newSeconds(waitBounds)) }),
	}
	registry := prometheus.NewRegistry()
	registry.MustRegister(prometheus.CollectorFunc(func(to chan<- prometheus.Metric) {
		count(to, describe("a_total", "A.", "topic", "cause"), 7, odd, "x")
		count(to, describe("b", "B.", "topic"), 0, odd)
		gauge(to, describe("c", "C.", "topic"), -1.5e-7, odd)
		histogram(to, describe("d", "D.", "topic", "zone"), h, odd, "x")
	}))
	gathered, err := registry.Gather()
	require.NoError(t, err)

	for _, format := range formats {
		var got, want strings.Builder
		text := &textWriter{out: bufio.NewWriter(&got), openMetrics: format != expfmt.FmtText}
		for _, f := range wide {
			require.NoError(t, text.write(f, nil))
		}
		require.NoError(t, text.out.Flush())
		for _, f := range gathered {
			require.NoError(t, expfmt.NewEncoder(&want, format).Encode(f))
		}
		require.Equal(t, strings.ReplaceAll(want.String(), ".0\n", "\n"), got.String(), format)
	}
}

func TestScrapeNegotiates(t *testing.T) {
	m := withTopics(1, 1)
	const two = "/metrics?name[]=narad_topics_total&name[]=narad_nack_total"
	plain := scrape(m, two, http.Header{"Accept-Encoding": {"br, gzip; q=0"}})
	require.Contains(t, plain.Header().Get("Content-Type"), "text/plain; version=0.0.4")
	require.Regexp(t, `^(#.*\n){2}narad_topics_total 1\n(#.*\n){2}narad_nack_total\{topic="t0"\} 0\n$`, plain.Body.String())

	w := scrape(m, "/metrics", http.Header{
		"Accept":          {"application/openmetrics-text;version=1.0.0;q=0.5,text/plain;version=0.0.4;q=0.3"},
		"Accept-Encoding": {"deflate, gzip"},
	})
	require.Contains(t, w.Header().Get("Content-Type"), "application/openmetrics-text; version=1.0.0")
	require.Equal(t, "gzip", w.Header().Get("Content-Encoding"))
	body, err := gzip.NewReader(w.Body)
	require.NoError(t, err)
	text, err := io.ReadAll(body)
	require.NoError(t, err)
	require.Contains(t, string(text), "# TYPE narad_nack counter\nnarad_nack_total{topic=\"t0\"} 0\n")
	require.Equal(t, len(text)-len("# EOF\n"), strings.Index(string(text), "# EOF\n"))
}

func TestScrapesInProgressAreLimited(t *testing.T) {
	m := New(Config{})
	var statuses []int
	m.WatchVerdicts(func() map[string]health.Verdict { // each scrape starts the next
		code := scrape(m, "/metrics", nil).Code
		statuses = append(statuses, code)
		return nil
	})
	scrape(m, "/metrics", nil)
	require.Equal(t, []int{503, 200, 200, 200}, statuses)
	require.Zero(t, m.scrapes.Load())
}

// The gauges that are absent from a healthy topic appear with their fault.
func TestGaugesOfFaults(t *testing.T) {
	r := &rig{m: withTopics(1, 1)}
	p := &r.m.Topics()[0].Partitions[0]
	p.LedgerFailing, p.PausedExpiring = true, true
	p.Spilled = &dispatch.SpillLog{Messages: 2}
	r.m.WatchVerdicts(func() map[string]health.Verdict {
		return map[string]health.Verdict{"t0": {{Kind: health.LedgerFailing, Severe: true}}}
	})
	all := gather(t, r)
	require.Equal(t, 1.0, value(t, all, "narad_ledger_failing", "partition=0 topic=t0"))
	require.Equal(t, 2.0, value(t, all, "narad_parked_messages", "partition=0 topic=t0"))
	require.Equal(t, 1.0, value(t, all, "narad_topic_paused_expiring_partitions", "topic=t0"))
	require.Equal(t, 1.0, value(t, all, "narad_topic_problem", "level=severe problem=ledger_failing topic=t0"))
}
