package client

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/internal/frames"
)

// split decodes the body of a batch.
func split(t *testing.T, body string) (fields, payloads []string) {
	t.Helper()
	for rest := []byte(body); len(rest) > 0; {
		f, p, more, err := frames.Cut(rest)
		require.NoError(t, err)
		fields, payloads, rest = append(fields, string(f)), append(payloads, string(p)), more
	}
	return fields, payloads
}

func payloads(t *testing.T, body string) []string {
	_, all := split(t, body)
	return all
}

// Arbitrary payloads and keys arrive unchanged.
func TestProduceBatch(t *testing.T) {
	want := []string{`{"a": 1.50}`, `[1, 2]`, ` {"a":1} `, `"text"`, "plain", "\xff\x00", `{"a":"` + "\xff" + `"}`, "{broken}", "true", "[", "0"}
	var messages []Outgoing
	for _, p := range want {
		messages = append(messages, Outgoing{Payload: []byte(p)})
	}
	messages[0].Key, messages[0].Partition = []byte("k\"<\x01"), new(7)
	messages[1].Key = []byte("\xff")
	virtual(t, oneNode, Options{}, statuses(202), func(t *testing.T, c *Client, tr *transport) {
		require.NoError(t, c.ProduceBatch(t.Context(), "a b", messages))
		require.NoError(t, c.ProduceBatch(t.Context(), "a b", nil))
		require.Equal(t, []string{"POST /v1/topics/a%20b/produce/batch"}, tr.paths())
		require.Equal(t, frames.ContentType, tr.requests[0].header.Get("Content-Type"))
		require.Equal(t, want, payloads(t, tr.requests[0].body))
		fields, _ := split(t, tr.requests[0].body)
		require.Equal(t, []string{`{"key":"k\"<\u0001","partition":7}`, `{"key":"/w==","key_encoding":"base64"}`, ""}, fields[:3])
	})
}

func TestConsumeBatch(t *testing.T) {
	body := `{"messages":[{"topic":"t","partition":1,"offset":2,"payload":{},"receipt_handle":"1:2:3"},{"topic":"t","partition":0,"offset":9,"payload":"x","receipt_handle":"0:9:3"}]}`
	virtual(t, oneNode, Options{}, func(request) reply { return reply{status: 200, body: body} }, func(t *testing.T, c *Client, tr *transport) {
		got, err := c.ConsumeBatch(t.Context(), "t", ConsumeOptions{Max: 7, Wait: time.Second, Partition: new(3)})
		require.NoError(t, err)
		require.Equal(t, "wait=1s&partition=3&max=7", tr.requests[0].query)
		require.Len(t, got, 2)
		require.Equal(t, "0:9:3", got[1].Handle)
		_, err = c.ConsumeBatch(t.Context(), "t", ConsumeOptions{})
		require.NoError(t, err)
		require.Equal(t, "max=100", tr.requests[1].query)
	})
	virtual(t, oneNode, Options{}, statuses(204), func(t *testing.T, c *Client, _ *transport) {
		_, err := c.ConsumeBatch(t.Context(), "t", ConsumeOptions{})
		require.ErrorIs(t, err, ErrEmpty)
	})
}

// Settle sends 100 handles per request, retries only those that may still succeed, and returns a
// result for each.
func TestSettle(t *testing.T) {
	tries := map[string]int{}
	respond := func(q request) reply {
		var body struct {
			Handles []string `json:"receipt_handles"`
		}
		if err := json.Unmarshal([]byte(q.body), &body); err != nil || len(body.Handles) > 100 {
			return reply{status: 400}
		}
		var results []string
		for _, h := range body.Handles {
			tries[h]++
			code := 204
			switch {
			case h == "lost":
				code = 410
			case h == "unknown":
				code = []int{502, 410}[tries[h]-1]
			case h == "later":
				code = []int{503, 503, 204}[tries[h]-1]
			case h == "never":
				code = 503
			}
			results = append(results, fmt.Sprintf(`{"status":%d,"error":"e"}`, code))
		}
		return reply{status: 200, body: `{"results":[` + strings.Join(results, ",") + `]}`}
	}
	virtual(t, oneNode, Options{}, respond, func(t *testing.T, c *Client, tr *transport) {
		handles := []string{"lost", "unknown", "later", "never"}
		for i := range 246 {
			handles = append(handles, fmt.Sprint(i))
		}
		errs := c.Settle(t.Context(), "t", VerbNack, handles)
		require.Len(t, errs, 250)
		require.ErrorIs(t, errs[0], ErrLeaseLost)
		require.NoError(t, errs[1])
		require.NoError(t, errs[2])
		require.ErrorIs(t, errs[3], ErrUnavailable)
		for _, err := range errs[4:] {
			require.NoError(t, err)
		}
		require.Equal(t, map[string]int{"lost": 1, "unknown": 2, "later": 3, "never": 4},
			map[string]int{"lost": tries["lost"], "unknown": tries["unknown"], "later": tries["later"], "never": tries["never"]})
		require.Equal(t, 1, tries["0"])
		require.Len(t, tr.requests, 3+3)
		require.Equal(t, "extend=0", tr.requests[0].query)
	})
	virtual(t, oneNode, Options{}, func(request) reply { return reply{status: 200, body: `{"results":[]}`} }, func(t *testing.T, c *Client, _ *transport) {
		require.Error(t, c.Settle(t.Context(), "t", VerbAck, []string{"a"})[0], "a response with too few handles must fail")
	})
}
