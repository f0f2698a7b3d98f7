package fanout

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/metastore"
)

// Two nodes report a partition while it changes hands. Only a group's logs are comparable.
func TestInOrder(t *testing.T) {
	for _, test := range []struct {
		replicated          bool
		first, second, want int64
	}{{true, 5, 7, 7}, {true, 7, 5, 7}, {false, 7, 5, 5}} {
		parent := metastore.Topic{Partitions: 2}
		if test.replicated {
			parent.Replicas = 3
		}
		reports := []Partition{{End: test.first}, {End: test.second}, {Partition: -1}, {Partition: 2}}
		require.Equal(t, []*Partition{{End: test.want}, nil}, inOrder(parent, reports))
	}
}
