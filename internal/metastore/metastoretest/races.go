package metastoretest

import (
	"errors"
	"sync"
	"testing"

	"narad/internal/metastore"

	"github.com/stretchr/testify/require"
)

// Values returned to or passed in by callers share no memory with the store.
func storeHeld(t *testing.T, reopen func() metastore.Store) {
	s := reopen()
	given := User("u")
	document := doc(1)
	require.NoError(t, s.CreateUser(given))
	a := Topic("a", 1)
	require.NoError(t, s.CreateWithSchema(a, document))
	given.PasswordHash[0], given.Grants[0].Action, given.Grants[0].Patterns[0], document[0] = 'X', "X", "X", 'X'
	hash, grants := []byte("h2"), []metastore.Grant{{
		Action:   metastore.ActionCreate,
		Patterns: []string{"p"},
	}}
	users := s.Users()
	user := first(s.User("u"))
	schemas := s.Schemas("a")
	topics := s.List("", 0)
	for _, u := range append(s.Users(), first(s.User("u"))) { // another reader mutates its results
		u.PasswordHash[0], u.Grants[0].Action, u.Grants[0].Patterns[0] = 'Y', "Y", "Y"
	}
	_ = append(s.Schemas("a"), metastore.Schema{Version: 9})
	s.Schemas("a")[0].Version = 9
	require.NoError(t, s.SetPassword("u", hash, 2))
	require.NoError(t, s.SetGrants("u", grants, 2))
	hash[0], grants[0].Patterns[0] = 'Z', "Z"
	_, err := s.AppendSchema("a", a.ID, 1, doc(2))
	require.NoError(t, err)
	require.NoError(t, s.Delete("a", a.ID))
	require.Equal(t, []metastore.User{User("u")}, users)
	require.Equal(t, User("u"), user)
	require.Equal(t, []metastore.Schema{{Version: 1, Document: doc(1)}}, schemas)
	require.Equal(t, []metastore.Topic{a}, topics)
	for range 2 {
		now := first(s.User("u"))
		require.Equal(t, "h2", string(now.PasswordHash))
		require.Equal(t, []string{"p"}, now.Grants[0].Patterns)
		s = reopen()
	}
}

func first(u metastore.User, _ bool) metastore.User { return u }

// Concurrent updates accumulate: none is lost, and the partition count never decreases.
func storeRaces(t *testing.T, reopen func() metastore.Store) {
	s := reopen()
	a := Topic("a", 1)
	require.NoError(t, s.Create(a))
	var all sync.WaitGroup
	const each = 8
	for w := range 4 {
		all.Go(func() {
			for range each {
				before := a.Partitions
				after, err := s.Update("a", a.ID, func(t *metastore.Topic) error {
					before = t.Partitions
					switch w {
					case 0:
						t.RetentionMs++
					case 1:
						t.MaxInFlight++
					case 2:
						t.MaxAckedAhead++
					case 3:
						t.Partitions++
					}
					return nil
				})
				if err != nil || after.Partitions < before {
					t.Errorf("%v, partitions %d after %d", err, after.Partitions, before)
				}
			}
		})
	}
	all.Wait()
	a.RetentionMs += each
	a.MaxInFlight += each
	a.MaxAckedAhead += each
	a.Partitions += each
	for range 2 {
		got, _ := s.Get("a")
		require.Equal(t, a, got)
		require.EqualValues(t, 1+4*each, s.Version())
		s = reopen()
	}
}

func storeSchemaRaces(t *testing.T, reopen func() metastore.Store) {
	s := reopen()
	a := Topic("a", 1)
	require.NoError(t, s.Create(a))
	var all sync.WaitGroup
	var mu sync.Mutex
	created := map[int]string{}
	for w := range 4 {
		all.Go(func() {
			for i := range 6 {
				d := doc(100*w + i)
				v, err := s.AppendSchema("a", a.ID, len(s.Schemas("a")), d)
				if errors.Is(err, metastore.ErrSchemaConflict) {
					continue
				}
				mu.Lock()
				if _, again := created[v]; err != nil || again {
					t.Errorf("version %d, again: %v, %v", v, again, err)
				}
				created[v] = string(d)
				mu.Unlock()
			}
		})
	}
	all.Wait()
	for range 2 {
		got := s.Schemas("a")
		require.Len(t, got, len(created))
		for i, v := range got {
			require.Equal(t, i+1, v.Version)
			require.Equal(t, created[v.Version], string(v.Document))
		}
		s = reopen()
	}
}

// If several callers create the same name, ignoring case, only the first succeeds.
func storeCreateRaces(t *testing.T, reopen func() metastore.Store) {
	s := reopen()
	var all sync.WaitGroup
	var mu sync.Mutex
	var created []metastore.Topic
	for w, name := range []string{"orders", "Orders", "ORDERS", "orders"} {
		all.Go(func() {
			topic := Topic(name, w)
			err := s.Create(topic)
			var clash *metastore.CaseClashError
			if err == nil {
				mu.Lock()
				created = append(created, topic)
				mu.Unlock()
			} else if !errors.Is(err, metastore.ErrExists) && !errors.As(err, &clash) {
				t.Error(err)
			}
		})
	}
	all.Wait()
	require.Len(t, created, 1)
	require.Equal(t, created, s.List("", 0))
	require.Equal(t, created, reopen().List("", 0))
}
