package engine

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine/private"
	"narad/internal/metastore"
	"narad/internal/record"
	"narad/segment"
)

// kill produces messages to t and rejects them.
func (l *lab) kill(messages ...Message) (last *Delivery) {
	l.t.Helper()
	l.send(messages...)
	for range messages {
		last = l.mustConsume("t")
		l.apply(last, private.Action{Op: private.OpReject})
	}
	l.requireEmpty("t", 2*time.Second)
	return last
}

// RTY-04, RTY-10: a redriven message is no duplicate of its original, and only its source's
// children skip it.
func TestRedrive(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.retrying(5)
		l.topic(TopicSpec{Name: "other", Partitions: 1, Tracked: true})
		lower, upper := Attribute{Name: "a", Type: "String", Value: "\n"}, Attribute{Name: "A", Type: "Binary.x", Value: "\xff"}
		for to, redriven := range []bool{true, false} {
			name := []string{"t", "other"}[to]
			was := l.kill(Message{ID: name, Key: []byte("k"), Payload: []byte("p"), Headers: map[string]string{"a": "b"}, Attributes: []Attribute{lower, upper}})
			require.Equal(t, []Attribute{upper, lower}, was.Attributes) // SQS-20
			q := &recordedProduces{}
			l.call(func(e *core) {
				q.core = e
				result, err := e.RedriveThrough(q, RedriveRequest{Topic: "dead", To: []string{"", "other"}[to]})
				require.NoError(t, err)
				require.Equal(t, RedriveResult{Moved: 1}, result)
			})
			require.Equal(t, redriven, q.last.Fields.Redriven())
			d := l.mustConsume(name)
			was.Topic, was.Offset, was.Handle, was.Timestamp = name, d.Offset, d.Handle, d.Timestamp
			require.Equal(t, was, d)
			l.apply(d, private.Action{Op: private.OpAck})
		}
		l.requireEmpty("dead", 2*private.RedriveLease)
	})
}

// recordedProduces remembers the last message produced, and fails with err if that is set.
type recordedProduces struct {
	*core
	last Message
	err  error
}

func (q *recordedProduces) ProduceBatch(topic string, messages []Message) error {
	if q.last = messages[len(messages)-1]; q.err != nil {
		return q.err
	}
	return q.core.ProduceBatch(topic, messages)
}

// RTY-03, RTY-08: refused messages are counted once per call, starve no others, and do not fail.
// Neither do those of a redrive that ends in an error.
func TestRedriveKeepsWhatItCannotMove(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.retrying(5)
		l.call(func(e *core) { require.NoError(t, e.ProduceBatch("dead", delayed(3, 0))) })
		l.kill(delayed(2, 0)...)
		for _, want := range []RedriveResult{{Refused: 2}, {Moved: 1, Refused: 1}} {
			result, err := l.redrive(RedriveRequest{Max: 2})
			require.NoError(t, err)
			require.Equal(t, want, result)
		}

		l.call(func(e *core) {
			_, err := e.RedriveThrough(&recordedProduces{core: e, err: ErrDiskFull}, RedriveRequest{Topic: "dead"})
			require.ErrorIs(t, err, ErrDiskFull)
		})
		stop := errors.New("stop")
		_, err := l.redrive(RedriveRequest{Allow: func(Topic, *Delivery) (bool, error) { return false, stop }})
		require.ErrorIs(t, err, stop)
		var byRecord RedriveRequest
		byRecord.AllowRecord = func(*metastore.Topic, *Delivery) (bool, error) { return false, stop }
		_, err = l.redrive(byRecord)
		require.ErrorIs(t, err, stop)

		// The source disappears between the check and the produce.
		l.call(func(e *core) {
			result, err := e.Redrive(RedriveRequest{Topic: "dead", Allow: func(Topic, *Delivery) (bool, error) {
				return true, e.DeleteTopic("t")
			}})
			require.NoError(t, err)
			require.Equal(t, RedriveResult{Refused: 4}, result)
		})
		l.topic(TopicSpec{Name: "t"})
		result, err := l.redrive(RedriveRequest{})
		require.NoError(t, err)
		require.Equal(t, RedriveResult{Refused: 4}, result, "the new t is not tracked")
		for range 4 {
			require.Equal(t, 1, l.mustConsume("dead").DeliveryCount)
		}
	})
}

// RTY-10: a redrive may name a destination for messages that are no dead letters. It refuses to put
// a message back into the topic that it drains, or into a delay child.
func TestRedriveDestinations(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.retrying(5)
		l.topic(TopicSpec{Name: "parent", Partitions: 1})
		l.topic(TopicSpec{Name: "later", Partitions: 1, Tracked: true})
		l.attach("parent", "later", time.Minute)
		messages := delayed(2, 0)
		letter := &record.DeadLetter{Topic: "dead", Reason: 1, Failures: 1}
		own := segment.Attributes{DeadLetter: letter}
		messages[1].Fields = own.Append(nil)
		l.call(func(e *core) { require.NoError(t, e.ProduceBatch("dead", messages)) })
		l.sleep(time.Second)
		for i, want := range []RedriveResult{{Refused: 2}, {Refused: 2}, {Moved: 2}} {
			result, err := l.redrive(RedriveRequest{To: []string{"", "later", "t"}[i]})
			require.NoError(t, err)
			require.Equal(t, want, result)
		}
	})
}

func TestInvalidRedrive(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.retrying(5)
		l.topic(TopicSpec{Name: "plain"})
		l.call(func(e *core) {
			for _, c := range []struct {
				request RedriveRequest
				want    error
			}{
				{RedriveRequest{Topic: "dead", Max: -1}, ErrInvalid},
				{RedriveRequest{Topic: "dead", Max: MaxRedrive + 1}, ErrInvalid},
				{RedriveRequest{Topic: "dead", To: "dead"}, ErrInvalid},
				{RedriveRequest{Topic: "dead", To: "none"}, ErrTopicNotFound},
				{RedriveRequest{Topic: "none"}, ErrTopicNotFound},
				{RedriveRequest{Topic: "plain"}, ErrNotTracked},
			} {
				_, err := e.Redrive(c.request)
				require.ErrorIs(t, err, c.want, "%+v", c.request)
			}
		})
	})
}

// A message that goes behind the others starts to wait again, which hides its age.
func TestRefusedRedriveKeepsTheAge(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.retrying(5)
		l.call(func(e *core) { require.NoError(t, e.ProduceBatch("dead", delayed(3, 0))) })
		l.sleep(time.Minute)
		result, err := l.redrive(RedriveRequest{Max: 3})
		require.NoError(t, err)
		require.Equal(t, RedriveResult{Refused: 3}, result)
		l.call(func(e *core) {
			dead, err := e.topic("dead")
			require.NoError(t, err)
			var overdueMs int64
			for _, p := range dead.Partitions() {
				overdueMs = max(overdueMs, p.View().OverdueMs)
			}
			require.Greater(t, overdueMs, int64(50_000))
		})
	})
}
