package broker

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
)

// LIM-08: a topic that an older release has limited gets what its limits imply, and no other does.
func TestLimitedTopicsAreUpgraded(t *testing.T) {
	r := newRig(t, Options{})
	limit := func(name string, patch engine.TopicPatch) {
		r.withSchema(name, "")
		patch.ImpliesNothing = true
		topic, err := r.engine.AlterTopic(name, patch)
		require.NoError(t, err)
		require.False(t, topic.Tracked)
	}
	limit("burst", engine.TopicPatch{Burst: new(time.Second)})
	limit("concurrency", engine.TopicPatch{Concurrency: new(5)})
	limit("huge", engine.TopicPatch{Concurrency: new(5), MaxInFlight: new(engine.MaxDurableLeases + 1)})
	limit("rate", engine.TopicPatch{Rate: &engine.Rate{N: 1, Per: time.Second}})

	r.MigrateLimitedTopics()
	for name, want := range map[string][2]bool{
		"burst": {false, false}, "concurrency": {true, true}, "huge": {true, false}, "rate": {true, false},
	} {
		topic, _ := r.state().Topic(name)
		require.Equal(t, want, [2]bool{topic.Tracked, topic.DurableLeases}, name)
	}
}
