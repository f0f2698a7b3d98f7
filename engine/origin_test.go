package engine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/sim"
)

// REC-07, INV-10, Q-66: a graceful shutdown leaves an undispatched message in the WAL, with the
// checkpoint below it. A later message for another topic was delivered and acked, and is not stored
// again after the restart.
func TestGracefulStopBringsNothingBack(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		for _, name := range []string{"quiet", "busy"} {
			l.topic(TopicSpec{Name: name, Partitions: 1})
		}
		send := func(topic, text string) {
			l.call(func(e *Engine) {
				require.NoError(t, e.Produce(Message{Topic: topic, Payload: []byte(text)}))
			})
		}
		settle := func(want string) {
			l.call(func(e *Engine) {
				d, err := e.Consume(&ConsumeRequest{Topic: "busy", Wait: 5 * time.Second})
				require.NoError(t, err)
				require.Equal(t, want, string(d.Payload))
				require.NoError(t, e.Ack("busy", d.Handle))
			})
		}
		send("busy", "first")
		settle("first")
		send("quiet", "nobody waits for it")
		send("busy", "second")
		settle("second")
		l.close()
		l.mustBoot()
		require.Less(t, l.engine.Internals().Ingress().Checkpoint, l.engine.Internals().Ingress().Next, "the message that nobody waits for was not dispatched")
		l.call(func(e *Engine) {
			_, err := e.Consume(&ConsumeRequest{Topic: "busy", Wait: time.Second})
			require.ErrorIs(t, err, ErrEmpty)
			d, err := e.Consume(&ConsumeRequest{Topic: "quiet", Wait: time.Second})
			require.NoError(t, err)
			require.Equal(t, "nobody waits for it", string(d.Payload))
		})
	})
}

// WAL-20, Q-66: a commit whose sync fails although its data was written is recognized when the log
// is reopened, and not stored again.
func TestFailedCommitIsRecognised(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(0))
		l.m.SetFaults(sim.FaultPlan{SyncEIO: 1_000_000, Only: only("p00000")})
		l.sendTo(0, 5)
		l.sleep(time.Second)
		l.m.ClearFaults()
		l.sleep(2 * time.Second)
		require.EqualValues(t, 6, l.engine.Internals().Ingress().Checkpoint)
		require.Less(t, len(l.dispatchedTo(0)), 5, "some were recognised")
		require.Len(t, l.unsettled(), 5)
	})
}
