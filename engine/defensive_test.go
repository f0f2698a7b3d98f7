package engine_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/private"
	"narad/engine/routing"
	"narad/inflight"
	"narad/internal/metastore"
	"narad/sim/enginetest"
)

// These tests cover calls that no simulated client or peer makes.

func TestUnusualAddresses(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1})
		l.Call(func(e *engine.Core) {
			info, _ := e.Metastore().Get("t")
			negative := dispatch.Address{Topic: "t", Incarnation: info.ID, Partition: -1}
			_, err := e.CommitHere(routing.Commit{At: negative})
			require.ErrorIs(t, err, private.ErrElsewhere)
			require.False(t, e.IsDeleted(dispatch.Address{Topic: "t"}), "an old release's record")
			require.False(t, e.IsDeleted(dispatch.Address{Topic: "none"}), "it has no topic tombstone")

			require.False(t, e.Undispatched("none"))
			require.False(t, e.IsTracked("none"))
			err = e.CheckAction("none", private.Action{Op: private.OpRequeue})
			require.ErrorIs(t, err, engine.ErrTopicNotFound)
			e.FlushDispatch("none")
			_, err = e.CountHere("none")
			require.ErrorIs(t, err, engine.ErrTopicNotFound)
			_, _, err = e.WaitQueue("none")
			require.ErrorIs(t, err, engine.ErrTopicNotFound)
		})
	})
}

func TestClosedEngineTakesNoCommit(t *testing.T) {
	e := enginetest.OpenReal(t, t.TempDir())
	info, err := e.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1})
	require.NoError(t, err)
	require.NoError(t, e.Close())
	_, err = e.CommitHere(routing.Commit{At: dispatch.Address{Topic: "t", Incarnation: info.ID, Partition: 1}})
	require.ErrorIs(t, err, engine.ErrClosed)
	require.ErrorIs(t, e.Ack("t", inflight.Handle{}), engine.ErrClosed)
	require.ErrorIs(t, e.ApplyReceipt("t", private.ReceiptAction{}), engine.ErrClosed)
	_, err = e.CountHere("t")
	require.ErrorIs(t, err, engine.ErrClosed)
}

// The topic does not exist, so only the gate can answer ErrClosed.
func TestClosedEngineAnswersNoReader(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.Call(func(e *engine.Core) {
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
				require.ErrorIs(t, err, engine.ErrClosed, "call %d", i)
			}
			require.Empty(t, e.Quarantined())
			require.Zero(t, e.Gate().Calls())
		})
	})
}

func TestQueriesAboutNoPartition(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.Call(func(e *engine.Core) {
			require.ErrorIs(t, e.LoadStats("none", 0), engine.ErrTopicNotFound)
			require.ErrorIs(t, e.LoadStats("t", -2), engine.ErrInvalid)
			require.NoError(t, e.LoadStats("t", engine.AnyPartition))
			for _, k := range []engine.Key{
				{Topic: "none"}, {Topic: "t", Partition: engine.AnyPartition}, {Topic: "t", Partition: 1},
			} {
				_, ok := e.CommittedAt(k.Topic, k.Partition, 0)
				require.False(t, ok)
			}
			_, err := e.LogAt(dispatch.Address{Topic: "none"})
			require.ErrorIs(t, err, engine.ErrTopicNotFound)
			_, err = e.ConsumeBatch(&private.ConsumeRequest{Topic: "none"}, 1, nil)
			require.ErrorIs(t, err, engine.ErrTopicNotFound)
		})
	})
}

func TestSingleNodeHasAppliedEverything(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.Call(func(e *engine.Core) {
			user := metastore.User{Name: "ann", PasswordHash: []byte("x")}
			require.NoError(t, e.Metastore().CreateUser(user))
			require.Equal(t, e.Metastore().Version(), e.AppliedVersion())
		})
	})
}
