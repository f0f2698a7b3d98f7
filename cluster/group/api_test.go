package group

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestBetterLogEnd(t *testing.T) {
	worstFirst := []LogEnd{
		{Damaged: true, Lineage: 9},
		{},
		{Lineage: 9}, // a wiped node has joined the lineage
		{Damaged: true, Lineage: 1, Term: 1, Index: 1},
		{Damaged: true, Lineage: 9, Term: 9, Index: 9},
		{Lineage: 1, Term: 1, Index: 8},
		{Lineage: 1, Term: 1, Index: 9, Findings: Findings{NeedsReset: true}},
		{Lineage: 1, Term: 1, Index: 9},
		{Lineage: 1, Term: 2, Index: 3},
		{Lineage: 2, Term: 1, Index: 1},
	}
	for i, a := range worstFirst {
		for j, b := range worstFirst {
			require.Equal(t, i > j, a.better(b), "%+v and %+v", a, b)
		}
	}
}

func TestLongestLogWithFewerRecords(t *testing.T) {
	end := func(lineage, index uint64, records int64) LogEnd {
		return LogEnd{Lineage: lineage, Term: 1, Index: index, Findings: Findings{Records: records}}
	}
	unbounded, damaged := end(2, 9, 30), end(2, 8, 90)
	unbounded.LostBounds, damaged.Damaged = true, true
	lagging := unbounded
	unbounded.Applied, lagging.Applied = 8, 7
	for name, bestFirst := range map[string][]LogEnd{
		"it has lost records":          {end(2, 8, 90), unbounded},
		"a third has yet to apply":     {end(2, 8, 20), end(2, 7, 90), unbounded},
		"it may have yet to apply":     {lagging, end(2, 8, 90)},
		"the other has its log too":    {end(2, 9, 90), lagging},
		"it has lost only its bounds":  {unbounded, end(2, 8, 30)},
		"it has its bounds":            {end(2, 9, 30), end(2, 8, 90)},
		"the other is damaged":         {unbounded, damaged, end(2, 7, 10)},
		"the other's lineage is older": {unbounded, end(1, 8, 90)},
	} {
		for i := range bestFirst {
			ends := slices.Concat(bestFirst[i:], bestFirst[:i])
			require.Equal(t, bestFirst[0], ends[BestFounder(ends)], name)
		}
	}
}
