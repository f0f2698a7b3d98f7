package server

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	broker "narad/cluster/node"
	"narad/engine"
	"narad/internal/admit"
	"narad/internal/base"
	"narad/internal/metastore"
	"narad/internal/schema"
)

func newSchemas(n *node, o schema.CheckerOptions) *topicSchemas {
	return NewSchemas(n.engine.Metastore(), schema.NewChecker(o)).(*topicSchemas)
}

// withSchema creates a topic with a schema.
func (n *node) withSchema(name, document string) metastore.Topic {
	n.t.Helper()
	t, err := n.engine.CreateTopic(engine.TopicSpec{Name: name, Partitions: 3, Schema: json.RawMessage(document)})
	require.NoError(n.t, err)
	return t
}

// If no slot frees up in time, nothing is stored and the error has the text that clients expect.
func TestSchemaBusy(t *testing.T) {
	n := newNode(t, Options{})
	checker := schema.NewChecker(schema.CheckerOptions{Slots: 1, Wait: time.Millisecond})
	n.server.opts.Schemas = NewSchemas(n.engine.Metastore(), checker)
	n.withSchema("orders", `{"items":{"type":"integer","multipleOf":1}}`)
	// A message that takes unusually long for its size needs the slot that a document holds.
	large := []byte(`[` + strings.Repeat("0,", 1000) + `0]`)
	require.Equal(t, 202, n.post("/v1/topics/orders/produce", `"compiles"`).status)
	held, release := make(chan struct{}), make(chan struct{})
	go checker.Document(context.Background(), "127.0.0.1", func() error { close(held); <-release; return nil })
	<-held
	r := n.do("POST", "/v1/topics/orders/produce", large, asClient)
	require.Equal(t, 503, r.status)
	require.Equal(t, `{"error":"schema: validation capacity busy, retry"}`+"\n", r.body)
	require.Equal(t, "1", r.header.Get("Retry-After"))
	require.Equal(t, 202, n.post("/v1/topics/orders/produce", `"small"`).status)
	close(release)
	require.Eventually(t, func() bool { return n.do("POST", "/v1/topics/orders/produce", large, asClient).status == 202 }, time.Minute, time.Millisecond)
}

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
		want   int // error status, or 0 for success
	}{
		{"alone", nil, nil, 0},
		{"checked again", []string{`{"type":"number"}`}, nil, 0},
		{"rechecked and no longer compatible", []string{`{"type":["number","null"]}`}, nil, 400},
		{"with the observed version", []string{`{"type":"number"}`}, base(1), 409},
		{"overtaken twice", []string{`{"type":"number"}`, `{"type":"number","x":1}`}, nil, 409},
	} {
		t.Run(c.name, func(t *testing.T) {
			n := newNode(t, Options{})
			topic := n.withSchema("orders", `{"type":"integer"}`)
			s := NewSchemas(&overtaken{n.engine.Metastore(), c.others}, schema.NewChecker(schema.CheckerOptions{}))
			err := s.Append(t.Context(), "u", &topic, c.base, json.RawMessage(`{"type":["number","string"]}`))
			all := n.engine.Metastore().Schemas("orders")
			if c.want == 0 {
				require.NoError(t, err)
				require.JSONEq(t, `{"type":["number","string"]}`, string(all[len(all)-1].Document))
				return
			}
			require.Equal(t, c.want, statusOf(err), "%v", err)
			require.NotEqual(t, `{"type":["number","string"]}`, string(all[len(all)-1].Document))
		})
	}
}

