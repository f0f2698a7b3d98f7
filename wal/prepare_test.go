package wal

import (
	"bytes"
	"fmt"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/env"
	"narad/internal/record"
	"narad/internal/testutil/testsize"
	"narad/sim/disk"
)

// preparedOptions make a log prepare segments after a few records.
func preparedOptions(size int64) Options {
	return Options{SegmentBytes: size, IdleRollBytes: 500, CheckpointSync: atOnce, Preallocate: true}
}

// appendUntil appends records of 200 bytes until the condition holds.
func appendUntil(t *testing.T, l *Log, done func() bool) {
	t.Helper()
	for range 2000 {
		if done() {
			return
		}
		_, err := l.Append(bytes.Repeat([]byte{'x'}, 200))
		require.NoError(t, err)
		awaitPrepared(t, l)
	}
	require.Fail(t, "never")
}

func awaitPrepared(t *testing.T, l *Log) {
	require.Eventually(t, func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		return !l.prepared.wanted && l.prepared.state != prepareBusy
	}, time.Minute, 10*time.Microsecond)
}

// awaitRemovals waits until only the active segment is left.
func awaitRemovals(t *testing.T, l *Log) {
	require.Eventually(t, func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		return len(l.segments) == 1 && l.prepared.state != prepareBusy
	}, time.Minute, 10*time.Microsecond)
}

func onPrepared(l *Log) func() bool {
	return func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		return l.tail.seg.prepared && l.tail.seg.size > 0
	}
}

// An append to a prepared segment writes only its frame, and does not change the file size.
func TestAppendsIntoPreparedSegment(t *testing.T) {
	const size = 3<<20 + 77 // needs several steps, and is not sector-aligned
	r := newDiskRig(t, disk.New(disk.Adversarial))
	o := preparedOptions(size)
	l := r.open(o)
	_, err := l.Append(make([]byte, 300))
	require.NoError(t, err)
	awaitPrepared(t, l)
	require.Contains(t, r.names(), preparedName)
	require.Equal(t, []SegmentPrepared{{}}, eventsOf[SegmentPrepared](r))
	b := r.contents()[preparedName]
	require.Equal(t, string(record.AppendWALTrailer(make([]byte, size), size)), b)

	_, err = l.Append([]byte("two"))
	require.NoError(t, err)
	require.Equal(t, []SegmentRolled{{First: 2, Prepared: true}}, eventsOf[SegmentRolled](r), "the growing segment is left at once")
	require.NoError(t, l.SetCheckpoint(2))
	require.Eventually(t, func() bool { return len(eventsOf[SegmentRemoved](r)) == 1 }, time.Minute, time.Millisecond)
	require.True(t, eventsOf[SegmentRemoved](r)[0].Recycled)

	_, err = l.Append([]byte("three"), []byte("four"))
	require.NoError(t, err)
	want := append(l.writeOf(2, "two"), l.writeOf(3, "three", "four")...)
	require.Equal(t, string(want)+b[len(want):], r.contents()[SegmentName(2)])
	got, next := readAll(t, l, 2)
	require.Equal(t, []string{"two", "three", "four"}, got)

	require.NoError(t, l.SetCheckpoint(next)) // no roll, because it would free nothing
	require.Eventually(t, func() bool { stored, durable := l.Checkpoint(); return stored == durable }, time.Minute, time.Millisecond)
	require.NoError(t, l.Close())
	require.Equal(t, []string{SegmentName(2), checkpointName}, r.names())
	require.Equal(t, string(want), r.contents()[SegmentName(2)], "nothing but frames after a stop")
	require.Len(t, eventsOf[SegmentRolled](r), 1)
	r.open(Options{}).Close()
	require.Empty(t, eventsOf[TailCut](r))
}

// A prepared segment is filled although the next is ready, and is trimmed when the log leaves it.
func TestPreparedSegmentIsFilled(t *testing.T) {
	r := writeLog(t, nil)
	l := r.open(preparedOptions(4000))
	appendUntil(t, l, func() bool { return len(eventsOf[SegmentRolled](r)) == 2 })
	sealed := r.contents()[SegmentName(eventsOf[SegmentRolled](r)[0].First)]
	require.Equal(t, 4000-4000%(record.WALHeaderSize+200), len(sealed))
	require.NoError(t, l.Close())
}

