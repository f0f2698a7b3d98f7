package fanout

import (
	"encoding/hex"
	"errors"
	"fmt"

	"narad/engine"
	"narad/internal/metastore"
)

// ErrNoAttachPoint means that a node could not report where the parent ends. Nothing was changed.
var ErrNoAttachPoint = errors.New("the attach point is not known; nothing was linked")

// Attach links child to parent. The child receives every message produced after Attach returns nil,
// and none that a live node had accepted before the call. It returns ErrNoAttachPoint or the errors
// of [metastore.Attach].
func (f *Fanout) Attach(
	parent, child metastore.Topic, delayMs int64, guards ...metastore.Guard,
) error {
	link := f.NewLink(parent, child.Name, delayMs)
	if err := f.store.Confirm(); err != nil {
		return err
	}
	// Validate locally first, so that a rejection neither depends on nor waits for other nodes.
	state := f.store.State()
	trial, _ := metastore.Attach(link, child.ID)(state)
	if _, err := state.Apply(trial); err != nil {
		return err
	}
	if err := f.startAtEnds(&link, parent); err != nil {
		return err
	}
	return f.Change(metastore.Attach(link, child.ID), guards...)
}

// Create atomically creates a topic and attaches it. It returns the errors of Attach and
// [engine.Engine.CreateTopic].
func (f *Fanout) Create(
	parent metastore.Topic, spec engine.TopicSpec, delayMs int64, guards ...metastore.Guard,
) (metastore.Topic, error) {
	spec.ParentLink = new(f.NewLink(parent, spec.Name, delayMs))
	if err := f.store.Confirm(); err != nil {
		return metastore.Topic{}, err
	}
	if err := f.startAtEnds(spec.ParentLink, parent); err != nil {
		return metastore.Topic{}, err
	}
	child, err := f.opts.CreateTopic(spec, guards...)
	if err == nil {
		f.waitForNodes()
	}
	return child, err
}

// NewLink returns a link with a new epoch and without attach points.
func (f *Fanout) NewLink(parent metastore.Topic, child string, delayMs int64) metastore.ParentLink {
	seed := f.env.Seed("attach epoch")
	link := metastore.Link{Child: child, Epoch: hex.EncodeToString(seed[:8]), DelayMs: delayMs}
	return metastore.ParentLink{Parent: parent.Name, ParentID: parent.ID, Link: link}
}

// startAtEnds sets a new link's attach points to the ends of the parent's partitions.
func (f *Fanout) startAtEnds(link *metastore.ParentLink, parent metastore.Topic) error {
	ends, err := f.Ends(parent)
	for _, p := range ends {
		link.Starts = append(link.Starts, metastore.Start{Offset: p.End, Lineage: p.Lineage})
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

// SetPause pauses a link, or resumes it if pause is zero. It returns the errors of
// [metastore.SetPause].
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
	if current, _ := state.Topic(parent.Name); !ok || current.ID != parent.ID {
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