// A schema belongs to an incarnation. A cached schema is never used for a recreated topic.
func TestSchemaOfRecreatedTopic(t *testing.T) {
	n := newNode(t, Options{})
	s := newSchemas(n, schema.CheckerOptions{})
	old := n.withSchema("orders", `{"type":"string"}`)
	require.NoError(t, s.Check(t.Context(), new(schema.Request), &old, []byte(`"x"`)))
	require.NoError(t, n.engine.DeleteTopic("orders"))
	young := n.withSchema("orders", `{"type":"number"}`)
	// A late request for the old incarnation, whose message the engine would reject.
	_ = s.Check(t.Context(), new(schema.Request), &old, []byte(`"x"`))
	require.Equal(t, 400, statusOf(s.Check(t.Context(), new(schema.Request), &young, []byte(`"x"`))))
	require.NoError(t, s.Check(t.Context(), new(schema.Request), &young, []byte(`1`)))

	require.NoError(t, n.engine.DeleteTopic("orders"))
	n.topic(`"name":"orders"`)
	none, err := n.engine.Topic("orders")
	require.NoError(t, err)
	require.NoError(t, s.Check(t.Context(), new(schema.Request), &none, []byte(`anything`)))
	version, document := s.Current(&none)
	require.Zero(t, version)
	require.Nil(t, document)
}

// A schema change applies to the very next message.
func TestSchemaChangeAppliesImmediately(t *testing.T) {
	n := newNode(t, Options{})
	s := newSchemas(n, schema.CheckerOptions{})
	topic := n.withSchema("orders", `{"type":"string"}`)
	require.Error(t, s.Check(t.Context(), new(schema.Request), &topic, []byte(`null`)))
	require.NoError(t, s.Append(t.Context(), "u", &topic, nil, json.RawMessage(`{"type":["string","null"]}`)))
	require.NoError(t, s.Check(t.Context(), new(schema.Request), &topic, []byte(`null`)))
	require.NoError(t, s.Append(t.Context(), "u", &topic, nil, json.RawMessage(`{"type":["string","null"],"title":"t"}`)))
	version, _ := s.Current(&topic)
	require.Equal(t, 2, version)
}

// A client disconnecting while it waits for validation is not a server error.
func TestSchemaCheckCancelled(t *testing.T) {
	n := newNode(t, Options{})
	s := newSchemas(n, schema.CheckerOptions{})
	topic := n.withSchema("orders", `{"type":"string"}`)
	ctx, leave := context.WithCancel(t.Context())
	leave()
	err := s.Check(ctx, new(schema.Request), &topic, []byte(`"x"`))
	require.True(t, err == nil || err == errClientLeft, "%v", err)
}

func TestSchemaOverBudget(t *testing.T) {
	n := newNode(t, Options{})
	n.server.opts.Schemas = newSchemas(n, schema.CheckerOptions{})
	n.withSchema("orders", `{"allOf":[`+strings.Repeat(`{"minimum":0},`, 9)+`true]}`)
	message := "0." + strings.Repeat("0", 15_000) // takes a good part of the budget
	for range 10 {                                // each request has its own
		require.Equal(t, 202, n.post("/v1/topics/orders/produce", message).status)
	}
	r := n.post("/v1/topics/orders/produce", message+strings.Repeat("0", 17_000))
	require.Equal(t, 400, r.status)
	require.Contains(t, r.body, "exceeds its CPU budget")
}

func TestCompiledSchemasAreReleased(t *testing.T) {
	n := newNode(t, Options{})
	s := newSchemas(n, schema.CheckerOptions{})
	cached := func() (topics []string) {
		s.checker.Retain(func(key schema.Key) bool { topics = append(topics, key.Topic); return true })
		return topics
	}
	var topic metastore.Topic
	for _, name := range []string{"kept", "deleted", "changed"} {
		topic = n.withSchema(name, `{"type":"integer"}`)
		require.NoError(t, s.Check(t.Context(), new(schema.Request), &topic, []byte(`1`)))
	}
	require.Len(t, cached(), 3)
	require.NoError(t, n.engine.DeleteTopic("deleted"))
	require.NoError(t, s.Append(t.Context(), "u", &topic, nil, json.RawMessage(`{"type":"number"}`)))
	require.Equal(t, []string{"kept"}, cached())
}

