package fanout

import (
	"math"
	"slices"
	"sync"
	"time"

	"narad/engine/private"
	"narad/env"
	"narad/internal/base"
	"narad/internal/metastore"
)

// finishEvery is the least time between two rounds of the finisher. Each asks the metadata leader.
const finishEvery = 250 * time.Millisecond

// finisher is the task that settles the messages of fanout-only parents once their children have
// them (F13). It starts with the first such parent.
//
// It goes by the cursors in memory. Those pass only what is durable in the child (F2), and a record
// stays in the log until the saved ones have passed it too.
type finisher struct {
	fanout *Fanout
	loop   *env.Loop
	nextAt env.Instant // owned by the loop

	mu      sync.Mutex // guards the fields below; taken after feed.mu
	started bool
	due     []*feed // may have stopped since
	isDue   map[*feed]bool
}

// delivered is the range of a parent partition that one link has passed.
type delivered struct {
	link        Cursor
	childID     base.Incarnation // of a local child
	from, below base.Offset
	skips       []metastore.Skip
}

// delivered requires feed.mu.
func (w *worker) delivered() delivered {
	return delivered{w.name, w.childID, w.from, w.cursor.Next, w.skips}
}

// has reports whether the link has given a record to its child, unless the record is for no child.
func (r delivered) has(at metastore.Skip) bool {
	return r.from <= at.Offset && at.Offset < r.below && !slices.Contains(r.skips, at)
}

// isVoid reports whether the child has been deleted. A node that did not know that yet may have
// given it messages that were produced afterwards.
func (r delivered) isVoid(s *metastore.State) bool {
	link, _ := s.Link(r.link.Parent.Topic, r.link.Child)
	child, _ := s.Topic(r.link.Child)
	return link.Epoch != r.link.Epoch && r.childID != "" && child.ID != r.childID
}

// noteLinksLocked tells the finisher about a new state. A child that has just been detached has
// copies whose originals are not settled yet, so its range still counts. d.mu must be held.
func (d *feed) noteLinksLocked(added, ended []*worker) {
	t, _ := d.followed.Topic(d.at.Topic)
	isNews := t.FanoutOnly != d.fanoutOnly || len(added)+len(ended) > 0
	d.fanoutOnly = t.FanoutOnly
	for _, w := range added {
		d.finishFrom = min(d.finishFrom, w.from)
	}
	for _, w := range d.workers {
		child, _ := d.followed.Topic(w.name.Child)
		w.childID = child.ID
	}
	switch {
	case !d.fanoutOnly:
		d.ended = nil
	case isNews:
		for _, w := range ended {
			d.ended = append(d.ended, w.delivered())
		}
		d.fanout.finisher.request(d)
	}
}

// request includes a feed in the next round. It does not block.
func (n *finisher) request(d *feed) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.isDue[d] {
		return
	}
	if !n.started {
		n.started, n.isDue = true, map[*feed]bool{}
		n.loop.Start("fan-out finisher", n.round)
	}
	n.due, n.isDue[d] = append(n.due, d), true
	n.loop.Wake()
}

func (n *finisher) isIdle() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return len(n.due) == 0
}

func (n *finisher) takeDue() (due []*feed) {
	n.mu.Lock()
	defer n.mu.Unlock()
	due, n.due = n.due, nil
	clear(n.isDue)
	return due
}

func (n *finisher) round() env.Instant {
	f := n.fanout
	switch {
	case n.isIdle():
		return env.Forever
	case f.env.Now() < n.nextAt:
		return n.nextAt
	}
	var passes []pass
	for _, d := range n.takeDue() {
		passes = append(passes, d.beginPass())
	}
	n.nextAt = f.env.Now().Add(finishEvery)

	confirmed := f.store.Confirm() == nil
	for _, p := range passes {
		next, again := p.from, true
		if confirmed && !n.loop.Stopped() {
			next, again = p.run(f.store.State())
		}
		p.feed.endPass(next, again)
	}
	return env.Forever
}

// pass is the finisher's work on one partition in one round.
type pass struct {
	feed          *feed
	from          base.Offset
	linked, ended []delivered
}

func (d *feed) beginPass() pass {
	d.mu.Lock()
	defer d.mu.Unlock()
	p := pass{feed: d, from: d.finishFrom, ended: slices.Clone(d.ended)}
	d.finishFrom = math.MaxInt64 // a link that is added meanwhile may begin lower
	for _, w := range d.workers {
		p.linked = append(p.linked, w.delivered())
	}
	return p
}

func (d *feed) endPass(next base.Offset, again bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.finishFrom = min(d.finishFrom, next)
	d.ended = slices.DeleteFunc(d.ended, func(r delivered) bool { return r.below <= next })
	if again && d.fanoutOnly {
		d.fanout.finisher.request(d)
	}
}

// run settles what the children have. It returns where the next pass begins, and whether one is
// needed even if no cursor moves.
func (p pass) run(state *metastore.State) (next base.Offset, again bool) {
	d := p.feed
	t, _ := state.Topic(d.at.Topic)
	isNew := func(l metastore.Link) bool {
		return !slices.ContainsFunc(p.linked, func(r delivered) bool { return r.link.Epoch == l.Epoch })
	}
	switch {
	case !d.current(state) || slices.ContainsFunc(state.Children(t.Name), isNew):
		return p.from, false // if there is more to do, the feed says so once it has seen this state
	case !t.FanoutOnly:
		return p.from, !d.loop.Stopped() // it may be on again before the feed has seen it off
	}

	all := slices.Concat(p.linked, p.ended)
	c := private.Copied{From: p.from}
	for _, r := range all {
		c.Below = max(c.Below, r.below)
	}
	for _, r := range p.linked {
		c.Below = min(c.Below, r.below)
	}
	all = slices.DeleteFunc(all, func(r delivered) bool { return r.isVoid(state) })
	c.Has = func(offset int64) bool {
		at := metastore.Skip{Partition: d.at.Partition, Offset: offset}
		return slices.ContainsFunc(all, func(r delivered) bool { return r.has(at) })
	}
	next, _ = d.fanout.engine.SettleCopied(d.at, c) // the engine reports a partition that it refuses
	return next, next < c.Below
}
