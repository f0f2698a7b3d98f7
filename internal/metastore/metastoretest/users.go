package metastoretest

import (
	"errors"
	"strings"
	"testing"

	"narad/internal/metastore"

	"github.com/stretchr/testify/require"
)

func storeUsers(t *testing.T, reopen func() metastore.Store) {
	s := reopen()
	require.Empty(t, s.Users())
	for _, name := range []string{"m", "a", "Z", "a.b_c-9"} {
		require.NoError(t, s.CreateUser(User(name)))
		require.ErrorIs(t, s.CreateUser(User(name)), metastore.ErrUserExists)
	}
	root := User("root")
	root.Root, root.Grants = true, []metastore.Grant{{Action: metastore.ActionAdmin}}
	require.NoError(t, s.CreateUser(root))
	for range 2 {
		require.Equal(t, []metastore.User{User("Z"), User("a"), User("a.b_c-9"), User("m"), root},
			s.Users())
		got, found := s.User("a.b_c-9")
		require.True(t, found)
		require.Equal(t, User("a.b_c-9"), got)
		_, found = s.User("A")
		require.False(t, found)
		s = reopen()
	}
	require.NoError(t, s.DeleteUser("m"))
	require.ErrorIs(t, s.DeleteUser("m"), metastore.ErrUserNotFound)
	require.ErrorIs(t, s.SetPassword("m", []byte("x"), 2), metastore.ErrUserNotFound)
	require.ErrorIs(t, s.SetGrants("m", nil, 2), metastore.ErrUserNotFound)
	require.ErrorIs(t, s.DeleteUser("root"), metastore.ErrInvalid)
	require.ErrorIs(t, s.SetGrants("root", nil, 2), metastore.ErrInvalid)
	require.NoError(t, s.SetPassword("root", []byte("new"), 2))
	s = reopen()
	_, found := s.User("m")
	require.False(t, found)
	require.NoError(t, s.CreateUser(User("m")))
	got, _ := s.User("root")
	require.Equal(t, []byte("new"), got.PasswordHash)
	require.True(t, got.Root)
}

func storeRefusesUsers(t *testing.T, reopen func() metastore.Store) {
	s := reopen()
	require.NoError(t, s.CreateUser(User("u")))
	for _, illegal := range []func(*metastore.User){
		func(u *metastore.User) { u.Name = "" },
		func(u *metastore.User) { u.Name = ".." },
		func(u *metastore.User) { u.Name = "a b" },
		func(u *metastore.User) { u.Name = "a/b" },
		func(u *metastore.User) { u.Name = strings.Repeat("x", 65) },
		func(u *metastore.User) { u.PasswordHash = nil },
		func(u *metastore.User) { u.PasswordHash = make([]byte, 5000) },
		func(u *metastore.User) { u.Grants = []metastore.Grant{{Action: "fly"}} },
		func(u *metastore.User) {
			u.Grants = []metastore.Grant{{Action: "admin", Patterns: []string{"x"}}}
		},
		func(u *metastore.User) {
			u.Grants = []metastore.Grant{{Action: "produce", Patterns: []string{""}}}
		},
		func(u *metastore.User) {
			u.Grants = []metastore.Grant{{Action: "produce", Patterns: []string{"a*b"}}}
		},
		func(u *metastore.User) {
			u.Grants = []metastore.Grant{{Action: "produce", Patterns: []string{"**"}}}
		},
		func(u *metastore.User) {
			u.Grants = []metastore.Grant{{
				Action:   "produce",
				Patterns: []string{strings.Repeat("x", 256)},
			}}
		},
	} {
		bad := User("v")
		illegal(&bad)
		require.ErrorIs(t, s.CreateUser(bad), metastore.ErrInvalid, "%#v", bad)
		if bad.Name == "v" {
			require.ErrorIs(t, errors.Join(s.SetGrants("u", bad.Grants, 2),
				s.SetPassword("u", bad.PasswordHash, 2)), metastore.ErrInvalid)
		}
	}
	many := make([]string, 10_000) // too large for one change
	for i := range many {
		many[i] = strings.Repeat("p", metastore.MaxPatternLength)
	}
	require.ErrorIs(t, s.SetGrants("u", []metastore.Grant{{Action: "produce", Patterns: many}}, 2),
		metastore.ErrInvalid)
	got, _ := reopen().User("u")
	require.NotEmpty(t, got.PasswordHash)
	_, found := s.User("v")
	require.False(t, found)
}

// Changing the password preserves the grants, and vice versa.
func storeFields(t *testing.T, reopen func() metastore.Store) {
	s := reopen()
	require.NoError(t, s.CreateUser(User("u")))
	require.NoError(t, s.SetGrants("u", nil, 5))
	require.NoError(t, s.SetPassword("u", []byte("second"), 7))
	want := User("u")
	want.Grants = nil
	want.PasswordHash = []byte("second")
	want.UpdatedAtMs = 7
	for range 2 {
		got, _ := s.User("u")
		require.Equal(t, want, got)
		s = reopen()
	}
	grants := []metastore.Grant{{Action: metastore.ActionConsume, Patterns: []string{"*"}}}
	require.NoError(t, s.SetGrants("u", grants, 9))
	want.Grants, want.UpdatedAtMs = grants, 9
	got, _ := reopen().User("u")
	require.Equal(t, want, got)
}

// Deleting a user atomically clears the owner of their topics, so that a later user with the same
// name does not inherit them.
func storeOwners(t *testing.T, reopen func() metastore.Store) {
	s := reopen()
	owned := func(name string, number int, owner string) metastore.Topic {
		topic := Topic(name, number)
		topic.Owner = owner
		return topic
	}
	require.ErrorIs(t, s.Create(owned("a", 1, "u")), metastore.ErrUserNotFound)
	require.ErrorIs(t, s.Create(owned("a", 1, "a b")), metastore.ErrInvalid)
	require.NoError(t, s.CreateUser(User("u")))
	require.NoError(t, s.CreateUser(User("v")))
	a, b, c := owned("a", 1, "u"), owned("b", 2, "v"), owned("c", 3, "u")
	for _, topic := range []metastore.Topic{a, b, c} {
		require.NoError(t, s.CreateWithSchema(topic, doc(1)))
	}
	_, err := s.Update("a", a.ID, func(t *metastore.Topic) error { t.Owner = "v"; return nil })
	require.ErrorIs(t, err, metastore.ErrInvalid)
	s = reopen()
	require.Equal(t, []metastore.Topic{a, b, c}, s.List("", 0))
	version := s.Version()
	require.NoError(t, s.DeleteUser("u"))
	require.Equal(t, version+1, s.Version())
	a.Owner, c.Owner = "", ""
	for range 2 {
		require.Equal(t, []metastore.Topic{a, b, c}, s.List("", 0))
		require.Len(t, s.Schemas("a"), 1)
		s = reopen()
	}
	require.NoError(t, s.CreateUser(User("u")))
	got, _ := s.Get("a")
	require.Empty(t, got.Owner)
}
