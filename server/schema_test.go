package server

import (
	"context"
	"encoding/json"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	clusternode "narad/cluster/node"
	"narad/engine"
	"narad/internal/metastore"
	"narad/server/broker/schema"
)

// withSchema creates a topic with a schema.
func (n *node) withSchema(name, document string) metastore.Topic {
	n.t.Helper()
	t, err := n.engine.CreateTopic(engine.TopicSpec{Name: name, Partitions: 3, Schema: json.RawMessage(document)})
	require.NoError(n.t, err)
	return t
}

// If no slot frees up in time, nothing is stored and the error has the text that clients expect.
func TestSchemaBusy(t *testing.T) {
	checker := schema.NewChecker(schema.CheckerOptions{Slots: 1, Wait: time.Millisecond})
	n := newNode(t, settings{Checker: checker})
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

func TestSchemaOverBudget(t *testing.T) {
	n := newNode(t, settings{})
	n.withSchema("orders", `{"allOf":[`+strings.Repeat(`{"minimum":0},`, 9)+`true]}`)
	message := "0." + strings.Repeat("0", 15_000) // takes a good part of the budget
	for range 10 {                                // each request has its own
		require.Equal(t, 202, n.post("/v1/topics/orders/produce", message).status)
	}
	r := n.post("/v1/topics/orders/produce", message+strings.Repeat("0", 17_000))
	require.Equal(t, 400, r.status)
	require.Contains(t, r.body, "exceeds its CPU budget")
}

// One user cannot take the whole quota, whichever request adds the bytes.
func TestSchemaQuotaIsShared(t *testing.T) {
	b, err := clusternode.Open(t.TempDir(), clusternode.Options{})
	require.NoError(t, err)
	defer b.Close()
	users := addUsers(t, b.Metastore(), userGrants{"eve": grant("create", "a", "b", "c"), "bob": grant("create", "d")})
	s := newServer(b, settings{Users: users, Children: b.Fanout})
	quota := &s.broker.Limits().SchemaBytes
	quota.Capacity, quota.Headroom = 1000, 400
	expect := func(status int, user, method, path, body string) {
		t.Helper()
		w, r := httptest.NewRecorder(), httptest.NewRequest(method, "/v1/topics"+path, strings.NewReader(body))
		r.Header.Set(clientHeader, "test")
		r.SetBasicAuth(user, "pw")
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
	n := newNode(t, settings{})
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
