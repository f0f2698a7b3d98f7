package remote

import (
	"bytes"
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"narad/segment"
)

func TestWhichPayloadsTravelAsJSON(t *testing.T) {
	for payload, want := range map[string]bool{`{"a":"b"}`: true, "{\"a\":\"\xff\"}": false, "": false} {
		body, _ := encode([]segment.Record{{Payload: []byte(payload)}}, 0)
		require.Equal(t, want, !bytes.Contains(body, []byte("base64")), payload)
	}
}

// A request body preserves keys and payloads byte for byte and respects the size limit.
func TestBody(t *testing.T) {
	payloads := rapid.StringMatching(` ?(\{\}|\{"a": 1\}|\{\},\{\}|null|"x"|.+) ?`)
	rapid.Check(t, func(t *rapid.T) {
		var records []segment.Record
		for _, p := range rapid.SliceOfN(payloads, 1, 9).Draw(t, "payloads") {
			records = append(records, segment.Record{Key: []byte(p[1:]), Payload: []byte(p)})
			if rapid.Bool().Draw(t, "tracked") {
				a := segment.Attributes{ID: p, Headers: map[string]string{"h": p}}
				records[len(records)-1].Fields = a.Append(nil)
			}
		}
		limit := rapid.IntRange(0, 900).Draw(t, "limit")
		body, n := encode(records, limit)
		require.True(t, n == 1 || n > 1 && len(body) <= limit)
		var batch struct {
			Messages []struct {
				Key      []byte
				Payload  json.RawMessage
				ID       string
				Headers  map[string]string
				Encoding string `json:"payload_encoding"`
			}
		}
		require.NoError(t, json.Unmarshal(body, &batch))
		require.Len(t, batch.Messages, n)
		for i, m := range batch.Messages {
			payload := []byte(m.Payload)
			if m.Encoding != "" {
				require.NoError(t, json.Unmarshal(m.Payload, &payload))
			}
			require.Equal(t, string(records[i].Key), string(m.Key))
			require.Equal(t, records[i].Payload, payload)
			require.Equal(t, records[i].Fields.Attributes(), segment.Attributes{ID: m.ID, Headers: m.Headers})
		}
	})
}