// When space is scarce, no file is prepared. Even a recycled one may have to grow.
func TestPreparationLeavesRoom(t *testing.T) {
	const capacity = 1 << 20
	for _, tt := range []struct {
		keepFree   int64
		checkpoint uint64 // at 2, the first segment is recycled
		prepared   bool
	}{{0, 1, true}, {capacity, 1, false}, {0, 2, true}, {capacity, 2, false}} {
		d := diskWith(t, map[string][]byte{
			SegmentName(1): segmentOf(1, "one"), SegmentName(2): nil,
			checkpointName: point(tt.checkpoint),
		})
		d.SetCapacity(capacity)
		r, o := newDiskRig(t, d), preparedOptions(4000)
		o.KeepFree = tt.keepFree
		l, err := Open(r.env, r.dir().(hookDir).Dir, o) // a hookDir does not report its space
		require.NoError(t, err)
		if tt.checkpoint == 2 {
			awaitRemovals(t, l)
		}
		appendUntil(t, l, func() bool { return l.Next() == 5 })
		require.Equal(t, tt.prepared, onPrepared(l)(), "%+v", tt)
		require.NoError(t, l.Close())
	}
}

// A file freed by compaction is recycled with none of its old contents, whatever its size.
func TestRecycling(t *testing.T) {
	r := newDiskRig(t, disk.New(disk.Adversarial))
	l := r.open(Options{SegmentBytes: 9000, CheckpointSync: atOnce})
	appendUntil(t, l, func() bool { return len(r.names()) == 3 })
	require.NoError(t, l.Close())

	l = r.open(preparedOptions(4000)) // smaller segments
	require.NoError(t, l.SetCheckpoint(l.Next()))
	awaitRemovals(t, l)
	require.Contains(t, r.names(), preparedName)
	appendUntil(t, l, func() bool { return len(eventsOf[SegmentPrepared](r)) > 0 })
	require.Equal(t, SegmentPrepared{Recycled: true}, eventsOf[SegmentPrepared](r)[0])
	require.Equal(t, string(record.AppendWALTrailer(make([]byte, 4000), 4000)), r.contents()[preparedName])
	for range 10 {
		rolled := len(eventsOf[SegmentRolled](r))
		appendUntil(t, l, func() bool { return len(eventsOf[SegmentRolled](r)) > rolled })
		require.NoError(t, l.SetCheckpoint(l.Next()))
		awaitRemovals(t, l) // otherwise the next file is prepared before one can be recycled
		prepared := len(eventsOf[SegmentPrepared](r))
		appendUntil(t, l, func() bool { return len(eventsOf[SegmentPrepared](r)) > prepared })
		require.Equal(t, SegmentPrepared{Recycled: true}, eventsOf[SegmentPrepared](r)[prepared])
	}
	stored, _ := l.Checkpoint()
	_, next := readAll(t, l, stored)
	require.Equal(t, l.Next(), next)
	require.NoError(t, l.Close())
}

// The event for a prepared or recycled file is emitted before any task can use the file.
func TestEventsComeBeforeUse(t *testing.T) {
	r := newDiskRig(t, disk.New(disk.Adversarial))
	var l *Log
	var recycled, prepared atomic.Int64
	r.onEvent = func(v Event) {
		switch e := v.(type) {
		case SegmentPrepared:
			prepared.Add(1)
		case SegmentRemoved:
			if !e.Recycled {
				return
			}
			recycled.Add(1)
		default:
			return
		}
		l.mu.Lock()
		defer l.mu.Unlock()
		guard(func() { require.Equal(inHook{t}, prepareBusy, l.prepared.state, "%#v", v) })
	}
	l = r.open(preparedOptions(4000))
	for range 3 {
		rolled := len(eventsOf[SegmentRolled](r))
		appendUntil(t, l, func() bool { return len(eventsOf[SegmentRolled](r)) > rolled })
		require.NoError(t, l.SetCheckpoint(l.Next()))
		awaitRemovals(t, l)
	}
	require.EqualValues(t, 3, recycled.Load())
	require.EqualValues(t, 3, prepared.Load())
	require.NoError(t, l.Close())
}

