package enginetest

import (
	"fmt"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
)

// Produce sends each payload in a call of its own. It returns once they are in the WAL, which may
// be before a consumer can see them.
func (l *Lab) Produce(topic string, payloads ...string) {
	l.T.Helper()
	l.Call(func(e *engine.Core) {
		for _, p := range payloads {
			require.NoError(l.T, e.Produce(engine.Message{Topic: topic, Payload: []byte(p)}))
		}
	})
}

// ProduceBatch sends messages to topic t in one call.
func (l *Lab) ProduceBatch(messages ...engine.Message) {
	l.T.Helper()
	l.Call(func(e *engine.Core) { require.NoError(l.T, e.ProduceBatch("t", messages)) })
}

// ProduceInto sends a batch to one partition of topic t, and leaves time to dispatch it.
func (l *Lab) ProduceInto(partition int32, payloads ...[]byte) {
	l.T.Helper()
	l.Call(func(e *engine.Core) {
		var ms []engine.Message
		for _, p := range payloads {
			ms = append(ms, engine.Message{Partition: engine.Pin(partition), Payload: p})
		}
		require.NoError(l.T, e.ProduceBatch("t", ms))
	})
	l.Sleep(200 * time.Millisecond)
}

// Redrive sends the messages of the topic dead back; see [Lab.CreateRetrying].
func (l *Lab) Redrive(r engine.RedriveRequest) (result engine.RedriveResult, err error) {
	r.Topic = "dead"
	l.Call(func(e *engine.Core) { result, err = e.Redrive(r) })
	return result, err
}

// Texts returns the payloads "0", "1" and so on.
func Texts(n int) (payloads [][]byte) {
	for i := range n {
		payloads = append(payloads, fmt.Appendf(nil, "%d", i))
	}
	return payloads
}

// Keyed returns a message for each payload, whose first letter is its key.
func Keyed(payloads ...string) (messages []engine.Message) {
	for _, p := range payloads {
		messages = append(messages, engine.Message{Key: []byte(p[:1]), Payload: []byte(p)})
	}
	return messages
}

// Delayed returns n messages with the same delay, and the payloads of [Texts].
func Delayed(n int, delay time.Duration) (messages []engine.Message) {
	for i := range n {
		messages = append(messages, engine.Message{Payload: fmt.Append(nil, i), Delay: delay})
	}
	return messages
}
