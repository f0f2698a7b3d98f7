package segment

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"narad/env"
	"narad/env/vfs"
	"narad/internal/record"
	"narad/internal/testutil/testsize"
)

// timed is a log with a manual wall clock, in milliseconds.
type timed struct {
	*Log
	clock  *clock
	dir    hooked
	hook   *hook
	events events
	next   int
}

func newTimed(t testing.TB, o Options) *timed {
	dir, h := memDir(t)
	l := &timed{clock: &clock{}, dir: dir, hook: h}
	l.reopen(t, o)
	return l
}

func (l *timed) reopen(t testing.TB, o Options) {
	if l.Log != nil {
		require.NoError(t, l.Close())
	}
	o.Event = l.events.add
	log, err := Open(env.Simulated(l.clock, nil), l.dir, o)
	require.NoError(t, err)
	l.Log = log
	t.Cleanup(func() { log.Close() })
}

// at commits one record at the given wall clock time.
func (l *timed) at(t testing.TB, ms int64) {
	l.clock.wall = env.Wall(ms) * env.Wall(time.Millisecond)
	_, err := l.Commit([]Record{rec(l.next, 100)})
	require.NoError(t, err)
	l.next++
}

func (l *timed) removed() (all []Removed) {
	for _, v := range l.events.take() {
		if r, ok := v.(Removed); ok {
			all = append(all, r)
		}
	}
	return all
}

// Two 100-byte records fill a segment.
var pairs = Options{SegmentBytes: 200}

// RET-03, RET-04: whole segments are removed, oldest first, and only if their last record is older
// than the cutoff.
func TestRetainRemovesWholeSegments(t *testing.T) {
	require.EqualValues(t, 64<<20, Options{}.withDefaults().SegmentBytes, "CFG-08")
	l := newTimed(t, pairs)
	for _, ms := range []int64{10, 20, 30, 40, 50, 60, 70} {
		l.at(t, ms)
	}
	require.Equal(t, []int64{0, 2, 4, 6}, logFiles(t, l.dir))
	size := int64(len(fileBytes(t, l.dir, 0)))
	for _, step := range []struct {
		cutoff   int64
		oldest   int64
		segments int
		next     int64
	}{
		{10, 0, 0, 20},
		{20, 0, 0, 20}, // the last record is 20: not older than the cutoff
		{21, 2, 1, 40},
		{40, 2, 0, 40},
		{61, 6, 2, 70},
		{70, 6, 0, 70},
	} {
		l.removed()
		r, err := l.Retain(step.cutoff)
		require.NoError(t, err)
		want := Retained{step.segments, 2 * int64(step.segments), size * int64(step.segments), step.oldest, step.next}
		require.Equal(t, want, r, "cutoff %d", step.cutoff)
		require.Equal(t, step.oldest, l.Oldest())
		require.Equal(t, step.oldest, logFiles(t, l.dir)[0])
		if reported := l.removed(); step.segments > 0 {
			require.Equal(t, []Removed{{step.segments, r.Records, r.Bytes, step.oldest, step.cutoff - 1, false}}, reported)
		} else {
			require.Empty(t, reported)
		}
		next, known, err := Peek(l.dir)
		require.NoError(t, err)
		require.True(t, known)
		require.Equal(t, step.next, next)
	}
	for off := range l.HighWatermark() {
		r, err := l.Read(off)
		var floor *FloorError
		if off < 6 {
			require.ErrorAs(t, err, &floor)
			require.Equal(t, FloorError{off, 6}, *floor)
		} else {
			require.NoError(t, err)
			require.Equal(t, rec(int(off), 100).Payload, r.Payload)
		}
	}
	entries, err := l.dir.List()
	require.NoError(t, err)
	require.Len(t, entries, 2, "indexes go with their segments, bounds stay")
}

