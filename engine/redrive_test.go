package engine_test

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/private"
	"narad/internal/metastore"
	"narad/internal/record"
	"narad/segment"
	"narad/sim/enginetest"
)

// kill produces messages to t and rejects them.
func kill(l *enginetest.Lab, messages ...engine.Message) (last *engine.Delivery) {
	l.T.Helper()
	l.ProduceBatch(messages...)
	for range messages {
		last = l.MustConsume("t")
		l.Apply(last, private.Action{Op: private.OpReject})
	}
	l.RequireEmpty("t", 2*time.Second)
	return last
}

// RTY-04, RTY-10: a redriven message is no duplicate of its original, and only its source's
// children skip it.
func TestRedrive(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateRetrying(5)
		l.CreateTopic(engine.TopicSpec{Name: "other", Partitions: 1, Tracked: true})
		lower, upper := engine.Attribute{Name: "a", Type: "String", Value: "\n"}, engine.Attribute{Name: "A", Type: "Binary.x", Value: "\xff"}
		for to, redriven := range []bool{true, false} {
			name := []string{"t", "other"}[to]
			was := kill(l, engine.Message{ID: name, Key: []byte("k"), Payload: []byte("p"), Headers: map[string]string{"a": "b"}, Attributes: []engine.Attribute{lower, upper}})
			require.Equal(t, []engine.Attribute{upper, lower}, was.Attributes) // SQS-20
			q := &recordedProduces{}
			l.Call(func(e *engine.Core) {
				q.Core = e
				result, err := e.RedriveThrough(q, engine.RedriveRequest{Topic: "dead", To: []string{"", "other"}[to]})
				require.NoError(t, err)
				require.Equal(t, engine.RedriveResult{Moved: 1}, result)
			})
			require.Equal(t, redriven, q.last.Fields.Redriven())
			d := l.MustConsume(name)
			was.Topic, was.Offset, was.Handle, was.Timestamp = name, d.Offset, d.Handle, d.Timestamp
			require.Equal(t, was, d)
			l.Apply(d, private.Action{Op: private.OpAck})
		}
		l.RequireEmpty("dead", 2*private.RedriveLease)
	})
}

// recordedProduces remembers the last message produced, and fails with err if that is set.
type recordedProduces struct {
	*engine.Core
	last engine.Message
	err  error
}

func (q *recordedProduces) ProduceBatch(topic string, messages []engine.Message) error {
	if q.last = messages[len(messages)-1]; q.err != nil {
		return q.err
	}
	return q.Core.ProduceBatch(topic, messages)
}

// RTY-03, RTY-08: refused messages are counted once per call, starve no others, and do not fail.
// Neither do those of a redrive that ends in an error.
func TestRedriveKeepsWhatItCannotMove(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateRetrying(5)
		l.Call(func(e *engine.Core) { require.NoError(t, e.ProduceBatch("dead", enginetest.Delayed(3, 0))) })
		kill(l, enginetest.Delayed(2, 0)...)
		for _, want := range []engine.RedriveResult{{Refused: 2}, {Moved: 1, Refused: 1}} {
			result, err := l.Redrive(engine.RedriveRequest{Max: 2})
			require.NoError(t, err)
			require.Equal(t, want, result)
		}

		l.Call(func(e *engine.Core) {
			_, err := e.RedriveThrough(&recordedProduces{Core: e, err: engine.ErrDiskFull}, engine.RedriveRequest{Topic: "dead"})
			require.ErrorIs(t, err, engine.ErrDiskFull)
		})
		stop := errors.New("stop")
		_, err := l.Redrive(engine.RedriveRequest{Allow: func(engine.Topic, *engine.Delivery) (bool, error) { return false, stop }})
		require.ErrorIs(t, err, stop)
		var byRecord engine.RedriveRequest
		byRecord.AllowRecord = func(*metastore.Topic, *engine.Delivery) (bool, error) { return false, stop }
		_, err = l.Redrive(byRecord)
		require.ErrorIs(t, err, stop)

		// The source disappears between the check and the produce.
		l.Call(func(e *engine.Core) {
			result, err := e.Redrive(engine.RedriveRequest{Topic: "dead", Allow: func(engine.Topic, *engine.Delivery) (bool, error) {
				return true, e.DeleteTopic("t")
			}})
			require.NoError(t, err)
			require.Equal(t, engine.RedriveResult{Refused: 4}, result)
		})
		l.CreateTopic(engine.TopicSpec{Name: "t"})
		result, err := l.Redrive(engine.RedriveRequest{})
		require.NoError(t, err)
		require.Equal(t, engine.RedriveResult{Refused: 4}, result, "the new t is not tracked")
		for range 4 {
			require.Equal(t, 1, l.MustConsume("dead").DeliveryCount)
		}
	})
}

