package engine

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/metastore"
	"narad/internal/routing"
)

// A report about something else must not pass for that of a partition which may still resend.
func TestSurveyCountsOnlyTheParentsFeeds(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(TopicSpec{Name: "parent", Partitions: 1})
		l.topic(TopicSpec{Name: "t", Partitions: 1})
		state := l.engine.meta.State()
		parent, _ := state.Topic("parent")
		child, _ := state.Topic("t")
		link := metastore.Link{Child: "t", Epoch: "0123456789abcdef"}
		tie := metastore.ParentLink{Parent: "parent", ParentID: parent.ID, Link: link}
		attach, err := metastore.Attach(tie, child.ID)(state)
		require.NoError(t, err)
		state, err = state.Apply(attach)
		require.NoError(t, err)

		for i, f := range []routing.Feed{
			{Link: link.Epoch, Parent: parent.ID},
			{Link: link.Epoch, Parent: child.ID},
			{Link: link.Epoch, Parent: parent.ID, Partition: -1},
		} {
			s := survey{state: state, reports: []routing.Senders{{Feeds: []routing.Feed{f}}}}
			_, complete := s.feeds("t")
			require.Equal(t, i == 0, complete, "%+v", f)
		}
	})
}