// The active segment is sealed when its first record expires and removed when its last one does.
// The next offset is preserved, even across a restart. RET-05, Q-52
func TestRetainRollsTheActiveSegment(t *testing.T) {
	for _, restarts := range []bool{false, true} {
		t.Run(fmt.Sprint("restarts=", restarts), func(t *testing.T) {
			l := newTimed(t, Options{})
			again := func() {
				if restarts {
					l.reopen(t, Options{})
				}
			}
			l.at(t, 10)
			l.at(t, 30)
			again()
			r, err := l.Retain(10)
			require.NoError(t, err)
			require.Equal(t, Retained{Oldest: 0, Next: 10}, r)
			r, err = l.Retain(11)
			require.NoError(t, err)
			require.Equal(t, Retained{Oldest: 0, Next: 30}, r, "sealed, not removed: its last record is of 30")
			require.Equal(t, []int64{0, 2}, logFiles(t, l.dir))
			l.at(t, 40)
			again()
			r, err = l.Retain(31)
			require.NoError(t, err)
			require.Equal(t, int64(2), r.Oldest)
			require.Equal(t, int64(40), r.Next)
			r, err = l.Retain(41)
			require.NoError(t, err)
			require.Equal(t, Retained{1, 1, r.Bytes, 3, NeverMs}, r)
			require.Equal(t, []int64{3}, logFiles(t, l.dir))
			for range 3 { // an empty log stays as it is
				again()
				require.Equal(t, int64(3), l.Oldest())
				require.Equal(t, int64(3), l.HighWatermark())
				r, err = l.Retain(NeverMs)
				require.NoError(t, err)
				require.Equal(t, Retained{Oldest: 3, Next: NeverMs}, r)
				next, known, err := Peek(l.dir)
				require.NoError(t, err)
				require.True(t, known)
				require.Equal(t, int64(NeverMs), next)
			}
			l.at(t, 50)
			requireRead(t, l.Log, 3, rec(3, 100))
		})
	}
}

// Retention on a log that was never written removes nothing and creates no file.
func TestRetainOfNothing(t *testing.T) {
	l := newTimed(t, Options{})
	r, err := l.Retain(NeverMs)
	require.NoError(t, err)
	require.Equal(t, Retained{Next: NeverMs}, r)
	require.Empty(t, logFiles(t, l.dir))
	require.NoError(t, l.Close())
	_, err = l.Retain(NeverMs)
	require.ErrorIs(t, err, ErrClosed)
}

// If the wall clock goes backwards, records keep the newest timestamp so far, so nothing expires
// early. RET-03
func TestRetainAfterTheClockWentBack(t *testing.T) {
	l := newTimed(t, pairs)
	for _, ms := range []int64{1000, 100, 200, 300} {
		l.at(t, ms)
	}
	r, err := l.Retain(1000)
	require.NoError(t, err)
	require.Zero(t, r.Segments)
	r, err = l.Retain(1001)
	require.NoError(t, err)
	require.Equal(t, 2, r.Segments)
}

// Retention reads times from the records, so a missing, wrong or unreadable index has no effect.
func TestRetainReadsTheLastRecord(t *testing.T) {
	for name, corrupt := range map[string]func(t *testing.T, l *timed){
		"index":    func(*testing.T, *timed) {},
		"no index": func(t *testing.T, l *timed) { require.NoError(t, l.dir.Dir.Remove(indexName(0))) },
		"index of another segment": func(t *testing.T, l *timed) {
			b, err := vfs.ReadFile(l.dir.Dir, indexName(2), 1000)
			require.NoError(t, err)
			writeFile(t, l.dir.Dir, indexName(0), b)
		},
	} {
		t.Run(name, func(t *testing.T) {
			l := newTimed(t, pairs)
			for _, ms := range []int64{10, 20, 30, 40, 50} {
				l.at(t, ms)
			}
			require.NoError(t, l.Close())
			corrupt(t, l)
			l.Log = nil
			l.reopen(t, pairs)
			r, err := l.Retain(20)
			require.NoError(t, err)
			require.Equal(t, Retained{Oldest: 0, Next: 20}, r)
			r, err = l.Retain(21)
			require.NoError(t, err)
			require.Equal(t, 1, r.Segments)
		})
	}
}

