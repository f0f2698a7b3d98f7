package metastore

import (
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/env"
	"narad/internal/base"
	"narad/sim/disk"
)

func incarnation(n int) Topic {
	id := base.Incarnation(fmt.Sprintf("%016x", n))
	return Topic{Name: "t", ID: id, Partitions: 1, VisibilityMs: 1, MaxInFlight: 1, MaxAckedAhead: 1}
}

// M14: the first open replays the journal, and the second reads the snapshot.
func TestTopicTombstonesSurviveAnOpen(t *testing.T) {
	dir := openDir(t, disk.FS(disk.New(disk.Adversarial)), "meta")
	l, err := openLocal(env.OS(), dir)
	require.NoError(t, err)
	purged, deleted, live := incarnation(2), incarnation(1), incarnation(3)
	require.NoError(t, l.Create(purged))
	require.NoError(t, l.Replace(purged.ID, deleted))
	require.NoError(t, l.Delete("t", deleted.ID))
	require.NoError(t, l.Create(live))
	for range 3 {
		require.True(t, l.State().HasTopicTombstone(purged.ID))
		require.True(t, l.State().HasTopicTombstone(deleted.ID))
		require.False(t, l.State().HasTopicTombstone(live.ID))
		require.NoError(t, l.Close())
		l, err = openLocal(env.OS(), dir)
		require.NoError(t, err)
	}
}

// M14
func TestOldestTopicTombstoneIsDropped(t *testing.T) {
	before := &State{sequence: MaxTopicTombstones}
	for n := range MaxTopicTombstones { // the highest ID is the oldest
		old := topicTombstone{incarnation(n + 1).ID, uint64(MaxTopicTombstones - n)}
		before.tombstones.add(old)
	}
	store, newest, oldest := Scratch(before), incarnation(0), incarnation(MaxTopicTombstones)
	require.NoError(t, store.Create(newest))
	require.NoError(t, store.Delete("t", newest.ID))
	after := store.State()
	require.Len(t, after.stored().Tombstones, MaxTopicTombstones)
	require.True(t, after.HasTopicTombstone(newest.ID))
	require.False(t, after.HasTopicTombstone(oldest.ID))
	require.True(t, before.HasTopicTombstone(oldest.ID), "a state is immutable")

	changed, err := after.Changed(before)
	require.NoError(t, err)
	require.Len(t, changed, 2)
	require.Equal(t, Record{EndBucket, []byte(tombstonePrefix + oldest.ID), nil}, changed[1])
	records, err := after.Records()
	require.NoError(t, err)
	loaded, err := LoadState(after.sequence, slices.Values(records))
	require.NoError(t, err)
	require.True(t, slices.Equal(after.stored().Tombstones, loaded.stored().Tombstones))
}
