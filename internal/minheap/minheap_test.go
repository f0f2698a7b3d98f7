package minheap

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

func TestAgainstASortedSlice(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var h Heap[int, int]
		var model []int
		for _, key := range rapid.SliceOfN(rapid.IntRange(-10, 30), 50, 200).Draw(t, "keys") {
			switch {
			case key > 0:
				h.Push(key, -key)
				model = append(model, key)
			case key == 0:
				slices.Reverse(h)
				h.Init()
			case len(model) > 0:
				slices.Sort(model)
				require.Equal(t, Entry[int, int]{model[0], -model[0]}, h.Pop())
				model = model[1:]
			}
		}
		require.Len(t, h, len(model))
	})
}
