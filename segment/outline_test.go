package segment

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
)

// scatteredLog is a log whose cache holds only its last block.
type scatteredLog struct {
	*Log
	dir   hooked
	hook  *hook
	share *CacheShare
	want  []Record
}

// newScatteredLog commits n records with fields, of about size bytes, in commits of batch records.
func newScatteredLog(t *testing.T, codec Codec, n, size, batch int) *scatteredLog {
	s := &scatteredLog{share: NewCacheShare(1)}
	s.dir, s.hook = realDir(t)
	s.Log = open(t, s.dir, Options{Codec: codec, Cache: s.share, SegmentBytes: 1 << 20})
	rng := rand.New(rand.NewPCG(1, 2))
	for i := range n {
		r := rec(i, 0)
		for len(r.Payload) < size {
			r.Payload = fmt.Appendf(r.Payload, "%d,", rng.IntN(100))
		}
		r.Origin = Origin{Log: 7, Seq: uint64(3 * i)}
		r.Fields = (&Attributes{ID: fmt.Sprint(i), SentMs: 1}).Append(nil)
		s.want = append(s.want, r)
	}
	for i := 0; i < n; i += batch {
		commit(t, s.Log, int64(i), s.want[i:min(i+batch, n)]...)
	}
	return s
}

// readShuffled reads and checks every record in random order, and returns the bytes read.
func (s *scatteredLog) readShuffled(t *testing.T) (bytes int) {
	s.hook.reset()
	for _, i := range rand.New(rand.NewPCG(3, 4)).Perm(len(s.want)) {
		got, err := s.Read(int64(i))
		require.NoError(t, err)
		got.CommittedMs = 0
		require.Equal(t, s.want[i], got)
	}
	for _, c := range s.hook.calls {
		if c.op == "read" {
			bytes += c.size
		}
	}
	return bytes
}

func TestScatteredReadsDoNotCostAFrameEach(t *testing.T) {
	for _, codec := range []Codec{CodecNone, CodecZstd}[:testsize.Pick(1, 2)] {
		for _, batch := range []int{1000, 5}[:testsize.Pick(1, 1, 2)] {
			t.Run(fmt.Sprint(codec, "/", batch), func(t *testing.T) {
				const n, size = 4000, 1000
				s := newScatteredLog(t, codec, n, size, batch)
				require.Less(t, s.readShuffled(t), 12*n*size)
				require.NoError(t, s.Close())
				require.Zero(t, s.share.used.Load())
			})
		}
	}
}

func TestScatteredReadsOfSmallFrames(t *testing.T) {
	const n, size = 600, 300
	s := newScatteredLog(t, CodecNone, n, size, 1)
	require.Less(t, s.readShuffled(t), 20*n*size)
}

func TestSequentialReadsMakeNoOutlines(t *testing.T) {
	s := newScatteredLog(t, CodecNone, 3000, 1000, 500)
	requireAll(t, s.Log, s.want)
	requireAll(t, s.Log, s.want)
	require.Empty(t, s.cache.outlines.all)
}

// Large and small frames in one block get pieces of their own.
func TestScatteredReadsOfMixedFrames(t *testing.T) {
	s := newScatteredLog(t, CodecNone, 0, 0, 1)
	for i := range 60 {
		batch := recs(len(s.want), 1+i%2*7, 400)
		commit(t, s.Log, int64(len(s.want)), batch...)
		s.want = append(s.want, batch...)
	}
	s.readShuffled(t)
	require.Less(t, s.readShuffled(t), 10*len(s.want)*400)
}

// A piece is verified like a frame, so rot after the outline was made is never delivered.
func TestRotBehindAnOutline(t *testing.T) {
	for _, s := range []*scatteredLog{
		newScatteredLog(t, CodecNone, 600, 1000, 100),
		newScatteredLog(t, CodecZstd, 600, 1000, 100),
		newScatteredLog(t, CodecNone, 200, 3000, 1), // each piece is a whole frame
	} {
		s.readShuffled(t)
		o := s.cache.outlineFor(150)
		require.NotNil(t, o)
		p := o.pieces[len(o.pieces)/2]
		file := fileBytes(t, s.dir, 0)
		file[o.at+int64(p.at+p.size)-1] ^= 1
		f, err := s.dir.Open(fileName(0))
		require.NoError(t, err)
		_, err = f.WriteAt(file, 0)
		require.NoError(t, err)
		require.NoError(t, f.Close())
		requireRead(t, s.Log, 0, s.want[0]) // evicts the block

		offset := o.from + int64(p.first)
		for range 2 {
			_, err = s.Read(offset)
			require.True(t, isCorrupt(err), "%v", err)
			requireRead(t, s.Log, 0, s.want[0])
		}
	}
}

func TestOutlineOfASegmentThatDoesNotOpen(t *testing.T) {
	s := newScatteredLog(t, CodecNone, 0, 0, 1)
	for range hotSegments + 2 {
		batch := recs(len(s.want), 10, 1000)
		commit(t, s.Log, int64(len(s.want)), batch...)
		s.want = append(s.want, batch...)
		require.NoError(t, s.Seal())
	}
	requireAll(t, s.Log, s.want)
	requireRead(t, s.Log, 5, s.want[5])
	for i := 10; i < len(s.want); i += 10 { // closes the first segment
		requireRead(t, s.Log, int64(i), s.want[i])
	}
	s.hook.before = failOn("open")
	_, err := s.Read(5)
	require.ErrorIs(t, err, errDisk)
}

// The cache is charged for decompressed records, and a reader gets a copy of their fields too.
func TestCachedRecordsWithFields(t *testing.T) {
	const n, size = 100, 1000
	s := newScatteredLog(t, CodecZstd, n, size, n)
	for range 2 {
		got, err := s.Read(1)
		require.NoError(t, err)
		require.Equal(t, s.want[1].Fields, got.Fields)
		clear(got.Fields)
	}
	require.Greater(t, s.share.used.Load(), int64(n*size))
}

func TestOutlinesAreBounded(t *testing.T) {
	const size = 100 << 10
	put := func(c *cache, n int64) {
		for i := range n {
			c.putOutline(&outline{extent: extent{from: 10 * i, to: 10*i + 10}, bytes: size})
			require.NotNil(t, c.outlineFor(10*i+1), "the newest outline is kept")
		}
	}
	var alone cache
	put(&alone, 1000)
	require.InDelta(t, maxOutlineBytes-size/2, alone.outlines.bytes, size/2)

	shared := cache{share: NewCacheShare(1 << 20)}
	put(&shared, 100)
	require.Len(t, shared.outlines.all, 10)
	shared.dropRange(0, 1000)
	require.Zero(t, shared.share.used.Load())
	shared.putOutline(&outline{extent: extent{to: 10}, bytes: 2 << 20})
	require.NotNil(t, shared.outlineFor(1), "even if it exceeds the limit alone")
}