// A reader whose segment is recycled under it does not report corruption.
func TestReaderOfRecycledSegment(t *testing.T) {
	r := newDiskRig(t, disk.New(disk.Adversarial))
	o := Options{SegmentBytes: 600 << 10, CheckpointSync: atOnce}
	l := r.open(o)
	big := bytes.Repeat([]byte{'x'}, 100<<10)
	for range 9 { // five in the first segment, four in the second
		_, err := l.Append(big)
		require.NoError(t, err)
	}
	require.NoError(t, l.Close())
	o.Preallocate = true
	l = r.open(o)
	reader := l.NewReader(1)
	_, _, ok, err := reader.Next() // buffers 256 KiB, or two and a half records
	require.NoError(t, err)
	require.True(t, ok)
	failing := l.NewReader(2)
	_, _, _, err = failing.Next()
	require.NoError(t, err)
	require.NoError(t, failing.file.Close()) // so that its next read fails
	require.NoError(t, l.SetCheckpoint(6))
	require.Eventually(t, func() bool { return len(eventsOf[SegmentRemoved](r)) == 1 }, time.Minute, time.Millisecond)
	require.True(t, eventsOf[SegmentRemoved](r)[0].Recycled)
	_, err = l.Append([]byte("ten"))
	require.NoError(t, err)
	require.Eventually(t, func() bool { return len(eventsOf[SegmentPrepared](r)) == 1 }, time.Minute, time.Millisecond)
	require.Equal(t, SegmentPrepared{Recycled: true}, eventsOf[SegmentPrepared](r)[0])

	_, _, ok, err = reader.Next()
	require.NoError(t, err)
	require.True(t, ok)
	_, _, _, err = reader.Next()
	require.ErrorIs(t, err, ErrCompacted)
	_, _, _, err = failing.Next()
	require.ErrorIs(t, err, ErrCompacted)
	reader.Seek(6)
	seq, _, ok, err := reader.Next()
	require.NoError(t, err)
	require.True(t, ok)
	require.EqualValues(t, 6, seq)
	require.NoError(t, reader.Close())
	require.NoError(t, l.Close())
}

// WAL-10: if preparing a segment fails at any step, appends continue in a segment that grows.
func TestFailedPreparation(t *testing.T) {
	for _, kind := range []string{"create", "preallocate", "write", "sync"} {
		t.Run(kind, func(t *testing.T) {
			r := newDiskRig(t, disk.New(disk.Adversarial))
			l := r.open(preparedOptions(4000))
			r.failOnce(kind, preparedName, 100, syscall.ENOSPC)
			appendUntil(t, l, func() bool { return len(eventsOf[SegmentRolled](r)) > 0 })
			require.False(t, eventsOf[SegmentRolled](r)[0].Prepared)
			events := eventsOf[SegmentPrepared](r)
			require.ErrorIs(t, events[0].Err, syscall.ENOSPC)
			require.ErrorContains(t, events[0].Err, "prepare the next segment")
			require.Len(t, events, 1, "it is not retried until the next segment")
			require.NotContains(t, r.names(), preparedName, "its space is freed")
			appendUntil(t, l, onPrepared(l))
			require.NoError(t, l.Err())
			require.NoError(t, l.Close())
		})
	}
}

// A failed rename, whether or not it took effect, discards the prepared file and fails no append.
func TestFailedRenameOfPreparedSegment(t *testing.T) {
	for _, done := range []bool{false, true} {
		t.Run(fmt.Sprint(done), func(t *testing.T) {
			r := newDiskRig(t, disk.New(disk.Adversarial))
			l := r.open(preparedOptions(4000))
			r.hooks.mu.Lock()
			failed := false
			r.hooks.before = func(o op) (int, error) {
				if failed || o.kind != "rename" {
					return 0, nil
				}
				failed = true
				if done {
					d, err := r.env.FS().OpenRoot(r.path, false)
					require.NoError(t, err)
					require.NoError(t, d.Rename(preparedName, o.name))
					require.NoError(t, d.Close())
				}
				return 0, syscall.EIO
			}
			r.hooks.mu.Unlock()
			appendUntil(t, l, func() bool { return len(eventsOf[SegmentRolled](r)) > 0 })
			require.True(t, failed)
			require.NotContains(t, r.names(), preparedName, "its space is freed")
			require.False(t, eventsOf[SegmentRolled](r)[0].Prepared)
			appendUntil(t, l, onPrepared(l))
			require.NoError(t, l.Close())
			_, next := readAll(t, r.open(Options{}), 1)
			require.Equal(t, l.Next(), next)
		})
	}
}

// After a failed directory sync, a recycled file may reappear under its old name, so it is never
// written.
func TestFailedRecyclingIsNotUsed(t *testing.T) {
	r := newDiskRig(t, disk.New(disk.Adversarial))
	l := r.open(Options{SegmentBytes: 3000, CheckpointSync: atOnce})
	appendUntil(t, l, func() bool { return len(r.names()) == 4 })
	require.NoError(t, l.Close())
	l = r.open(preparedOptions(3000))
	old, err := r.dir().Stat(SegmentName(1))
	require.NoError(t, err)
	r.failOnce("syncdir", "", 0, syscall.EIO)
	require.NoError(t, l.SetCheckpoint(20))
	require.Eventually(t, func() bool { return len(eventsOf[SegmentRemoved](r)) > 0 }, time.Minute, time.Millisecond)
	require.ErrorIs(t, eventsOf[SegmentRemoved](r)[0].Err, syscall.EIO)
	for range 10 {
		require.NoError(t, l.SetCheckpoint(max(21, l.Next())))
		appendUntil(t, l, func() bool { stored, durable := l.Checkpoint(); return stored == durable })
		appendUntil(t, l, onPrepared(l))
		d := r.dir()
		entries, err := d.List()
		require.NoError(t, err)
		for _, e := range entries {
			if strings.HasSuffix(e.Name, segmentSuffix) {
				require.NotEqual(t, old.ID, e.ID, e.Name)
			}
		}
		d.Close()
	}
	require.NoError(t, l.Close())
}

