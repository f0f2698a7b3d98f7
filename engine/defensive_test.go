package engine

import (
	"context"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/engine/dispatch"
	"narad/engine/private"
	"narad/engine/routing"
	"narad/inflight"
	"narad/internal/metastore"
)

// These tests cover calls that no simulated client or peer makes.

func TestUnlimitedWaitOutlastsARequest(t *testing.T) {
	requests := 0
	_, err := awaitConsume(context.Background(), ConsumeRequest{},
		func(*private.ConsumeRequest) (*Delivery, error) {
			if requests++; requests < 3 {
				return nil, ErrEmpty
			}
			return &Delivery{}, nil
		})
	require.NoError(t, err)
}

func TestSchemaBudgetIsARefusal(t *testing.T) {
	err := changeError(fmt.Errorf("create: %w", metastore.ErrSchemaBudget))
	require.ErrorIs(t, err, ErrInvalid)
	require.NotErrorIs(t, err, ErrOutcomeUnknown)
}

func TestFirstInvalidHeaderIsNamed(t *testing.T) {
	for range 50 {
		err := checkHeaders(map[string]string{"A": "", "B": "", "C": "", "D": ""})
		require.ErrorContains(t, err, `header "A"`)
	}
}

func TestUnusualAddresses(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(TopicSpec{Name: "t", Partitions: 1})
		l.call(func(e *core) {
			info, _ := e.meta.Get("t")
			negative := dispatch.Address{Topic: "t", Incarnation: info.ID, Partition: -1}
			_, err := e.CommitHere(routing.Commit{At: negative})
			require.ErrorIs(t, err, private.ErrElsewhere)
			require.False(t, e.isDeleted(dispatch.Address{Topic: "t"}), "an old release's record")
			require.False(t, e.isDeleted(dispatch.Address{Topic: "none"}), "it has no topic tombstone")

			require.False(t, e.Undispatched("none"))
			require.False(t, e.IsTracked("none"))
			err = e.CheckAction("none", private.Action{Op: private.OpRequeue})
			require.ErrorIs(t, err, ErrTopicNotFound)
			e.FlushDispatch("none")
			_, err = e.CountHere("none")
			require.ErrorIs(t, err, ErrTopicNotFound)
			_, _, err = e.WaitQueue("none")
			require.ErrorIs(t, err, ErrTopicNotFound)
		})
	})
}

func TestClosedEngineTakesNoCommit(t *testing.T) {
	e := openReal(t, t.TempDir())
	info, err := e.CreateTopic(TopicSpec{Name: "t", Partitions: 1})
	require.NoError(t, err)
	require.NoError(t, e.Close())
	_, err = e.CommitHere(routing.Commit{At: dispatch.Address{Topic: "t", Incarnation: info.ID, Partition: 1}})
	require.ErrorIs(t, err, ErrClosed)
	require.ErrorIs(t, e.Ack("t", inflight.Handle{}), ErrClosed)
	require.ErrorIs(t, e.ApplyReceipt("t", private.ReceiptAction{}), ErrClosed)
	_, err = e.CountHere("t")
	require.ErrorIs(t, err, ErrClosed)
}

// The topic does not exist, so only the gate can answer ErrClosed.
func TestClosedEngineAnswersNoReader(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.call(func(e *core) {
			require.NoError(t, e.Close())
			second := func(_ any, err error) error { return err }
			for i, err := range []error{
				second(e.Consume(&private.ConsumeRequest{Topic: "none"})),
				second(e.ConsumeBatch(&private.ConsumeRequest{Topic: "none"}, 1, nil)),
				second(e.Replay("none", 0, 0)),
				second(e.LogAt(dispatch.Address{Topic: "none"})),
				second(e.Senders()),
				e.LoadStats("none", 0),
			} {
				require.ErrorIs(t, err, ErrClosed, "call %d", i)
			}
			require.Empty(t, e.Quarantined())
			require.Zero(t, e.gate.Calls())
		})
	})
}

func TestQueriesAboutNoPartition(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(one(0))
		l.call(func(e *core) {
			require.ErrorIs(t, e.LoadStats("none", 0), ErrTopicNotFound)
			require.ErrorIs(t, e.LoadStats("t", -2), ErrInvalid)
			require.NoError(t, e.LoadStats("t", AnyPartition))
			for _, k := range []Key{
				{Topic: "none"}, {Topic: "t", Partition: AnyPartition}, {Topic: "t", Partition: 1},
			} {
				_, ok := e.CommittedAt(k.Topic, k.Partition, 0)
				require.False(t, ok)
			}
			_, err := e.LogAt(dispatch.Address{Topic: "none"})
			require.ErrorIs(t, err, ErrTopicNotFound)
			_, err = e.ConsumeBatch(&private.ConsumeRequest{Topic: "none"}, 1, nil)
			require.ErrorIs(t, err, ErrTopicNotFound)
		})
	})
}

func TestSingleNodeHasAppliedEverything(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.call(func(e *core) {
			user := metastore.User{Name: "ann", PasswordHash: []byte("x")}
			require.NoError(t, e.meta.CreateUser(user))
			require.Equal(t, e.meta.Version(), e.AppliedVersion())
		})
	})
}
