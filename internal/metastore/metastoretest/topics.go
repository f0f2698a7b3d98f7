package metastoretest

import (
	"errors"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/base"
	"narad/internal/metastore"
)

func storeCreates(t *testing.T, reopen func() metastore.Store) {
	s := reopen()
	require.Empty(t, s.List("", 0))
	_, found := s.Get("a")
	require.False(t, found)
	for i, name := range []string{"m", "a", "z.9", "b_-B"} {
		require.NoError(t, s.Create(Topic(name, i)))
		require.ErrorIs(t, s.Create(Topic(name, 99)), metastore.ErrExists)
	}
	for range 2 {
		got, found := s.Get("z.9")
		require.True(t, found)
		require.Equal(t, Topic("z.9", 2), got)
		require.Equal(t, []string{"a", "b_-B", "m", "z.9"}, names(s.List("", 0)))
		require.Equal(t, []string{"a", "b_-B"}, names(s.List("", 2)))
		require.Equal(t, []string{"m", "z.9"}, names(s.List("b_-B", 2)))
		// The topic named by a page token may no longer exist.
		require.Equal(t, []string{"m"}, names(s.List("c", 1)))
		require.Empty(t, s.List("z.9", 0))
		require.EqualValues(t, 4, s.Version())
		s = reopen()
	}
}

func storeUpdates(t *testing.T, reopen func() metastore.Store) {
	s := reopen()
	require.NoError(t, s.Create(Topic("a", 1)))
	grow := func(t *metastore.Topic) error {
		t.Partitions, t.MaxInFlight, t.RetentionMs = 7, 5, 0
		return nil
	}
	want := Topic("a", 1)
	_ = grow(&want)
	got, err := s.Update("a", want.ID, grow)
	require.NoError(t, err)
	require.Equal(t, want, got)
	version := s.Version()
	got, err = s.Update("a", want.ID, grow) // a no-op update writes nothing
	require.NoError(t, err)
	require.Equal(t, want, got)
	require.Equal(t, version, s.Version())
	refusal := errors.New("no")
	_, err = s.Update("a", want.ID, func(t *metastore.Topic) error { t.Partitions = 9; return refusal })
	require.Equal(t, refusal, err)
	for _, illegal := range []func(*metastore.Topic){
		func(t *metastore.Topic) { t.Name = "b" },
		func(t *metastore.Topic) { t.ID = base.Incarnation(fmt.Sprintf("%016x", 2)) },
		func(t *metastore.Topic) { t.CreatedAt++ },
		func(t *metastore.Topic) { t.VisibilityMs++ },
		func(t *metastore.Topic) { t.Partitions-- },
		func(t *metastore.Topic) { t.MaxAckedAhead = 0 },
	} {
		_, err = s.Update("a", want.ID, func(t *metastore.Topic) error { illegal(t); return nil })
		require.ErrorIs(t, err, metastore.ErrInvalid) // M5
	}
	_, err = s.Update("b", want.ID, grow)
	require.ErrorIs(t, err, metastore.ErrNotFound)
	_, err = s.Update("a", "0000000000000bad", grow)
	require.ErrorIs(t, err, metastore.ErrNotFound)
	require.ErrorIs(t, err, metastore.ErrOtherIncarnation)
	got, _ = reopen().Get("a")
	require.Equal(t, want, got)
}

// M5: a replacement is atomic and changes only the ID.
func storeReplaces(t *testing.T, reopen func() metastore.Store) {
	s := reopen()
	old := Topic("a", 1)
	require.NoError(t, s.Create(old))
	next := old
	next.ID = base.Incarnation(fmt.Sprintf("%016x", 2))
	version := s.Version()
	require.NoError(t, s.Replace(old.ID, next))
	require.Equal(t, version+1, s.Version())
	got, found := s.Get("a")
	require.True(t, found)
	require.Equal(t, next, got)
	require.ErrorIs(t, s.Delete("a", old.ID), metastore.ErrOtherIncarnation)
	require.ErrorIs(t, s.Replace(old.ID, next), metastore.ErrOtherIncarnation)
	require.ErrorIs(t, s.Replace(next.ID, next), metastore.ErrInvalid, "the same incarnation again")
	other := old
	other.Name = "b"
	require.ErrorIs(t, s.Replace(old.ID, other), metastore.ErrNotFound)
	for _, illegal := range []func(*metastore.Topic){
		func(t *metastore.Topic) { t.ID = "short" },
		func(t *metastore.Topic) { t.CreatedAt++ },
		func(t *metastore.Topic) { t.VisibilityMs++ },
		func(t *metastore.Topic) { t.Partitions++ }, func(t *metastore.Topic) { t.MaxInFlight++ },
	} {
		bad := next
		bad.ID = base.Incarnation(fmt.Sprintf("%016x", 3))
		illegal(&bad)
		require.ErrorIs(t, s.Replace(next.ID, bad), metastore.ErrInvalid)
	}
	got, _ = reopen().Get("a")
	require.Equal(t, next, got)
}

