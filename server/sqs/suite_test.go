package sqs

import (
	"context"
	"encoding/json"
	"io"
	"net/http/httptest"
	"path"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/internal/metastore"
	"narad/server/broker"
	"narad/server/broker/brokertest"
)

// SQS-03, SQS-04
func TestBrokerSuite(t *testing.T) {
	brokertest.Run(t, func(t *testing.T, b *broker.Broker) brokertest.Front {
		return &suiteFront{t: t, b: b, server: New(b, Options{}), keys: map[string]key{}}
	})
}

// suiteFront makes the suite's requests as an SQS client.
type suiteFront struct {
	t      *testing.T
	b      *broker.Broker
	server *Server
	keys   map[string]key
}

func (*suiteFront) ReadsBodyFirst() {}

func (f *suiteFront) Enroll(user string) { f.keys[user] = newKey(f.t, f.b, user) }

func (f *suiteFront) ReplaceCredential(user string) {
	newKey(f.t, f.b, user)
	require.NoError(f.t, f.b.Node().Metastore().Propose(func(*metastore.State) (metastore.Change, error) {
		return metastore.DeleteAccessKey(user, f.keys[user].id), nil
	}))
}

// suiteStatuses has the statuses that clients rely on.
var suiteStatuses = map[broker.Code]int{
	broker.CodeUnauthenticated: 403, broker.CodePermissionDenied: 403, broker.CodeQuotaExceeded: 403,
	broker.CodeTargetNotFound: 400, broker.CodeNameClash: 400, broker.CodeLeaseGone: 400,
	broker.CodeTooManyRequests: 503, broker.CodeOverloaded: 503, broker.CodeShuttingDown: 503,
	broker.CodeClientLeft: 503,
}

// do makes a request. sending, if set, is called after the headers and before the body.
func (f *suiteFront) do(
	ctx context.Context, user, action string, members object, sending func(),
) (out result, err error) {
	k, enrolled := f.keys[user]
	if !enrolled {
		k = key{"UNKNOWN", "secret"}
	}
	r := k.jsonRequest(action, members).WithContext(ctx)
	if sending != nil {
		r.Body = io.NopCloser(io.MultiReader(onRead(sending), r.Body))
	}
	w := httptest.NewRecorder()
	f.server.ServeHTTP(w, r)
	if w.Code == 200 {
		require.NoError(f.t, json.Unmarshal(w.Body.Bytes(), &out))
		return out, nil
	}

	e := &broker.Error{Code: broker.Code(w.Header().Get("X-Narad-Error-Code")), Text: w.Body.String()}
	require.Equal(f.t, suiteStatuses[e.Code], w.Code, e.Text)
	if w.Header().Get("X-Narad-Outcome") == "no_effect" {
		e.Outcome = broker.NoEffect
	}
	return out, e
}

func (f *suiteFront) on(queue, user, action string, members object) (result, error) {
	members["QueueUrl"] = queue
	return f.do(f.t.Context(), user, action, members, nil)
}

// onRead is an empty reader that calls a function when it is read.
type onRead func()

func (fn onRead) Read([]byte) (int, error) {
	fn()
	return 0, io.EOF
}

// Produce has to sign the payload before it sends it, so a body that comes late only sets the time.
func (f *suiteFront) Produce(user, topic string, body io.Reader) error {
	payload := []byte("1")
	if known, ok := body.(*strings.Reader); ok {
		payload, _ = io.ReadAll(known)
	}
	members := object{"QueueUrl": topic, "MessageBody": string(payload)}
	_, err := f.do(f.t.Context(), user, "SendMessage", members, func() { io.ReadAll(body) })
	return err
}

func (f *suiteFront) Receive(ctx context.Context, user, topic string, wait time.Duration) (string, error) {
	out, err := f.do(ctx, user, "ReceiveMessage", object{"QueueUrl": topic, "WaitTimeSeconds": wait.Seconds()}, nil)
	if len(out.Messages) == 0 {
		return "", err
	}
	return out.Messages[0].ReceiptHandle, err
}

func (f *suiteFront) Ack(user, topic, handle string) (err error) {
	if handle != brokertest.StaleHandle {
		_, err = f.on(topic, user, "DeleteMessage", object{"ReceiptHandle": handle})
		return err
	}
	// Deleting a message that is gone succeeds, so only this action shows the refusal.
	t, _ := f.b.Node().Topic(topic)
	stale := engine.Receipt{Incarnation: t.ID, Nonce: 1}
	_, err = f.on(topic, user, "ChangeMessageVisibility", object{"ReceiptHandle": stale.String(), "VisibilityTimeout": 0})
	return err
}

func (f *suiteFront) AckBatch(user, topic, handle string, sending func()) error {
	members := object{"QueueUrl": topic, "Entries": []object{{"Id": "a", "ReceiptHandle": handle}}}
	_, err := f.do(f.t.Context(), user, "DeleteMessageBatch", members, sending)
	return err
}

func (f *suiteFront) Create(user, topic string, partitions int, deadLetterTopic string) error {
	f.server.partitions = partitions
	members := object{"QueueName": topic}
	if deadLetterTopic != "" {
		members["Attributes"] = object{"RedrivePolicy": policy(deadLetterTopic)}
	}
	_, err := f.do(f.t.Context(), user, "CreateQueue", members, nil)
	return err
}

func (f *suiteFront) Alter(user, topic, deadLetterTopic string) error {
	_, err := f.on(topic, user, "SetQueueAttributes", object{"Attributes": object{"RedrivePolicy": policy(deadLetterTopic)}})
	return err
}

func (f *suiteFront) Describe(user, topic string) (string, error) {
	out, err := f.on(topic, user, "GetQueueAttributes", object{"AttributeNames": []string{"All"}})
	p, _ := parseRedrivePolicy(out.Attributes["RedrivePolicy"])
	return p.target, err
}

func (f *suiteFront) List(user string) (names []string, err error) {
	out, err := f.do(f.t.Context(), user, "ListQueues", object{}, nil)
	for _, url := range out.QueueURLs {
		names = append(names, path.Base(url))
	}
	return names, err
}

func (f *suiteFront) Purge(user, topic string) error {
	_, err := f.on(topic, user, "PurgeQueue", object{})
	return err
}

func (f *suiteFront) Delete(user, topic string) error {
	_, err := f.on(topic, user, "DeleteQueue", object{})
	return err
}
