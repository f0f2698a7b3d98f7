package wal

import (
	"errors"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/env/vfs"
	"narad/internal/record"
	"narad/sim/disk"
)

// faulty is a rig on which one call fails. Unlike in TestEveryCallFails, it may be a read.
type faulty struct {
	*rig
	disk   *disk.Disk
	armed  atomic.Bool // calls are counted, and may fail
	failed atomic.Pointer[disk.Op]
}

// sweep runs a script once for each call that it makes within try, and fails that call.
func sweep(t *testing.T, files map[string][]byte, script func(*faulty)) {
	start := diskWith(t, files)
	for n := int64(1); ; n++ {
		f := &faulty{disk: start.Clone()}
		var calls atomic.Int64
		f.rig = newDiskRig(t, f.disk, func(o disk.Op) error {
			if !f.armed.Load() || o.Kind == disk.OpOpenRoot || calls.Add(1) != n {
				return nil
			}
			if o.Kind == disk.OpSync {
				f.disk.SyncFails(o.Ino, true)
			}
			f.failed.Store(&o)
			return syscall.EIO
		})
		script(f)
		if f.failed.Load() == nil {
			require.Greater(t, n, int64(1))
			return
		}
	}
}

// try runs a step and reports whether no call has failed yet. The step must return the error of a
// failed call, or emit it in an event.
func (f *faulty) try(step func() error) bool {
	f.armed.Store(true)
	err := step()
	f.armed.Store(false)
	o := f.failed.Load()
	if o == nil {
		require.NoError(f.t, err)
		return true
	}
	for _, e := range eventsOf[Damaged](f.rig) {
		err = errors.Join(err, e.Err)
	}
	for _, e := range eventsOf[SegmentPrepared](f.rig) {
		err = errors.Join(err, e.Err)
	}
	if bestEffort := o.Kind == disk.OpRemove && o.Path == preparedName; !bestEffort {
		require.ErrorIs(f.t, err, syscall.EIO, "%v", o)
	}
	return false
}

// unprocessed opens the log on d, and returns its checkpoint and the payloads from there on.
func unprocessed(t *testing.T, d *disk.Disk) (uint64, []string) {
	l := openRig(t, d).open(Options{})
	defer l.Close()
	stored, _ := l.Checkpoint()
	return stored, survivors(t, l, stored)
}

// recoveries returns logs that between them take Open through all its steps.
func recoveries() map[string]map[string][]byte {
	rotten := func(first uint64) []byte {
		b := segmentOf(first, "one", "two", "three", "four")
		b[frameBytes("one", "two")-1] ^= 1
		return b
	}
	one, two := SegmentName(1), appendCheckpoint(nil, 2)
	frames, large := segmentOf(1, "one", "two"), strings.Repeat("x", loadChunk/2)
	return map[string]map[string][]byte{
		"new":               {},
		"empty segment":     {one: frames, SegmentName(3): nil, checkpointName: two},
		"legacy checkpoint": {one: frames, checkpointName: point(2)},
		"ends in a hole":    {one: append(segmentOf(1, "one"), segmentOf(9, "two")...)},
		"large":             {one: segmentOf(1, large, large)},
		"holes": {
			one: rotten(1), SegmentName(5): preparedSegment(rotten(5), 500), checkpointName: two,
			NamesFile: record.AppendWALNames(nil, []record.WALName{{Name: 7}}),
		},
	}
}

// Open reports every call that fails. The next Open recovers the same records, and durably.
func TestEveryCallOfOpenFails(t *testing.T) {
	for name, files := range recoveries() { // order-free: independent subtests
		t.Run(name, func(t *testing.T) {
			wantPoint, want := unprocessed(t, diskWith(t, files))
			sweep(t, files, func(f *faulty) {
				f.try(func() error {
					l, err := f.tryOpen(Options{})
					f.armed.Store(false)
					if err != nil {
						return err
					}
					return l.Close()
				})
				l := f.open(Options{})
				first, err := l.Append([]byte("more"))
				require.NoError(t, err)
				stored, got := unprocessed(t, f.disk.Durable())
				require.Equal(t, wantPoint, stored)
				require.Equal(t, append(want, "more"), got)

				require.NoError(t, l.SetCheckpoint(first+1))
				require.NoError(t, l.Close())
				stored, _ = unprocessed(t, f.disk.Durable())
				require.Equal(t, first+1, stored)
			})
		})
	}
}

