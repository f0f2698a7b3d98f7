package metastoretest

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/base"
	"narad/internal/metastore"
)

func doc(n int) json.RawMessage { return fmt.Appendf(nil, `{"title":"<%d> &  "}`, n) }

// Schema versions start at 1, survive a purge and a restart, and are deleted with their topic.
func storeSchemas(t *testing.T, reopen func() metastore.Store) {
	s := reopen()
	plain, with := Topic("plain", 1), Topic("with", 2)
	require.NoError(t, s.CreateWithSchema(plain, nil))
	require.NoError(t, s.CreateWithSchema(with, json.RawMessage("{ \"type\" :\n \"object\" }")))
	require.ErrorIs(t, s.CreateWithSchema(Topic("bad", 3), json.RawMessage("{")), metastore.ErrInvalid)
	_, found := s.Get("bad")
	require.False(t, found)
	require.Empty(t, s.Schemas("plain"))
	require.Empty(t, s.Schemas("nobody"))
	for v := range 3 {
		got, err := s.AppendSchema("plain", plain.ID, v, doc(v+1))
		require.NoError(t, err)
		require.Equal(t, v+1, got)
	}
	for _, base := range []int{-1, 0, 2, 4} {
		_, err := s.AppendSchema("plain", plain.ID, base, doc(9))
		require.ErrorIs(t, err, metastore.ErrSchemaConflict, base)
	}
	_, err := s.AppendSchema("plain", with.ID, 3, doc(9))
	require.ErrorIs(t, err, metastore.ErrOtherIncarnation)
	_, err = s.AppendSchema("nobody", with.ID, 0, doc(9))
	require.ErrorIs(t, err, metastore.ErrNotFound)
	for _, bad := range []string{"", "{", "1 2", "nul"} {
		_, err = s.AppendSchema("plain", plain.ID, 3, json.RawMessage(bad))
		require.ErrorIs(t, err, metastore.ErrInvalid, bad)
	}
	next := plain
	next.ID = base.Incarnation(fmt.Sprintf("%016x", 77))
	require.NoError(t, s.Replace(plain.ID, next))
	want := []metastore.Schema{
		{Version: 1, Document: doc(1)}, {Version: 2, Document: doc(2)}, {Version: 3, Document: doc(3)},
	}
	for range 2 {
		require.Equal(t, want, s.Schemas("plain"))
		require.Equal(t, []metastore.Schema{{
			Version:  1,
			Document: json.RawMessage(`{"type":"object"}`),
		}}, s.Schemas("with"))
		s = reopen()
	}
	require.NoError(t, s.Delete("plain", next.ID))
	require.NoError(t, s.Create(Topic("plain", 5)))
	require.Empty(t, s.Schemas("plain"))
	require.Empty(t, reopen().Schemas("plain"))
}

func storeSchemaBudgets(t *testing.T, reopen func() metastore.Store) {
	s := reopen()
	big := func(n int) json.RawMessage { return json.RawMessage(`"` + strings.Repeat("x", n-2) + `"`) }
	a := Topic("a", 1)
	require.ErrorIs(t, s.CreateWithSchema(a, big(metastore.MaxSchemaBytes+1)), metastore.ErrInvalid)
	require.NoError(t, s.CreateWithSchema(a, big(metastore.MaxSchemaBytes)))
	for v := 1; v < metastore.MaxTopicSchemaBytes/metastore.MaxSchemaBytes; v++ {
		_, err := s.AppendSchema("a", a.ID, v, big(metastore.MaxSchemaBytes))
		require.NoError(t, err)
	}
	held := s.Schemas("a")
	_, err := s.AppendSchema("a", a.ID, len(held), json.RawMessage("1"))
	require.ErrorIs(t, err, metastore.ErrSchemaBudget)
	s = reopen()
	require.Len(t, s.Schemas("a"), len(held))
	_, err = s.AppendSchema("a", a.ID, len(held), json.RawMessage("1"))
	require.ErrorIs(t, err, metastore.ErrSchemaBudget)
	require.NoError(t, s.Delete("a", a.ID))
	require.NoError(t, s.CreateWithSchema(Topic("a", 2), big(100)))
}
