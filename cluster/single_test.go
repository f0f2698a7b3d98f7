package cluster_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/cluster"
	"narad/engine"
	"narad/internal/metastore"
	"narad/internal/private"
)

// A node without peers has no replica, endpoint or groups for its methods to use.
func TestSingleNodeAnswersForItself(t *testing.T) {
	n, err := cluster.Open(t.TempDir(), cluster.Options{})
	require.NoError(t, err)
	n.Start()
	defer n.Close()

	_, err = n.Replay("t", 0, 0)
	require.ErrorIs(t, err, engine.ErrTopicNotFound)
	_, err = n.Consume(&private.ConsumeRequest{Topic: "t"})
	require.ErrorIs(t, err, engine.ErrTopicNotFound)
	replicated := engine.TopicSpec{Name: "t"}
	replicated.Replicas = 3
	_, err = n.CreateTopic(replicated)
	require.ErrorIs(t, err, metastore.ErrReplication)

	_, err = n.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1})
	require.NoError(t, err)
	stats, err := n.TopicStats("t", engine.AnyPartition)
	require.NoError(t, err)
	require.Empty(t, stats.Partitions[0].Missing)
	require.Same(t, n.Engine.Metastore(), n.Metastore())
	require.NoError(t, n.AwaitMembers(n.State().Sequence()))
	require.Empty(t, n.Members())
	status, err := n.StatusOf("anyone")
	require.NoError(t, err)
	require.Empty(t, status.NotReady)
}

func TestStatusHasWhatTheServerKnows(t *testing.T) {
	n, err := cluster.Open(t.TempDir(), cluster.Options{
		Degraded: func() []string { return []string{"a_code"} },
		Forked:   func() []string { return []string{"n2"} },
	})
	require.NoError(t, err)
	defer n.Close()
	require.Contains(t, n.Status().Degraded, "a_code")
	require.Equal(t, []string{"n2"}, n.Status().Forked)
}
