package server

import (
	"fmt"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/private"
	"narad/internal/record"
	"narad/segment"
	"narad/server/broker"
)

// RTY-04: the event loop caches header blocks, and must not give one request another's headers.
func TestDirectKeepsMessageHeaders(t *testing.T) {
	needsLoop(t)
	s := newServed(t, settings{})
	s.topic(`"name":"jobs","tracked":true`)
	c, from := s.dialDirect()
	produce := func(headers string) (status int, id string) {
		resp, _ := ask(t, c, from, "POST /v1/topics/jobs/produce"+plainTail+"Content-Length: 1\r\n"+headers+"\r\nx")
		return resp.StatusCode, resp.Header.Get(idHeader)
	}
	status, id := produce("X-Narad-Header-A: 1\r\nx-narad-header-a: 1\r\n")
	require.Equal(t, []any{400, ""}, []any{status, id})
	for _, value := range []string{"1", "2", "1", "", "é", strings.Repeat("v", 4000)} { // the last two are handed over
		status, id := produce("x-narad-header-N_1: " + value + "\r\n")
		require.Equal(t, 202, status)
		d, err := s.engine.Consume(&private.ConsumeRequest{Topic: "jobs", Wait: testTimeout, Visibility: engine.MaxVisibility})
		require.NoError(t, err)
		require.Equal(t, []any{id, map[string]string{"n_1": value}}, []any{d.ID, d.Headers})
	}
	require.Positive(t, s.plain.Load())
}

// unreachable is a client whose response cannot be sent.
type unreachable struct{ *httptest.ResponseRecorder }

func (unreachable) FlushError() error { return broker.ErrClientLeft }

// RTY-08
func TestUnsentResponseIsNoFailure(t *testing.T) {
	n := newNode(t, settings{})
	n.topic(`"name":"jobs","tracked":true`)
	n.produceTo("jobs", "", "x")
	for _, query := range []string{"", "&max=5"} {
		r := httptest.NewRequest("GET", "/v1/topics/jobs/consume?wait=10s"+query, nil)
		r.Header.Set(clientHeader, "test")
		w := unreachable{httptest.NewRecorder()}
		n.server.ServeHTTP(w, r)
		require.Contains(t, w.Body.String(), `"delivery_count":1,`)
	}
	require.Contains(t, n.get("/v1/topics/jobs/consume").body, `"delivery_count":1,`)
}

func TestLastDeliveryIsMarked(t *testing.T) {
	d := &engine.Delivery{DeliveryCount: 3}
	require.NotContains(t, string(appendMessage(nil, d)), "isolated")
	d.Isolated = true
	require.Contains(t, string(appendMessage(nil, d)), `"delivery_count":3,"isolated":true`)
}

func TestMessageRoomCountsAttributes(t *testing.T) {
	d := &engine.Delivery{
		ID: strings.Repeat(`"`, engine.MaxID), Headers: map[string]string{}, SentAt: time.UnixMilli(1 << 50), DeliveryCount: 1000,
		Isolated:   true,
		DeadLetter: &engine.DeadLetter{Topic: strings.Repeat("t", 200), Reason: engine.ReasonMaxDeliveries},
	}
	for i := range engine.MaxHeaders {
		d.Headers[fmt.Sprint(i)] = strings.Repeat(`"`, 500)
	}
	require.LessOrEqual(t, int64(len(appendMessage(nil, d))), messageRoom(d))
}

// A dead letter is exempt from its source's schema, but not from that of a successor.
func TestRedriveToARecreatedSource(t *testing.T) {
	n := newNode(t, settings{})
	n.topic(`"name":"dead","tracked":true`)
	n.topic(`"name":"jobs","tracked":true,"schema":{"type":"object"}`)
	jobs, err := n.engine.Topic("jobs")
	require.NoError(t, err)
	for want, sent := range map[string]int64{
		`{"moved":0,"refused":1}`: jobs.CreatedAt - 1, `{"moved":1,"refused":0}`: jobs.CreatedAt,
	} {
		partition := int32(sent % 2)
		a := segment.Attributes{ID: "a", SentMs: 1000 * sent, DeadLetter: &record.DeadLetter{Topic: "jobs"}}
		m := engine.Message{Topic: "dead", Partition: engine.Pin(partition), Payload: []byte("text")}
		m.Fields = a.Append(nil)
		require.NoError(t, n.engine.Produce(m))
		d, err := n.engine.Consume(&private.ConsumeRequest{Topic: "dead", Partition: m.Partition, Wait: testTimeout})
		require.NoError(t, err)
		require.NoError(t, n.engine.Nack("dead", d.Handle))
		require.JSONEq(t, want, n.post("/v1/topics/dead/redrive", fmt.Sprintf(`{"partition":%d}`, partition)).body)
	}
}

// SQS-20: what a native consumer sees is what a batch, such as a remote child's, can produce.
func TestTypedAttributesInJSON(t *testing.T) {
	const typed = `"attributes":[{"name":"N","type":"Binary.x","value":"/w==","value_encoding":"base64"},` +
		`{"name":"n","type":"String","value":"é\n"}]`
	messages, err := parseBatch([]byte(`{"messages":[{"payload":1,`+typed+`}]}`), nil)
	require.NoError(t, err)
	want := []engine.Attribute{{Name: "N", Type: "Binary.x", Value: "\xff"}, {Name: "n", Type: "String", Value: "é\n"}}
	require.Equal(t, want, messages[0].Attributes)
	require.Contains(t, string(appendMessage(nil, &engine.Delivery{Attributes: want})), typed)

	for _, bad := range []string{
		`{}`, `[1]`, `[{"name":1}]`, `[{"other":""}]`, `[{"value":"\ud800"}]`, `[{"value_encoding":"hex"}]`,
		`[{"value":"?","value_encoding":"base64"}]`, `[` + strings.Repeat(`{},`, engine.MaxAttributes) + `{}]`,
	} {
		_, err := parseBatch([]byte(`{"messages":[{"payload":1,"attributes":`+bad+`}]}`), nil)
		require.Error(t, err, bad)
	}
}
