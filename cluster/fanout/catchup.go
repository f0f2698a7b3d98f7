package fanout

import (
	"cmp"
	"slices"
	"time"

	"narad/internal/metastore"
)

// A child is cut off from its parent's records when it is detached, or the parent is deleted or
// purged. Whatever it has not copied by then never reaches it. So each of those changes first gives
// the children a bounded time to catch up (F7), and reports the ones that did not (F9).

// Timeouts for children that catch up before their link ends.
const (
	maxCatchUp   = 15 * time.Second // half of the default HTTP write timeout
	catchUpStall = 2 * time.Second  // without progress
	catchUpPoll  = 20 * time.Millisecond
	noLingerFor  = 250 * time.Millisecond // how long one request suspends the linger
)

// EndParent lets a topic's children catch up and then returns the result of end, which deletes or
// purges the topic. It waits up to 15 s, and reports children that are still behind with
// [Abandoned].
func (f *Fanout) EndParent(name string, end func() error) error {
	state := f.store.State()
	parent, _ := state.Topic(name)
	links := state.Children(name)
	if len(links) == 0 {
		return end()
	}
	// Messages that arrive during the wait count too, because the parent will not keep them.
	c := f.catchUp(parent, links)
	return f.cutOff(lagging(describe(parent.Name, links, c.latest), c.flushed), end)
}

// Behind lets a parent's local children catch up, as [Fanout.EndParent] does. It returns those that
// still lack, or may lack, a message that was accepted before the call. Lag counts only those.
func (f *Fanout) Behind(parent metastore.Topic) []Child {
	links := slices.DeleteFunc(slices.Clone(f.store.State().Children(parent.Name)),
		func(l metastore.Link) bool { return l.Remote != nil })
	if len(links) == 0 {
		return nil
	}
	return f.behindGoals(parent, links)
}

// behindGoals lets children catch up, and returns those that still lack, or may lack, a message
// that was accepted before the call.
func (f *Fanout) behindGoals(parent metastore.Topic, links []metastore.Link) []Child {
	c := f.catchUp(parent, links)
	for i, goal := range c.goals[:min(len(c.latest), len(c.goals))] {
		if goal != nil && c.latest[i] != nil {
			c.latest[i].End = goal.End // otherwise steady producers would keep every child behind
		}
	}
	return lagging(describe(parent.Name, links, c.latest), c.flushed)
}

// lagging returns the children that lack, or may lack, some of their parent's records.
func lagging(children []Child, flushed bool) (behind []Child) {
	for _, c := range children {
		c.Complete = c.Complete && flushed
		if c.Lag > 0 || !c.Complete {
			behind = append(behind, c)
		}
	}
	return behind
}

// cutOff makes a change that cuts children off from their parent's records, and reports those that
// were behind (F9).
func (f *Fanout) cutOff(behind []Child, change func() error) error {
	if err := change(); err != nil {
		return err
	}
	for _, c := range behind {
		f.opts.Event(Abandoned{c.Parent, c.Child, c.Lag, c.Complete})
	}
	return nil
}

// catchUpState describes a parent's partitions during a catch-up. An unavailable one is nil.
type catchUpState struct {
	goals   []*Partition // at the start; the children must reach their ends
	latest  []*Partition
	flushed bool // every message that was accepted before the start is below the goals
}

// catchUp waits for children to copy the due messages that were accepted so far, as long as they
// make progress.
func (f *Fanout) catchUp(parent metastore.Topic, links []metastore.Link) (c catchUpState) {
	deadline := f.env.Now().Add(maxCatchUp)
	c.flushed = f.Flush(parent, catchUpStall) == nil // nodes may be down
	stallsAt := f.env.Now().Add(catchUpStall)
	c.goals = f.partitionStatus(parent)
	c.latest = c.goals

	lag := dueLag(links, c.latest, c.goals)
	lowestLag := lag
	for lag > 0 && f.env.Now() < min(stallsAt, deadline) {
		c.latest = f.hurry(parent)
		lag = dueLag(links, c.latest, c.goals)
		if lag < lowestLag {
			lowestLag = lag
			stallsAt = f.env.Now().Add(catchUpStall)
		}
	}
	return c
}

// dueLag counts the records below the goals for all cursors that are neither paused nor delayed.
func dueLag(links []metastore.Link, latest, goals []*Partition) (lag int64) {
	for i, goal := range goals[:min(len(latest), len(goals))] {
		if goal == nil {
			continue
		}
		for _, link := range links {
			at := progressOf(link, cmp.Or(latest[i], goal))
			delayed := at.AgeMs > 0 && at.AgeMs < link.DelayMs
			if !delayed && !link.Pause.Paused {
				lag += max(goal.End-at.Next, 0)
			}
		}
	}
	return lag
}