// Open replaces a checkpoint that is beyond the end of the log, and then fails. The old file
// must not return after the next Open, because it would cover the new records.
func TestIgnoredCheckpointDoesNotReturn(t *testing.T) {
	files := map[string][]byte{SegmentName(1): segmentOf(1, "a"), checkpointName: point(3)}
	sweep(t, files, func(f *faulty) {
		f.try(func() error {
			l, err := f.tryOpen(Options{End: 2})
			f.armed.Store(false)
			if err != nil {
				return err
			}
			return l.Close()
		})
		l := f.open(Options{End: 2})
		defer l.Close()
		_, err := l.Append([]byte("b"), []byte("c"))
		require.NoError(t, err)
		_, got := unprocessed(t, f.disk.Durable())
		require.Equal(t, []string{"a", "b", "c"}, got)
	})
}

// WAL-18: a power loss during Open changes neither the checkpoint nor the records.
func TestPowerLossDuringRepairs(t *testing.T) {
	for _, name := range []string{"empty segment", "legacy checkpoint", "ends in a hole"} {
		d := diskWith(t, recoveries()[name])
		wantPoint, want := unprocessed(t, d.Clone())
		r := newDiskRig(t, d)
		r.hooks.after = func(o op) {
			for image := range tally.Crashes(d, 30) {
				stored, got := unprocessed(t, image)
				require.Equal(t, wantPoint, stored, "%s: %s %s", name, o.kind, o.name)
				require.Equal(t, want, got)
			}
		}
		require.NoError(t, r.open(Options{}).Close())
	}
}

// A failed read is reported, and is not taken for corruption: the next attempt skips nothing more.
func TestEveryCallOfAReaderFails(t *testing.T) {
	files := map[string][]byte{SegmentName(1): segmentOf(1, "one", "two", "three", "four")}
	sweep(t, files, func(f *faulty) {
		l := f.open(Options{})
		defer l.Close()
		_, ino, err := f.disk.Lookup(f.disk.Root(), "wal/"+SegmentName(1))
		require.NoError(t, err)
		f.disk.FlipBit(ino, int64(frameBytes("one", "two")-1)*8)
		r := l.NewReader(3)
		defer r.Close()
		f.try(func() error { _, _, _, err := r.Next(); return err })
		require.Equal(t, []string{"one", "three", "four"}, survivors(t, l, 1))
	})
}

func TestEveryCallOfARollOverAnOrphanFails(t *testing.T) {
	sweep(t, map[string][]byte{SegmentName(1): segmentOf(1, "one")}, func(f *faulty) {
		l := f.open(Options{SegmentBytes: 30})
		defer l.Close()
		require.NoError(t, vfs.ReplaceFile(l.dir, SegmentName(2), nil))
		f.try(func() error { _, err := l.Append([]byte("two")); return err })
	})
}

// A log recycles a file that is too long, rolls to it while idle, appends a record that does not
// fit it, and is suspended on the next prepared segment.
func TestEveryCallAroundPreparedSegmentsFails(t *testing.T) {
	const size = zeroChunk + 100
	files := map[string][]byte{
		SegmentName(1): make([]byte, size+100), SegmentName(2): nil,
		checkpointName: appendCheckpoint(nil, 2),
	}
	sweep(t, files, func(f *faulty) {
		l := f.open(preparedOptions(size))
		defer func() {
			l.Close()
			after := openRig(t, f.disk.Durable()).open(Options{})
			require.Equal(t, l.Next(), after.Next())
			require.NoError(t, after.Close())
		}()
		appends := func(bytes int) bool {
			return f.try(func() error {
				_, err := l.Append(make([]byte, bytes))
				awaitPrepared(t, l)
				return err
			})
		}
		awaitRemovals(t, l)
		if !appends(600) {
			return
		}
		require.NoError(t, l.SetCheckpoint(3))
		removed := func() bool { return len(eventsOf[SegmentRemoved](f.rig)) == 2 }
		require.Eventually(t, removed, time.Minute, 10*time.Microsecond)
		awaitRemovals(t, l)
		if !appends(size) {
			return
		}
		fill(t, l, 1)
		require.True(t, onPrepared(l)())

		var s *Suspended
		if !f.try(func() (err error) { s, err = l.Suspend(); return err }) {
			return
		}
		b, _ := f.disk.DurableFile("wal/" + SegmentName(4))
		require.Equal(t, frameBytes("x"), len(b), "a closed segment holds only frames")
		f.try(func() error {
			resumed, err := s.Resume(f.dir())
			if err == nil {
				l = resumed
			}
			return err
		})
	})
}
