package fanout

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"narad/cluster/transport/rpc"
	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/topicdir"
	"narad/env"
	"narad/internal/base"
	"narad/internal/metastore"
	"narad/internal/treemap"
)

// Settings are the operator-configurable options.
type Settings struct {
	BatchRecords int // maximum records per batch; default 4096
	BatchBytes   int // a batch ends with the record that reaches this size; default 4 MiB
	// Linger is the minimum interval between partial batches, scaled by the number of children. The
	// default is 25 ms, and a negative value disables it.
	Linger time.Duration
	// Remote creates the sinks for remote children. It may be nil.
	Remote NewSink
	// Event, if set, receives each [Event]. It must not block.
	Event func(Event)
}

// Options connect fan-out to the other parts of its node.
type Options struct {
	Settings
	Env    *env.Env
	Engine *engine.Core
	// Calls must not be serving yet. It is nil in single-node mode.
	Calls        *rpc.Endpoint
	Node, Volume string // identify this node in a cluster
	// MembershipValid reports whether no purge can finish without this node. It must not block.
	MembershipValid func() bool
	// CreateTopic creates a child's topic.
	CreateTopic func(engine.TopicSpec, ...metastore.Guard) (metastore.Topic, error)
}

// Fanout runs one node's share of all fan-out links. It is safe for concurrent use.
type Fanout struct {
	opts   Options
	env    *env.Env
	engine *engine.Core
	store  metastore.Store
	inbox  inbox
	slots  *copySlots

	finisher finisher

	loop    *env.Loop
	unwatch func()
	last    *metastore.State // the last state that the loop applied
	begun   bool             // the loop has had a round
	crashed bool             // the last stop was not graceful; reset by the loop's first round
	// feeds has the running feeds. The loop replaces it, and the engine's commit path reads it.
	feeds atomic.Pointer[treemap.Map[*topicFeeds]]

	mu sync.Mutex // guards sealed; taken after feed.mu
	// sealed holds the partitions whose cursors a move has taken. It is not part of a feed, because
	// a partition without children has none until the first attach.
	sealed map[metastore.PartitionEpoch]bool
}

// topicFeeds has the feeds of one parent by partition, with nil for the partitions without one. It
// is immutable.
type topicFeeds []*feed

// Start begins feeding the children of the partitions that this node owns.
func Start(o Options) *Fanout {
	o.BatchRecords = cmp.Or(o.BatchRecords, 4096)
	o.BatchBytes = cmp.Or(o.BatchBytes, 4<<20)
	o.Linger = max(cmp.Or(o.Linger, 25*time.Millisecond), 0)
	if o.Event == nil {
		o.Event = func(Event) {}
	}
	f := &Fanout{
		opts: o, env: o.Env, engine: o.Engine, store: o.Engine.Metastore(),
		slots: newCopySlots(o.Env), loop: o.Env.NewLoop(), sealed: map[metastore.PartitionEpoch]bool{},
	}
	f.inbox.fanout = f
	f.finisher.fanout, f.finisher.loop = f, o.Env.NewLoop()
	f.last = f.store.State()
	f.crashed = f.engine.Unclean()
	f.feeds.Store(new(treemap.Map[*topicFeeds]))
	if o.Calls != nil {
		f.inbox.serve(o.Calls)
		f.serveQueries(o.Calls)
	}
	f.engine.WatchLogs(f.logAdvanced)
	f.engine.WatchHandovers(f.lastCursors)
	f.unwatch = f.store.Watch(f.loop.Wake)
	f.loop.Start("fan-out", f.follow)
	return f
}

// Close stops all workers and writes their cursors. Call it before the engine closes.
func (f *Fanout) Close() {
	f.unwatch()
	f.loop.Stop()
	f.stopFeeds(f.parents(), func(*feed) bool { return true })
	f.finisher.loop.Stop()
}

// FinalCursors stops sending a sealed partition to remote children for the rest of its epoch, and
// returns the cursors for its next owner. Local children get no record under a layout that those
// lack. It waits a second or two for in-flight requests. ok is false if no cursor is running, in
// which case the partition's file is up to date.
func (f *Fanout) FinalCursors(at metastore.PartitionEpoch) (cursors topicdir.Cursors, ok bool) {
	f.seal(at)
	f.awaitEarlierFeed(at)
	d := f.feedOf(at.Key())
	if d == nil || d.epoch() != at {
		return topicdir.Cursors{}, false
	}
	d.drain()
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.fileLocked(), len(d.workers) > 0
}

// awaitEarlierFeed waits until no feed of an earlier epoch runs for a partition. After a move that
// was called off, such a feed may still be sending a batch that the file does not know of.
func (f *Fanout) awaitEarlierFeed(at metastore.PartitionEpoch) {
	until := f.env.Now().Add(2 * drainTimeout) // for the drain and the save
	for ; f.env.Now() < until; f.env.Sleep(drainPoll) {
		d := f.feedOf(at.Key())
		if d == nil || d.at.Incarnation != at.Incarnation || d.assignment.Epoch >= at.Epoch {
			return
		}
	}
}

// lastCursors is the hook for WatchHandovers. Unlike a move, a handover that fails does not end
// the epoch, so remote children only pause.
func (f *Fanout) lastCursors(
	at dispatch.Address, term uint64, until env.Instant,
) (topicdir.Cursors, bool) {
	d := f.feedOf(keyOf(at))
	if d == nil || d.at != at || d.term != term {
		return topicdir.Cursors{}, false
	}
	d.quietUntil.Store(int64(until.Add(drainTimeout)))
	for len(d.sendingWorkers()) > 0 && f.env.Now() < until {
		f.env.Sleep(drainPoll)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.fileLocked(), len(d.workers) > 0
}

func (f *Fanout) seal(at metastore.PartitionEpoch) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.sealed[at] = true
}

