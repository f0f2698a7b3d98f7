package fanout

import (
	"encoding/hex"
	"errors"
	"fmt"
	"time"

	"narad/engine"
	"narad/metastore"
)

// ErrNoAttachPoint means that a node could not say where the parent ends. Nothing was changed.
var ErrNoAttachPoint = errors.New("the attach point is not known; nothing was linked")

// Before a detach a child gets catchUpMost to copy the last messages.
const (
	catchUpMost = 2 * time.Second
	catchUpPoll = 20 * time.Millisecond
)

// Attach makes child a child of parent. The child gets each message that is produced after Attach
// has returned nil, and no message that a live node had accepted before the call. Errors:
// ErrNoAttachPoint, and those of [metastore.Attach].
func (f *Fanout) Attach(parent, child engine.Topic, delayMs int64) error {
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
	return f.Change(metastore.Attach(tie, child.ID))
}

// Create creates a topic and attaches it, both or neither. It returns the errors of Attach and of
// [engine.Engine.CreateTopic].
func (f *Fanout) Create(parent engine.Topic, spec engine.TopicSpec, delayMs int64) (engine.Topic, error) {
	spec.Tie = new(f.NewTie(parent, spec.Name, delayMs))
	if err := f.store.Confirm(); err != nil {
		return engine.Topic{}, err
	}
	if err := f.startAtEnds(spec.Tie, parent); err != nil {
		return engine.Topic{}, err
	}
	child, err := f.opts.CreateTopic(spec)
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

// Detach ends a link. The child keeps its messages and gets no more (F7). A child without a delay
// first gets a moment to catch up. It returns the errors of [metastore.Detach].
func (f *Fanout) Detach(parent engine.Topic, child string) error {
	link, err := f.confirmedLink(parent, child)
	if err != nil {
		return err
	}
	if link.DelayMs == 0 && !link.Pause.Paused {
		f.catchUp(parent, link)
	}
	return f.Change(metastore.Detach(parent.Name, link))
}

// catchUp waits a little for a child to get the messages that the parent has accepted so far.
func (f *Fanout) catchUp(parent engine.Topic, link metastore.Link) {
	until := f.env.Now().Add(catchUpMost)
	_ = f.Flush(parent, catchUpMost) // a detach must work while nodes are away
	goals := f.survey(parent)
	for now := goals; behind(link, now, goals) && f.env.Now() < until; now = f.survey(parent) {
		f.env.Sleep(catchUpPoll)
	}
}

func behind(link metastore.Link, now, goals []*Partition) bool {
	for i, goal := range goals[:min(len(now), len(goals))] {
		if goal != nil && now[i] != nil && progressOf(link, now[i]).Next < goal.End {
			return true
		}
	}
	return false
}

// SetPause stops a link, or resumes it with the zero pause. The parent's retention does not wait
// for a paused child. It returns the errors of [metastore.SetPause].
func (f *Fanout) SetPause(parent engine.Topic, child string, pause metastore.Pause) error {
	link, err := f.confirmedLink(parent, child)
	if err != nil {
		return err
	}
	return f.Change(metastore.SetPause(parent.Name, link, pause))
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
func (f *Fanout) Change(plan metastore.Plan) error {
	err := f.store.Propose(plan)
	if err == nil {
		f.settle()
	}
	return err
}
