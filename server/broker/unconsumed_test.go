package broker

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster"
	"narad/engine"
	"narad/engine/private"
	"narad/internal/metastore"
)

func TestDeletionIsNoSignOfConsumers(t *testing.T) {
	r := newRig(t, Options{})
	parent, child := r.withSchema("parent", ""), r.withSchema("child", "")
	link := metastore.Link{Child: "child", Epoch: "0123456789abcdef", Starts: make([]metastore.Start, 3)}
	tie := metastore.ParentLink{Parent: "parent", ParentID: parent.ID, Link: link}
	require.NoError(t, r.engine.Metastore().Propose(metastore.Attach(tie, child.ID)))
	deleteOne := func() {
		require.NoError(t, r.engine.Produce(engine.Message{Topic: "parent", Payload: []byte("x")}))
		var page cluster.MessagePage
		require.Eventually(t, func() bool {
			page, _ = r.queue.ListMessages(cluster.ListRequest{Topic: "parent", Limit: 1})
			return len(page.Messages) > 0
		}, time.Minute, time.Millisecond)
		a := private.NamedAction{Verb: private.VerbDelete, Names: []private.MessageName{page.Messages[0].Name}}
		results, err := r.begin().ActOnMessages("parent", a, "")
		require.NoError(t, err)
		require.NoError(t, results[0])
	}
	hasConsumers := func() bool {
		v, _ := r.engine.Describe("parent")
		return !v.Partitions[0].FanoutOnly
	}

	deleteOne()
	require.False(t, hasConsumers())
	require.NoError(t, r.begin().admitReceive("parent", 1, false))
	require.Eventually(t, hasConsumers, time.Minute, time.Millisecond)
	deleteOne()
	require.True(t, hasConsumers(), "a deletion must not hide consumers that have stopped")
}