// isSealed reports whether a move has taken a feed's cursors.
func (f *Fanout) isSealed(d *feed) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.sealed[d.epoch()]
}

// parents returns the topics that have a feed, in order.
func (f *Fanout) parents() (names []string) {
	for name := range f.feeds.Load().All() {
		names = append(names, name)
	}
	return names
}

func (f *Fanout) feedsOf(topic string) topicFeeds {
	if feeds, found := f.feeds.Load().Get(topic); found {
		return *feeds
	}
	return nil
}

func (f *Fanout) feedOf(k base.Key) *feed {
	if feeds := f.feedsOf(k.Topic); k.Partition >= 0 && int(k.Partition) < len(feeds) {
		return feeds[k.Partition]
	}
	return nil
}

// logAdvanced runs on the engine's commit path, so it only wakes the partition's feed.
func (f *Fanout) logAdvanced(k base.Key) {
	if d := f.feedOf(k); d != nil {
		d.loop.Wake()
	}
}

// follow ensures that exactly one feed runs for each local parent partition.
func (f *Fanout) follow() env.Instant {
	state := f.store.State()
	topics := f.affected(state)
	ended := func(d *feed) bool { return !d.current(state) || len(state.Children(d.at.Topic)) == 0 }
	f.stopFeeds(topics, ended)
	f.dropEndedSeals(state)
	for _, topic := range topics {
		f.startFeeds(state, topic, ended)
	}

	// A new feed copies these when it starts, so they change only now.
	f.last, f.begun, f.crashed = state, true, false
	return env.Forever
}

// affected returns, in order, the topics whose feeds may be concerned by what has changed since the
// last round.
func (f *Fanout) affected(state *metastore.State) (topics []string) {
	if !f.begun {
		return state.TopicNames()
	}
	for _, name := range state.ChangedTopics(f.last) {
		topics = append(topics, cmp.Or(state.Parent(name), name), name)
	}
	if !state.SameMembers(f.last) || !slices.Equal(state.Remotes(), f.last.Remotes()) {
		topics = append(topics, f.parents()...) // the change may end a failure of any link
	}
	slices.Sort(topics)
	return slices.Compact(topics)
}

// dropEndedSeals forgets the sealed partitions whose epoch has ended.
func (f *Fanout) dropEndedSeals(state *metastore.State) {
	f.mu.Lock()
	defer f.mu.Unlock()
	maps.DeleteFunc(f.sealed, func(at metastore.PartitionEpoch, _ bool) bool {
		a, found := state.Assignment(at)
		return !found || a.Epoch > at.Epoch
	})
}

// startFeeds starts a feed for each local partition of a parent that has none, or one that has
// ended. It publishes the topic's feeds, and wakes them.
func (f *Fanout) startFeeds(state *metastore.State, topic string, ended func(*feed) bool) {
	if len(state.Children(topic)) == 0 {
		f.feeds.Store(new(f.feeds.Load().Without(topic)))
		return
	}
	t, _ := state.Topic(topic)
	feeds := make(topicFeeds, t.Partitions)
	// A feed runs until its epoch ends, even if its group has meanwhile preferred another leader.
	for p, d := range f.feedsOf(topic) {
		if d != nil && !ended(d) {
			feeds[p] = d
		}
	}
	for _, at := range f.partitionsHere(state, topic) {
		if feeds[at.Partition] == nil {
			feeds[at.Partition] = startFeed(f, at, state)
		}
	}
	f.feeds.Store(new(f.feeds.Load().With(topic, &feeds)))
	for _, d := range feeds {
		if d != nil {
			d.loop.Wake() // its links may have changed, and a new feed may have missed commits
		}
	}
}

// stopFeeds stops the selected feeds of some topics. It does so concurrently, because each may have
// to drain and save.
func (f *Fanout) stopFeeds(topics []string, ended func(*feed) bool) {
	stops := f.env.NewGroup()
	for _, topic := range topics {
		for _, d := range f.feedsOf(topic) {
			if d != nil && ended(d) {
				stops.Go("fan-out stop", d.stop)
			}
		}
	}
	stops.Wait()
}

// partitionsHere returns the partitions of a topic that this node owns.
func (f *Fanout) partitionsHere(state *metastore.State, name string) (all []dispatch.Address) {
	t, _ := state.Topic(name)
	for p := range t.Partitions {
		at := dispatch.Address{Topic: name, Incarnation: t.ID, Partition: p}
		if f.isHere(assignmentOf(state, keyOf(at))) {
			all = append(all, at)
		}
	}
	return all
}

// isHere reports whether this node serves a partition. A single node serves them all.
func (f *Fanout) isHere(a metastore.Assignment) bool {
	return f.opts.Calls == nil || a.Volume == f.opts.Volume
}

// assignmentOf returns a partition's assignment, which is zero in single-node mode.
func assignmentOf(state *metastore.State, k base.Key) metastore.Assignment {
	return state.Placement(k.Topic).Of(k.Partition)
}

func keyOf(at dispatch.Address) base.Key {
	return base.Key{Topic: at.Topic, Partition: at.Partition}
}
