package workload

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/sim/model"
)

// A create without a response may take effect at any later time, or never. Regression test for a
// check that never ended, because a topic had dozens of those.
func TestManyCreatesWithoutAResponse(t *testing.T) {
	check := func(creates, deletes int) error {
		var all topicHistories
		h := all.of("t")
		for i := range creates {
			h.Add(0, model.TopicCreate, model.TopicOutput{Result: model.TopicUnknown}, int64(i), 0)
		}
		for i := range int64(deletes) {
			h.Add(1, model.TopicDelete, model.TopicOutput{}, 100+2*i, 101+2*i)
		}
		h.Crash(200)
		h.Add(1, model.TopicDelete, model.TopicOutput{}, 300, 301)
		unknown, err := all.check("n1")
		require.Zero(t, unknown)
		return err
	}
	require.NoError(t, check(50, 3))
	require.NoError(t, check(4, 3))
	require.Error(t, check(3, 3))
}
