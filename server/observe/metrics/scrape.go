package metrics

import (
	"bufio"
	"compress/gzip"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/common/expfmt"

	"narad/cluster/fanout"
	"narad/engine"
	"narad/engine/private"
)

const (
	// maxScrapes limits the scrapes in progress, also on the listener that has no other limits.
	maxScrapes = 4
	// scrapeBuffer is how many bytes of text a scrape holds at most.
	scrapeBuffer = 32 << 10
)

// formats are those that a scrape may ask for. The last is the default.
var formats = []expfmt.Format{expfmt.FmtOpenMetrics_1_0_0, expfmt.FmtOpenMetrics_0_0_1, expfmt.FmtText}

// Handler serves the metrics in Prometheus's text format, or as OpenMetrics. Parameters named
// name[] select metrics.
func (m *Metrics) Handler() http.Handler { return http.HandlerFunc(m.serveScrape) }

func (m *Metrics) serveScrape(w http.ResponseWriter, r *http.Request) {
	defer m.scrapes.Add(-1)
	if m.scrapes.Add(1) > maxScrapes {
		http.Error(w, "too many scrapes are in progress", http.StatusServiceUnavailable)
		return
	}
	gathered, err := m.registry.Gather()
	if err != nil {
		m.config.Logger.Warn("metrics could not be collected", "error", err)
		http.Error(w, "metrics could not be collected: "+err.Error(), http.StatusInternalServerError)
		return
	}

	format := expfmt.NegotiateAccept(r.Header, formats...)
	w.Header().Set("Content-Type", string(format))
	w.Header().Add("Vary", "Accept, Accept-Encoding")
	var body io.Writer = w
	if acceptsGzip(r.Header) {
		w.Header().Set("Content-Encoding", "gzip")
		compressed, _ := gzip.NewWriterLevel(w, gzip.BestSpeed) // the level is valid
		defer compressed.Close()
		body = compressed
	}
	out := bufio.NewWriterSize(body, scrapeBuffer)
	defer out.Flush()

	// A write fails only if the client is gone.
	names := r.URL.Query()["name[]"]
	wanted := func(name string) bool { return len(names) == 0 || slices.Contains(names, name) }
	encoder := expfmt.NewEncoder(out, format)
	for _, f := range gathered {
		if wanted(f.GetName()) && encoder.Encode(f) != nil {
			return
		}
	}
	state := m.snapshot()
	text := &textWriter{out: out, openMetrics: format.FormatType() == expfmt.TypeOpenMetrics}
	for _, f := range wideFamilies() {
		if wanted(f.name) && text.write(f, state) != nil {
			return
		}
	}
	if end, ok := encoder.(expfmt.Closer); ok {
		_ = end.Close()
	}
}

// acceptsGzip reports whether a request allows a compressed response.
func acceptsGzip(h http.Header) bool {
	for offer := range strings.SplitSeq(strings.Join(h.Values("Accept-Encoding"), ","), ",") {
		coding, weight, _ := strings.Cut(strings.ReplaceAll(offer, " ", ""), ";q=")
		if strings.EqualFold(coding, "gzip") {
			q, err := strconv.ParseFloat(weight, 64)
			return err != nil || q > 0
		}
	}
	return false
}

// snapshot is what the wide families of one scrape read, so that all describe the same topics. It
// points to the counters and the polled values, and copies none of them.
type snapshot struct {
	m        *Metrics
	topics   []*topicSeries       // sorted by name
	views    []*private.TopicView // likewise
	heads    map[engine.Key]head
	children []fanout.Child
	nowMs    int64
}

func (m *Metrics) snapshot() *snapshot {
	s := &snapshot{
		m:        m,
		topics:   m.topics.all(),
		heads:    m.polled.heads.get(),
		children: m.children.polled.get(),
		nowMs:    time.Now().UnixMilli(),
	}
	slices.SortFunc(s.topics, func(a, b *topicSeries) int { return strings.Compare(a.name, b.name) })
	views := m.polled.views.get()
	for i := range views {
		if m.topics.topic(views[i].Topic.Name) != nil { // it may have been deleted since the poll
			s.views = append(s.views, &views[i])
		}
	}
	return s
}
