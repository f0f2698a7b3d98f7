package enginetest

import (
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/ledger"
	"narad/internal/metastore"
)

// PlainSpec is the topic t with a single partition.
func PlainSpec(visibility time.Duration) engine.TopicSpec {
	return engine.TopicSpec{Name: "t", Partitions: 1, Visibility: visibility}
}

// HourlySpec is [PlainSpec] with a retention of one hour.
func HourlySpec(visibility time.Duration) engine.TopicSpec {
	s := PlainSpec(visibility)
	s.RetentionMs = time.Hour.Milliseconds()
	return s
}

// The other kinds of topic t, each with a single partition.
var (
	TrackedSpec = engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true}
	OrderedSpec = engine.TopicSpec{Name: "t", Partitions: 1, Ordered: true}
	DurableSpec = engine.TopicSpec{Name: "t", Partitions: 1, DurableLeases: true}
)

// TinyLedger makes a ledger spill after a handful of messages.
var TinyLedger = engine.Options{LedgerEntries: ledger.MinCapacity}

// CreateTopic creates a topic.
func (l *Lab) CreateTopic(spec engine.TopicSpec) {
	l.T.Helper()
	l.Call(func(e *engine.Core) {
		_, err := e.CreateTopic(spec)
		require.NoError(l.T, err)
	})
}

// CreateRetrying creates the single-partition topic t, which dead-letters into the topic dead after
// the given number of deliveries.
func (l *Lab) CreateRetrying(deliveries int, backoff ...time.Duration) {
	l.T.Helper()
	l.CreateTopic(engine.TopicSpec{Name: "dead", Partitions: 1, Tracked: true})
	l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, MaxDeliveries: deliveries, DeadLetterTopic: "dead", Backoff: backoff})
}

// AlterTopic changes a topic's settings.
func (l *Lab) AlterTopic(name string, patch engine.TopicPatch) {
	l.Call(func(e *engine.Core) {
		_, err := e.AlterTopic(name, patch)
		require.NoError(l.T, err)
	})
}

// PurgeTopic discards a topic's messages.
func (l *Lab) PurgeTopic(name string) {
	l.T.Helper()
	l.Call(func(e *engine.Core) {
		_, err := e.PurgeTopic(name)
		require.NoError(l.T, err)
	})
}

// DeleteTopic deletes a topic.
func (l *Lab) DeleteTopic(name string) {
	l.T.Helper()
	l.Call(func(e *engine.Core) { require.NoError(l.T, e.DeleteTopic(name)) })
}

// Attach makes child a child of parent, from the parent's first record on.
func (l *Lab) Attach(parent, child string, delay time.Duration) metastore.Link {
	l.T.Helper()
	link := metastore.Link{Child: child, Epoch: "0123456789abcdef", DelayMs: delay.Milliseconds()}
	l.Call(func(e *engine.Core) {
		from, _ := e.Metastore().Get(parent)
		to, _ := e.Metastore().Get(child)
		link.Starts = make([]metastore.Start, from.Partitions)
		tie := metastore.ParentLink{Parent: parent, ParentID: from.ID, Link: link}
		require.NoError(l.T, e.Metastore().Propose(metastore.Attach(tie, to.ID)))
	})
	return link
}
