package cluster

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/cluster/group"
	"narad/internal/metastore"
)

// No survivor is chosen while a member has not said what it has.
func TestSurvivorNeedsEveryReport(t *testing.T) {
	end := &group.LogEnd{}
	for _, c := range []struct {
		id     uint64 // of the seat
		report Status
		known  bool
	}{
		{1, Status{Groups: []GroupStatus{{ID: 1, End: end}}}, true},
		{1, Status{}, false},
		{1, Status{Groups: []GroupStatus{{ID: 1}}}, false},
		{0, Status{Groups: []GroupStatus{{End: end}}}, false},
		{1, Status{Groups: []GroupStatus{{ID: 2, End: end}}}, false},
		{1, Status{Groups: []GroupStatus{{ID: 1, End: end}}, Volume: "another"}, false},
	} {
		g := &metastore.Group{Number: 1, Seats: []metastore.Seat{{Member: "a", ID: c.id}}}
		_, known := survivor(g, map[string]*Status{"a": &c.report})
		require.Equal(t, c.known, known, "%+v", c)
	}
}
