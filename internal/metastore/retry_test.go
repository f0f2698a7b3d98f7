package metastore

import (
	"encoding/json"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

func trackedTopic(name, target string) Topic {
	t := linkableTopic(name)
	if t.Tracked, t.DeadLetterTopic = true, target; target != "" {
		t.MaxDeliveries = 3
	}
	t.Retry = t.Retry.WithDefaults()
	return t
}

// M13 holds after any sequence of changes, and linkFixture checks that each state survives storage.
func TestRetryLinksStayValid(t *testing.T) {
	names := rapid.SampledFrom([]string{"a", "b", "c", "d"})
	rapid.Check(t, func(rt *rapid.T) {
		h := newLinkFixture(t)
		for range 40 {
			before := h.State()
			name, other := names.Draw(rt, "name"), names.Draw(rt, "other")
			now, _ := h.Get(name)
			parent, _ := h.Get(other)
			tie := ParentLink{other, parent.ID, Link{Child: name, Epoch: relativeID}}
			wanted := trackedTopic(name, rapid.SampledFrom([]string{other, other, ""}).Draw(rt, "target"))
			changes := []func() error{
				func() error { return h.Create(linkableTopic(name)) },
				func() error { return h.Create(wanted) },
				func() error { return h.Propose(Change{Op: opUpdate, Topic: &wanted}.always) },
				func() error { return h.Propose(Attach(tie, now.ID)) },
				func() error { return h.Propose(CreateChild(tie, linkableTopic(name), nil)) },
				func() error { return h.Propose(CreateChild(tie, wanted, nil)) },
				func() error { return h.Propose(Detach(other, tie.Link)) },
				func() error { return h.Delete(name, now.ID) },
				func() error { _, err := h.AppendSchema(name, now.ID, 0, json.RawMessage(`true`)); return err },
			}
			_ = changes[rapid.IntRange(0, len(changes)-1).Draw(rt, "change")]()
			requireValidLinks(rt, before, h.State())
		}
	})
}

// requireValidLinks checks M13 without the code that enforces it.
func requireValidLinks(t require.TestingT, before, s *State) {
	feeds := func(from, to *entry) bool { return to.Parent == from.Name || from.DeadLetterTopic == to.Name }
	for e := range s.entries.Values() {
		was, _ := before.Topic(e.Name)
		require.True(t, e.Tracked || !was.Tracked, "%s is no longer tracked", e.Name)
		require.Equal(t, e.MaxDeliveries == 0, e.DeadLetterTopic == "")
		if e.DeadLetterTopic != "" {
			target := s.entry(e.DeadLetterTopic)
			require.NotNil(t, target)
			require.Empty(t, target.Parent)
			require.Empty(t, target.Schemas)
		}
		reached := []*entry{e}
		for i := 0; i < len(reached); i++ {
			for next := range s.entries.Values() {
				if feeds(reached[i], next) && !slices.Contains(reached[1:], next) {
					require.NotEqual(t, e.Name, next.Name, "a cycle")
					require.True(t, next.Tracked || !e.Tracked, "%s is not tracked", next.Name)
					reached = append(reached, next)
				}
			}
		}
	}
}

func TestRetryLinksAreCheckedOnLoad(t *testing.T) {
	for _, entries := range [][]*entry{
		{{Topic: trackedTopic("a", "b")}},
		{{Topic: trackedTopic("a", "b")}, {Topic: linkableTopic("b")}},
		{{Topic: trackedTopic("a", "b")}, {Topic: trackedTopic("b", "a")}},
	} {
		_, err := (&stored{Topics: entries}).state(0)
		require.ErrorIs(t, err, ErrRetryConflict)
	}
}

func TestRemoteChildIsNoDeadLetterTopic(t *testing.T) {
	parent := &entry{Topic: linkableTopic("parent"), Children: []Link{{Child: "far", Remote: &RemoteLink{}}}}
	s := unchecked(0, parent)
	_, err := s.Apply(Change{Op: opCreate, Topic: new(trackedTopic("a", "far"))})
	require.ErrorContains(t, err, "far cannot be both a child and a dead-letter topic")
}