func storeDeletes(t *testing.T, reopen func() metastore.Store) {
	s := reopen()
	old := Topic("a", 1)
	require.NoError(t, s.Create(old))
	require.ErrorIs(t, s.Delete("b", old.ID), metastore.ErrNotFound)
	require.ErrorIs(t, s.Delete("a", ""), metastore.ErrOtherIncarnation)
	require.NoError(t, s.Delete("a", old.ID))
	require.ErrorIs(t, s.Delete("a", old.ID), metastore.ErrNotFound)
	_, found := s.Get("a")
	require.False(t, found)
	successor := Topic("A", 2)
	require.NoError(t, s.Create(successor)) // the name is free again, regardless of case
	s = reopen()
	require.ErrorIs(t, s.Delete("A", old.ID), metastore.ErrOtherIncarnation)
	got, _ := s.Get("A")
	require.Equal(t, successor, got)
}

// M4
func storeCase(t *testing.T, reopen func() metastore.Store) {
	s := reopen()
	require.NoError(t, s.Create(Topic("Orders", 1)))
	for range 2 {
		var clash *metastore.CaseClashError
		require.ErrorAs(t, s.Create(Topic("oRDERS", 2)), &clash)
		require.Equal(t, &metastore.CaseClashError{Name: "oRDERS", Existing: "Orders"}, clash)
		_, found := s.Get("orders")
		require.False(t, found)
		s = reopen()
	}
}

func storeRefuses(t *testing.T, reopen func() metastore.Store) {
	s := reopen()
	for _, illegal := range []func(*metastore.Topic){
		func(t *metastore.Topic) { t.Name = ".." },
		func(t *metastore.Topic) { t.ID = "" },
		func(t *metastore.Topic) { t.ID = "000000000000000G" },
		func(t *metastore.Topic) { t.ID = "000000000000000A" },
		func(t *metastore.Topic) { t.ID = "00000000000000000" },
		func(t *metastore.Topic) { t.Partitions = 0 },
		func(t *metastore.Topic) { t.RetentionMs = -1 },
		func(t *metastore.Topic) { t.VisibilityMs = 0 },
		func(t *metastore.Topic) { t.MaxInFlight = 0 },
		func(t *metastore.Topic) { t.MaxAckedAhead = -1 },
	} {
		bad := Topic("a", 1)
		illegal(&bad)
		require.ErrorIs(t, s.Create(bad), metastore.ErrInvalid, "%+v", bad)
	}
	require.Zero(t, s.Version())
}

func storeVersions(t *testing.T, reopen func() metastore.Store) {
	s := reopen()
	last := s.Version()
	step := func(err error) {
		require.NoError(t, err)
		require.Greater(t, s.Version(), last)
		last = s.Version()
	}
	step(s.Create(Topic("a", 1)))
	_, err := s.Update("a", Topic("a",
		1).ID, func(t *metastore.Topic) error { t.Partitions++; return nil })
	step(err)
	step(s.Delete("a", Topic("a", 1).ID))
	s = reopen()
	require.Equal(t, last, s.Version())
	step(s.Create(Topic("a", 2)))
}

func storeViews(t *testing.T, reopen func() metastore.Store) {
	s := reopen()
	require.NoError(t, s.Create(Topic("a", 1)))
	before := s.List("", 0)
	before[0].Partitions = 99
	got, _ := s.Get("a")
	require.EqualValues(t, 3, got.Partitions)
	_, err := s.Update("a", got.ID, func(t *metastore.Topic) error { t.Partitions = 5; return nil })
	require.NoError(t, err)
	require.EqualValues(t, 3, got.Partitions)
}

func storeClosed(t *testing.T, reopen func() metastore.Store) {
	s := reopen()
	require.NoError(t, s.Create(Topic("a", 1)))
	require.NoError(t, s.Close())
	require.NoError(t, s.Close())
	require.ErrorIs(t, s.Create(Topic("b", 2)), metastore.ErrClosed)
	require.ErrorIs(t, s.Delete("a", Topic("a", 1).ID), metastore.ErrClosed)
	_, found := s.Get("a")
	require.True(t, found)
	reopen()
}

// If a page token's topic is deleted, the page begins at the next name.
func storePages(t *testing.T, reopen func() metastore.Store) {
	s := reopen()
	for i := range 20 {
		require.NoError(t, s.Create(Topic(fmt.Sprintf("t%02d", i), i)))
	}
	var seen []string
	token := ""
	for page := s.List(token, 3); len(page) > 0; page = s.List(token, 3) {
		seen = append(seen, names(page)...)
		token = page[len(page)-1].Name
		if len(seen)%2 == 0 { // between pages
			require.NoError(t, s.Delete(token, page[len(page)-1].ID))
		}
	}
	require.Len(t, seen, 20)
	require.IsIncreasing(t, seen)
	require.Len(t, s.List("", 0), 16)
}
