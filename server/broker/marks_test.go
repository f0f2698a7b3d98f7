package broker

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/metastore"
)

// The owners that are not upgraded yet see each state, and none may let them remove more.
func TestMarksAreCleared(t *testing.T) {
	r := newRig(t, Options{})
	store := r.engine.Metastore()
	// The child is first, so that one pass in the order of the names would be wrong.
	parent, child := r.withSchema("parent", ""), r.withSchema("child", "")
	link := metastore.Link{Child: "child", Epoch: "0123456789abcdef"}
	tie := metastore.ParentLink{Parent: "parent", ParentID: parent.ID, Link: link}
	require.NoError(t, store.Propose(metastore.Attach(tie, child.ID)))
	for _, topic := range []metastore.Topic{parent, child} {
		_, err := store.Update(topic.Name, topic.ID, func(t *metastore.Topic) error {
			t.Marks = metastore.Marks{Unconsumed: true, Spare: t.Name == "child", BackupMs: 7}
			return nil
		})
		require.NoError(t, err)
	}

	defer store.Watch(func() {
		parent, _ := store.Get("parent")
		child, _ := store.Get("child")
		require.False(t, parent.Unconsumed && !child.Unconsumed, "the parent would be emptied")
		require.False(t, child.Spare && !parent.Unconsumed, "the child would be emptied")
	})()
	r.ClearMarks()
	for topic := range store.State().AllTopics() {
		require.Equal(t, metastore.Marks{BackupMs: 7}, topic.Marks)
	}
}
