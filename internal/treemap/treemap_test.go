package treemap

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

func requireBalanced(t require.TestingT, n *node[int]) {
	if n == nil {
		return
	}
	require.InDelta(t, heightOf(n.left), heightOf(n.right), 1)
	require.Equal(t, 1+max(heightOf(n.left), heightOf(n.right)), n.height)
	requireBalanced(t, n.left)
	requireBalanced(t, n.right)
}

func TestEveryVersionBehavesLikeAMap(t *testing.T) {
	keys := rapid.StringMatching("[a-f]{0,2}")
	rapid.Check(t, func(t *rapid.T) {
		versions, models := []Map[int]{{}}, []map[string]int{{}}
		for i := range rapid.IntRange(0, 100).Draw(t, "changes") {
			m, model, key := versions[i], maps.Clone(models[i]), keys.Draw(t, "key")
			if value := rapid.IntRange(0, 2).Draw(t, "value"); value == 0 {
				m = m.Without(key)
				delete(model, key)
			} else {
				m, model[key] = m.With(key, value), value
			}
			versions, models = append(versions, m), append(models, model)
		}

		version := rapid.IntRange(0, len(versions)-1)
		i, j := version.Draw(t, "was"), version.Draw(t, "now")
		m, model := versions[j], models[j]
		requireBalanced(t, m.root)
		require.Equal(t, len(model), m.Len())
		require.Equal(t, model, maps.Collect(m.All()))

		first, got := keys.Draw(t, "first"), []string{}
		value, _ := m.Get(first)
		require.Equal(t, model[first], value)
		for key := range m.From(first) {
			got = append(got, key)
		}
		isBelow := func(key string) bool { return key < first }
		require.True(t, slices.Equal(slices.DeleteFunc(slices.Sorted(maps.Keys(model)), isBelow), got))

		patched, got := maps.Clone(models[i]), nil
		Diff(versions[i], m, func(key string, was, now int) {
			require.Equal(t, patched[key], was)
			require.NotEqual(t, was, now)
			got, patched[key] = append(got, key), now
		})
		maps.DeleteFunc(patched, func(_ string, value int) bool { return value == 0 })
		require.Equal(t, model, patched)
		require.True(t, slices.IsSorted(got))
	})
}

// Each shared node in turn gets a value whose comparison panics, which shows whether Diff visits it.
func TestDiffSkipsWhatTheVersionsShare(t *testing.T) {
	const size = 1000
	var m Map[any]
	for i := range size {
		m = m.With(fmt.Sprint(i), i)
	}
	changed := m.Without("500").With("new", 0)

	visited := 0
	for i := range size {
		_, n, _ := m.root.split(fmt.Sprint(i))
		_, twin, _ := changed.root.split(fmt.Sprint(i))
		if n != twin {
			visited++
			continue
		}
		n.value = []int{}
		func() {
			defer func() {
				if recover() != nil {
					visited++
				}
			}()
			Diff(m, changed, func(string, any, any) {})
		}()
		n.value = i
	}
	require.Less(t, visited, size/20)
}
