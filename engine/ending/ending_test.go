package ending

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	_ "narad/internal/testutil/testsize"
)

func TestSetAgainstAnArray(t *testing.T) {
	const size = 40
	kinds := rapid.Custom(func(t *rapid.T) Kind { return Kind(rapid.IntRange(0, int(Removed)).Draw(t, "kind")) })
	rapid.Check(t, func(t *rapid.T) {
		var s Set
		var want [size]Kind
		for range rapid.IntRange(1, 20).Draw(t, "edits") {
			kind, spared := kinds.Draw(t, "to"), kinds.Draw(t, "spared")
			offsets := rapid.SliceOf(rapid.Int64Range(0, size-1)).Draw(t, "offsets")
			s = s.Where(func(k Kind) bool { return k != spared }, At(kind, offsets...)...)
			for _, offset := range offsets {
				if want[offset] != spared {
					want[offset] = kind
				}
			}
		}
		parsed, ok := Parse([]byte(s))
		require.True(t, ok)
		require.Equal(t, s, parsed)

		from, to := rapid.Int64Range(0, size).Draw(t, "from"), rapid.Int64Range(0, size).Draw(t, "end")
		from, to = min(from, to), max(from, to)
		limit := rapid.IntRange(4, 12).Draw(t, "limit")
		slice, bounded := s.Slice(from, to), s.Bounded(limit)
		require.LessOrEqual(t, len(slices.Collect(bounded.Ranges())), limit)
		require.Equal(t, s.RemovedBelow(), bounded.RemovedBelow())
		for offset := range int64(size) {
			require.Equal(t, want[offset], s.Of(offset))
			require.Contains(t, []Kind{want[offset], Unknown}, bounded.Of(offset), "it may only forget")
			if from <= offset && offset < to {
				require.Equal(t, want[offset], slice.Of(offset))
			} else {
				require.Equal(t, Acked, slice.Of(offset))
			}
		}
	})
}

func TestBulkRemovalIsOneRange(t *testing.T) {
	var s Set
	for from := int64(0); from < 1_000_000; from += 1000 {
		s = s.With(Range{from, from + 1000, Deleted})
	}
	require.Equal(t, []Range{{0, 1_000_000, Deleted}}, slices.Collect(s.Ranges()))
}

func TestBoundedForgetsTheOldest(t *testing.T) {
	s := Set("").With(At(Dead, 1, 3, 5, 7, 9, 11)...).Bounded(4)
	require.Equal(t, []Range{{1, 6, Unknown}, {7, 8, Dead}, {9, 10, Dead}, {11, 12, Dead}}, slices.Collect(s.Ranges()))
}

// The encoding is stored, and must not change.
func TestEncoding(t *testing.T) {
	s := Set("").With(Range{0, 2, Removed}, Range{3, 4, Dead}, Range{4, 5, Deleted}, Range{300, 301, Unknown})
	require.Equal(t, "\x00\x15\x01\x0b\x00\x0c\xa7\x02\x09", string(s))
	require.Contains(t, string(s.Encode(7)), `{"identity":7,"ranges":"ABUBCwAMpwIJ"}`)
	require.True(t, Untold.Cut(5).IsUntold())
	require.False(t, s.IsUntold())
	for _, bad := range []string{"\x00", "\x00\x0f", "\x00\x01", "\x00\x08", "\x00\x09\x00\x09", "\xff\xff", string(Untold) + "\x00\x0b"} {
		_, ok := Parse([]byte(bad))
		require.False(t, ok, "%q", bad)
	}
}

func BenchmarkEditFullSet(b *testing.B) {
	var offsets []int64
	for i := range int64(MaxRanges) {
		offsets = append(offsets, 100*i)
	}
	s := Set("").With(At(Dead, offsets...)...)
	for b.Loop() {
		s.With(At(Deleted, 100*MaxRanges)...).Bounded(MaxRanges).Encode(1)
	}
}
