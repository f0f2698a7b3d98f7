package engine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"narad/internal/metastore"
)

func TestTopicSpecRanges(t *testing.T) {
	const odd = time.Hour + time.Microsecond
	for _, bad := range []TopicSpec{
		{Partitions: -1}, {Visibility: odd}, {Retention: odd},
		{MaxInFlight: -1}, {MaxInFlight: MaxCap + 1}, {MaxAckedAhead: -1},
		{specInternals: specInternals{Replicas: 2}},
		{Tracked: true, Tags: map[string]string{"": "no key"}},
	} {
		require.ErrorIs(t, bad.Validate(), ErrInvalid, "%+v", bad)
	}
	require.NoError(t, TopicSpec{specInternals: specInternals{Replicas: 1}}.Validate())
	require.NoError(t, TopicSpec{MaxInFlight: MaxCap}.Validate())
}

// A setting without a field would be dropped silently.
func TestTypesHaveEverySetting(t *testing.T) {
	all := specForm.Get(&TopicSpec{})
	require.Len(t, all, len(metastore.Settings))
	require.Len(t, topicForm.Get(&Topic{}), len(all))
	var patch TopicPatch
	patchForm.Set(&patch, all)
	require.Len(t, patchForm.Get(&patch), len(all))
}

// LIM-08: an edit gives a topic the same settings as a creation with the same values.
func TestEditImpliesWhatCreationDoes(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		count := rapid.Ptr(rapid.SampledFrom([]int{0, 5}), true)
		rate := rapid.Ptr(rapid.SampledFrom([]Rate{{}, {N: 5, Per: time.Second}}), true)
		patch := TopicPatch{
			Concurrency: count.Draw(t, "concurrency"), KeyConcurrency: count.Draw(t, "key concurrency"),
			Rate: rate.Draw(t, "rate"), KeyRate: rate.Draw(t, "key rate"),
			Weights:      rapid.Ptr(rapid.SampledFrom([]map[string]int{{}, {"k": 2}}), true).Draw(t, "weights"),
			Burst:        rapid.Ptr(rapid.Just(time.Second), true).Draw(t, "burst"),
			DedupRecords: count.Draw(t, "dedup records"), MaxInFlight: new(7),
		}
		spec := TopicSpec{Name: "t", Partitions: 3, Tracked: rapid.Bool().Draw(t, "tracked")}
		created, err := spec.With(patch).asNew().record()
		require.NoError(t, err)
		before, err := spec.record()
		require.NoError(t, err)
		edited, err := patch.apply(before)
		require.NoError(t, err)
		require.Equal(t, created, edited)
	})
}

func TestPatchCannotRefuseWhatItImplies(t *testing.T) {
	plain, err := TopicSpec{Name: "t"}.record()
	require.NoError(t, err)
	_, err = TopicPatch{Rate: &Rate{N: 1, Per: time.Second}, Tracked: new(false)}.apply(plain)
	require.ErrorContains(t, err, "a limit needs it")
	_, err = TopicPatch{Concurrency: new(5), DurableLeases: new(false)}.apply(plain)
	require.ErrorContains(t, err, "a concurrency needs it")
}

func TestTopicPatchOfRetrySettings(t *testing.T) {
	plain, err := TopicSpec{Name: "t"}.record()
	require.NoError(t, err)
	require.Zero(t, plain.Retry)
	var tracked metastore.Topic
	for _, patch := range []TopicPatch{
		{Tracked: new(true), Visibility: new(time.Minute)},
		{Backoff: &[]time.Duration{0}},
		{DedupWindow: new(time.Millisecond)},
		{DedupRecords: new(1)},
		{MaxDeliveries: new(1), DeadLetterTopic: new("dead")},
	} {
		tracked, err = patch.apply(plain)
		require.NoError(t, err)
		require.True(t, tracked.Tracked)
		require.NoError(t, tracked.Retry.Validate("t"))
	}
	for i, patch := range []TopicPatch{
		{Tracked: new(false)},
		{Backoff: &[]time.Duration{time.Microsecond}},
		{DedupWindow: new(time.Microsecond)},
		{DedupRecords: new(-1)},
		{MaxDeliveries: new(0)},
		{Visibility: new(-time.Second)},
		{Partitions: new(2)},
	} {
		_, err = patch.apply(tracked)
		require.ErrorIs(t, err, ErrInvalid, "case %d", i)
	}
	_, err = TopicPatch{Visibility: new(time.Minute)}.apply(plain)
	require.ErrorIs(t, err, ErrInvalid)

	_, err = TopicPatch{Tracked: new(false)}.apply(plain)
	require.NoError(t, err)

	reset, err := TopicPatch{
		MaxDeliveries: new(0), DeadLetterTopic: new(""),
		DedupWindow: new(time.Duration(0)), DedupRecords: new(0),
	}.apply(tracked)
	require.NoError(t, err)
	require.True(t, reset.Tracked, "it stays tracked without any retry setting")

	// An older release allowed a backoff that outlasts the retention.
	old := plain
	old.RetentionMs = time.Hour.Milliseconds()
	old.Retry = TopicSpec{Backoff: []time.Duration{2 * time.Hour}}.unchecked().Retry
	_, err = TopicPatch{MaxInFlight: new(1)}.apply(old)
	require.NoError(t, err)

	tracked.Backoff = metastore.NewBackoff(1, 2)
	same, err := TopicPatch{Retention: new(time.Duration(0))}.apply(tracked)
	require.NoError(t, err)
	require.Equal(t, tracked, same)
	cleared, err := TopicPatch{Backoff: new([]time.Duration), MaxDeliveries: new(0), DeadLetterTopic: new("")}.apply(tracked)
	require.NoError(t, err)
	require.Equal(t, metastore.Retry{Tracked: true, DedupWindowMs: 600_000, DedupRecords: 100_000}, cleared.Retry)
}
