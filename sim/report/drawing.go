package report

import (
	"slices"
	"strings"

	"narad/env"
	"narad/sim"
)

// drawing is the data that page.js plots, using the same field names. Times are in seconds.
type drawing struct {
	End    float64     `json:"end"`
	From   float64     `json:"from"` // From and To are the initially visible range
	To     float64     `json:"to"`
	Failed bool        `json:"failed"`
	Down   []down      `json:"down"`
	Groups []laneGroup `json:"groups"`
	Parts  []partDoc   `json:"parts"`
}

// down is a crash. The page draws it across all lanes.
type down struct {
	At    float64 `json:"t"`
	Power bool    `json:"power"`
	Text  string  `json:"text"`
}

type laneGroup struct {
	Name  string  `json:"name"`
	Lanes []*lane `json:"lanes"`
}

type lane struct {
	Name  string `json:"name"`
	Items []item `json:"items"`
}

// item is a span of time on a lane, or a mark when its length is 0.
type item struct {
	From float64 `json:"a"`
	To   float64 `json:"b"`
	Kind string  `json:"k"`
	Text string  `json:"x"`
	Name string  `json:"l,omitempty"` // the span's label, if not Text
}

func seconds(at env.Instant) float64 { return float64(at) / 1e9 }

// draw converts the recording to lanes and charts.
func (r *Recording) draw(f Focus, trace []Entry) drawing {
	d := drawing{End: seconds(r.End), Failed: r.Result.Err != nil}
	d.From, d.To = window(d.End, trace)
	for _, c := range r.Crashes {
		d.Down = append(d.Down, down{
			seconds(c.At), c.Kind == sim.PowerFailure, c.Node + ": " + crashWords(c),
		})
	}
	d.Groups = []laneGroup{
		{"nodes and faults", r.nodeLanes()},
		{"clients", r.clients()},
		{"engine tasks", r.tasks()},
		{"disk", r.files()},
	}
	d.downsample()
	d.Parts = r.partitions(f)
	r.dropNode(&d)
	return d
}

// dropNode removes the node name from lane labels if there is only one node.
func (r *Recording) dropNode(d *drawing) {
	nodes := map[string]bool{}
	for _, e := range r.Events {
		nodes[e.Node] = true
	}
	if len(nodes) != 1 {
		return
	}
	for node := range nodes { // order-free: there is one
		for _, g := range d.Groups {
			for _, l := range g.Lanes {
				l.Name = strings.TrimPrefix(l.Name, node+" ")
			}
		}
	}
}

// window returns the initially visible range: the failure's trace excluding node startup, or the
// whole run if there is no failure.
func window(end float64, trace []Entry) (from, to float64) {
	trace = trace[max(0, slices.IndexFunc(trace, func(e Entry) bool { return e.rank != unrelated })):]
	if len(trace) < 2 {
		return 0, end
	}
	from = seconds(trace[0].At)
	to = seconds(trace[len(trace)-1].At)
	margin := max((to-from)/20, 1e-4)
	return max(0, from-margin), to + margin
}

// Limits on the items shown in one lane and in all lanes together.
const (
	maxLaneItems = 2500
	maxItems     = 20_000
)

// downsample merges items in the longest lanes until the total fits the page.
func (d *drawing) downsample() {
	var lengths []int
	for _, g := range d.Groups {
		for _, l := range g.Lanes {
			lengths = append(lengths, len(l.Items))
		}
	}
	limit := fairShare(lengths, maxItems, maxLaneItems)
	for _, g := range d.Groups {
		for _, l := range g.Lanes {
			l.downsample(d.End, limit)
		}
	}
}

// fairShare returns a per-lane item limit, at most limit, that keeps all lanes within total. Short
// lanes leave their unused share to the others.
func fairShare(lengths []int, total, limit int) int {
	slices.Sort(lengths)
	for i, n := range lengths {
		if share := total / (len(lengths) - i); n > share {
			return max(1, min(share, limit))
		}
		total -= n
	}
	return limit
}