// Unreadable records do not keep a segment alive. One with a corrupt end expires with its last
// readable record, and one with no readable record expires with its successor.
func TestRetainOfDamagedSegments(t *testing.T) {
	l := newTimed(t, pairs)
	for _, ms := range []int64{10, 20, 30, 40, 50, 60, 70} {
		l.at(t, ms)
	}
	require.NoError(t, l.Close())
	flip := func(base int64, fromEnd int) {
		b := fileBytes(t, l.dir.Dir, base)
		b[len(b)-fromEnd] ^= 1
		writeFile(t, l.dir.Dir, fileName(base), b)
	}
	flip(0, 5) // the record at time 20
	flip(2, 5) // the records at times 40 and 30
	flip(2, 5+len(fileBytes(t, l.dir.Dir, 2))/2)
	l.Log = nil
	l.reopen(t, pairs)
	r, err := l.Retain(10)
	require.NoError(t, err)
	require.Equal(t, Retained{Oldest: 0, Next: 10}, r)
	r, err = l.Retain(11)
	require.NoError(t, err)
	require.Equal(t, int64(2), r.Oldest)
	require.Equal(t, int64(60), r.Next)
	r, err = l.Retain(61)
	require.NoError(t, err)
	require.Equal(t, int64(6), r.Oldest)
}

// A read in progress when its segment is removed returns the record or a FloorError, and the file
// is closed afterwards.
func TestReadsConcurrentWithRetain(t *testing.T) {
	for _, at := range []string{"open", "read"} {
		t.Run(at, func(t *testing.T) {
			dir, h := realDir(t)
			l := open(t, dir, pairs)
			for i := range 5 {
				commit(t, l, int64(i), rec(i, 100))
			}
			l = reopen(t, l, dir, pairs) // no file is open, nothing is cached
			inside, proceed := make(chan struct{}), make(chan struct{})
			var once sync.Once
			h.before = func(c call) error {
				if c.op == at && c.name == fileName(0) {
					stop := false
					once.Do(func() { stop = true })
					if stop {
						close(inside)
						<-proceed
					}
				}
				return nil
			}
			result := make(chan error)
			go func() {
				_, err := l.Read(0)
				result <- err
			}()
			<-inside
			r, err := l.Retain(time.Now().Add(time.Hour).UnixMilli())
			require.NoError(t, err)
			require.Equal(t, int64(5), r.Oldest)
			close(proceed)
			err = <-result
			var floor *FloorError
			if at == "open" { // the file is already unlinked
				require.ErrorAs(t, err, &floor)
			} else if err != nil {
				require.ErrorAs(t, err, &floor)
			}
			_, err = l.Read(0)
			require.ErrorAs(t, err, &floor)
			require.Empty(t, l.hot, "no removed segment stays open")
			require.Empty(t, l.cache.blocks)
		})
	}
}

// A removed segment's file stays open for its last reader, and no longer.
func TestRemovedFileIsClosedByItsLastUser(t *testing.T) {
	dir, _ := sealedPair(t, 10)
	l := open(t, dir, Options{})
	s := l.segs[0]
	file, err := l.pin(s)
	require.NoError(t, err)
	_, err = l.Retain(NeverMs)
	require.NoError(t, err)
	_, err = file.Size()
	require.NoError(t, err)
	l.unpin(s)
	_, err = file.Size()
	require.ErrorIs(t, err, fs.ErrClosed)
}

// retainAt makes the next call of op on the first segment remove all records first.
func retainAt(t *testing.T, l *Log, h *hook, op string) {
	h.before = func(c call) error {
		if c.op == op && c.name == fileName(0) {
			h.before = nil
			_, err := l.Retain(NeverMs)
			require.NoError(t, err)
		}
		return nil
	}
}

// A corrupt record that expires during its read is not reported to OnCorrupt.
func TestCorruptReadConcurrentWithRetain(t *testing.T) {
	dir, h := sealedPair(t, 10)
	b := fileBytes(t, dir, 0)
	b[len(b)/2-1] ^= 1
	writeFile(t, dir, fileName(0), b)
	l := open(t, dir, Options{OnCorrupt: func(error) error { return errDisk }})
	retainAt(t, l, h, "read")
	_, err := l.Read(0)
	require.ErrorAs(t, err, new(*FloorError))
}

// A commit may get between Retain's look at the active segment and its roll.
func TestRollSparesAFreshSegment(t *testing.T) {
	l := newTimed(t, pairs)
	l.at(t, 10)
	require.NoError(t, l.roll(10))
	require.Equal(t, []int64{0}, logFiles(t, l.dir))
}

