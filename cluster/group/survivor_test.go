package group

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// Copies are not compared by their records, because a complete one may have yet to apply them.
func TestSurvivor(t *testing.T) {
	worstFirst := []LogEnd{
		{Damaged: true, Lineage: 9},
		{},
		{Lineage: 9}, // a wiped node has joined the lineage
		{Damaged: true, Loss: Loss{Parts: 1}, Lineage: 9, Term: 9, Index: 9},
		{Damaged: true, Lineage: 1, Term: 1, Index: 1},
		{Damaged: true, Loss: Loss{Records: 2}, Lineage: 9, Term: 9, Index: 9},
		{Damaged: true, Lineage: 9, Term: 9, Index: 9},
		{Lineage: 1, Term: 1, Index: 8},
		{Lineage: 1, Term: 1, Index: 9},
		{Lineage: 1, Term: 2, Index: 3},
		{Lineage: 2, Term: 1, Index: 1},
	}
	for i, worse := range worstFirst {
		for _, better := range worstFirst[i+1:] {
			require.Equal(t, 1, Survivor([]LogEnd{worse, better}), "%+v and %+v", worse, better)
			require.Equal(t, 0, Survivor([]LogEnd{better, worse}), "%+v and %+v", better, worse)
		}
	}
}
