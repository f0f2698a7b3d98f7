package health

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/cluster"
	"narad/engine/private"
	"narad/internal/metastore"
)

func TestRunnable(t *testing.T) {
	type parts = []cluster.PartitionStats
	down := cluster.PartitionStats{Missing: cluster.OwnerDead}
	busy := cluster.PartitionStats{PartitionView: private.PartitionView{ // 2 leased, 89 waiting
		LogKnown: true, ConsumerKnown: true, HighWatermark: 100, Committed: -1, AckedAhead: 9, Leases: 2,
	}}
	places := func(n int32) metastore.Topic { return metastore.Topic{Limits: metastore.Limits{Concurrency: n}} }
	for name, c := range map[string]struct {
		topic      metastore.Topic
		partitions parts
		want       int64
	}{
		"a node is down":           {metastore.Topic{}, parts{down, busy}, 91},
		"at the acked-ahead limit": {metastore.Topic{MaxAckedAhead: 9}, parts{busy}, 2},
		"leases take places":       {places(5), parts{busy, down}, 5},
		"a lowered concurrency":    {places(1), parts{busy}, 2},
		"nobody grants places":     {places(5), parts{down, busy}, 2},
	} {
		require.Equal(t, c.want, Runnable(&cluster.TopicStats{Topic: c.topic, Partitions: c.partitions}), name)
	}
}
