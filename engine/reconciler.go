package engine

import (
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"narad/engine/event"
	"narad/engine/topicdir"
	"narad/env"
	"narad/internal/base"
	"narad/internal/metastore"
)

// confirmRetry is the delay between attempts to catch up with the leader after startup.
const confirmRetry = 100 * time.Millisecond

// reconciler is the task that keeps topics and directories in sync with the metastore. In a cluster
// it wakes on every new state, and visits the topics that have changed or are unfinished. In
// single-node mode it only completes changes that failed halfway.
type reconciler struct {
	catalog   *catalog
	loop      *env.Loop
	confirmer *env.Loop // a separate task, so that the reconciler never waits for a leader
	unwatch   func()

	confirmed atomic.Bool // the replica has caught up since startup
	cleared   atomic.Bool // orphaned directories have been examined since it caught up
	progress  atomic.Pointer[progress]

	// catalog.changing guards the fields below.

	followed   *metastore.State // of the last round in a cluster
	wasCurrent bool             // that state was current; see followAll
	// unfinished lists the topics whose directory that round has not found or not arranged.
	unfinished []string
	// forgotten is set while no incarnation that has ended has an ownership list, except those in
	// retired.
	forgotten bool
	retired   []base.Incarnation

	retryFollowed *metastore.State // of the last followRetry
	retrySkipped  string           // the topic that it left to its caller
}

// progress is a metastore version that the reconciler has applied.
type progress struct {
	version uint64
	passed  *env.Event // set when a newer version has been applied
}

func (r *reconciler) init(c *catalog) {
	r.catalog = c
	r.loop = c.env.NewLoop()
	r.confirmer = c.env.NewLoop()
	r.unwatch = func() {}
	r.progress.Store(&progress{passed: c.env.NewEvent()})
	r.cleared.Store(c.opts.Cluster == nil)
}

// begin serves the partitions in the ownership lists. It runs before the first request.
func (r *reconciler) begin() {
	if c := r.catalog; c.opts.Cluster != nil {
		state := c.meta.State()
		for _, t := range c.allTopics() {
			t.arrange(state, false) // the first round reports any error
		}
	}
}

func (r *reconciler) start() {
	c := r.catalog
	if c.opts.Cluster == nil {
		c.dirs.Start()
		r.loop.Start("reconciler", c.repair)
		return
	}
	r.unwatch = c.meta.Watch(func() {
		r.loop.Wake()
		r.confirmer.Wake()
	})
	r.loop.Start("reconciler", r.round)
	r.confirmer.Start("first confirmation", r.confirm)
}

func (r *reconciler) stop() {
	r.unwatch()
	r.confirmer.Stop()
	r.loop.Stop()
	r.progress.Load().passed.Set() // releases the callers of AwaitApplied
}

// confirm is one round of the confirmer, which retries until the replica has caught up once. No
// directory is created or removed before that (topicdir T5).
func (r *reconciler) confirm() env.Instant {
	c := r.catalog
	if r.confirmed.Load() {
		return env.Forever
	}
	if leaderless(c.meta) || c.meta.Confirm() != nil {
		return c.env.Now().Add(confirmRetry)
	}
	r.confirmed.Store(true)
	r.loop.Wake()
	return env.Forever
}

// leaderless reports whether Confirm would block on an election, which would delay shutdown.
func leaderless(s metastore.Store) bool {
	if replica, ok := s.(metastore.Replicated); ok {
		leader, _ := replica.Leader()
		me, _ := s.State().Member(replica.Self().Node)
		return leader == "" && !me.Removed // a removed node asks a member
	}
	return false
}

// round applies the latest state of a cluster.
func (r *reconciler) round() env.Instant {
	c := r.catalog
	c.changing.Lock()
	defer c.changing.Unlock()
	confirmed := r.confirmed.Load() // loaded first, so that state is at least as new
	state := c.meta.State()
	// Assignments say nothing about this volume until its member record exists.
	isMe := func(m metastore.Member) bool { return m.Volume == c.opts.Cluster.Volume() }
	current := confirmed && slices.ContainsFunc(state.Members(), isMe)
	err := c.followAll(state, current)

	previous := r.progress.Swap(&progress{version: state.Sequence(), passed: c.env.NewEvent()})
	previous.passed.Set()

	switch {
	case err != nil:
		c.emit(event.FollowFailed{Err: err})
		return c.env.Now().Add(topicdir.Retry)
	case slices.ContainsFunc(r.unfinished, c.isRefused):
		return c.env.Now().Add(recheckInterval)
	}
	return env.Forever
}

// AppliedVersion returns the metastore version that the engine has applied. Incarnations that had
// ended by that version no longer accept messages here.
func (c *catalog) AppliedVersion() uint64 {
	if c.opts.Cluster == nil {
		return c.meta.Version()
	}
	return c.reconciler.progress.Load().version
}

// AwaitApplied waits until AppliedVersion reaches version, and reports whether it did before the
// deadline.
func (c *catalog) AwaitApplied(version uint64, until env.Instant) bool {
	for {
		p := c.reconciler.progress.Load()
		if c.AppliedVersion() >= version {
			return true
		}
		if c.gate.IsClosed() || !p.passed.WaitUntil(until) {
			return false
		}
	}
}

