package group

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/raft/v3/raftpb"
)

func TestBetterLogEnd(t *testing.T) {
	worstFirst := []LogEnd{
		{Damaged: true, Lineage: 9},
		{},
		{Lineage: 9}, // a wiped node has joined the lineage
		{Damaged: true, Lineage: 1, Term: 1, Index: 1},
		{Damaged: true, Lineage: 9, Term: 9, Index: 9},
		{Lineage: 1, Term: 1, Index: 8, Findings: Findings{Records: 7}},
		{Lineage: 1, Term: 1, Index: 9, Findings: Findings{NeedsReset: true, LostBounds: true, Records: 2}},
		{Lineage: 1, Term: 1, Index: 9, Findings: Findings{NeedsReset: true, LostBounds: true, Records: 5}},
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

func TestCaughtUpIgnoresEmptyEntries(t *testing.T) {
	l := newLog(state{})
	l.append([]*pb.Entry{{Index: new(uint64(1)), Data: []byte("x")}, {Index: new(uint64(2))}})
	require.False(t, l.caughtUp())
	l.applied.Index = 1
	require.True(t, l.caughtUp())
}

func TestLongestLogWithFewerRecords(t *testing.T) {
	end := func(lineage, index uint64, records int64) LogEnd {
		return LogEnd{Lineage: lineage, Term: 1, Index: index, Findings: Findings{Records: records}}
	}
	unbounded, damaged := end(2, 9, 30), end(2, 8, 90)
	unbounded.LostBounds, damaged.Damaged = true, true
	lagging, outdated := unbounded, end(2, 8, 90)
	outdated.Scope = 1
	unbounded.CaughtUp = true
	lagging.Records = 20
	bounded := end(2, 9, 30)
	bounded.CaughtUp = true
	for name, bestFirst := range map[string][]LogEnd{
		"it has lost records":          {end(2, 8, 90), unbounded},
		"a third has yet to apply":     {end(2, 8, 20), end(2, 7, 90), unbounded},
		"it may have yet to apply":     {lagging, end(2, 8, 90)},
		"a topic was deleted between":  {unbounded, outdated},
		"one of each":                  {lagging, unbounded, end(2, 8, 90)},
		"it has lost only its bounds":  {unbounded, end(2, 8, 30)},
		"it has its bounds":            {bounded, end(2, 8, 90)},
		"both are empty":               {{}, {Damaged: true}},
		"the other is damaged":         {unbounded, damaged, end(2, 7, 10)},
		"the other's lineage is older": {unbounded, end(1, 8, 90)},
	} {
		for i := range bestFirst {
			ends := slices.Concat(bestFirst[i:], bestFirst[:i])
			require.Equal(t, bestFirst[0], ends[BestFounder(ends)], name)
		}
	}
}
