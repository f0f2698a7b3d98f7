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
		want  int64
	}{
		{routing.Clock{Term: 1, AheadMs: 9000, Measured: true}, 20_000, 9000},
		{routing.Clock{Term: 1, AheadMs: 1000, Measured: true}, 20_000, 5000},
		{routing.Clock{Term: 1, AheadMs: 9000}, 20_000, 5000},
		{routing.Clock{Term: 1, AheadMs: 9000}, 2000, 2000},
		{routing.Clock{Term: 2, AheadMs: 1000, Measured: true}, 20_000, 1000},
		{routing.Clock{Term: 2, AheadMs: 5000}, 20_000, 5000},
	} {
		s := Bound{Term: 1, AheadMs: 5000}
		changes := test.want != s.AheadMs || test.from.Term != s.Term
		require.Equal(t, changes, s.observe(test.from, test.ageMs), test)
		require.Equal(t, test.want, s.AheadMs, test)
		require.Equal(t, test.from.Term, s.Term, test)
	}
}

// R6: a replay after a restart may span a step back of every clock. The readings from before the
// step seem to lie in the future, which must not make those after it seem old.
func TestReplayAcrossStepBack(t *testing.T) {
	for name, test := range map[string]struct {
		stored Bound
		from   routing.Clock
		want   int64
	}{
		"stored":   {Bound{Term: 1, AheadMs: 200}, routing.Clock{Term: 1}, 200},
		"new term": {Bound{}, routing.Clock{Term: 1, AheadMs: 200}, 200},
		"unknown":  {Bound{}, routing.Clock{Term: 1, AheadMs: routing.UnknownClock.AheadMs}, 1300},
	} {
		b := test.stored
		b.observe(test.from, -6500)
		require.EqualValues(t, -6500, b.AheadMs, name)
		b.observe(test.from, 1300)
		require.Equal(t, test.want, b.AheadMs, name)
	}
}
