package skew

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/engine/routing"
)

// R6: within a term, only the age of a reading lowers the bound, and only a measurement raises it.
func TestSkewIsAnUpperBound(t *testing.T) {
	for _, test := range []struct {
		from  routing.Clock
		ageMs int64
		want  Bound
	}{
		{routing.Clock{Term: 1, AheadMs: 9000, Measured: true}, 20_000, Bound{1, 9000}},
		{routing.Clock{Term: 1, AheadMs: 1000, Measured: true}, 20_000, Bound{1, 5000}},
		{routing.Clock{Term: 1, AheadMs: 9000}, 20_000, Bound{1, 5000}},
		{routing.Clock{Term: 1, AheadMs: 9000}, 2000, Bound{1, 2000}},
		{routing.Clock{Term: 2, AheadMs: 1000, Measured: true}, 20_000, Bound{2, 1000}},
		{routing.Clock{Term: 2, AheadMs: 5000}, 20_000, Bound{2, 5000}},
	} {
		s := Bound{1, 5000}
		changes := test.want != s
		require.Equal(t, changes, s.observe(test.from, test.ageMs), test)
		require.Equal(t, test.want, s, test)
	}
}
