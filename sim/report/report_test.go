package report

import (
	"bytes"
	"encoding/json"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/event"
	"narad/internal/testutil/testsize"
	"narad/sim/campaign"
	"narad/sim/model"
	"narad/sim/scenario"
	"narad/sim/workload"
)

// eventful is a scenario with something for each part of a report: acks in and out of order, which
// fill both slots of consumer.ahead, a lease that runs out, and a crash. It has too many messages
// for a trace to show them all; see maxWideEvents.
const eventful = `
	topic t --partitions 2 --visibility 5s
	produce t a b c --partition 0
	produce t d --partition 1
	consume t 3 --partition 0
	ack b
	sleep 2s
	ack a
	sleep 4s
	crash
	restart
	produce t m1..m30 --partition 0
	drain t
	sleep 2s`

// recordEventful records a run of that scenario, which passes.
func recordEventful(t *testing.T) *Recording {
	s, err := scenario.Parse("eventful", eventful)
	require.NoError(t, err)
	o := workload.Playing(&scenario.Run{Scenario: s, Seed: 1})
	r := Record(campaign.NewCase(o, workload.Result{}), o)
	require.NoError(t, r.Result.Err)
	return r
}

// failing records a run and plants a failure in it, as if the check of its first ack had failed.
func failing(t *testing.T) *Recording {
	r := recordEventful(t)
	for _, e := range r.Events {
		if v, ok := e.Event.Event.(event.Acked); ok {
			r.Result.Err = errorAt(e.Node, v.Key, model.Violate("INV-06",
				"ack of offset %d was accepted at %d, the lease expired at %d",
				model.Offset(v.Offset), v.At, v.At-1))
			return r
		}
	}
	t.Fatal("the run has no ack")
	return nil
}

func errorAt(node string, k engine.Key, err error) error {
	return &wrapped{node + " " + part(k) + ": ", model.About(err, model.Node(node), k)}
}

type wrapped struct {
	where string
	err   error
}

func (w *wrapped) Error() string { return w.where + w.err.Error() }
func (w *wrapped) Unwrap() error { return w.err }

// Recording does not change a run.
func TestRecordingChangesNothing(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	o := workload.Options{Profile: workload.NodeProfile}
	r := Record(campaign.NewCase(o, workload.Result{}), o)
	require.Equal(t, workload.Run(o).Hash, r.Result.Hash)
}

func TestRecordingHasEverything(t *testing.T) {
	r := recordEventful(t)
	require.NotEmpty(t, r.Calls)
	require.NotEmpty(t, r.Events)
	require.NotEmpty(t, r.Disk)
	require.NotEmpty(t, r.Crashes)
	require.Contains(t, r.State, "n1: ")
	require.Contains(t, r.State, "consumer.ahead: primed")
	require.Contains(t, r.State, "tasks")
}

// The trace follows the offset named by the failed check, starting at its produce.
func TestTrace(t *testing.T) {
	r := failing(t)
	f := r.Focus()
	require.Equal(t, "INV-06", f.Invariant)
	require.Equal(t, "n1", f.Node)
	require.Len(t, f.Offsets, 1)
	require.Len(t, f.Records, 1, "the record that became the offset")
	require.NotEmpty(t, f.Messages)
	var text bytes.Buffer
	r.Explain(&text)
	trace := text.String()
	in := func(parts ...string) {
		at := 0
		for _, p := range parts {
			i := strings.Index(trace[at:], p)
			require.GreaterOrEqual(t, i, 0, "%q in its place in\n%s", p, trace)
			at += i
		}
	}
	in("INV-06: ack of offset", "\nrule: ", "about: node n1, partition ", "produce of message", "202 for record", "verified and visible", "is leased under nonce", "accepted; the frontier is", "! check")
	in("202 for record", "is committed as offset") // the dispatcher may learn of it after the lease
	list := r.Trace()
	for i, e := range list { // a call's events follow the call
		if e.Kind != "client" || e.task == 0 {
			continue
		}
		for _, before := range list[:i] {
			require.False(t, before.Kind == "engine" && before.task == e.task, "%s before %s", before.Text, e.Text)
		}
	}
	other := regexp.MustCompile(`offset (\d+) of \S+ is leased`)
	for _, m := range other.FindAllStringSubmatch(trace, -1) {
		require.Equal(t, number(m[1]), f.Offsets[0], "leases of other offsets are omitted")
	}
}

var (
	scripts = regexp.MustCompile(`(?s)<script>(.*?)</script>`)
	outside = regexp.MustCompile(`(?i)(src|href)\s*=\s*["']?(https?:)?//|@import|url\(`)
)

