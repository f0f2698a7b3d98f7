package report

import (
	"fmt"
	"slices"
	"strings"

	"narad/committer"
	"narad/engine/event"
	"narad/env"
	"narad/internal/base"
)

// partDoc is the chart of one partition.
type partDoc struct {
	Name     string   `json:"name"`
	Focus    bool     `json:"focus"`
	Offsets  []int64  `json:"offsets"` // the offsets involved in the failure
	HW       []point  `json:"hw"`
	Frontier []point  `json:"frontier"` // value -2: the partition is not open
	Leases   []held   `json:"leases"`
	Slots    [2]*lane `json:"slots"`
}

type point struct {
	At    float64 `json:"t"`
	Value int64   `json:"v"`
}

type held struct {
	From   float64 `json:"a"`
	To     float64 `json:"b"`
	Offset int64   `json:"o"`
	Due    float64 `json:"d"` // expiry
	How    string  `json:"k"`
	Text   string  `json:"x"`

	expiry env.Instant
	nonce  base.Nonce
	open   bool
}

// partitions builds a chart for each partition, starting with the failing one.
func (r *Recording) partitions(f Focus) []partDoc {
	b := charts{r: r, f: f, docs: map[string]*chart{}}
	crashes := r.Crashes
	for _, e := range r.Events {
		for len(crashes) > 0 && crashes[0].Order < e.Order {
			b.crash(crashes[0])
			crashes = crashes[1:]
		}
		b.see(e)
	}
	for _, c := range crashes {
		b.crash(c)
	}
	var list []partDoc
	leases, writes := b.room()
	for _, c := range b.order {
		if c.Focus {
			list = append(list, c.finish(r.End, maxChartLeases, maxLaneItems))
		} else {
			list = append(list, c.finish(r.End, leases, writes))
		}
	}
	slices.SortStableFunc(list, func(x, y partDoc) int {
		switch {
		case x.Focus != y.Focus && x.Focus:
			return -1
		case x.Focus != y.Focus:
			return 1
		}
		return strings.Compare(x.Name, y.Name)
	})
	return list
}

type charts struct {
	r     *Recording
	f     Focus
	docs  map[string]*chart
	order []*chart
}

type chart struct {
	partDoc
	node   string
	anchor int
	since  float64 // start of the current anchor
}

func (b *charts) of(node, topic string, partition int32) *chart {
	name := fmt.Sprintf("%s %s/%d", node, topic, partition)
	c := b.docs[name]
	if c == nil {
		c = &chart{node: node, anchor: -1}
		c.Name = name
		c.Focus = b.f.Node == node && b.f.Key.Topic == topic && b.f.Key.Partition == partition
		if c.Focus {
			c.Offsets = b.f.Offsets
		}
		c.Slots = [2]*lane{{Name: "slot 0"}, {Name: "slot 1"}}
		b.docs[name] = c
		b.order = append(b.order, c)
	}
	return c
}

// crash ends the leases and closes the partitions of a node.
func (b *charts) crash(c Crashed) {
	at := seconds(c.At)
	for _, d := range b.order {
		if d.node != c.Node {
			continue
		}
		for i := range d.Leases {
			if l := &d.Leases[i]; l.open {
				l.end(at, "crashed")
			}
		}
		d.step(&d.Frontier, at, -2)
		d.setAnchor(-1, at)
	}
}

func (l *held) end(at float64, how string) {
	l.To = at
	l.How = how
	l.open = false
	l.Text += "; " + map[string]string{
		"acked":    "acked",
		"expired":  "expired",
		"released": "released",
		"crashed":  "the node went down",
	}[how]
}

func (c *chart) step(series *[]point, at float64, v int64) {
	if n := len(*series); n > 0 && (*series)[n-1].Value == v {
		return
	}
	*series = append(*series, point{at, v})
}

func (b *charts) see(e Event) {
	at := seconds(e.At)
	switch v := e.Event.Event.(type) {
	case event.Log:
		c := b.of(e.Node, v.Key.Topic, v.Key.Partition)
		if hw, ok := highWatermark(v); ok {
			c.step(&c.HW, at, hw)
		}
	case event.LeaseTableOpened:
		c := b.of(e.Node, v.Key.Topic, v.Key.Partition)
		c.step(&c.Frontier, at, v.State.Committed)
	case event.Leased:
		c := b.of(e.Node, v.Key.Topic, v.Key.Partition)
		text := fmt.Sprintf("offset %d leased under nonce %s", v.Lease.Offset, nonce(v.Lease.Nonce))
		c.Leases = append(c.Leases, held{
			From:   at,
			To:     at,
			Due:    due(e, v.Lease.Expiry),
			Offset: v.Lease.Offset,
			How:    "live",
			Text:   text,
			expiry: v.Lease.Expiry,
			nonce:  v.Lease.Nonce,
			open:   true,
		})
	case event.LeaseExtended:
		l := b.of(e.Node, v.Key.Topic, v.Key.Partition).lease(v.Lease.Offset, v.Lease.Nonce)
		if l != nil {
			l.expiry = v.Lease.Expiry
			l.Due = due(e, v.Lease.Expiry)
		}
	case event.Acked:
		c := b.of(e.Node, v.Key.Topic, v.Key.Partition)
		c.step(&c.Frontier, at, v.Committed)
		c.end(v.Offset, v.Nonce, at, "acked")
	case event.LeaseEnded:
		b.of(e.Node, v.Key.Topic, v.Key.Partition).end(v.Offset, v.Nonce, at, "released")
	case event.LeasesExpired:
		c := b.of(e.Node, v.Key.Topic, v.Key.Partition)
		for i := range c.Leases {
			if l := &c.Leases[i]; l.open && l.expiry <= v.At {
				l.end(at, "expired")
			}
		}
	case event.Consumer:
		b.consumer(e, v.Event, at)
	}
}

