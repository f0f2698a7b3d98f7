package engine

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/internal/metastore"
)

func (l *lab) change(patch TopicPatch) (after Topic, err error) {
	l.call(func(e *core) { after, err = changedTopic(e.AlterTopic("t", patch)) })
	return after, err
}

func setting(key, value string) *MapEdit { return &MapEdit{Set: map[string]string{key: value}} }

// SQS-21
func TestConcurrentTagsAreMergedUpToTheLimit(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(TopicSpec{Name: "t", Tracked: true})
		accepted := map[string]string{}
		var waits []func()
		for i := range metastore.MaxLabels + 5 {
			waits = append(waits, l.start(func(e *core) {
				// The longest that SQS allows, with the longest escapes.
				key, value := fmt.Sprintf("%0512d", i), strings.Repeat("\x01", 1024)
				if _, err := e.AlterTopic("t", TopicPatch{Tags: setting(key, value)}); err != nil {
					require.ErrorIs(t, err, ErrInvalid)
					return
				}
				accepted[key] = value
			}))
		}
		for _, wait := range waits {
			wait()
		}
		require.Len(t, accepted, metastore.MaxLabels)

		l.close()
		l.mustBoot()
		l.call(func(e *core) {
			purged, err := e.PurgeTopic("t")
			require.NoError(t, err)
			require.Equal(t, accepted, purged.Tags.Map())
		})
	})
}

// SQS-21
func TestPropertiesChangeWithTheSettings(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(TopicSpec{Name: "t"})
		_, err := l.change(TopicPatch{Tags: setting("a", "b")})
		require.ErrorContains(t, err, "need a tracked topic")
		_, err = l.change(TopicPatch{})
		require.ErrorContains(t, err, "the patch is empty")
		first, err := l.change(TopicPatch{Tracked: new(true), Tags: setting("a", "b")})
		require.NoError(t, err)
		require.Zero(t, first.ModifiedAt)

		for _, bad := range []*MapEdit{
			setting("", "v"), setting("k", "\xff"), setting("k", strings.Repeat("v", metastore.MaxPropertiesBytes)),
		} {
			_, err = l.change(TopicPatch{Visibility: new(time.Hour), Properties: bad})
			require.ErrorIs(t, err, ErrInvalid)
		}
		l.sleep(time.Minute)
		second, err := l.change(TopicPatch{Properties: setting("k", "v")})
		require.NoError(t, err)
		require.GreaterOrEqual(t, second.ModifiedAt.Sub(second.CreatedAt), time.Minute)
		first.Properties, first.ModifiedAt = map[string]string{"k": "v"}, second.ModifiedAt
		require.Equal(t, first, second)

		l.sleep(time.Minute)
		untagged, err := l.change(TopicPatch{Tags: &MapEdit{Remove: []string{"a", "absent"}}})
		require.NoError(t, err)
		second.Tags = nil
		require.Equal(t, second, untagged)
		third, err := l.change(TopicPatch{Visibility: new(time.Hour)})
		require.NoError(t, err)
		require.Equal(t, second.Properties, third.Properties)
		require.True(t, third.ModifiedAt.After(second.ModifiedAt))

		bare, err := l.change(TopicPatch{Properties: &MapEdit{Remove: []string{"k"}}})
		require.NoError(t, err)
		l.sleep(time.Minute)
		last, err := l.change(TopicPatch{Visibility: new(time.Minute)})
		require.NoError(t, err)
		require.True(t, last.ModifiedAt.After(bare.ModifiedAt))

		l.delete("t")
		l.topic(TopicSpec{Name: "t", Tracked: true, Properties: second.Properties})
		l.sleep(time.Minute)
		last, err = l.change(TopicPatch{Visibility: new(time.Minute)})
		require.NoError(t, err)
		require.True(t, last.ModifiedAt.After(last.CreatedAt))
	})
}
