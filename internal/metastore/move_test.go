package metastore

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestMoveChanges(t *testing.T) {
	s, topic := &State{}, Topic{Name: "t", ID: "00000000000000aa", Partitions: 1, VisibilityMs: 1, MaxInFlight: 1, MaxAckedAhead: 1}
	at := func(epoch uint64) PartitionEpoch { return PartitionEpoch{"t", topic.ID, 0, epoch} }
	put := func(id string, dead bool) Change {
		return PutMember(Member{ID: id, Volume: id, Dead: dead, Level: Level})
	}
	for i, step := range []struct {
		change Change
		want   error
	}{
		{put("a", false), nil}, {put("b", false), nil}, {Change{Op: opCreate, Topic: &topic}, nil},
		{Change{Op: opFlip}, ErrInvalid},
		{Flip(at(1)), ErrAssignmentChanged},
		{SetTarget(PartitionEpoch{"t", topic.ID, 1, 1}, "b"), ErrNotFound},
		{SetTarget(PartitionEpoch{"t", "00000000000000bb", 0, 1}, "b"), ErrNotFound},
		{SetTarget(at(1), "a"), ErrNoReceiver}, {SetTarget(at(1), "c"), ErrNoReceiver},
		{SetTarget(at(1), "b"), nil}, {SetTarget(at(1), "b"), ErrAssignmentChanged},
		{Promote(at(1), 5), ErrSourceAlive},
		// The source comes back, however briefly, which voids the promotion.
		{put("a", true), nil}, {CancelMove(at(1)), ErrSourceDead}, {put("a", false), nil}, {put("a", true), nil},
		{Promote(at(1), 5), ErrAssignmentChanged}, {SetTarget(at(2), "b"), ErrSourceDead},
		// Two promotions and a flip.
		{put("a", false), nil}, {SetTarget(at(2), "b"), nil}, {Flip(at(1)), ErrAssignmentChanged},
		{put("a", true), nil}, {Promote(at(2), 5), nil}, {put("a", false), nil},
		{SetTarget(at(3), "a"), nil}, {put("b", true), nil}, {Promote(at(3), 9), nil}, {put("b", false), nil},
		{SetTarget(at(4), "b"), nil}, {Flip(at(4)), nil},
	} {
		encoded, err := step.change.Encode()
		require.NoError(t, err)
		change, err := DecodeChange(encoded)
		require.NoError(t, err)
		next, err := s.Apply(change)
		if require.ErrorIs(t, err, step.want, "step %d", i); err == nil {
			s = next
		}
	}
	records, err := s.Records()
	require.NoError(t, err)
	s, err = LoadState(s.Sequence(), slices.Values(records))
	require.NoError(t, err)
	require.Equal(t, Assignment{Owner: "b", Volume: "b", Epoch: 5, Since: 5, Copied: true, TruncatedIn: 4}, s.Placement("t").Of(0))
	require.Equal(t, []int64{5, 9, NoEnd}, []int64{s.Common(at(0)), s.Common(at(3)), s.Common(at(4))})

	s, err = s.Apply(PutMember(Member{ID: "b", Volume: "new", Level: Level}))
	require.NoError(t, err)
	require.Zero(t, s.Common(at(4)))
	require.Len(t, s.entry("t").Takeovers, 1)

	// The lost cluster had advanced to epoch 1000, or had itself been recovered from this state.
	const nowMs = 1_800_000_000_000
	require.Zero(t, s.Recovered(0).Common(at(1000)))
	earlier := s.Recovered(nowMs).Placement("t").Of(0).Epoch
	require.Zero(t, s.Recovered(nowMs+60_000).Common(at(earlier+1000)))
	require.EqualValues(t, NoEnd, s.Recovered(nowMs).Common(at(earlier)))

	// The same holds for a backup of a cluster that was recovered a moment ago.
	s = s.Recovered(nowMs)
	earlier = s.Recovered(nowMs + 60_000).Placement("t").Of(0).Epoch
	require.Zero(t, s.Recovered(nowMs+120_000).Common(at(earlier+1000)))
}