// A record larger than a segment does not overwrite a prepared segment's trailer.
func TestLargeRecordAfterPreparation(t *testing.T) {
	// The log rolls because the segment is either full or fully processed.
	for _, idle := range []bool{false, true} {
		r := newDiskRig(t, disk.New(disk.Adversarial))
		l := r.open(preparedOptions(4000))
		_, err := l.Append(make([]byte, 500))
		require.NoError(t, err)
		awaitPrepared(t, l)
		if idle {
			require.NoError(t, l.SetCheckpoint(l.Next()))
			require.Eventually(t, func() bool { return len(eventsOf[SegmentRolled](r)) == 1 }, time.Minute, time.Millisecond)
		}
		large := strings.Repeat("large", 2000)
		first, err := l.Append([]byte(large))
		require.NoError(t, err)
		require.Equal(t, string(l.writeOf(first, large)), r.contents()[SegmentName(first)])
		appendUntil(t, l, onPrepared(l))
		got, _ := readAll(t, l, first)
		require.Equal(t, large, got[0])
		require.NoError(t, l.Close())
	}
}

// A request for the next file waits while compaction recycles one, and lapses if the log fails.
func TestPreparationWaitsForRecycling(t *testing.T) {
	for _, failure := range []error{nil, syscall.EIO} {
		l := newLog(env.OS(), nil, preparedOptions(4000)) // the test plays its tasks
		l.prepared.wanted = true
		require.True(t, l.claimRecycling())
		_, ok := l.takePreparation()
		require.False(t, ok)
		l.releasePreparation(prepareStale, nil)
		require.True(t, l.prepared.wake.ParkUntil(l.env.Now().Add(time.Second)), "it is woken")
		l.err = failure
		_, ok = l.takePreparation()
		require.Equal(t, failure == nil, ok)
	}
}

// Closing or failing the log abandons preparation.
func TestCloseEndsPreparation(t *testing.T) {
	r := newDiskRig(t, disk.New(disk.Adversarial))
	o := preparedOptions(64 << 20)
	syncs := 0
	started := make(chan bool)
	var l *Log
	r.hooks.after = func(o op) {
		if o.name == preparedName && o.kind == "sync" {
			if syncs++; syncs == 1 {
				close(started)
			}
			for !l.isClosing() {
				time.Sleep(10 * time.Microsecond)
			}
		}
	}
	l = r.open(o)
	_, err := l.Append(make([]byte, 300))
	require.NoError(t, err)
	<-started
	require.NoError(t, l.Close())
	require.Equal(t, 1, syncs)
	require.Empty(t, eventsOf[SegmentPrepared](r), "the unfinished file is not offered to a roll")
	require.NotContains(t, r.names(), preparedName)
}

// preparedSegment returns the contents of a prepared segment in use: frames, zeros, trailer.
func preparedSegment(frames []byte, limit int) []byte {
	b := make([]byte, limit)
	copy(b, frames)
	return record.AppendWALTrailer(b, int64(limit))
}

// WAL-30: a killed process may leave any prefix of a write, and a power loss any subset of its
// sectors. Recovery finds the complete frames before the first torn one.
func TestTornPreparedSegment(t *testing.T) {
	payloads := samplePayloads()
	whole := segmentOf(1, payloads...)
	for _, limit := range []int{len(whole), len(whole) + 1, len(whole) + 19, len(whole) + 20, 1000, 3000}[:testsize.Pick(1, 6)] {
		frames, end := 0, 0
		for size := range len(whole) + 1 {
			if size == end+record.WALHeaderSize+len(payloads[min(frames, 5)]) {
				end = size
				frames++
			}
			r := writeLog(t, map[string][]byte{SegmentName(1): preparedSegment(whole[:size], limit)})
			requireSame(t, r, append([]string(nil), payloads[:frames]...))
			require.EqualValues(t, end, len(r.contents()[SegmentName(1)]))
			cuts := eventsOf[TailCut](r)
			if size == end {
				require.Empty(t, cuts, "%d of %d, limit %d", size, len(whole), limit)
				continue
			}
			require.Len(t, cuts, 1)
			require.EqualValues(t, end, cuts[0].Offset)
			require.LessOrEqual(t, cuts[0].Bytes, int64(size-end))
		}
	}
}

