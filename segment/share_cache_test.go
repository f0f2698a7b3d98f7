package segment

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// Logs that share a cache of decoded records stay within its limit in total, apart from each log's
// newest block.
func TestCacheShare(t *testing.T) {
	share := NewCacheShare(100)
	a, b := cache{share: share}, cache{share: share}
	at := func(i int64) *block { return &block{extent: extent{from: 2 * i, to: 2*i + 2}, bytes: 30} }
	for i := range int64(5) {
		require.True(t, a.put(at(i)))
	}
	require.Equal(t, []int{3, 90}, []int{len(a.blocks), int(share.used.Load())})
	for i := range int64(5) {
		require.True(t, b.put(at(i)))
		require.Len(t, b.blocks, 1)
	}
	require.Equal(t, int64(120), share.used.Load())
	require.True(t, a.put(at(5)))
	require.Len(t, a.blocks, 2)
	a.dropRange(0, 100)
	require.Equal(t, int64(30), share.used.Load())
	b.drop()
	require.Zero(t, share.used.Load())
}