// RTY-10: a redrive may name a destination for messages that are no dead letters. It refuses to put
// a message back into the topic that it drains, or into a delay child.
func TestRedriveDestinations(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateRetrying(5)
		l.CreateTopic(engine.TopicSpec{Name: "parent", Partitions: 1})
		l.CreateTopic(engine.TopicSpec{Name: "later", Partitions: 1, Tracked: true})
		l.Attach("parent", "later", time.Minute)
		messages := enginetest.Delayed(2, 0)
		letter := &record.DeadLetter{Topic: "dead", Reason: 1, Failures: 1}
		own := segment.Attributes{DeadLetter: letter}
		messages[1].Fields = own.Append(nil)
		l.Call(func(e *engine.Core) { require.NoError(t, e.ProduceBatch("dead", messages)) })
		l.Sleep(time.Second)
		for i, want := range []engine.RedriveResult{{Refused: 2}, {Refused: 2}, {Moved: 2}} {
			result, err := l.Redrive(engine.RedriveRequest{To: []string{"", "later", "t"}[i]})
			require.NoError(t, err)
			require.Equal(t, want, result)
		}
	})
}

func TestInvalidRedrive(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateRetrying(5)
		l.CreateTopic(engine.TopicSpec{Name: "plain"})
		l.Call(func(e *engine.Core) {
			for _, c := range []struct {
				request engine.RedriveRequest
				want    error
			}{
				{engine.RedriveRequest{Topic: "dead", Max: -1}, engine.ErrInvalid},
				{engine.RedriveRequest{Topic: "dead", Max: engine.MaxRedrive + 1}, engine.ErrInvalid},
				{engine.RedriveRequest{Topic: "dead", To: "dead"}, engine.ErrInvalid},
				{engine.RedriveRequest{Topic: "dead", To: "none"}, engine.ErrTopicNotFound},
				{engine.RedriveRequest{Topic: "none"}, engine.ErrTopicNotFound},
				{engine.RedriveRequest{Topic: "plain"}, engine.ErrNotTracked},
			} {
				_, err := e.Redrive(c.request)
				require.ErrorIs(t, err, c.want, "%+v", c.request)
			}
		})
	})
}

// A message that goes behind the others starts to wait again, which hides its age.
func TestRefusedRedriveKeepsTheAge(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateRetrying(5)
		l.Call(func(e *engine.Core) { require.NoError(t, e.ProduceBatch("dead", enginetest.Delayed(3, 0))) })
		l.Sleep(time.Minute)
		result, err := l.Redrive(engine.RedriveRequest{Max: 3})
		require.NoError(t, err)
		require.Equal(t, engine.RedriveResult{Refused: 3}, result)
		l.Call(func(e *engine.Core) {
			dead, err := e.FindTopic("dead")
			require.NoError(t, err)
			var overdueMs int64
			for _, p := range dead.Partitions() {
				overdueMs = max(overdueMs, p.View().OverdueMs)
			}
			require.Greater(t, overdueMs, int64(50_000))
		})
	})
}