func TestRemoveWhileStopsAtAnError(t *testing.T) {
	l := newTimed(t, pairs)
	for ms := range int64(7) {
		l.at(t, ms)
	}
	_, err := l.RemoveWhile(func(s Span) (bool, error) {
		if s.Base == 2 {
			return true, errDisk
		}
		return true, nil
	})
	require.ErrorIs(t, err, errDisk)
	require.LessOrEqual(t, l.Oldest(), int64(2))
}

// Removal stops at the first segment that the caller needs, or cannot decide about.
func TestRemovalSparesWhatIsNeeded(t *testing.T) {
	l := newTimed(t, pairs)
	for ms := range int64(7) {
		l.at(t, ms)
	}
	_, err := l.RetainUnless(100, func(int64) (bool, error) { return false, errDisk })
	require.ErrorIs(t, err, errDisk)
	r, err := l.RetainUnless(100, func(end int64) (bool, error) { return end == 4, nil })
	require.NoError(t, err)
	require.EqualValues(t, 2, r.Oldest)
	r, err = l.RemoveWhile(func(s Span) (bool, error) { return s.End != 6, nil })
	require.NoError(t, err)
	require.EqualValues(t, 4, r.Oldest)

	l.reopen(t, pairs) // finds an empty segment, whose name need not be durable while others remain
	l.hook.before = failOn("create")
	r, err = l.RemoveBelow(6)
	require.NoError(t, err)
	require.EqualValues(t, 6, r.Oldest)
}

// Peek leaves a torn first frame to Open, and ignores a directory that is named like a segment.
func TestPeekAtOddFiles(t *testing.T) {
	dir, _ := memDir(t)
	require.NoError(t, dir.Mkdir(fileName(0)))
	whole := frames(10, 1)
	for _, n := range []int{len(whole), len(whole) - 1} {
		writeFile(t, dir, fileName(1), whole[:n])
		_, known, err := Peek(dir)
		require.NoError(t, err)
		require.Equal(t, n == len(whole), known)
	}
	writeFile(t, dir, fileName(1), nil) // an emptied segment does not make the log empty
	writeFile(t, dir, fileName(2), frames(10, 2))
	_, known, err := Peek(dir)
	require.NoError(t, err)
	require.False(t, known)
}

// A removal that fails halfway is completed by the next call, but its offsets are gone immediately.
func TestRetainResumesAfterFailure(t *testing.T) {
	for _, op := range []string{"remove", "syncdir"} {
		t.Run(op, func(t *testing.T) {
			l := newTimed(t, pairs)
			for _, ms := range []int64{10, 20, 30, 40, 50} {
				l.at(t, ms)
			}
			l.hook.before = failOn(op)
			_, err := l.Retain(45)
			require.ErrorIs(t, err, errDisk)
			require.Equal(t, int64(4), l.Oldest())
			require.NoError(t, l.Err())
			l.hook.before = nil
			r, err := l.Retain(45)
			require.NoError(t, err)
			require.Equal(t, int64(4), r.Oldest)
			require.Equal(t, []int64{4}, logFiles(t, l.dir))
		})
	}
}

// On a full disk no new segment can be created, but sealed ones are still removed to free space.
func TestRetainOnAFullDisk(t *testing.T) {
	l := newTimed(t, pairs)
	for _, ms := range []int64{10, 20, 30} {
		l.at(t, ms)
	}
	l.hook.before = failOn("create", "write")
	_, err := l.Retain(100)
	require.ErrorIs(t, err, errDisk)
	require.Equal(t, int64(2), l.Oldest())
	require.Equal(t, []int64{2}, logFiles(t, l.dir))
	l.hook.before = nil
	r, err := l.Retain(100)
	require.NoError(t, err)
	require.Equal(t, int64(3), r.Oldest)
}

