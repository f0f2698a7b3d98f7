package consume

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestOnlyAFastFullReplyRaisesTheLimit(t *testing.T) {
	var b batchLimits
	for _, reply := range []struct {
		n     int32
		took  time.Duration
		limit int32
	}{
		{40, 4 * transferGoal, 10},
		{10, transferGoal / 2, 10},
		{9, 0, 10},
		{10, 0, 20},
	} {
		b.note("owner", reply.n, reply.took)
		require.Equal(t, reply.limit, b.apply("owner", 100), "%+v", reply)
	}
}