// awaitReconciler is AwaitApplied without a deadline. It gives up if the disk stalls.
func (c *catalog) awaitReconciler(version uint64) {
	for !c.AwaitApplied(version, c.env.Now().Add(time.Second)) {
		if c.gate.IsClosed() || c.Stalled() {
			return
		}
	}
}

// The functions below reconcile topics and their directories with a metastore state. See package
// topicdir for the crash-safety argument. All but the first two require catalog.changing.

// changeInCluster commits a topic change to a cluster's metastore and waits until this engine has
// applied it. change receives the latest topic record, and is retried if another node updates the
// record concurrently.
func (c *catalog) changeInCluster(
	op, name string, change func(current metastore.Topic) (metastore.Topic, error),
) (metastore.Topic, error) {
	c.space.MakeRoom()
	if err := c.meta.Confirm(); err != nil {
		return metastore.Topic{}, metaError(op, name, err)
	}
	if !c.reconciler.confirmed.Swap(true) {
		c.reconciler.loop.Wake()
	}
	for {
		before, _ := c.meta.Get(name)
		asked := before
		asked.Name = name // before is zero if the topic does not exist
		after, err := change(asked)
		if err == nil {
			c.awaitReconciler(c.meta.Version())
			return after, nil
		}

		// A refusal is final unless the record has changed since it was read.
		refused := errors.Is(err, metastore.ErrNotFound) || errors.Is(err, metastore.ErrInvalid)
		if current, _ := c.meta.Get(name); !refused || current == before {
			return metastore.Topic{}, metaError(op, name, err)
		}
	}
}

// repair is one round of the reconciler in single-node mode. It completes interrupted changes.
func (c *catalog) repair() env.Instant {
	c.changing.Lock()
	defer c.changing.Unlock()
	next := env.Forever
	if len(c.pending) > 0 {
		if err := c.resolvePending(); err != nil {
			c.emit(event.ChangePending{Err: err})
			next = c.env.Now().Add(topicdir.Retry)
		}
	}
	for _, t := range c.allTopics() {
		if err := c.readmit(t); err != nil {
			next = min(next, c.env.Now().Add(recheckInterval))
			continue
		}
		if t.placed.Load() {
			continue
		}
		if err := c.place(t); err != nil {
			c.emit(event.TidyFailed{Name: t.info.Name, Err: err})
			next = min(next, c.env.Now().Add(topicdir.Retry))
		}
	}
	return next
}

// follow reconciles one in-memory topic with state.
func (c *catalog) follow(state *metastore.State, name string) error {
	current, inState := state.Topic(name)
	t, err := c.topic(name)
	inMemory := err == nil

	var failed error
	switch {
	case !inMemory && !inState:
	case !inMemory:
		c.adoptTopic(current, event.TopicCreated{Topic: current})
	case !inState:
		c.emit(event.TopicDeleted{Name: name, Incarnation: t.info.ID})
		failed = c.retire(t, nil)
	case current.ID != t.info.ID:
		successor := newTopic(c.engine, current, false)
		c.emit(event.TopicPurged{Old: t.info.ID, Topic: current})
		failed = c.retire(t, successor)
	case current != *t.settings.Load():
		if err := c.createNewPartitions(t, current); err != nil {
			return metaError("alter", name, err)
		}
		c.alter(t, current)
	}
	if failed != nil { // the incarnation is gone regardless
		c.emit(event.RetireFailed{Name: name, Incarnation: t.info.ID, Err: failed})
	}
	return nil
}

// FollowLinks applies the settings that topics have got from a change to their links. Only a single
// node needs this, because it does not watch its metastore.
func (c *catalog) FollowLinks() {
	if c.opts.Cluster != nil || !c.gate.Enter() {
		return
	}
	defer c.gate.Leave()
	c.changing.Lock()
	defer c.changing.Unlock()
	c.followRetry(c.meta.State(), "")
}

// followRetry applies the retry settings in state to all topics other than except, because a change
// to one topic can alter the settings of others. A topic is updated after its children and its
// dead-letter topic, so that they are tracked by the time it sends them tracked messages.
func (c *catalog) followRetry(state *metastore.State, except string) {
	var visit func(t *topic)
	visit = func(t *topic) {
		current, _ := state.Topic(t.info.Name)
		if current.Name == except || current.ID != t.info.ID || current.Retry == t.settings.Load().Retry {
			return
		}
		for _, name := range state.Downstream(current.Name) {
			if next, err := c.topic(name); err == nil {
				visit(next)
			}
		}
		c.alter(t, current)
	}
	r := &c.reconciler
	for _, t := range c.topicsNamed(append(state.ChangedTopics(r.retryFollowed), r.retrySkipped)) {
		visit(t)
	}
	r.retryFollowed, r.retrySkipped = state, except
}

