package metastoretest

import (
	"errors"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/metastore"
)

var tracked = metastore.Retry{Tracked: true}.WithDefaults()

func deadLetterTo(target string) metastore.Retry {
	return metastore.Retry{MaxDeliveries: 5, DeadLetterTopic: target}.WithDefaults()
}

func setRetry(s metastore.Store, name string, r metastore.Retry) error {
	now, _ := s.Get(name)
	_, err := s.Update(name, now.ID, func(t *metastore.Topic) error { t.Retry = r; return nil })
	return err
}

func attach(s metastore.Store, parent, child string) error {
	p, _ := s.Get(parent)
	c, _ := s.Get(child)
	link := metastore.Link{Child: child, Epoch: string(c.ID)}
	return s.Propose(metastore.Attach(metastore.ParentLink{
		Parent:   parent,
		ParentID: p.ID,
		Link:     link,
	}, c.ID))
}

func createAll(t *testing.T, s metastore.Store, names ...string) {
	for i, name := range names {
		require.NoError(t, s.Create(Topic(name, i)))
	}
}

// requireRetry checks the retry settings of all topics, in name order.
func requireRetry(t *testing.T, s metastore.Store, want ...metastore.Retry) {
	t.Helper()
	var got []metastore.Retry
	for _, topic := range s.List("", 0) {
		got = append(got, topic.Retry)
	}
	require.Equal(t, want, got)
}

func storeRetryLimits(t *testing.T, reopen func() metastore.Store) {
	s := reopen()
	createAll(t, s, "a", "b")
	largest := metastore.Retry{
		Tracked:         true,
		Backoff:         metastore.NewBackoff(append(make([]int64, 15), metastore.MaxDelayMs)...),
		MaxDeliveries:   1000,
		DeadLetterTopic: "b",
		DedupWindowMs:   86_400_000,
		DedupRecords:    1_000_000,
	}
	require.NoError(t, setRetry(s, "a", largest))
	for i, spoil := range []func(r *metastore.Retry){
		func(r *metastore.Retry) { *r = metastore.Retry{} },
		func(r *metastore.Retry) { r.Tracked = false },
		func(r *metastore.Retry) { r.Backoff += metastore.NewBackoff(1) },
		func(r *metastore.Retry) { r.Backoff = metastore.NewBackoff(-1) },
		func(r *metastore.Retry) { r.Backoff = metastore.NewBackoff(metastore.MaxDelayMs + 1) },
		func(r *metastore.Retry) { r.MaxDeliveries++ },
		func(r *metastore.Retry) { r.MaxDeliveries = 0 },
		func(r *metastore.Retry) { r.MaxDeliveries = -1 },
		func(r *metastore.Retry) { r.DeadLetterTopic = "" },
		func(r *metastore.Retry) { r.DeadLetterTopic = "a" },
		func(r *metastore.Retry) { r.DeadLetterTopic = "../b" },
		func(r *metastore.Retry) { r.DedupWindowMs++ },
		func(r *metastore.Retry) { r.DedupWindowMs = 0 },
		func(r *metastore.Retry) { r.DedupRecords++ },
		func(r *metastore.Retry) { r.DedupRecords = 0 },
	} {
		r := largest
		spoil(&r)
		require.ErrorIs(t, setRetry(s, "a", r), metastore.ErrInvalid, "case %d", i)
	}
	_, err := s.Update("a", Topic("a", 0).ID, func(t *metastore.Topic) error {
		t.VisibilityMs++
		return nil
	})
	require.NoError(t, err)
	requireRetry(t, reopen(), largest, tracked)
}

func storeDeadLetters(t *testing.T, reopen func() metastore.Store) {
	s := reopen()
	createAll(t, s, "child", "dead", "jobs", "other")
	require.NoError(t, s.CreateWithSchema(Topic("typed", 9), doc(1)))
	require.NoError(t, attach(s, "dead", "child"))
	require.NoError(t, setRetry(s, "jobs", deadLetterTo("dead")))
	none := metastore.Retry{}
	s = reopen()
	requireRetry(t, s, tracked, tracked, deadLetterTo("dead"), none, none)

	version := s.Version()
	refused := func(err error, why string) {
		t.Helper()
		require.ErrorIs(t, err, metastore.ErrRetryConflict)
		require.ErrorContains(t, err, why)
		require.NotContains(t, err.Error(), "jobs", "the source may be secret")
		require.Equal(t, version, s.Version())
	}
	refused(setRetry(s, "other", deadLetterTo("absent")), "does not exist")
	refused(setRetry(s, "other", deadLetterTo("child")), "child")
	refused(setRetry(s, "other", deadLetterTo("typed")), "schema")
	refused(setRetry(s, "dead", deadLetterTo("jobs")), "return to their source")
	refused(setRetry(s, "child", deadLetterTo("jobs")), "return to their source")
	_, err := s.AppendSchema("dead", Topic("dead", 1).ID, 0, doc(1))
	refused(err, "schema")
	require.NoError(t, s.Delete("child", Topic("child", 0).ID))
	version++
	refused(attach(s, "other", "dead"), "child")
	refused(attach(s, "dead", "jobs"), "return to their source")

	require.NoError(t, attach(s, "jobs", "other"))
	require.NoError(t, setRetry(s, "typed", deadLetterTo("dead")))
	purged := Topic("dead", 7)
	purged.Retry = tracked
	require.NoError(t, s.Replace(Topic("dead", 1).ID, purged))
	s = reopen()
	requireRetry(t, s, tracked, deadLetterTo("dead"), tracked, deadLetterTo("dead"))

	// A new topic does not inherit the links to its name.
	require.NoError(t, s.Delete("dead", purged.ID))
	require.NoError(t, s.Create(Topic("dead", 8)))
	requireRetry(t, reopen(), none, tracked, tracked, tracked)
}

// RTY-10: a child has its parent's deduplication settings, unless it was given others.
func storeChildDedup(t *testing.T, reopen func() metastore.Store) {
	window := func(ms int64) metastore.Retry {
		return metastore.Retry{DedupWindowMs: ms, DedupRecords: int32(ms)}.WithDefaults()
	}
	s := reopen()
	createAll(t, s, "early", "late", "own", "parent")
	require.NoError(t, attach(s, "parent", "early"))
	require.NoError(t, setRetry(s, "parent", window(1)))
	require.NoError(t, setRetry(s, "own", window(2)))
	require.NoError(t, errors.Join(attach(s, "parent", "late"), attach(s, "parent", "own")))
	requireRetry(t, s, window(1), window(1), window(2), window(1))
	require.NoError(t, setRetry(s, "parent", window(3)))
	requireRetry(t, reopen(), window(3), window(3), window(2), window(3))
}

// Of concurrent changes that would close a cycle together, exactly one is rejected.
func storeDeadLetterRaces(t *testing.T, reopen func() metastore.Store) {
	s := reopen()
	ring := []string{"a", "b", "c", "d"}
	createAll(t, s, ring...)
	var all sync.WaitGroup
	errs := make([]error, len(ring))
	for i, name := range ring {
		all.Go(func() { errs[i] = setRetry(s, name, deadLetterTo(ring[(i+1)%len(ring)])) })
	}
	all.Wait()
	require.ErrorIs(t, errors.Join(errs...), metastore.ErrRetryConflict)
	require.EqualValues(t, 2*len(ring)-1, reopen().Version())
}
