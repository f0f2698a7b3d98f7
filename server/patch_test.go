package server

import (
	"encoding/json"
	"fmt"
	"math"
	"testing"

	"narad/internal/metastore"
	"narad/internal/phrase"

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

// An error has the value that the client sent, however far out of range, and the field in its parts.
func TestErrorNamesSettingAndValue(t *testing.T) {
	n := newNode(t, settings{})
	require.Equal(t, 201, n.post("/v1/topics", `{"name":"jobs","tracked":true}`).status)
	for _, s := range metastore.Settings {
		if s.Max == 0 {
			continue
		}
		for _, value := range []int64{-500, math.MinInt64, 1<<32 + 5, math.MaxInt64} {
			if value > 0 && value <= s.Max {
				continue
			}
			field := fmt.Sprintf("%q:%d", s.Name, value)
			if s.Unit == metastore.UnitDelays {
				field = fmt.Sprintf("%q:[%d]", s.Name, value)
			}
			for _, r := range []reply{
				n.post("/v1/topics", `{"name":"new",`+field+`}`),
				n.do("PATCH", "/v1/topics/jobs", []byte(`{`+field+`}`), asClient),
			} {
				var body struct {
					Error string
					Parts phrase.Phrase
				}
				require.Equal(t, 400, r.status, field)
				require.NoError(t, json.Unmarshal([]byte(r.body), &body))
				require.Contains(t, body.Error, fmt.Sprintf(" %d, ", value))
				require.Contains(t, body.Parts, phrase.Field(s.Name)[0])
				require.Equal(t, body.Error, body.Parts.String())
			}
		}
	}
}