// due converts an expiry on the process's clock to true time, ignoring drift.
func due(e Event, expiry env.Instant) float64 { return seconds(e.At + expiry - e.Clock) }

func (c *chart) lease(offset base.Offset, nonce base.Nonce) *held {
	for i := len(c.Leases) - 1; i >= 0; i-- {
		if l := &c.Leases[i]; l.open && l.Offset == offset && l.nonce == nonce {
			return l
		}
	}
	return nil
}

// end ends the lease with this offset and nonce. If there is none, which may be the bug, the chart
// shows a mark.
func (c *chart) end(offset int64, nonceOf base.Nonce, at float64, how string) {
	if l := c.lease(offset, nonceOf); l != nil {
		l.end(at, how)
		return
	}
	c.Leases = append(c.Leases, held{
		From:   at,
		To:     at,
		Due:    at,
		Offset: offset,
		How:    how,
		Text: fmt.Sprintf("offset %d %s under nonce %s, which holds no lease",
			offset, how, nonce(nonceOf)),
	})
}

func (b *charts) consumer(e Event, v committer.Event, at float64) {
	switch v := v.(type) {
	case committer.Primed:
		c := b.of(e.Node, v.Key.Topic, v.Key.Partition)
		if v.Err == nil {
			c.setAnchor(v.Anchor, at)
		}
		c.Slots[max(v.Anchor, 0)].Items = append(c.Slots[max(v.Anchor, 0)].Items,
			item{at, at, "prime", consumerWords(v), ""})
	case committer.WindowWritten:
		c := b.of(e.Node, v.Key.Topic, v.Key.Partition)
		kind := "window"
		if v.Slot == c.anchor {
			kind = "bad" // the window overwrites the anchor
		}
		c.Slots[v.Slot&1].Items = append(c.Slots[v.Slot&1].Items,
			item{
				at, at, kind, fmt.Sprintf("#%d F%d\n%s", v.Sequence, v.Committed, consumerWords(v)), "",
			})
	case committer.WrittenOut:
		c := b.of(e.Node, v.Key.Topic, v.Key.Partition)
		if v.Err == nil {
			c.setAnchor(v.Slot, at)
		}
		c.Slots[v.Slot&1].Items = append(c.Slots[v.Slot&1].Items,
			item{
				at, at, "writeout", fmt.Sprintf("#%d F%d\n%s",
					v.Sequence, v.Committed, consumerWords(v)), "",
			})
	}
}

// setAnchor ends the span of the old anchor and begins that of the new one.
func (c *chart) setAnchor(slot int, at float64) {
	if slot == c.anchor {
		return
	}
	if c.anchor >= 0 {
		l := c.Slots[c.anchor&1]
		l.Items = append(l.Items, item{
			c.since, at, "anchor", fmt.Sprintf("slot %d is the anchor: the newest durable state",
				c.anchor), "",
		})
	}
	c.anchor, c.since = slot, at
}

// maxChartLeases limits a partition's chart to its newest leases. maxOtherItems limits the total
// leases, and the total slot writes, of all partitions other than the failing one.
const (
	maxChartLeases = 4000
	maxOtherItems  = 4000
)

// room returns how many leases and slot writes each non-failing partition's chart may show.
func (b *charts) room() (leases, writes int) {
	var held, written []int
	for _, c := range b.order {
		if !c.Focus {
			held = append(held, len(c.Leases))
			written = append(written, len(c.Slots[0].Items), len(c.Slots[1].Items))
		}
	}
	return fairShare(held, maxOtherItems, maxChartLeases),
		fairShare(written, maxOtherItems, maxLaneItems)
}

func (c *chart) finish(end env.Instant, leases, writes int) partDoc {
	at := seconds(end)
	c.setAnchor(-1, at)
	for i := range c.Leases {
		if l := &c.Leases[i]; l.open {
			l.To = at
		}
	}
	c.Leases = c.Leases[max(0, len(c.Leases)-leases):]
	for _, l := range c.Slots {
		l.downsample(at, writes)
	}
	return c.partDoc
}