// RET-03, RET-04, RET-05, G2, G8: checks random histories of commits, clock jumps in both
// directions, restarts, codecs and retention against a slice model.
func TestRetainAgainstAModel(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		l := newTimed(t, Options{})
		options := func() Options {
			return Options{
				SegmentBytes: rapid.Int64Range(100, 700).Draw(rt, "segment"), FrameBytes: 300,
				Codec: record.Codec(rapid.IntRange(0, 1).Draw(rt, "codec")),
			}
		}
		l.reopen(t, options())
		var stamps []int64 // commit times of all records
		wall, floor, oldest, cut := int64(1000), int64(0), int64(0), int64(0)
		rt.Repeat(map[string]func(*rapid.T){
			"commit": func(rt *rapid.T) {
				wall += rapid.Int64Range(-50, 200).Draw(rt, "clock")
				floor = max(floor, wall)
				l.at(t, wall)
				stamps = append(stamps, floor)
			},
			"restart": func(rt *rapid.T) {
				l.reopen(t, options())
				if int64(len(stamps)) == oldest {
					floor = 0 // an empty log has no earlier commit time
				}
			},
			"retain": func(rt *rapid.T) {
				cutoff := wall - rapid.Int64Range(-100, 600).Draw(rt, "age")
				cut = max(cut, cutoff)
				before := l.Oldest()
				r, err := l.Retain(cutoff)
				require.NoError(rt, err)
				for off := before; off < r.Oldest; off++ {
					require.Less(rt, stamps[off], cutoff, "offset %d was removed early", off)
				}
				if n := len(stamps); n > 0 && stamps[n-1] < cutoff {
					require.Equal(rt, int64(n), r.Oldest, "all are expired")
				}
				require.GreaterOrEqual(rt, r.Next, cutoff)
				require.NoError(rt, l.Close())
				next, known, err := Peek(l.dir)
				require.NoError(rt, err)
				require.True(rt, known)
				require.Equal(rt, r.Next, next)
				l.Log = nil
				l.reopen(t, options())
				if int64(len(stamps)) == r.Oldest {
					floor = 0
				}
				oldest = r.Oldest
			},
			"": func(rt *rapid.T) {
				require.Equal(rt, oldest, l.Oldest())
				require.Equal(rt, int64(len(stamps)), l.HighWatermark())
				if oldest == int64(len(stamps)) {
					return
				}
				off := rapid.Int64Range(oldest, int64(len(stamps))-1).Draw(rt, "offset")
				r, err := l.Read(off)
				require.NoError(rt, err)
				require.Equal(rt, stamps[off], r.CommittedMs)
				require.True(rt, strings.HasPrefix(string(r.Payload), fmt.Sprint(off, ":")))
			},
		})
	})
}

// Concurrent commits, reads, Close and Retain return only the documented errors.
func TestRetainConcurrently(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	dir, _ := realDir(t)
	for range 2 {
		l := open(t, dir, Options{SegmentBytes: 2000})
		var g sync.WaitGroup
		stop := make(chan struct{})
		for range 3 {
			g.Go(func() {
				for i := 0; ; i++ {
					select {
					case <-stop:
						return
					default:
					}
					off := l.Oldest() + int64(i%7) - 3
					_, err := l.Read(off)
					var floor *FloorError
					if err != nil && !errors.As(err, &floor) && !errors.Is(err, ErrAboveHW) && !errors.Is(err, ErrClosed) {
						t.Errorf("offset %d: %v", off, err)
						return
					}
				}
			})
		}
		g.Go(func() {
			for i := 0; i < 60; i++ {
				if _, err := l.Retain(time.Now().UnixMilli()); err != nil && !errors.Is(err, ErrClosed) {
					t.Errorf("retain: %v", err)
				}
			}
		})
		for i := range 100 {
			_, err := l.Commit([]Record{rec(i, 300)})
			require.NoError(t, err)
		}
		hw := l.HighWatermark()
		require.NoError(t, l.Close())
		close(stop)
		g.Wait()
		if t.Failed() {
			return
		}
		l = open(t, dir, Options{})
		require.Equal(t, hw, l.HighWatermark())
		require.NoError(t, l.Close())
	}
}

// After a restart, the age of the active segment is still that of its first record.
func TestRetainReadsTheFirstRecord(t *testing.T) {
	dir, _ := memDir(t)
	o := Options{Replica: true, FrameBytes: indexStride}
	l := open(t, dir, o)
	require.NoError(t, l.CommitAt(0, stamped(0, 1000)))
	r, err := reopen(t, l, dir, o).Retain(0)
	require.NoError(t, err)
	require.EqualValues(t, 10, r.Next)
}
