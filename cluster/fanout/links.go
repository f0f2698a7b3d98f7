package fanout

import (
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"time"

	"narad/engine"
	"narad/internal/metastore"
	"narad/internal/transport/wire"
)

// ErrNoAttachPoint means that a node could not say where the parent ends. Nothing was changed.
var ErrNoAttachPoint = errors.New("the attach point is not known; nothing was linked")

// Timeouts for children that catch up before their link ends.
const (
	catchUpMost  = 15 * time.Second // half of the default HTTP write timeout
	catchUpStall = 2 * time.Second  // without progress
	catchUpPoll  = 20 * time.Millisecond
	hurryFor     = 250 * time.Millisecond // how long one request suspends the linger
)

// Attach makes child a child of parent. The child gets each message that is produced after Attach
// has returned nil, and no message that a live node had accepted before the call. Errors:
// ErrNoAttachPoint, and those of [metastore.Attach].
func (f *Fanout) Attach(
	parent, child engine.Topic, delayMs int64, guards ...metastore.Guard,
) error {
	tie := f.NewTie(parent, child.Name, delayMs)
	if err := f.store.Confirm(); err != nil {
		return err
	}
	// A refusal should not depend on the other nodes, nor wait for them.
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

// Create creates a topic and attaches it, both or neither. It returns the errors of Attach and of
// [engine.Engine.CreateTopic].
func (f *Fanout) Create(
	parent engine.Topic, spec engine.TopicSpec, delayMs int64, guards ...metastore.Guard,
) (engine.Topic, error) {
	spec.Tie = new(f.NewTie(parent, spec.Name, delayMs))
	if err := f.store.Confirm(); err != nil {
		return engine.Topic{}, err
	}
	if err := f.startAtEnds(spec.Tie, parent); err != nil {
		return engine.Topic{}, err
	}
	child, err := f.opts.CreateTopic(spec, guards...)
	if err == nil {
		f.settle()
	}
	return child, err
}

// NewTie returns a link with a new epoch and without attach points.
func (f *Fanout) NewTie(parent engine.Topic, child string, delayMs int64) metastore.Tie {
	seed := f.env.Seed("attach epoch")
	link := metastore.Link{Child: child, Epoch: hex.EncodeToString(seed[:8]), DelayMs: delayMs}
	return metastore.Tie{Parent: parent.Name, ParentID: parent.ID, Link: link}
}

func (f *Fanout) startAtEnds(tie *metastore.Tie, parent engine.Topic) error {
	ends, err := f.Ends(parent)
	for _, p := range ends {
		tie.Starts = append(tie.Starts, metastore.Start{Offset: p.End, Lineage: p.Lineage})
	}
	return err
}

// Ends describes all partitions of a parent, at a time when they have the messages that were
// accepted before the call (F1). Errors: ErrNoAttachPoint.
func (f *Fanout) Ends(parent engine.Topic) ([]*Partition, error) {
	if err := f.Flush(parent, flushBudget); err != nil {
		return nil, fmt.Errorf("%w: %v", ErrNoAttachPoint, err)
	}
	partitions := f.survey(parent)
	for i, p := range partitions {
		if p == nil {
			return nil, fmt.Errorf("%w: partition %d of %s is not available",
				ErrNoAttachPoint, i, parent.Name)
		}
	}
	return partitions, nil
}

// Detach ends a link. The child keeps its messages and gets no more (F7). It first catches up, as
// in [Fanout.EndParent]. Detach returns the errors of [metastore.Detach].
func (f *Fanout) Detach(parent engine.Topic, child string, guards ...metastore.Guard) error {
	link, err := f.confirmedLink(parent, child)
	if err != nil {
		return err
	}
	return f.afterCatchUp(parent, []metastore.Link{link}, func() error {
		return f.Change(metastore.Detach(parent.Name, link), guards...)
	})
}

// EndParent lets the children of a topic catch up, and then calls end, which deletes or purges the
// topic. It waits up to 15 s, and reports a child that is still behind with [Abandoned]. The error
// is that of end.
func (f *Fanout) EndParent(name string, end func() error) error {
	state := f.store.State()
	parent, _ := state.Topic(name)
	if links := state.Children(name); len(links) > 0 {
		return f.afterCatchUp(parent, links, end)
	}
	return end()
}

// afterCatchUp makes a change that cuts children off from their parent's records (F9). It first
// waits for them to copy the due messages that were accepted so far, as long as they make progress.
func (f *Fanout) afterCatchUp(parent engine.Topic, links []metastore.Link, change func() error) error {
	deadline := f.env.Now().Add(catchUpMost)
	flushed := f.Flush(parent, catchUpStall) == nil // the change must work while nodes are away
	stalled := f.env.Now().Add(catchUpStall)
	goals := f.survey(parent)
	now, least := goals, dueLag(links, goals, goals)
	for lag := least; lag > 0 && f.env.Now() < min(stalled, deadline); {
		_, _ = f.askAll(wire.OpHurry, parent, hurryFor) // an older node lingers as usual
		f.env.Sleep(catchUpPoll)
		now = f.survey(parent)
		if lag = dueLag(links, now, goals); lag < least {
			least, stalled = lag, f.env.Now().Add(catchUpStall)
		}
	}
	if err := change(); err != nil {
		return err
	}
	for _, c := range describe(parent.Name, links, now) {
		if complete := c.Complete && flushed; c.Lag > 0 || !complete {
			f.opts.Event(Abandoned{parent.Name, c.Child, c.Lag, complete})
		}
	}
	return nil
}

// dueLag counts the records below the goals for all cursors that wait for neither a resume nor a
// delay.
func dueLag(links []metastore.Link, now, goals []*Partition) (lag int64) {
	for i, goal := range goals[:min(len(now), len(goals))] {
		if goal == nil {
			continue
		}
		for _, link := range links {
			at := progressOf(link, cmp.Or(now[i], goal))
			if early := at.AgeMs > 0 && at.AgeMs < link.DelayMs; !early && !link.Pause.Paused {
				lag += max(goal.End-at.Next, 0)
			}
		}
	}
	return lag
}

// SetPause stops a link, or resumes it with the zero pause. The parent's retention does not wait
// for a paused child. It returns the errors of [metastore.SetPause].
func (f *Fanout) SetPause(
	parent engine.Topic, child string, pause metastore.Pause, guards ...metastore.Guard,
) error {
	link, err := f.confirmedLink(parent, child)
	if err != nil {
		return err
	}
	return f.Change(metastore.SetPause(parent.Name, link, pause), guards...)
}

func (f *Fanout) confirmedLink(parent engine.Topic, child string) (metastore.Link, error) {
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

// Change changes a link, and waits until each node that answers goes by the change.
func (f *Fanout) Change(plan metastore.Plan, guards ...metastore.Guard) error {
	err := metastore.Guarded(f.store, guards...).Propose(plan)
	if err == nil {
		f.settle()
	}
	return err
}
