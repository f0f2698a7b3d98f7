package server

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/internal/metastore"
	"narad/server/broker"
	"narad/server/broker/brokertest"
)

func TestBrokerSuite(t *testing.T) {
	brokertest.Run(t, func(t *testing.T, b *broker.Broker) brokertest.Front {
		return httpFront{t, New(b, Options{})}
	})
}

// httpFront makes the suite's requests through the HTTP API.
type httpFront struct {
	t *testing.T
	s *Server
}

func (httpFront) Enroll(string) {}

func (f httpFront) ReplaceCredential(user string) {
	require.NoError(f.t, f.s.users().SetPassword(user, []byte("other"), 2))
}

// do sends a request for a path below /v1/topics, and decodes a 200 response into result, unless
// that is nil.
func (f httpFront) do(ctx context.Context, user, request string, body io.Reader, result any) error {
	method, path, _ := strings.Cut(request, " ")
	r := httptest.NewRequestWithContext(ctx, method, "/v1/topics"+path, body)
	r.SetBasicAuth(user, brokertest.Password)
	r.Header.Set(clientHeader, "test")
	w := httptest.NewRecorder()
	f.s.ServeHTTP(w, r)

	if w.Code >= 400 {
		e := &broker.Error{Code: broker.Code(w.Header().Get(codeHeader)), Text: w.Body.String()}
		require.Equal(f.t, statuses[e.Code], w.Code)
		if w.Header().Get(outcomeHeader) == "no_effect" {
			e.Outcome = broker.NoEffect
		}
		return e
	}
	if w.Code == 200 && result != nil {
		require.NoError(f.t, json.Unmarshal(w.Body.Bytes(), result))
	}
	return nil
}

func (f httpFront) Produce(user, topic string, body io.Reader) error {
	return f.do(f.t.Context(), user, "POST /"+topic+"/produce", body, nil)
}

func (f httpFront) Receive(ctx context.Context, user, topic string, wait time.Duration) (string, error) {
	var m received
	err := f.do(ctx, user, "GET /"+topic+"/consume?wait="+wait.String(), nil, &m)
	return m.Handle, err
}

func (f httpFront) Ack(user, topic, handle string) error {
	return f.do(f.t.Context(), user, "POST /"+topic+"/ack?receipt_handle="+handle, nil, nil)
}

func (f httpFront) AckBatch(user, topic, handle string, sending func()) error {
	handles := encode(map[string][]string{"receipt_handles": {handle}})
	body := io.MultiReader(onRead(sending), bytes.NewReader(handles))
	return f.do(f.t.Context(), user, "POST /"+topic+"/ack", body, nil)
}

// onRead is an empty reader that calls a function when it is read.
type onRead func()

func (fn onRead) Read([]byte) (int, error) {
	fn()
	return 0, io.EOF
}

func (f httpFront) Create(user, topic string, partitions int, deadLetterTopic string) error {
	fields := map[string]any{"name": topic, "partitions": partitions}
	if deadLetterTopic != "" {
		fields["dead_letter_topic"] = deadLetterTopic
		fields["max_deliveries"] = 1
	}
	return f.do(f.t.Context(), user, "POST", bytes.NewReader(encode(fields)), nil)
}

func (f httpFront) Alter(user, topic, deadLetterTopic string) error {
	fields := map[string]any{"dead_letter_topic": deadLetterTopic, "max_deliveries": 1}
	return f.do(f.t.Context(), user, "PATCH /"+topic, bytes.NewReader(encode(fields)), nil)
}

func (f httpFront) Describe(user, topic string) (string, error) {
	var t metastore.Retry
	err := f.do(f.t.Context(), user, "GET /"+topic, nil, &t)
	return t.DeadLetterTopic, err
}

func (f httpFront) List(user string) (names []string, err error) {
	var page struct{ Topics []struct{ Name string } }
	err = f.do(f.t.Context(), user, "GET", nil, &page)
	for _, t := range page.Topics {
		names = append(names, t.Name)
	}
	return names, err
}

func (f httpFront) Purge(user, topic string) error {
	return f.do(f.t.Context(), user, "POST /"+topic+"/purge", nil, nil)
}

func (f httpFront) Delete(user, topic string) error {
	return f.do(f.t.Context(), user, "DELETE /"+topic, nil, nil)
}
