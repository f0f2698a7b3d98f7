package engine

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/engine/routing"
	"narad/internal/record"
)

// A batch encoded into a reused buffer equals its messages encoded individually.
func TestEncodedBatch(t *testing.T) {
	e, err := OpenCore(t.TempDir(), Options{})
	require.NoError(t, err)
	_, err = e.CreateTopic(TopicSpec{Name: "t", Partitions: 7})
	require.NoError(t, err)
	topic, err := e.topic("t")
	require.NoError(t, err)
	require.NoError(t, e.Close()) // AllocsPerRun would count its background tasks
	b := new(walAppend)
	for _, n := range []int{100, 3, 1, 1000} {
		messages := make([]Message, n)
		for i := range messages {
			messages[i] = Message{Partition: Pin(int32(i % 7)), Key: fmt.Appendf(nil, "key %d", i)[:i%8%6], Payload: bytes.Repeat([]byte{byte(i + n)}, 1+i%300)}
		}
		encode := func() {
			b.reset()
			b.nowMs = int64(n)
			b.encodeFields(topic, messages)
			b.encodeRecords(topic, messages)
		}
		encode()
		require.Len(t, b.records, n)
		require.Len(t, b.partitions, n)
		for i, m := range messages {
			got, err := record.ParseProduce(b.records[i])
			require.NoError(t, err)
			want := record.Produce{
				Topic: "t", Incarnation: topic.info.ID, Key: m.Key, Partition: m.Partition.Index(), CreatedMs: int64(n), Payload: m.Payload,
			}
			require.Equal(t, want, got)
			require.Equal(t, m.Partition.Index(), b.partitions[i])
		}
		require.Zero(t, testing.AllocsPerRun(10, encode))
	}
}

func TestPartlyStoredBatchHasAnUnknownOutcome(t *testing.T) {
	refused, stored := routing.Proposal{Err: ErrUnavailable}, routing.Proposal{}
	require.Equal(t, ErrUnavailable, outcomeOf([]routing.Proposal{refused, refused}))
	unknown := []routing.Proposal{stored, {Err: ErrOutcomeUnknown}}
	require.Equal(t, ErrOutcomeUnknown, outcomeOf(unknown))
	for _, other := range []routing.Proposal{stored, {Err: ErrOutcomeUnknown}} {
		err := outcomeOf([]routing.Proposal{refused, other})
		require.ErrorIs(t, err, ErrOutcomeUnknown)
		require.NotErrorIs(t, err, ErrUnavailable)
		require.ErrorIs(t, outcomeOf([]routing.Proposal{other, refused}), ErrOutcomeUnknown)
	}
}
