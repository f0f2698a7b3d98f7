package engine

import (
	"errors"
	"slices"

	"narad/engine/event"
	"narad/env"
	"narad/internal/base"
	"narad/internal/metastore"
	"narad/internal/topicdir"
)

// The functions of this file bring topics and directories to a state of the metastore. Package
// topicdir has the argument for their crash safety. All but the first two need e.changing.

// recordFirst changes a topic of a cluster, and waits until this engine has followed. change gets
// the newest record of the topic, and runs again if another node has changed that meanwhile.
func (e *Engine) recordFirst(doing, name string, change func(now Topic) (Topic, error)) (Topic, error) {
	e.space.MakeRoom()
	if err := e.meta.Confirm(); err != nil {
		return Topic{}, metaError(doing, name, err)
	}
	if !e.follower.confirmed.Swap(true) {
		e.follower.loop.Wake()
	}
	for {
		before, _ := e.meta.Get(name)
		asked := before
		asked.Name = name
		after, err := change(asked)
		if err == nil {
			e.awaitFollower(e.meta.Version())
			return after, nil
		}
		refused := errors.Is(err, metastore.ErrNotFound) || errors.Is(err, metastore.ErrInvalid)
		if now, _ := e.meta.Get(name); !refused || now == before {
			return Topic{}, metaError(doing, name, err)
		}
	}
}

// mend is the round of the follower on a lone node.
func (e *Engine) mend() env.Instant {
	e.changing.Lock()
	defer e.changing.Unlock()
	next := env.Forever
	if len(e.pending) > 0 {
		if err := e.resolve(); err != nil {
			e.emit(event.ChangePending{Err: err})
			next = e.env.Now().Add(topicdir.Retry)
		}
	}
	for _, t := range e.allTopics() {
		if e.readmit(t) != nil {
			next = min(next, e.env.Now().Add(lookAgain))
		} else if t.placed.Load() {
			continue
		} else if err := e.place(t); err != nil {
			e.emit(event.TidyFailed{Name: t.info.Name, Err: err})
			next = min(next, e.env.Now().Add(topicdir.Retry))
		}
	}
	return next
}

// follow brings one topic in memory to a state.
func (e *Engine) follow(state *metastore.State, name string) error {
	now, found := state.Topic(name)
	t, err := e.topic(name)
	var failed error
	switch {
	case err != nil && !found:
	case err != nil:
		e.adoptTopic(now, event.TopicCreated{Topic: now})
		e.recordVersion()
	case !found:
		e.emit(event.TopicDeleted{Name: name, Incarnation: t.info.ID})
		failed = e.retire(t, nil)
	case now.ID != t.info.ID:
		e.emit(event.TopicPurged{Old: t.info.ID, Topic: now})
		failed = e.retire(t, newTopic(e, now, false))
		e.recordVersion()
	case now != *t.settings.Load():
		if err := e.makeGrown(t, now); err != nil {
			return metaError("alter", name, err)
		}
		e.alter(t, now)
	}
	if failed != nil { // the incarnation is gone nevertheless
		e.emit(event.RetireFailed{Name: name, Incarnation: t.info.ID, Err: failed})
	}
	return nil
}

// adoptTopic takes a topic of the metastore into service, or refuses it (unserved.go).
func (e *Engine) adoptTopic(info Topic, found Event) {
	var err error
	if e.opts.Cluster == nil {
		err = e.dirs.Locate(info)
	}
	t := newTopic(e, info, e.opts.Cluster == nil && err == nil)
	e.emit(found)
	e.swapTopic(nil, t)
	if err != nil {
		t.refuse(err)
		e.follower.loop.Wake()
	}
}

// followAll brings all topics of a cluster to a state. It makes and removes directories only if the
// state is current: newer than anything on the disk.
func (e *Engine) followAll(state *metastore.State, current bool) (err error) {
	e.space.MakeRoom()
	for _, t := range e.allTopics() {
		err = errors.Join(err, e.follow(state, t.info.Name))
	}
	for _, name := range state.TopicNames() {
		err = errors.Join(err, e.follow(state, name))
	}
	if current {
		err = errors.Join(err, e.forget(state))
	}
	for _, t := range e.allTopics() {
		err = errors.Join(err, t.arrange(state, current))
	}
	return err
}

// addressed asks the ingress log and then the parked logs: a message passes them in that order.
func (e *Engine) addressed() topicdir.Addressed {
	logged := topicdir.AddressedIn(e.wal)
	return func(id base.Incarnation) bool {
		return logged(id) || slices.ContainsFunc(e.Internals().Parked(), func(p ParkedLog) bool { return p.Incarnation == id })
	}
}

// forget sets aside the directories of incarnations that a current state lacks.
func (e *Engine) forget(state *metastore.State) error {
	if !e.follower.cleared.Load() && e.dirs.MayBeNewer() {
		if err := e.quarantineUnknown(); err != nil {
			return err
		}
	}
	if err := e.dirs.Forget(state, e.addressed()); err != nil || e.follower.cleared.Load() {
		return err
	}
	if err := e.dirs.Clear(topicdir.Nobody); err != nil {
		return err
	}
	e.dirs.Start()
	e.follower.cleared.Store(true)
	return nil
}

// arrange closes the partitions that must not be served, changes the directories, and serves the
// partitions that are ready.
func (t *topic) arrange(state *metastore.State, current bool) error {
	e, all := t.engine, state.Assignments(t.info.Name)
	if now, _ := state.Topic(t.info.Name); now.ID != t.info.ID || len(all) < len(t.partitions()) {
		return nil
	}
	err := t.find(current)
	for i, p := range t.partitions() {
		held := e.dirs.Holds(t.info.ID, p.index, all[i])
		if !held || !t.placed.Load() {
			p.vacate(e.vacantPhase(all[i]))
		}
		if !held && current {
			p.forgetLog()
		}
	}
	if current && t.placed.Load() && !e.dirs.Arranged(t.info.ID, all) {
		e.env.Point("engine: partitions closed, directories not arranged")
		err = e.dirs.Arrange(t.info, all)
	}
	for i, p := range t.partitions() {
		if t.placed.Load() && e.dirs.Holds(t.info.ID, p.index, all[i]) {
			h, _ := e.dirs.Holding(t.info.ID, p.index)
			p.hold(all[i], h)
		}
	}
	if t.hindrance.Store(nil); err != nil {
		t.hindrance.Store(new(err))
	}
	return err
}

// find looks for the directory of a topic in a cluster. With a current state it may make one.
func (t *topic) find(current bool) (err error) {
	found := true
	switch dirs := t.engine.dirs; {
	case t.placed.Load():
		return nil
	case current:
		err = dirs.Provide(t.info)
	default:
		found, err = dirs.Found(t.info)
	}
	if damage := (*CorruptError)(nil); errors.As(err, &damage) {
		t.refuse(err)
		return nil
	}
	if found && err == nil {
		t.inPlace()
	}
	return err
}

// vacantPhase returns the phase of a partition that has no directory here.
func (e *Engine) vacantPhase(a metastore.Assignment) event.Phase {
	if e.opts.Cluster == nil || a.Volume == e.opts.Cluster.Volume() {
		return event.Awaited
	}
	return event.Elsewhere
}
