package server

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// Each request shortens the retention, and has something else that only a later check rejects.
func TestRejectedEditChangesNothing(t *testing.T) {
	n := newNode(t, settings{})
	for _, topic := range []string{
		`{"name":"jobs","partitions":4,"schema":{"type":"integer"}}`,
		`{"name":"dead"}`,
		`{"name":"source","max_deliveries":1,"dead_letter_topic":"dead"}`,
	} {
		require.Equal(t, 201, n.post("/v1/topics", topic).status)
	}
	for _, c := range []struct{ topic, fields string }{
		{"jobs", `"partitions":3`},
		{"jobs", `"visibility_timeout_ms":5`},
		{"jobs", `"schema":7`},
		{"jobs", `"schema":{"type":"string"}`},
		{"jobs", `"schema":{},"schema_base_version":2`},
		{"jobs", `"schema":{},"partitions":3`},
		{"dead", `"schema":{},"tracked":true`}, // a dead-letter topic can have no schema
	} {
		path := "/v1/topics/" + c.topic
		before := n.get(path).body
		r := n.do("PATCH", path, []byte(`{"retention_ms":3600000,`+c.fields+`}`), asClient)
		require.Contains(t, []int{400, 409}, r.status, c.fields)
		require.Equal(t, before, n.get(path).body, c.fields)
		require.Equal(t, "no_effect", r.header.Get(outcomeHeader), c.fields)
	}

	// No crash can separate the parts of an edit.
	before := n.engine.Metastore().Version()
	edit := `{"retention_ms":3600000,"partitions":5,"delete_acked":true,"schema":{}}`
	require.Equal(t, 200, n.do("PATCH", "/v1/topics/jobs", []byte(edit), asClient).status)
	require.Equal(t, before+1, n.engine.Metastore().Version())
	require.Len(t, n.engine.Metastore().Schemas("jobs"), 2)
}
