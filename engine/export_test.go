package engine

import (
	"sync"
	"sync/atomic"

	"narad/committer"
	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/engine/internal/partition"
	"narad/engine/internal/task"
	"narad/engine/private"
	"narad/engine/routing"
	"narad/engine/space"
	"narad/engine/topicdir"
	"narad/engine/waitqueue"
	"narad/env"
	"narad/internal/metastore"
	"narad/segment"
	"narad/wal"
)

// This file opens the package to its external tests. They use package enginetest, which imports the
// engine, and so cannot be in it.

const (
	ManyPartitions   = manyPartitions
	MaxExpired       = maxExpired
	MeasureInterval  = measureInterval
	MetastoreDirName = metastoreDirName
	RecheckInterval  = recheckInterval
	WantedFor        = wantedFor
)

type (
	TopicState = topic
	Waiter     = waiter
)

var (
	ChangedTopic = changedTopic
	CheckHeaders = checkHeaders
	MetaError    = metaError
	NewTopic     = newTopic
	NewWaiter    = newWaiter
	ProduceError = produceError
	ReplaceTopic = replace
)

// The engine's parts.

func (e *core) Authority() authority             { return authority{&e.catalog} }
func (e *core) Committer() *committer.Committer  { return e.committer }
func (e *core) Dirs() *topicdir.Tree             { return e.dirs }
func (e *core) Dispatcher() *dispatch.Dispatcher { return e.dispatcher }
func (e *core) Gate() *task.Gate                 { return &e.gate }
func (e *core) Pump() *waitqueue.Pump            { return e.pump }
func (e *core) Retention() *partition.Retention  { return e.retention }
func (e *core) Router() *router                  { return &router{catalog: &e.catalog} }
func (e *core) Space() *space.Monitor            { return e.space }
func (e *core) WAL() *wal.Log                    { return e.wal }

func (e *core) CloseMetastore() error              { return e.closeMetastore() }
func (e *core) CloseRoot() error                   { return e.closeRoot() }
func (e *core) Emit(v Event)                       { e.emit(v) }
func (e *core) OnCommitterEvent(v committer.Event) { e.onCommitterEvent(v) }
func (e *core) WakeAllWaiters()                    { e.wakeAllWaiters() }
func (e *core) WakeReconciler()                    { e.reconciler.loop.Wake() }
func (e *core) WatchedSizes() int                  { return len(e.sizes.watched) }

// The catalog.

func (c *catalog) AllTopics() []*topic                          { return c.allTopics() }
func (c *catalog) Changing() *env.Mutex                         { return c.changing }
func (c *catalog) FindTopic(name string) (*topic, error)        { return c.topic(name) }
func (c *catalog) Follow(s *metastore.State, name string) error { return c.follow(s, name) }
func (c *catalog) IsDeleted(a dispatch.Address) bool            { return c.isDeleted(a) }
func (c *catalog) SortedTopics() []*topic                       { return c.sorted }
func (c *catalog) TopicsByName() map[string]*topic              { return c.topics }

func (c *catalog) ChangeInCluster(
	op, name string, change func(metastore.Topic) (metastore.Topic, error),
) (metastore.Topic, error) {
	return c.changeInCluster(op, name, change)
}

// A topic and its destinations.

func (t *topic) Arrange(s *metastore.State, current bool) error { return t.arrange(s, current) }
func (t *topic) Destinations() []*destination                   { return t.destinations() }
func (t *topic) DirErr() *atomic.Pointer[error]                 { return &t.dirErr }
func (t *topic) Gathering() *atomic.Int32                       { return &t.gathering }
func (t *topic) Info() metastore.Topic                          { return t.info }
func (t *topic) LogsMu() *sync.RWMutex                          { return &t.logs.mu }
func (t *topic) MayBeAwaitedElsewhere(now env.Instant) bool     { return t.mayBeAwaitedElsewhere(now) }
func (t *topic) Refuse(cause error)                             { t.refuse(cause) }
func (t *topic) View() metastore.Topic                          { return t.view() }
func (t *topic) Want()                                          { t.want() }

func (d *destination) Send(c routing.Commit) (segment.CommitResult, error) { return d.send(c) }
func (d *destination) Topic() *topic                                       { return d.topic }

// The steps of a consume.

func (t *topic) GiveUp(w *waiter, err error) (*Delivery, error) { return t.giveUp(w, err) }
func (t *topic) Pass(pinned int32, visit visitor) error         { return t.pass(pinned, visit) }
func (t *topic) PutBack(w *waiter, again bool)                  { t.putBack(w, again) }
func (t *topic) Release(d *Delivery, cause event.Cause)         { t.release(d, cause) }
func (t *topic) Respond(w *waiter, d *Delivery, err error) bool { return t.respond(w, d, err) }
func (t *topic) ScanStart() *atomic.Uint32                      { return &t.start }
func (t *topic) Served(w *waiter) (*Delivery, error)            { return t.served(w) }
func (t *topic) Waiting() *waitqueue.Queue                      { return &t.waiting }

func (t *topic) Try(pinned int32, via event.Handout) (*Delivery, error) { return t.try(pinned, via) }

func (w *waiter) Delivery() *Delivery { return w.delivery }
func (w *waiter) Ready() *env.Waiter  { return &w.ready }

func (t *topic) NewBatch(count int) *batch {
	return &batch{request: new(private.ConsumeRequest), topic: t, count: count}
}

func (b *batch) Finalize(fit func(*Delivery) bool) bool { return b.finalize(fit) }
func (b *batch) Items() []*Delivery                     { return b.items }
func (b *batch) Scan(pinned int32) error                { return b.scan(pinned) }
func (b *batch) SetCount(count int)                     { b.count = count }
