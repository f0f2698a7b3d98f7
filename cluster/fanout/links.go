package fanout

import (
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"time"

	"narad/engine"
	"narad/internal/metastore"
)

// ErrNoAttachPoint means that a node could not report where the parent ends. Nothing was changed.
var ErrNoAttachPoint = errors.New("the attach point is not known; nothing was linked")

// Timeouts for children that catch up before their link ends.
const (
	maxCatchUp   = 15 * time.Second // half of the default HTTP write timeout
	catchUpStall = 2 * time.Second  // without progress
	catchUpPoll  = 20 * time.Millisecond
	noLingerFor  = 250 * time.Millisecond // how long one request suspends the linger
)

// Attach links child to parent. The child receives every message produced after Attach returns nil,
// and none that a live node had accepted before the call. It returns ErrNoAttachPoint or the errors
// of [metastore.Attach].
func (f *Fanout) Attach(
	parent, child metastore.Topic, delayMs int64, guards ...metastore.Guard,
) error {
	tie := f.NewTie(parent, child.Name, delayMs)
	if err := f.store.Confirm(); err != nil {
		return err
	}
	// Validate locally first, so that a rejection neither depends on nor waits for other nodes.
	state := f.store.State()
	trial, _ := metastore.Attach(tie, child.ID)(state)
	if _, err := state.Apply(trial); err != nil {
		return err
	}
	if err := f.startAtEnds(&tie, parent); err != nil {
		return err
	}
	return f.Change(metastore.Attach(tie, child.ID), guards...)
}

// Create atomically creates a topic and attaches it. It returns the errors of Attach and
// [engine.Engine.CreateTopic].
func (f *Fanout) Create(
	parent metastore.Topic, spec engine.TopicSpec, delayMs int64, guards ...metastore.Guard,
) (metastore.Topic, error) {
	spec.Tie = new(f.NewTie(parent, spec.Name, delayMs))
	if err := f.store.Confirm(); err != nil {
		return metastore.Topic{}, err
	}
	if err := f.startAtEnds(spec.Tie, parent); err != nil {
		return metastore.Topic{}, err
	}
	child, err := f.opts.CreateTopic(spec, guards...)
	if err == nil {
		f.waitForNodes()
	}
	return child, err
}

// NewTie returns a link with a new epoch and without attach points.
func (f *Fanout) NewTie(parent metastore.Topic, child string, delayMs int64) metastore.ParentLink {
	seed := f.env.Seed("attach epoch")
	link := metastore.Link{Child: child, Epoch: hex.EncodeToString(seed[:8]), DelayMs: delayMs}
	return metastore.ParentLink{Parent: parent.Name, ParentID: parent.ID, Link: link}
}

// startAtEnds sets a new link's attach points to the ends of the parent's partitions.
func (f *Fanout) startAtEnds(tie *metastore.ParentLink, parent metastore.Topic) error {
	ends, err := f.Ends(parent)
	for _, p := range ends {
		tie.Starts = append(tie.Starts, metastore.Start{Offset: p.End, Lineage: p.Lineage})
	}
	return err
}

// Ends describes all of a parent's partitions once they contain the messages accepted before the
// call (F1). It may fail with ErrNoAttachPoint.
func (f *Fanout) Ends(parent metastore.Topic) ([]*Partition, error) {
	if err := f.Flush(parent, flushBudget); err != nil {
		return nil, fmt.Errorf("%w: %v", ErrNoAttachPoint, err)
	}
	partitions := f.partitionStatus(parent)
	for i, p := range partitions {
		if p == nil {
			return nil, fmt.Errorf("%w: partition %d of %s is not available",
				ErrNoAttachPoint, i, parent.Name)
		}
	}
	return partitions, nil
}

// Detach removes a link. The child first catches up, as in [Fanout.EndParent], then keeps its
// messages and receives no more (F7). It returns the errors of [metastore.Detach].
func (f *Fanout) Detach(parent metastore.Topic, child string, guards ...metastore.Guard) error {
	link, err := f.confirmedLink(parent, child)
	if err != nil {
		return err
	}
	return f.cutOff(f.behindGoals(parent, []metastore.Link{link}), func() error {
		return f.Change(metastore.Detach(parent.Name, link), guards...)
	})
}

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
	now, _, flushed := f.catchUp(parent, links)
	return f.cutOff(lagging(describe(parent.Name, links, now), flushed), end)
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
	now, goals, flushed := f.catchUp(parent, links)
	for i, goal := range goals[:min(len(now), len(goals))] {
		if goal != nil && now[i] != nil {
			now[i].End = goal.End // otherwise steady producers would keep every child behind
		}
	}
	return lagging(describe(parent.Name, links, now), flushed)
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

// catchUp waits for children to copy the due messages that were accepted so far, as long as they
// make progress. It describes the parent after and before the wait, and reports whether all those
// messages had reached it.
func (f *Fanout) catchUp(
	parent metastore.Topic, links []metastore.Link,
) (now, goals []*Partition, flushed bool) {
	deadline := f.env.Now().Add(maxCatchUp)
	flushed = f.Flush(parent, catchUpStall) == nil // nodes may be down
	stallsAt := f.env.Now().Add(catchUpStall)
	goals = f.partitionStatus(parent)

	now = goals
	lag := dueLag(links, now, goals)
	lowestLag := lag
	for lag > 0 && f.env.Now() < min(stallsAt, deadline) {
		now = f.hurry(parent)
		lag = dueLag(links, now, goals)
		if lag < lowestLag {
			lowestLag = lag
			stallsAt = f.env.Now().Add(catchUpStall)
		}
	}
	return now, goals, flushed
}

// dueLag counts the records below goals for all cursors that are neither paused nor delayed.
func dueLag(links []metastore.Link, now, goals []*Partition) (lag int64) {
	for i, goal := range goals[:min(len(now), len(goals))] {
		if goal == nil {
			continue
		}
		for _, link := range links {
			at := progressOf(link, cmp.Or(now[i], goal))
			delayed := at.AgeMs > 0 && at.AgeMs < link.DelayMs
			if !delayed && !link.Pause.Paused {
				lag += max(goal.End-at.Next, 0)
			}
		}
	}
	return lag
}

// SetPause pauses a link, or resumes it if pause is zero. The parent's retention does not wait for
// a paused child. It returns the errors of [metastore.SetPause].
func (f *Fanout) SetPause(
	parent metastore.Topic, child string, pause metastore.Pause, guards ...metastore.Guard,
) error {
	link, err := f.confirmedLink(parent, child)
	if err != nil {
		return err
	}
	return f.Change(metastore.SetPause(parent.Name, link, pause), guards...)
}

// confirmedLink looks up a link in a state that the leader has confirmed to be current.
func (f *Fanout) confirmedLink(parent metastore.Topic, child string) (metastore.Link, error) {
	if err := f.store.Confirm(); err != nil {
		return metastore.Link{}, err
	}
	state := f.store.State()
	link, ok := state.Link(parent.Name, child)
	if now, _ := state.Topic(parent.Name); !ok || now.ID != parent.ID {
		return link, metastore.ErrNotAttached
	}
	return link, nil
}

// Change modifies a link and waits until every responsive node has applied the change.
func (f *Fanout) Change(plan metastore.Plan, guards ...metastore.Guard) error {
	err := metastore.Guarded(f.store, guards...).Propose(plan)
	if err == nil {
		f.engine.FollowLinks()
		f.waitForNodes()
	}
	return err
}
