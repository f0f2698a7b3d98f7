package broker

import (
	"context"
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/base"
	"narad/internal/metastore"
	"narad/server/broker/schema"
)

// overtaken is a store in which a concurrent writer adds versions first.
type overtaken struct {
	metastore.Store
	others []string
}

func (o *overtaken) AppendSchema(name string, id base.Incarnation, base int, document json.RawMessage) (int, error) {
	if len(o.others) > 0 {
		other := o.others[0]
		o.others = o.others[1:]
		if _, err := o.Store.AppendSchema(name, id, base, json.RawMessage(other)); err != nil {
			return 0, err
		}
	}
	return o.Store.AppendSchema(name, id, base, document)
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
			s := schemas{&overtaken{n.engine.Metastore(), c.others}, n.opts.Checker}
			err := s.append(t.Context(), "u", &topic, c.base, json.RawMessage(`{"type":["number","string"]}`))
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
	require.NoError(t, s.append(t.Context(), "u", &topic, nil, json.RawMessage(`{"type":["string","null"]}`)))
	require.NoError(t, s.check(t.Context(), new(schema.Request), topic.Name, []byte(`null`)))
	require.NoError(t, s.append(t.Context(), "u", &topic, nil, json.RawMessage(`{"type":["string","null"],"title":"t"}`)))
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
	require.NoError(t, s.append(t.Context(), "u", &topic, nil, json.RawMessage(`{"type":"number"}`)))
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
