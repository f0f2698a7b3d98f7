package group

import (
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
		{Lineage: 1, Term: 1, Index: 9, NeedsReset: true},
		{Lineage: 1, Term: 1, Index: 9},
		{Lineage: 1, Term: 2, Index: 3},
		{Lineage: 2, Term: 1, Index: 1},
	}
	for i, a := range worstFirst {
		for j, b := range worstFirst {
			require.Equal(t, i > j, a.Better(b), "%+v and %+v", a, b)
		}
	}
}
