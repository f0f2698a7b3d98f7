package metrics

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster"
	"narad/cluster/health"
	"narad/engine"
	"narad/engine/private"
)

func TestStalledPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, Config{})
		_, err := r.e.CreateTopic(engine.TopicSpec{Name: "plain", Partitions: 1, MaxAckedAhead: 2})
		require.NoError(t, err)
		for range 5 {
			require.NoError(t, r.e.Produce(engine.Message{Topic: "plain", Payload: []byte("x")}))
		}
		r.dispatched()
		r.consume("plain", 0)
		for range 2 {
			require.NoError(t, r.e.Ack("plain", r.consume("plain", 0).Handle))
		}
		r.poll()
		time.Sleep(29 * time.Second)
		r.poll()
		require.Empty(t, r.m.Stuck(), "the job may still be running")

		time.Sleep(2 * time.Second)
		r.poll()
		require.Equal(t, []cluster.StuckMessage{{Topic: "plain", Stalls: true, Seconds: 31}}, r.m.Stuck())
		require.Equal(t, 31.0, value(t, gather(t, r), "narad_partition_stalled_seconds", "partition=0 topic=plain"))

		require.NoError(t, r.e.Ack("plain", r.consume("plain", 0).Handle))
		r.poll()
		require.Empty(t, r.m.Stuck())
	})
}

func TestJobThatNeverFinishes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, Config{})
		const day = 24 * time.Hour
		for _, name := range []string{"expiring", "failing", "put-off", "scheduled", "unread"} {
			_, err := r.e.CreateTopic(engine.TopicSpec{
				Name: name, Partitions: 1, Tracked: true, Expire: name == "expiring",
			})
			require.NoError(t, err)
			require.NoError(t, r.e.Produce(engine.Message{Topic: name, Payload: []byte("later"), Delay: day}))
			if name != "scheduled" {
				require.NoError(t, r.e.Produce(engine.Message{Topic: name, Payload: []byte("now")}))
			}
		}
		r.dispatched()
		for name, op := range map[string]private.AckOp{
			"expiring": private.OpNackAfter, "failing": private.OpNackAfter, "put-off": private.OpReleaseAfter,
		} {
			require.NoError(t, r.e.Apply(name, r.consume(name, 0).Handle, private.Action{Op: op, For: day}))
		}
		r.learn()
		require.Empty(t, r.m.Stuck())

		time.Sleep(health.LongOpenAfter + time.Second/2)
		r.poll()
		require.Equal(t, []cluster.StuckMessage{
			{Topic: "failing", Offset: 1, Seconds: 3600}, {Topic: "put-off", Offset: 1, Seconds: 3600},
		}, r.m.Stuck())
		require.Len(t, gather(t, r)["narad_oldest_returned_message_age_seconds"].Metric, 2)
	})
}
