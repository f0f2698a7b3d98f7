package fifo

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

func TestAgainstASlice(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var q Queue[int]
		var model []int
		for i, op := range rapid.SliceOfN(rapid.IntRange(0, 9), 50, 200).Draw(t, "operations") {
			switch n := len(model) / 2; {
			case op == 9:
				q.Drop(n)
				model = model[n:]
			case op == 8:
				q.Keep(n)
				model = model[:n]
			case op == 7 && len(model) > 0:
				require.Equal(t, model[0], q.Pop())
				model = model[1:]
			default:
				q.Push(i)
				model = append(model, i)
			}
			require.True(t, slices.Equal(model, q.Items()), "%v is not %v", q.Items(), model)
		}
	})
}

func TestMemoryFollowsTheLength(t *testing.T) {
	var q Queue[int]
	for i := range 10_000 {
		if q.Push(i); q.Len() > 10 {
			q.Pop()
		}
	}
	require.LessOrEqual(t, cap(q.items), 64)
}