// The page is well-formed and self-contained, and includes the evidence.
func TestPage(t *testing.T) {
	r := failing(t)
	var page bytes.Buffer
	require.NoError(t, r.HTML(&page))
	require.Less(t, page.Len(), 5<<20)
	html := page.String()
	require.Contains(t, html, "INV-06")
	require.Contains(t, html, `<span id="evidence">ack of offset`)
	require.Contains(t, html, rules["INV-06"])
	require.Contains(t, html, fmt.Sprint("go run ./cmd/narad-sim -seed ", r.Result.Seed))
	require.Contains(t, html, "<iframe", "the history of the copy")
	wellFormed(t, scripts.ReplaceAllString(html, "<script></script>"))
	require.Empty(t, outside.FindString(html), "nothing is loaded from elsewhere")

	found := scripts.FindAllStringSubmatch(html, -1)
	require.Len(t, found, 2, "data and script; a </script> inside would end them early")
	var d drawing
	data := strings.TrimSuffix(strings.TrimPrefix(found[0][1], "var DATA = "), ";")
	require.NoError(t, json.Unmarshal([]byte(data), &d))
	require.True(t, d.Failed)
	require.Len(t, d.Groups, 4)
	for _, g := range d.Groups {
		require.NotEmpty(t, g.Lanes, g.Name)
		for _, l := range g.Lanes {
			require.LessOrEqual(t, len(l.Items), maxLaneItems)
		}
	}
	require.NotEmpty(t, d.Down)
	p := d.Parts[0]
	require.True(t, p.Focus, "the partition of the failure comes first")
	require.NotEmpty(t, p.HW)
	require.NotEmpty(t, p.Frontier)
	require.NotEmpty(t, p.Leases)
	require.NotEmpty(t, p.Slots[0].Items)
	require.NotEmpty(t, p.Slots[1].Items)
	for i := 1; i < len(p.HW); i++ {
		require.Greater(t, p.HW[i].Value, p.HW[i-1].Value, "a high watermark only grows")
	}
}

// wellFormed parses the page as XML with HTML entities.
func wellFormed(t *testing.T, html string) {
	d := xml.NewDecoder(strings.NewReader(html))
	d.Entity = xml.HTMLEntity
	for {
		_, err := d.Token()
		if errors.Is(err, io.EOF) {
			return
		}
		require.NoError(t, err)
	}
}

// A passing run has a page too.
func TestPageForPassingRun(t *testing.T) {
	r := recordEventful(t)
	var page bytes.Buffer
	require.NoError(t, r.HTML(&page))
	require.Contains(t, page.String(), "No violation found")
	wellFormed(t, scripts.ReplaceAllString(page.String(), "<script></script>"))
	var text bytes.Buffer
	r.Explain(&text)
	require.Contains(t, text.String(), "no violation found")
}

// Until ends the run at the given time and keeps its state.
func TestUntil(t *testing.T) {
	o := smallCrashing()
	o.Limits.Strikes = 0 // or the node might be down just then
	o.Watch = &workload.Watch{Until: 3 * time.Second}
	r := Record(campaign.NewCase(o, workload.Result{}), o)
	require.LessOrEqual(t, r.Result.Simulated, 3*time.Second)
	for _, want := range []string{"state at 3s", "supervisor", "high watermark"} {
		require.Contains(t, r.State, want)
	}
}

func TestFocusOnLostMessage(t *testing.T) {
	r := &Recording{}
	r.Result.Err = model.Violate("INV-02", "%v: message %d at offset %d of %v was never acked",
		model.Node("n1"), model.MessageID(17), model.Offset(5), engine.Key{Topic: "topic0", Partition: 3})
	f := r.Focus()
	require.Equal(t, "n1", f.Node)
	require.Equal(t, engine.Key{Topic: "topic0", Partition: 3}, f.Key)
	require.Equal(t, []int64{5}, f.Offsets)
	require.Equal(t, []int{17}, f.Messages)
	require.Equal(t, "node n1, partition topic0/3, offset 5, message 17", f.String())
}

func TestThin(t *testing.T) {
	l := lane{}
	for i := range 50_000 {
		l.Items = append(l.Items, item{From: float64(i) / 1000, To: float64(i) / 1000, Kind: "write", Text: "w"})
	}
	l.downsample(50, maxLaneItems)
	require.LessOrEqual(t, len(l.Items), maxLaneItems)
	require.Contains(t, l.Items[0].Text, "more, starting with: w")
	require.InDelta(t, 49.999, l.Items[len(l.Items)-1].To, 0.001, "the end is still there")
}

// A run with very many lanes leaves each less room than it has kinds of item, and one that fails at
// once has no length.
func TestDownsampleEndsWithOneItemOfEachKind(t *testing.T) {
	for _, end := range []float64{0, 50} {
		l := lane{Items: []item{{Kind: "write"}, {Kind: "sync"}, {From: end, To: end, Kind: "write"}}}
		l.downsample(end, 1)
		require.Len(t, l.Items, 2)
	}
}

// A long run's drawing is downsampled, but short lanes keep all their items.
func TestDownsampleDrawing(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	d := drawing{End: 1000}
	d.Groups = []laneGroup{{Name: "disk"}}
	for i := range 100 {
		l := &lane{Name: "lane"}
		for j := range 10 + 100*i {
			at := float64(j) * 1000 / float64(10+100*i)
			l.Items = append(l.Items, item{From: at, To: at, Kind: "write", Text: "w"})
		}
		d.Groups[0].Lanes = append(d.Groups[0].Lanes, l)
	}
	d.downsample()
	total := 0
	for _, l := range d.Groups[0].Lanes {
		total += len(l.Items)
		require.NotEmpty(t, l.Items)
	}
	require.LessOrEqual(t, total, maxItems)
	require.Greater(t, total, maxItems/4)
	require.Len(t, d.Groups[0].Lanes[0].Items, 10)
	require.Len(t, d.Groups[0].Lanes[1].Items, 110)
}

func TestFairShare(t *testing.T) {
	require.Equal(t, 100, fairShare([]int{1, 2, 3}, 1000, 100), "all fit")
	require.Equal(t, 45, fairShare([]int{10, 500, 500}, 100, 100))
	require.Equal(t, 20, fairShare([]int{500, 10, 500}, 100, 20))
}