// One user cannot take the whole quota, whichever request adds the bytes.
func TestSchemaQuotaIsShared(t *testing.T) {
	defer func(usual admit.Limit) { schemaQuota = usual }(schemaQuota)
	schemaQuota.Capacity, schemaQuota.Headroom = 1000, 400
	auth := wordAuth{map[string]bool{}}
	for _, grant := range []string{"eve %d a", "eve %d b", "eve %d c", "bob %d d"} {
		auth.grants[fmt.Sprintf(grant, ActionCreate)] = true
	}
	b, err := broker.Open(t.TempDir(), broker.Options{})
	require.NoError(t, err)
	defer b.Close()
	for _, name := range []string{"eve", "bob", "root"} {
		u := metastore.User{Name: name, PasswordHash: []byte("x"), CreatedAtMs: 1, UpdatedAtMs: 1}
		require.NoError(t, b.Metastore().CreateUser(u))
	}
	schemas := NewSchemas(b.Metastore(), schema.NewChecker(schema.CheckerOptions{}))
	s := New(b, Options{Auth: auth, Children: b.Fanout, Schemas: schemas})
	expect := func(status int, user, method, path, body string) {
		t.Helper()
		w, r := httptest.NewRecorder(), httptest.NewRequest(method, "/v1/topics"+path, strings.NewReader(body))
		r.Header.Set(clientHeader, "test")
		r.Header.Set("X-User", user)
		s.ServeHTTP(w, r)
		require.Equal(t, status, w.Code, w.Body.String())
		if status == 409 {
			require.Contains(t, w.Body.String(), `"limit":"schema_bytes"`)
		}
	}
	large := `{"title":"` + strings.Repeat("a", 980) + `"}`
	expect(201, "eve", "POST", "", `{"name":"a","schema":`+large+`}`)
	expect(201, "eve", "POST", "", `{"name":"b"}`)
	expect(409, "eve", "POST", "", `{"name":"c","schema":{"type":"string"}}`)
	expect(409, "eve", "PATCH", "/b", `{"schema":{"type":"string"}}`)
	expect(409, "eve", "POST", "", `{"name":"c","parent":"a"}`)
	expect(409, "eve", "POST", "/a/children", `{"child":"b"}`)
	expect(200, "eve", "PATCH", "/a", `{"schema":`+large+`}`) // adds no version
	expect(201, "bob", "POST", "", `{"name":"d","schema":{"type":"string"}}`)
	expect(201, "root", "POST", "", `{"name":"e","schema":`+large+`}`)
}

// aliasing records the start of each slice that is written.
type aliasing struct {
	*httptest.ResponseRecorder
	written []*byte
}

func (a *aliasing) Write(p []byte) (int, error) {
	a.written = append(a.written, &p[0])
	return a.ResponseRecorder.Write(p)
}

func TestSchemaHistoryIsNotCopied(t *testing.T) {
	n := newNode(t, Options{})
	topic := n.withSchema("orders", `{"type":"integer"}`)
	store := n.engine.Metastore()
	_, err := store.AppendSchema("orders", topic.ID, 1, json.RawMessage(`true`))
	require.NoError(t, err)
	w := &aliasing{ResponseRecorder: httptest.NewRecorder()}
	n.server.ServeHTTP(w, httptest.NewRequest("GET", "/v1/topics/orders/schema", nil))
	require.Equal(t, `{"topic":"orders","version":2,"versions":[{"version":1,"schema":{"type":"integer"}},`+
		`{"version":2,"schema":true}]}`+"\n", w.Body.String())
	require.True(t, slices.Contains(w.written, &store.Schemas("orders")[0].Document[0]))
}

// BenchmarkNoSchema measures the check for a topic without a schema, which should be nearly free.
func BenchmarkNoSchema(b *testing.B) {
	n := newNode(b, Options{})
	s := newSchemas(n, schema.CheckerOptions{})
	n.topic(`"name":"orders"`)
	topic, err := n.engine.Topic("orders")
	require.NoError(b, err)
	r := new(schema.Request)
	b.ReportAllocs()
	for b.Loop() {
		if err := s.Check(b.Context(), r, &topic, nil); err != nil {
			b.Fatal(err)
		}
	}
}
