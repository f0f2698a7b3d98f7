package metastore

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// An older member would ignore the pause, and keep delivering.
func TestDeliveryPauseNeedsEveryMember(t *testing.T) {
	h := &history{&State{}, t}
	topic := trackedTopic("a", "")
	topic.DeliveryPaused = true
	old := Member{ID: "old", Volume: "1", Level: LevelQueueControls - 1}
	h.put(old)
	require.ErrorIs(t, h.try(Change{Op: opCreate, Topic: &topic}), ErrOlderMember)
	h.put(Member{ID: "old", Volume: "1", Level: LevelQueueControls})
	require.NoError(t, h.try(Change{Op: opCreate, Topic: &topic}))
	require.ErrorIs(t, h.try(PutMember(old)), ErrOlderMember, "a downgrade")
}