// A flipped byte loses the frame that holds it, and nothing if it is in the zeros or the trailer.
func TestEveryByteOfPreparedSegmentFlipped(t *testing.T) {
	payloads := samplePayloads()
	whole := segmentOf(1, payloads...)
	lastFrame := len(whole) - len(payloads[5]) - record.WALHeaderSize
	file := preparedSegment(whole, 700)
	for i := range file {
		if !sample(i, 13, 3) {
			continue
		}
		for _, flip := range []byte{0x01, 0x10, 0x80, 0xff} {
			b := bytes.Clone(file)
			b[i] ^= flip
			r := writeLog(t, map[string][]byte{SegmentName(1): b})
			switch {
			case i >= len(whole):
				requireSame(t, r, payloads)
			case i >= lastFrame+8 && i < lastFrame+16:
				requireLost(t, r, Options{}, payloads, 6)
			case i >= lastFrame:
				requireSame(t, r, payloads[:5])
			default:
				requireLost(t, r, Options{End: 7}, payloads, recordAt(payloads, i))
			}
		}
	}
}

// A sealed segment may still have its zeros, with or without the trailer, but its records must be
// contiguous with the next segment's.
func TestUntrimmedSealedSegment(t *testing.T) {
	payloads := samplePayloads()
	whole := segmentOf(1, payloads...)
	both := append(append([]string(nil), payloads...), payloads...)
	for _, first := range [][]byte{preparedSegment(whole, 1000), preparedSegment(whole, len(whole)), append(bytes.Clone(whole), make([]byte, 99)...)} {
		r := writeLog(t, map[string][]byte{SegmentName(1): first, SegmentName(7): segmentOf(7, payloads...)})
		requireSame(t, r, both)
		require.Empty(t, eventsOf[TailCut](r))
		for i := range whole { // a lost frame is detected
			if !sample(i, 13, 3) {
				continue
			}
			for _, to := range []byte{0, 0x55} {
				b := bytes.Clone(first)
				for j := i; j < len(whole); j++ {
					b[j] = to
				}
				var lost []uint64
				for seq := recordAt(payloads, i); seq < 7 && !bytes.Equal(b, first); seq++ {
					lost = append(lost, seq)
				}
				requireLost(t, writeLog(t, map[string][]byte{SegmentName(1): b, SegmentName(7): segmentOf(7, payloads...)}), Options{}, both, lost...)
			}
		}
	}
	junk := preparedSegment(whole, 1000)
	junk[900] = 1
	requireLost(t, writeLog(t, map[string][]byte{SegmentName(1): junk, SegmentName(7): segmentOf(7, payloads...)}), Options{}, both)
}

// A prepared segment with no frames is truncated, which is not a torn write.
func TestPreparedSegmentWithoutFrames(t *testing.T) {
	r := writeLog(t, map[string][]byte{
		SegmentName(1): segmentOf(1, "one"), SegmentName(2): preparedSegment(nil, 700),
		SegmentName(2) + tmpSuffix: nil, // from an interrupted replacement
	})
	d := r.dir()
	l := r.open(Options{})
	now, err := d.Stat(SegmentName(2))
	require.NoError(t, err)
	require.Zero(t, now.Size)
	require.Empty(t, eventsOf[TailCut](r))
	require.NoError(t, l.Close())
	require.NoError(t, d.Close())
}

// A record that ends in bytes resembling a trailer is still read as a record.
func TestRecordResemblingTrailer(t *testing.T) {
	head := segmentOf(1, "one", strings.Repeat("x", 84))
	b := record.AppendWALTrailer(nil, int64(len(head)))
	evil := strings.Repeat("x", 84) + string(b)
	whole := segmentOf(1, "one", evil)
	require.Equal(t, string(b), string(whole[len(head):]))
	requireSame(t, writeLog(t, map[string][]byte{SegmentName(1): whole}), []string{"one", evil})
	torn := bytes.Clone(whole)
	torn[len(whole)-20] ^= 1
	requireSame(t, writeLog(t, map[string][]byte{SegmentName(1): torn}), []string{"one"})
	for i := range len(segmentOf(1, "one")) {
		b := bytes.Clone(whole)
		b[i] ^= 0x20
		requireLost(t, writeLog(t, map[string][]byte{SegmentName(1): b}), Options{End: 3}, []string{"one", evil}, 1)
	}
}
