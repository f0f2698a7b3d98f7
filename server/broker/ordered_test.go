package broker

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/private"
	"narad/internal/metastore"
)

// A key is part of its message, so only those who may consume see it.
func TestBlockingKeysNeedTheConsumeGrant(t *testing.T) {
	for action, key := range map[string]string{"consume": "customer", "produce": ""} {
		r, c := withAnn(t, metastore.Grant{Action: action, Patterns: []string{"q"}})
		_, err := r.engine.CreateTopic(engine.TopicSpec{Name: "q", Partitions: 1, Ordered: true})
		require.NoError(t, err)
		m := engine.Message{Key: []byte("customer"), Payload: []byte("job")}
		require.NoError(t, r.engine.ProduceBatch("q", []engine.Message{m, m}))
		_, err = r.engine.Stats("q") // reads ahead
		require.NoError(t, err)

		stats, err := c.DescribeTopic("q", engine.AnyPartition)
		require.NoError(t, err)
		require.Equal(t, []private.Blocker{{Key: key, Behind: 1}}, stats.Partitions[0].Blockers)
	}
}
