package observe

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
)

// A partition blocked by one leased message is flagged on its topic's page and in the node's
// problems, even when the table shows other topics.
func TestStatusNamesAHeldPartition(t *testing.T) {
	r := newRig(t, Config{Node: "n1"})
	_, err := r.e.CreateTopic(engine.TopicSpec{Name: "orders", Partitions: 2, MaxAckedAhead: 1})
	require.NoError(t, err)
	r.produce("orders", 1, 4)
	r.dispatched("orders", 1, 4)
	held := r.consume("orders", 1)
	second := r.consume("orders", 1)
	status := func() status {
		r.o.fresh.at = time.Time{}
		return askData(t, r, "topic=orders&q=none", everything)
	}
	require.Empty(t, status().Node.Problems)

	require.NoError(t, r.e.Ack("orders", second.Handle))
	s := status()
	require.Equal(t, []string{"partition 1 is waiting for the ack of message 0"}, s.Topic.Notes)
	require.Equal(t, "is waiting for the ack of message 0", s.Topic.Parts[1].Note)
	require.Equal(t, []problem{{Text: "Messages are waiting. orders: partition 1 is waiting for the ack of message 0."}}, s.Node.Problems)

	require.NoError(t, r.e.Ack("orders", held.Handle))
	require.Empty(t, status().Node.Problems)
}

// A topic has no consumers if its messages are old and none is leased or being acked.
func TestNoConsumersNote(t *testing.T) {
	for _, c := range []struct {
		topic topicStatus
		want  []string
	}{
		{topicStatus{Lag: 3, AgeS: 61}, []string{"no consumers"}},
		{topicStatus{Lag: 3, AgeS: 61, Parked: 1}, nil},
		{topicStatus{Lag: 3, AgeS: 61, Leases: 1}, nil},
		{topicStatus{Lag: 3, AgeS: 61, OutRun: []float32{0, 0.5, 0}}, nil},
		{topicStatus{Lag: 3, AgeS: 5}, nil},
		{topicStatus{}, nil},
	} {
		c.topic.view = &engine.TopicView{}
		c.topic.explain()
		require.Equal(t, c.want, c.topic.Notes)
	}
	n := nodeStatus{}
	n.nameWaiting([]topicStatus{{Name: "a", Notes: []string{"x"}}, {Name: "b"}, {Name: "c", Notes: []string{"y", "z"}}})
	require.Equal(t, []problem{{Text: "Messages are waiting. a: x; c: y."}}, n.Problems)
	n = nodeStatus{}
	n.nameWaiting(make([]topicStatus, 9))
	require.Empty(t, n.Problems)
}
