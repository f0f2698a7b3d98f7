package engine_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/internal/metastore"
	"narad/sim/enginetest"
)

func change(l *enginetest.Lab, patch engine.TopicPatch) (after engine.Topic, err error) {
	l.Call(func(e *engine.Core) { after, err = engine.ChangedTopic(e.AlterTopic("t", patch)) })
	return after, err
}

func setting(key, value string) *engine.MapEdit {
	return &engine.MapEdit{Set: map[string]string{key: value}}
}

// SQS-21
func TestConcurrentTagsAreMergedUpToTheLimit(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Tracked: true})
		accepted := map[string]string{}
		var waits []func()
		for i := range metastore.MaxLabels + 5 {
			waits = append(waits, l.Start(func(e *engine.Core) {
				// The longest that SQS allows, with the longest escapes.
				key, value := fmt.Sprintf("%0512d", i), strings.Repeat("\x01", 1024)
				if _, err := e.AlterTopic("t", engine.TopicPatch{Tags: setting(key, value)}); err != nil {
					require.ErrorIs(t, err, engine.ErrInvalid)
					return
				}
				accepted[key] = value
			}))
		}
		for _, wait := range waits {
			wait()
		}
		require.Len(t, accepted, metastore.MaxLabels)

		l.Close()
		l.MustBoot()
		l.Call(func(e *engine.Core) {
			purged, err := e.PurgeTopic("t")
			require.NoError(t, err)
			require.Equal(t, accepted, purged.Tags.Map())
		})
	})
}

// SQS-21
func TestPropertiesChangeWithTheSettings(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t"})
		_, err := change(l, engine.TopicPatch{Tags: setting("a", "b")})
		require.ErrorContains(t, err, "need a tracked topic")
		_, err = change(l, engine.TopicPatch{})
		require.ErrorContains(t, err, "the patch is empty")
		first, err := change(l, engine.TopicPatch{Tracked: new(true), Tags: setting("a", "b")})
		require.NoError(t, err)
		require.Zero(t, first.ModifiedAt)

		for _, bad := range []*engine.MapEdit{
			setting("", "v"), setting("k", "\xff"), setting("k", strings.Repeat("v", metastore.MaxPropertiesBytes)),
		} {
			_, err = change(l, engine.TopicPatch{Visibility: new(time.Hour), Properties: bad})
			require.ErrorIs(t, err, engine.ErrInvalid)
		}
		l.Sleep(time.Minute)
		second, err := change(l, engine.TopicPatch{Properties: setting("k", "v")})
		require.NoError(t, err)
		require.GreaterOrEqual(t, second.ModifiedAt.Sub(second.CreatedAt), time.Minute)
		first.Properties, first.ModifiedAt = map[string]string{"k": "v"}, second.ModifiedAt
		require.Equal(t, first, second)

		l.Sleep(time.Minute)
		untagged, err := change(l, engine.TopicPatch{Tags: &engine.MapEdit{Remove: []string{"a", "absent"}}})
		require.NoError(t, err)
		second.Tags = nil
		require.Equal(t, second, untagged)
		third, err := change(l, engine.TopicPatch{Visibility: new(time.Hour)})
		require.NoError(t, err)
		require.Equal(t, second.Properties, third.Properties)
		require.True(t, third.ModifiedAt.After(second.ModifiedAt))

		bare, err := change(l, engine.TopicPatch{Properties: &engine.MapEdit{Remove: []string{"k"}}})
		require.NoError(t, err)
		l.Sleep(time.Minute)
		last, err := change(l, engine.TopicPatch{Visibility: new(time.Minute)})
		require.NoError(t, err)
		require.True(t, last.ModifiedAt.After(bare.ModifiedAt))

		l.DeleteTopic("t")
		l.CreateTopic(engine.TopicSpec{Name: "t", Tracked: true, Properties: second.Properties})
		l.Sleep(time.Minute)
		last, err = change(l, engine.TopicPatch{Visibility: new(time.Minute)})
		require.NoError(t, err)
		require.True(t, last.ModifiedAt.After(last.CreatedAt))
	})
}