// adoptTopic starts serving a topic from the metastore, or refuses it (refused.go).
func (c *catalog) adoptTopic(info metastore.Topic, found Event) {
	var err error
	if c.opts.Cluster == nil {
		err = c.dirs.Locate(info)
	}
	t := newTopic(c.engine, info, c.opts.Cluster == nil && err == nil)
	c.emit(found)
	c.swapTopic(nil, t)
	switch {
	case err == nil:
		return
	case errors.Is(err, topicdir.ErrUnplaced): // as if the purge had failed in this process
		c.emit(event.RetireFailed{Name: info.Name, Err: err})
	default:
		t.refuse(err)
	}
	c.reconciler.loop.Wake()
}

// followAll reconciles all of a cluster's topics with state. It creates and removes directories
// only if state is current, meaning newer than anything on disk.
func (c *catalog) followAll(state *metastore.State, current bool) (err error) {
	r := &c.reconciler
	names := c.outdated(state, current)
	r.followed, r.wasCurrent, r.unfinished = state, current, nil

	c.space.MakeRoom()
	c.followRetry(state, "")
	for _, t := range c.topicsNamed(names) { // first, because a new topic may need its directory
		err = errors.Join(err, c.follow(state, t.info.Name))
	}
	for _, name := range names {
		err = errors.Join(err, c.follow(state, name))
	}
	if current {
		err = errors.Join(err, c.forget(state))
	} else {
		r.forgotten, r.retired = false, nil
	}
	for _, t := range c.topicsNamed(names) {
		failed := t.arrange(state, current)
		if failed != nil || !t.placed.Load() {
			r.unfinished = append(r.unfinished, t.info.Name)
		}
		err = errors.Join(err, failed)
	}
	return err
}

// outdated returns, in order, the topics that may not be in step with state. The others were
// arranged in an earlier round, and nothing has changed for them since.
func (c *catalog) outdated(state *metastore.State, current bool) (names []string) {
	r := &c.reconciler
	if r.followed != nil && current == r.wasCurrent {
		names = append(state.ChangedTopics(r.followed), r.unfinished...)
	} else {
		names = state.TopicNames()
		for _, t := range c.allTopics() {
			names = append(names, t.info.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// forget cleans up the directories of incarnations missing from a current state.
func (c *catalog) forget(state *metastore.State) error {
	r := &c.reconciler
	ended := r.retired
	if !r.forgotten {
		ended = c.dirs.Ended(state)
	}
	err := c.dirs.Forget(ended, c.engine.addressed())
	r.forgotten, r.retired = err == nil, nil
	if err != nil {
		return err
	}
	if r.cleared.Load() {
		return nil
	}

	// This is the first current state since startup, so the orphans can now be examined.
	if err := c.dirs.Clear(topicdir.NoneAddressed); err != nil {
		return err
	}
	c.dirs.Start()
	r.cleared.Store(true)
	c.engine.reportHeldSpillLogs()
	return nil
}

// arrange closes the partitions that must not be served, updates the directories, and serves the
// partitions that are ready.
func (t *topic) arrange(state *metastore.State, current bool) error {
	e := t.engine
	placement := state.Placement(t.info.Name)
	now, _ := state.Topic(t.info.Name)
	if now.ID != t.info.ID || placement.Len() < len(t.Partitions()) {
		return nil
	}

	t.throttle.Follow(t.settings.Load())
	err := t.find(current)
	// Otherwise a partition may only seem not to be held, as while its list cannot be read.
	mayArrange := current && t.placed.Load()
	for _, p := range t.Partitions() {
		held := e.dirs.Holds(t.info.ID, p.Index(), placement.Of(p.Index()))
		if !held || !t.placed.Load() {
			p.Vacate(e.vacantPhase(placement.Of(p.Index())))
		}
		if !held && mayArrange {
			p.ForgetLog()
		}
	}
	if mayArrange && !e.dirs.Arranged(t.info.ID, placement) {
		e.env.Point("engine: partitions closed, directories not arranged")
		err = e.dirs.Arrange(t.info, placement)
	}
	for _, p := range t.Partitions() {
		if t.placed.Load() && e.dirs.Holds(t.info.ID, p.Index(), placement.Of(p.Index())) {
			h, _ := e.dirs.Holding(t.info.ID, p.Index())
			p.Serve(placement.Of(p.Index()), h)
		}
	}

	t.reportRefusal(placement)

	t.dirErr.Store(nil)
	if err != nil {
		t.dirErr.Store(new(err))
	}
	return err
}

// find locates a topic's directory in a cluster. If the state is current, it may create one.
func (t *topic) find(current bool) (err error) {
	found := true
	dirs := t.engine.dirs
	switch {
	case t.placed.Load():
		return nil
	case current:
		err = dirs.Provide(t.info)
	default:
		found, err = dirs.Found(t.info)
	}
	if _, damaged := errors.AsType[*CorruptError](err); damaged {
		t.refuse(err)
		return nil
	}
	if found && err == nil {
		t.inPlace()
	}
	return err
}

// vacantPhase returns the phase of a partition that has no directory here.
func (c *catalog) vacantPhase(a metastore.Assignment) event.Phase {
	if c.opts.Cluster == nil || a.HeldBy(c.opts.Cluster.Volume()) && !a.Replicated() {
		return event.Awaited
	}
	return event.Elsewhere
}
