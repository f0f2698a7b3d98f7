package broker

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/metastore"
	"narad/server/broker/schema"
)

// appendOvertaken appends a schema, while a concurrent writer adds one of others before each try.
func appendOvertaken(
	t *testing.T, s *schemas, topic metastore.Topic, base *int64, doc string, others ...string,
) error {
	return s.append(t.Context(), "u", topic.Name, base, []byte(doc), func(next *metastore.NextSchema) error {
		if next == nil {
			return nil
		}
		if len(others) > 0 {
			_, err := s.store.AppendSchema(topic.Name, topic.ID, next.Base, []byte(others[0]))
			require.NoError(t, err)
			others = others[1:]
		}
		_, err := s.store.AppendSchema(topic.Name, topic.ID, next.Base, next.Document)
		return err
	})
}

func TestConcurrentSchemaChanges(t *testing.T) {
	base := func(n int64) *int64 { return &n }
	for _, c := range []struct {
		name   string
		others []string
		base   *int64
		want   Code // empty for success
	}{
		{"alone", nil, nil, ""},
		{"checked again", []string{`{"type":"number"}`}, nil, ""},
		{"rechecked and no longer compatible", []string{`{"type":["number","null"]}`}, nil, CodeSchemaRejected},
		{"with the observed version", []string{`{"type":"number"}`}, base(1), CodeTopicChanged},
		{"overtaken twice", []string{`{"type":"number"}`, `{"type":"number","x":1}`}, nil, CodeTopicChanged},
	} {
		t.Run(c.name, func(t *testing.T) {
			n := newRig(t, Options{})
			topic := n.withSchema("orders", `{"type":"integer"}`)
			err := appendOvertaken(t, &n.schemas, topic, c.base, `{"type":["number","string"]}`, c.others...)
			all := n.engine.Metastore().Schemas("orders")
			if c.want == "" {
				require.NoError(t, err)
				require.JSONEq(t, `{"type":["number","string"]}`, string(all[len(all)-1].Document))
				return
			}
			require.Equal(t, c.want, codeOf(err), "%v", err)
			require.NotEqual(t, `{"type":["number","string"]}`, string(all[len(all)-1].Document))
		})
	}
}

// A schema belongs to an incarnation. A cached schema is never used for a recreated topic.
func TestSchemaOfRecreatedTopic(t *testing.T) {
	n := newRig(t, Options{})
	s := &n.schemas
	old := n.withSchema("orders", `{"type":"string"}`)
	require.NoError(t, s.check(t.Context(), new(schema.Request), old.Name, []byte(`"x"`)))
	require.NoError(t, n.engine.DeleteTopic("orders"))
	young := n.withSchema("orders", `{"type":"number"}`)
	// A late request for the old incarnation, whose message the engine would reject.
	_ = s.check(t.Context(), new(schema.Request), old.Name, []byte(`"x"`))
	require.Equal(t, CodeSchemaRejected, codeOf(s.check(t.Context(), new(schema.Request), young.Name, []byte(`"x"`))))
	require.NoError(t, s.check(t.Context(), new(schema.Request), young.Name, []byte(`1`)))

	require.NoError(t, n.engine.DeleteTopic("orders"))
	n.withSchema("orders", "")
	none, err := n.engine.Topic("orders")
	require.NoError(t, err)
	require.NoError(t, s.check(t.Context(), new(schema.Request), none.Name, []byte(`anything`)))
}

// A schema change applies to the very next message.
func TestSchemaChangeAppliesImmediately(t *testing.T) {
	n := newRig(t, Options{})
	s := &n.schemas
	topic := n.withSchema("orders", `{"type":"string"}`)
	require.Error(t, s.check(t.Context(), new(schema.Request), topic.Name, []byte(`null`)))
	require.NoError(t, appendOvertaken(t, s, topic, nil, `{"type":["string","null"]}`))
	require.NoError(t, s.check(t.Context(), new(schema.Request), topic.Name, []byte(`null`)))
	require.NoError(t, appendOvertaken(t, s, topic, nil, `{"type":["string","null"],"title":"t"}`))
	require.Len(t, n.engine.Metastore().Schemas("orders"), 2)
}

// A client disconnecting while it waits for validation is not a server error.
func TestSchemaCheckCancelled(t *testing.T) {
	n := newRig(t, Options{})
	s := &n.schemas
	topic := n.withSchema("orders", `{"type":"string"}`)
	ctx, leave := context.WithCancel(t.Context())
	leave()
	err := s.check(ctx, new(schema.Request), topic.Name, []byte(`"x"`))
	require.True(t, err == nil || err == ErrClientLeft, "%v", err)
}

func TestCompiledSchemasAreReleased(t *testing.T) {
	n := newRig(t, Options{})
	s := &n.schemas
	cached := func() (topics []string) {
		s.checker.Retain(func(key schema.Key) bool { topics = append(topics, key.Topic); return true })
		return topics
	}
	var topic metastore.Topic
	for _, name := range []string{"kept", "deleted", "changed"} {
		topic = n.withSchema(name, `{"type":"integer"}`)
		require.NoError(t, s.check(t.Context(), new(schema.Request), topic.Name, []byte(`1`)))
	}
	require.Len(t, cached(), 3)
	require.NoError(t, n.engine.DeleteTopic("deleted"))
	require.NoError(t, appendOvertaken(t, s, topic, nil, `{"type":"number"}`))
	require.Equal(t, []string{"kept"}, cached())
}

// BenchmarkNoSchema measures the check for a topic without a schema, which should be nearly free.
func BenchmarkNoSchema(b *testing.B) {
	n := newRig(b, Options{})
	s := &n.schemas
	n.withSchema("orders", "")
	topic, err := n.engine.Topic("orders")
	require.NoError(b, err)
	r := new(schema.Request)
	b.ReportAllocs()
	for b.Loop() {
		if err := s.check(b.Context(), r, topic.Name, nil); err != nil {
			b.Fatal(err)
		}
	}
}
