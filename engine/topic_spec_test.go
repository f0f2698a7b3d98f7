package engine_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/event"
	"narad/internal/metastore"
	"narad/sim/enginetest"
)

// A change reaches the other topics that it alters before it returns, downstream topics first.
func TestRetrySettingsReachOtherTopics(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "dead"})
		l.CreateTopic(engine.TopicSpec{Name: "dead2"})
		requireAltered := func(change func(e *engine.Core) error, want ...string) {
			t.Helper()
			l.Events = nil
			l.Call(func(e *engine.Core) {
				require.NoError(t, change(e))
				for _, stored := range e.Topics("", 0) {
					served, _ := e.Topic(stored.Name)
					require.Equal(t, stored, served)
				}
			})
			var altered []string
			for _, v := range l.Events {
				if v, ok := v.(event.TopicAltered); ok {
					altered = append(altered, v.Topic.Name)
				}
			}
			require.Equal(t, want, altered)
		}
		requireAltered(func(e *engine.Core) error {
			parent, _ := e.Topic("dead")
			link := metastore.Link{Child: "mirror", Epoch: string(parent.ID)}
			tie := &metastore.ParentLink{Parent: "dead", ParentID: parent.ID, Link: link}
			mirror := engine.TopicSpec{Name: "mirror"}
			mirror.ParentLink = tie
			_, err := e.CreateTopic(mirror)
			return err
		})
		requireAltered(func(e *engine.Core) error {
			_, err := e.CreateTopic(engine.TopicSpec{Name: "jobs", MaxDeliveries: 2, DeadLetterTopic: "dead"})
			return err
		}, "mirror", "dead")
		requireAltered(func(e *engine.Core) error {
			_, err := e.AlterTopic("jobs", engine.TopicPatch{DeadLetterTopic: new("dead2")})
			return err
		}, "dead2", "jobs")
		requireAltered(func(e *engine.Core) error { _, err := e.PurgeTopic("dead2"); return err })
		requireAltered(func(e *engine.Core) error { return e.DeleteTopic("dead2") }, "jobs")
		requireAltered(func(e *engine.Core) error {
			_, err := e.CreateTopic(engine.TopicSpec{Name: "new", MaxDeliveries: 2, DeadLetterTopic: "dead2"})
			require.ErrorIs(t, err, engine.ErrRetryConflict)
			return nil
		})
	})
}

func TestVisibilityChangeAppliesToLaterLeases(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(time.Hour))
		l.Produce("t", "long", "short")
		long := l.MustConsume("t")
		l.Call(func(e *engine.Core) {
			_, err := e.AlterTopic("t", engine.TopicPatch{Tracked: new(true), Visibility: new(time.Second)})
			require.NoError(t, err)
		})
		short := l.MustConsume("t")
		l.Sleep(3 * time.Second)
		require.ErrorIs(t, l.Ack(short), engine.ErrLeaseGone)
		require.NoError(t, l.Ack(long))
	})
}
