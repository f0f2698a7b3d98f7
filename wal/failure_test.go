package wal

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/env"
	"narad/env/vfs"
	"narad/internal/record"
	"narad/sim"
	"narad/sim/disk"
)

// setHook sets the hook that precedes each op, while a log may be running.
func (r *rig) setHook(before func(op) (int, error)) {
	r.hooks.mu.Lock()
	defer r.hooks.mu.Unlock()
	r.hooks.before = before
}

// failOnce fails the next call of the given kind on a file with the given suffix.
func (r *rig) failOnce(kind, suffix string, short int, err error) {
	r.hooks.mu.Lock()
	defer r.hooks.mu.Unlock()
	done := false
	r.hooks.before = func(o op) (int, error) {
		if done || o.kind != kind || !strings.HasSuffix(o.name, suffix) {
			return 0, nil
		}
		done = true
		return short, err
	}
}

func frameBytes(payloads ...string) (size int) {
	for _, p := range payloads {
		size += record.WALHeaderSize + len(p)
	}
	return size
}

// WAL-09, WAL-10: recovery finds the records that were written before the failure,
// including those whose append returned an error.
func TestRecordsBeforeFailureSurvive(t *testing.T) {
	r := newRig(t)
	l := r.open(Options{})
	_, err := l.Append([]byte("acknowledged"))
	require.NoError(t, err)
	r.failOnce("write", segmentSuffix, frameBytes("one", "two")+7, syscall.EIO)
	_, err = l.Append([]byte("one"), []byte("two"), []byte("three"))
	var failed *FailedError
	require.ErrorAs(t, err, &failed)
	require.ErrorIs(t, err, syscall.EIO)
	require.Equal(t, err, l.Err())
	require.EqualValues(t, 2, l.Next(), "a failed append guarantees nothing")
	require.NoError(t, l.Close())

	l = r.open(Options{})
	got, _ := readAll(t, l, 1)
	require.Equal(t, []string{"acknowledged", "one", "two"}, got)
	require.NoError(t, l.Err())
	first, err := l.Append([]byte("next"))
	require.NoError(t, err)
	require.EqualValues(t, 4, first)
	require.NoError(t, l.Close())
	require.Len(t, eventsOf[Failed](r), 1)
}

// On a full disk the append fails, its bytes are truncated, and the log resumes once there is
// space, in both growing and prepared segments.
func TestFullDiskDoesNotLatch(t *testing.T) {
	for _, cause := range []error{syscall.ENOSPC, syscall.EDQUOT} {
		for _, prepared := range []bool{false, true} {
			r := newRig(t)
			if prepared {
				r = writeLog(t, map[string][]byte{})
			}
			l := r.open(Options{Preallocate: prepared, SegmentBytes: 4096, IdleRollBytes: 100})
			want := []string{"acknowledged"}
			_, err := l.Append([]byte(want[0]))
			require.NoError(t, err)
			for prepared && !l.tail.seg.prepared {
				want = append(want, "more")
				_, err := l.Append([]byte("more"))
				require.NoError(t, err)
			}
			for i := range 3 {
				r.failOnce("write", segmentSuffix, frameBytes("one", "two")+7, cause)
				_, err = l.Append([]byte("one"), []byte("two"), []byte("three"))
				require.ErrorIs(t, err, cause)
				require.False(t, errors.As(err, new(*PartialError)), "nothing is durable")
				require.NoError(t, l.Err())
				want = append(want, fmt.Sprintf("after %d", i))
				seq, err := l.Append([]byte(want[len(want)-1]))
				require.NoError(t, err)
				require.EqualValues(t, len(want), seq, "no number is left out")
			}
			got, _ := readAll(t, l, 1)
			require.Equal(t, want, got)
			require.NoError(t, l.Close())
			requireSame(t, r, want)
			require.Empty(t, eventsOf[Failed](r))
			require.Empty(t, eventsOf[Damaged](r))
		}
	}
}

// A power loss does not bring back the frames of a refused append once the log has rolled. They
// would overlap the next segment, and Open would reject the log.
func TestRollAfterFullDisk(t *testing.T) {
	d := disk.New(disk.Adversarial)
	r := newDiskRig(t, d)
	l := r.open(Options{SegmentBytes: 300})
	fill(t, l, 1)
	r.failOnce("write", segmentSuffix, frameBytes("one"), syscall.ENOSPC)
	_, err := l.Append([]byte("one"), []byte("two"))
	require.ErrorIs(t, err, syscall.ENOSPC)
	large := strings.Repeat("y", 270)
	_, err = l.Append([]byte(large))
	require.NoError(t, err)
	for image := range tally.Crashes(d, 0) {
		_, got := unprocessed(t, image)
		require.Equal(t, []string{"x", large}, got)
	}
	require.NoError(t, l.Close())
}

// If the bytes cannot be truncated either, the log latches.
func TestFullDiskRollbackFails(t *testing.T) {
	r := newRig(t)
	l := r.open(Options{})
	r.hooks.mu.Lock()
	r.hooks.before = func(o op) (int, error) {
		switch o.kind {
		case "write":
			return 5, syscall.ENOSPC
		case "truncate":
			return 0, syscall.EIO
		}
		return 0, nil
	}
	r.hooks.mu.Unlock()
	_, err := l.Append([]byte("one"))
	var failed *FailedError
	require.ErrorAs(t, err, &failed)
	l.Close()
}

// A second sync would prove nothing (D4), so a failed one latches the log without a writer too.
func TestIdleRollbackWhoseSyncFails(t *testing.T) {
	r := newRig(t)
	l := r.open(Options{IdleRollBytes: 1, CheckpointSync: atOnce})
	fill(t, l, 1)
	r.setHook(func(o op) (int, error) {
		if o.kind == "write" || o.kind == "truncate" {
			return frameBytes("one"), syscall.ENOSPC
		}
		return 0, nil
	})
	_, err := l.Append([]byte("one"))
	require.ErrorIs(t, err, syscall.ENOSPC)

	failed := make(chan struct{})
	var once sync.Once
	r.setHook(func(o op) (_ int, err error) {
		if o.kind == "sync" && strings.HasSuffix(o.name, segmentSuffix) {
			once.Do(func() { err = syscall.EIO; close(failed) })
		}
		return 0, err
	})
	require.NoError(t, l.SetCheckpoint(2))
	<-failed // in the idle roll
	_, err = l.Append([]byte("two"))
	require.ErrorAs(t, err, new(*FailedError))
	l.Close()
}

// A rollback that lacked space is retried by Close, or the next Open would find a refused record.
// Until then the log neither appends nor rolls.
func TestCloseCompletesARollback(t *testing.T) {
	r := newRig(t)
	l := r.open(Options{IdleRollBytes: 1, CheckpointSync: atOnce})
	_, err := l.Append([]byte("acknowledged"))
	require.NoError(t, err)
	r.setHook(func(o op) (int, error) {
		if o.kind == "write" || o.kind == "truncate" {
			return frameBytes("one"), syscall.ENOSPC
		}
		return 0, nil
	})
	_, err = l.Append([]byte("one"))
	require.ErrorIs(t, err, syscall.ENOSPC)

	retried := make(chan bool, 10)
	r.setHook(func(o op) (int, error) {
		if o.kind == "truncate" {
			retried <- true
			return 0, syscall.ENOSPC
		}
		return 0, nil
	})
	require.NoError(t, l.SetCheckpoint(2))
	<-retried // by the idle roll
	_, err = l.Append([]byte("two"))
	require.ErrorIs(t, err, syscall.ENOSPC)
	r.setHook(nil)
	require.NoError(t, l.Close())
	require.Empty(t, eventsOf[SegmentRolled](r))
	requireSame(t, r, []string{"acknowledged"})
}

// WAL-11: a failure is permanent, even if its cause goes away. It fails waiting, staged
// and later appends, and the log never writes or syncs again.
func TestFailureLatches(t *testing.T) {
	for _, kind := range []string{"write", "sync"} {
		t.Run(kind, func(t *testing.T) {
			r := newRig(t)
			l := r.open(Options{BatchBytes: 200})
			_, err := l.Append([]byte("acknowledged"))
			require.NoError(t, err)
			entered, release := make(chan bool), make(chan bool)
			var mu sync.Mutex
			calls := 0
			r.hooks.mu.Lock()
			r.hooks.before = func(o op) (int, error) {
				if o.name == checkpointName {
					return 0, nil
				}
				mu.Lock()
				calls++
				mu.Unlock()
				if o.kind != kind {
					return 0, nil
				}
				entered <- true
				<-release
				return 0, syscall.EIO
			}
			r.hooks.mu.Unlock()
			results := make(chan error, 20)
			for range 20 { // in the batch, staged after it, and waiting for room
				go func() {
					_, err := l.Append(make([]byte, 50))
					results <- err
				}()
			}
			<-entered
			require.Eventually(t, func() bool {
				l.mu.Lock()
				defer l.mu.Unlock()
				waiting := 0
				for w := l.queue.head; w != nil; w = w.link {
					waiting++
				}
				return waiting+int(l.staged-2) == 20
			}, 5*time.Second, time.Millisecond)
			release <- true
			var failed *FailedError
			for range 20 {
				require.ErrorAs(t, <-results, &failed)
			}
			before := calls
			for range 3 {
				_, err := l.Append([]byte("later"))
				require.ErrorAs(t, err, &failed)
			}
			require.NoError(t, l.SetCheckpoint(2))
			require.NoError(t, l.Close())
			require.Equal(t, before, calls, "nothing is written or synced after a failure")
			r.hooks.before = nil
			l = r.open(Options{})
			got, _ := readAll(t, l, 1)
			require.Equal(t, "acknowledged", got[0])
			require.NoError(t, l.Close())
		})
	}
}

// syncWriterDir creates files that write and sync in one call, as on Linux.
type syncWriterDir struct{ vfs.Dir }

func (d syncWriterDir) Create(name string) (vfs.File, error) {
	f, err := d.Dir.Create(name)
	return syncWriterFile{f}, err
}

type syncWriterFile struct{ vfs.File }

func (syncWriterFile) WriteAtSync([]byte, int64) error { return syscall.EIO }

func TestFailedWriteAtSyncLatches(t *testing.T) {
	r := writeLog(t, nil)
	l, err := Open(r.env, syncWriterDir{r.dir()}, Options{})
	require.NoError(t, err)
	_, err = l.Append([]byte("x"))
	require.ErrorAs(t, err, new(*FailedError))
	require.EqualValues(t, 1, l.Next())
	require.NoError(t, l.Close())
}

// WAL-12: in a failed log durable records stay readable, and the checkpoint can still move.
func TestReadsAfterFailure(t *testing.T) {
	r := newRig(t)
	l := r.open(Options{CheckpointSync: time.Millisecond})
	for range 10 {
		_, err := l.Append([]byte("x"))
		require.NoError(t, err)
	}
	r.failOnce("sync", segmentSuffix, 0, syscall.EIO)
	_, err := l.Append([]byte("y"))
	require.Error(t, err)
	got, _ := readAll(t, l, 1)
	require.Len(t, got, 10)
	require.NoError(t, l.SetCheckpoint(11))
	require.ErrorIs(t, l.SetCheckpoint(12), ErrCheckpoint)
	require.Eventually(t, func() bool { _, durable := l.Checkpoint(); return durable == 11 }, time.Minute, time.Millisecond)
	require.NoError(t, l.Close())
}

// A reader that is still opening its segment when Close begins does not make the log fail.
func TestClosingLogDoesNotLatch(t *testing.T) {
	l := newRig(t).open(Options{})
	seg := l.tail.seg
	require.NoError(t, l.Close())
	require.ErrorAs(t, l.missing(seg), new(*CorruptError))
	require.NoError(t, l.err)
}

// A failure to create a segment fails only the appends in progress, whose sequence numbers are
// reused.
func TestFailedCreateDoesNotLatch(t *testing.T) {
	r := newRig(t)
	l := r.open(Options{SegmentBytes: 300})
	_, err := l.Append(make([]byte, 250))
	require.NoError(t, err)
	for range 3 {
		r.failOnce("create", segmentSuffix, 0, syscall.ENOSPC)
		_, err = l.Append(make([]byte, 100))
		require.ErrorIs(t, err, syscall.ENOSPC)
		var failed *FailedError
		require.False(t, errors.As(err, &failed))
		require.NoError(t, l.Err())
	}
	require.Len(t, eventsOf[RollFailed](r), 3)
	first, err := l.Append(make([]byte, 100))
	require.NoError(t, err)
	require.EqualValues(t, 2, first)
	require.NoError(t, l.Close())
	l = r.open(Options{})
	require.EqualValues(t, 3, l.Next())
	require.NoError(t, l.Close())
}

// If a batch crosses into a segment that cannot be created, the part before it is durable.
func TestFailedCreateInsideABatch(t *testing.T) {
	r := newRig(t)
	l := r.open(Options{SegmentBytes: 300})
	r.failOnce("create", segmentSuffix, 0, syscall.EMFILE)
	_, err := l.Append(make([]byte, 200), make([]byte, 200), make([]byte, 200))
	require.ErrorIs(t, err, syscall.EMFILE)
	require.EqualValues(t, 2, l.Next())
	first, err := l.Append(make([]byte, 200))
	require.NoError(t, err)
	require.EqualValues(t, 2, first)
	require.NoError(t, l.Close())
}

// A failed create may still have left the file behind.
func TestFailedCreateLeavesOrphan(t *testing.T) {
	for _, size := range []int{0, 5} {
		r := newRig(t)
		l := r.open(Options{SegmentBytes: 300})
		_, err := l.Append(make([]byte, 250))
		require.NoError(t, err)
		d := r.dir()
		f, err := d.Create(SegmentName(2))
		require.NoError(t, err)
		require.NoError(t, f.Truncate(int64(size)))
		_, err = l.Append(make([]byte, 100))
		if size == 0 {
			require.NoError(t, err)
		} else {
			require.Error(t, err, "a non-empty file must not be overwritten")
			require.NoError(t, l.Err())
		}
		require.NoError(t, f.Close())
		require.NoError(t, d.Close())
		require.NoError(t, l.Close())
	}
}

// Recovery takes a file's name for the start of a segment. So once a failed roll has left a file,
// the record with that number must not go to the old segment, although it would fit.
func TestAppendAfterFailedRollLeftAFile(t *testing.T) {
	r := writeLog(t, nil)
	l := r.open(Options{SegmentBytes: 300})
	_, err := l.Append(make([]byte, 200))
	require.NoError(t, err)
	require.NoError(t, l.SetCheckpoint(2))
	left := false
	r.setHook(func(o op) (int, error) {
		if o.kind != "create" || left {
			return 0, nil
		}
		left = true
		return 0, errors.Join(syscall.EIO, vfs.ReplaceFile(l.dir.(hookDir).Dir, o.name, nil))
	})
	_, err = l.Append(make([]byte, 200))
	require.ErrorIs(t, err, syscall.EIO)
	_, err = l.Append([]byte("acknowledged"))
	require.NoError(t, err)
	require.NoError(t, l.Close())

	l = r.open(Options{})
	require.Equal(t, []string{"acknowledged"}, survivors(t, l, 2))
	require.NoError(t, l.Close())
}

// The same holds if the roll has removed an orphan, because a power loss can bring that back.
func TestAppendAfterFailedRollRemovedAFile(t *testing.T) {
	r := writeLog(t, nil)
	l := r.open(Options{SegmentBytes: 300})
	_, err := l.Append(make([]byte, 200))
	require.NoError(t, err)
	require.NoError(t, vfs.ReplaceFile(l.dir, SegmentName(2), nil))
	creates := 0
	r.setHook(func(o op) (int, error) {
		if o.kind == "create" {
			if creates++; creates == 2 {
				return 0, syscall.EIO
			}
		}
		return 0, nil
	})
	_, err = l.Append(make([]byte, 200))
	require.ErrorIs(t, err, syscall.EIO)
	fill(t, l, 1)
	require.Equal(t, []SegmentRolled{{First: 2}}, eventsOf[SegmentRolled](r))
	require.NoError(t, l.Close())
}

// A roll replaces nothing that the log has not made itself.
func TestRollKeepsForeignFiles(t *testing.T) {
	name := SegmentName(2)
	for _, place := range []func(vfs.Dir) error{
		func(d vfs.Dir) error { return d.Mkdir(name) },
		func(d vfs.Dir) error { return vfs.ReplaceFile(d, name, []byte("foreign")) },
	} {
		l := writeLog(t, nil).open(preparedOptions(4000))
		require.NoError(t, place(l.dir))
		_, err := l.Append(make([]byte, 300))
		require.NoError(t, err)
		awaitPrepared(t, l)
		_, err = l.Append([]byte("two"))
		require.ErrorIs(t, err, fs.ErrExist)
		require.NoError(t, l.Close())
	}
}

// A request for an idle roll is dropped if the segment is no longer worth it, or the log has
// failed. A failed directory sync latches the log, as in any roll.
func TestIdleRollFailures(t *testing.T) {
	r := writeLog(t, nil)
	l := r.open(Options{IdleRollBytes: 100})
	requestRoll := func() {
		l.mu.Lock()
		l.rollWanted = true
		l.mu.Unlock()
		l.wake.Unpark()
		require.Eventually(t, func() bool {
			l.mu.Lock()
			defer l.mu.Unlock()
			return !l.rollWanted && !l.committing
		}, time.Minute, 10*time.Microsecond)
		require.Empty(t, eventsOf[SegmentRolled](r))
	}
	requestRoll()
	_, err := l.Append(make([]byte, 100))
	require.NoError(t, err)
	r.failOnce("syncdir", "", 0, syscall.EIO)
	requestRoll()
	require.ErrorIs(t, l.Err(), syscall.EIO)
	requestRoll()
	require.NoError(t, l.Close())
}

// After a failed directory sync the new entry may not be durable, so no record in that file may be
// acknowledged.
func TestFailedDirectorySyncLatches(t *testing.T) {
	r := newRig(t)
	l := r.open(Options{SegmentBytes: 300})
	_, err := l.Append(make([]byte, 250))
	require.NoError(t, err)
	r.failOnce("syncdir", "", 0, syscall.EIO)
	_, err = l.Append(make([]byte, 100))
	var failed *FailedError
	require.ErrorAs(t, err, &failed)
	require.ErrorAs(t, l.Err(), &failed)
	require.NoError(t, l.Close())

	l = r.open(Options{})
	require.EqualValues(t, 2, l.Next())
	require.NoError(t, l.Close())
}

// INV-03: a failed directory sync can leave a name that is visible, but that no later sync makes
// durable. The next Open must not rely on such a checkpoint.
func TestCheckpointAfterAFailedDirectorySync(t *testing.T) {
	const path = "wal/" + checkpointName
	d := disk.New(disk.Adversarial)
	r := newDiskRig(t, d)
	var doubtful disk.Ino
	r.hooks.before = func(o op) (int, error) {
		_, file, err := d.Lookup(d.Root(), path)
		if o.kind != "syncdir" || err != nil {
			return 0, nil
		}
		doubtful = file
		return 0, syscall.EIO
	}
	_, err := r.tryOpen(Options{})
	require.ErrorIs(t, err, syscall.EIO)

	r.hooks.before = nil
	require.NoError(t, r.open(Options{}).Close())
	_, file, err := d.Lookup(d.Root(), path)
	require.NoError(t, err)
	require.NotEqual(t, doubtful, file)
	require.Empty(t, d.AtRisk(path, 0, -1))
}

// After a failed write or sync, the checkpoint is rewritten and synced again.
func TestCheckpointFailures(t *testing.T) {
	for _, kind := range []string{"write", "sync"} {
		t.Run(kind, func(t *testing.T) {
			d := disk.New(disk.Adversarial)
			r := newDiskRig(t, d)
			l := r.open(Options{CheckpointSync: time.Millisecond})
			_, err := l.Append([]byte("x"), []byte("y"))
			require.NoError(t, err)
			c := &crasher{t: inHook{t}, disk: d}
			r.hooks.mu.Lock()
			failures := 0
			r.hooks.before = func(o op) (int, error) {
				if o.name != checkpointName || o.kind != kind || failures == 3 {
					return 0, nil
				}
				failures++
				if kind == "sync" {
					return 0, c.syncFails(o, true)
				}
				return 0, syscall.EIO
			}
			r.hooks.mu.Unlock()
			err = l.SetCheckpoint(2)
			stored, durable := l.Checkpoint()
			require.EqualValues(t, 1, durable)
			if kind == "write" {
				require.ErrorIs(t, err, syscall.EIO)
				require.ErrorContains(t, err, "store checkpoint 2")
				require.EqualValues(t, 1, stored, "an error stores nothing")
				require.Eventually(t, func() bool {
					return l.SetCheckpoint(2) == nil
				}, 5*time.Second, 5*time.Millisecond)
			} else {
				require.NoError(t, err)
			}
			require.Eventually(t, func() bool { _, durable := l.Checkpoint(); return durable == 2 }, time.Minute, time.Millisecond)
			require.NoError(t, l.Err())
			b, ok := d.Durable().DurableFile("wal/checkpoint")
			require.True(t, ok)
			require.Equal(t, appendCheckpoint(nil, 2), b, "records reported as durable are on disk")
			require.NoError(t, l.Close())
		})
	}
}

// Close reports a checkpoint that it could not sync.
func TestCloseReportsCheckpoint(t *testing.T) {
	r := newRig(t)
	l := r.open(Options{CheckpointSync: time.Hour})
	_, err := l.Append([]byte("x"))
	require.NoError(t, err)
	require.NoError(t, l.SetCheckpoint(2))
	r.failOnce("sync", checkpointName, 0, syscall.EIO)
	err = l.Close()
	require.ErrorIs(t, err, syscall.EIO)
	require.ErrorContains(t, err, "sync checkpoint 2")
}

// A failed segment removal is retried and does not stop the log.
func TestFailedRemove(t *testing.T) {
	r := newRig(t)
	l := r.open(Options{SegmentBytes: 100, CheckpointSync: time.Millisecond})
	for range 5 {
		_, err := l.Append(make([]byte, 90))
		require.NoError(t, err)
	}
	r.failOnce("remove", segmentSuffix, 0, syscall.EIO)
	require.NoError(t, l.SetCheckpoint(4))
	// The removal is retried although the log stays idle.
	require.Eventually(t, func() bool { return len(r.names()) == 3 }, time.Minute, time.Millisecond)
	require.ErrorIs(t, eventsOf[SegmentRemoved](r)[0].Err, syscall.EIO)
	require.NoError(t, l.Close())
}

// stuckDir fails the first removals.
type stuckDir struct {
	vfs.Dir
	failures int
}

func (d *stuckDir) Remove(name string) error {
	if d.failures--; d.failures >= 0 {
		return syscall.EIO
	}
	return d.Dir.Remove(name)
}

// A removal that keeps failing is retried once per removalBackoff.
func TestRemovalBacksOff(t *testing.T) {
	w := sim.New(sim.Options{Seed: 1})
	var attempts []env.Instant
	w.Machine("m", sim.MachineConfig{}).Boot(func(e *env.Env) {
		dir, err := e.FS().OpenRoot("wal", true)
		require.NoError(t, err)
		l, err := Open(e, &stuckDir{dir, 3}, Options{SegmentBytes: 30, Event: func(v Event) {
			if _, ok := v.(SegmentRemoved); ok {
				attempts = append(attempts, e.Now())
			}
		}})
		require.NoError(t, err)
		fill(t, l, 2)
		require.NoError(t, l.SetCheckpoint(2))
		e.Sleep(time.Minute)
		require.NoError(t, l.Close())
	})
	require.NoError(t, w.Run(time.Hour))
	require.Len(t, attempts, 4)
	require.GreaterOrEqual(t, attempts[3].Sub(attempts[0]), 3*removalBackoff)
}

// A segment may be gone already, because only the sync after its removal failed.
func TestSegmentIsAlreadyRemoved(t *testing.T) {
	r := writeLog(t, map[string][]byte{SegmentName(1): segmentOf(1, "one"), SegmentName(2): nil})
	l := r.open(Options{CheckpointSync: atOnce})
	require.NoError(t, l.dir.Remove(SegmentName(1)))
	require.NoError(t, l.SetCheckpoint(2))
	removed := func() bool { return len(eventsOf[SegmentRemoved](r)) > 0 }
	require.Eventually(t, removed, time.Minute, time.Millisecond)
	require.NoError(t, eventsOf[SegmentRemoved](r)[0].Err)
	require.NoError(t, l.Close())
}

// A failed Open closes its directory and can be retried.
func TestOpenFails(t *testing.T) {
	r := writeLog(t, map[string][]byte{SegmentName(1): segmentOf(1, "one", "two")[:30]})
	for n := 1; ; n++ {
		calls := 0
		r.hooks.before = func(o op) (int, error) {
			if calls++; calls == n {
				return 0, syscall.EIO
			}
			return 0, nil
		}
		l, err := r.tryOpen(Options{})
		if calls < n {
			require.NoError(t, err)
			require.EqualValues(t, 2, l.Next())
			require.NoError(t, l.Close())
			return
		}
		require.ErrorIs(t, err, syscall.EIO)
	}
}

// Corruption after Open loses only the affected record, as it would in recovery. One event reports
// it, its bytes are quarantined, and all current and future readers skip it.
func TestReaderSkipsCorruption(t *testing.T) {
	payloads := []string{"one", "two", "three"}
	for _, rotten := range [][]int{{0}, {1}, {2}, {0, 2}, {1, 2}, {0, 1, 2}} {
		d := disk.New(disk.Adversarial)
		r := newDiskRig(t, d)
		l := r.open(Options{})
		_, err := l.Append([]byte("one"), []byte("two"), []byte("three"))
		require.NoError(t, err)
		_, ino, err := d.Lookup(d.Root(), "wal/"+SegmentName(1))
		require.NoError(t, err)
		want := append(slices.Clone(payloads), "four")
		for _, i := range slices.Backward(rotten) {
			d.FlipBit(ino, int64(frameBytes(payloads[:i]...)+record.WALHeaderSize)*8)
			want = slices.Delete(want, i, i+1)
		}
		read := func(from uint64) []string {
			got := []string{}
			reader := l.NewReader(from)
			defer reader.Close()
			for {
				_, p, ok, err := reader.Next()
				require.NoError(t, err)
				if !ok {
					return got
				}
				got = append(got, string(p))
			}
		}
		require.Equal(t, want[:len(want)-1], read(1))
		_, err = l.Append([]byte("four"))
		require.NoError(t, err)
		require.Equal(t, want, read(1))
		require.Equal(t, []string{"four"}, read(4))
		lost := uint64(0)
		for _, e := range eventsOf[Damaged](r) {
			lost += e.Lost
			require.NoError(t, e.Err)
			require.Len(t, r.contents()[e.Kept], int(e.Bytes))
		}
		require.EqualValues(t, len(rotten), lost)
		require.NoError(t, l.Close())
	}
}

// Open makes all of a large batch durable whose sync had failed, not only its end.
func TestLargeBatchIsRewritten(t *testing.T) {
	d := disk.New(disk.Adversarial)
	r := newDiskRig(t, d, func(o disk.Op) error {
		if o.Kind == disk.OpSync && o.Path == SegmentName(1) {
			d.SyncFails(o.Ino, true)
			return syscall.EIO
		}
		return nil
	})
	l := r.open(Options{})
	large := []byte(strings.Repeat("x", indexStride))
	_, err := l.Append(large, large, large)
	require.ErrorIs(t, err, syscall.EIO)
	require.NoError(t, l.Close())
	for range 2 {
		_, got := unprocessed(t, d)
		require.Equal(t, 3, len(got))
		d = d.Durable()
	}
}

// The checkpoint is in an earlier segment, so the size of the last one may be unsynced, even if it
// holds only a hole.
func TestSizeOfAHoleIsRewritten(t *testing.T) {
	last := segmentOf(2, "b")
	last[record.WALHeaderSize] ^= 1
	r := writeLog(t, map[string][]byte{SegmentName(1): segmentOf(1, "a"), SegmentName(2): last})
	resized := false
	r.setHook(func(o op) (int, error) {
		resized = resized || o.kind == "truncate" && o.name == SegmentName(2)
		return 0, nil
	})
	require.NoError(t, r.open(Options{End: 3}).Close())
	require.True(t, resized)
}

// INV-02: pages that a failed sync left only in memory can be evicted between verification and
// rewrite. The log still opens, with an earlier end.
func TestFrameVanishesDuringLoad(t *testing.T) {
	for _, size := range []int{10, 1200} { // within one sector, and spanning several
		vanished := 0
		for n := 1; ; n++ {
			d := disk.New(disk.Adversarial)
			r := newDiskRig(t, d)
			l := r.open(Options{})
			_, err := l.Append([]byte("acknowledged"))
			require.NoError(t, err)
			_, segment, err := d.Lookup(d.Root(), r.path+"/"+SegmentName(1))
			require.NoError(t, err)
			r.hooks.before = func(o op) (int, error) {
				if o.kind != "sync" {
					return 0, nil
				}
				d.SyncFails(segment, true)
				return 0, syscall.EIO
			}
			_, err = l.Append([]byte(strings.Repeat("x", size)))
			require.ErrorIs(t, err, syscall.EIO)
			r.hooks.before = nil
			l.Close()

			calls := 0
			r.hooks.before = func(op) (int, error) {
				if calls++; calls == n {
					d.Evict(segment)
				}
				return 0, nil
			}
			l = r.open(Options{})
			r.hooks.before = nil
			if l.Next() == 2 {
				vanished++
			}
			_, err = l.Append([]byte("later"))
			require.NoError(t, err)
			payloads, _ := readAll(t, l, 1)
			require.Equal(t, "acknowledged", payloads[0])
			require.Equal(t, "later", payloads[len(payloads)-1])
			require.NoError(t, l.Close())
			if calls < n {
				break
			}
		}
		require.Equal(t, 2, vanished, "it may go before each of the two calls that come before it is written")
	}
}

// Open gives up if a frame verifies in every attempt, but never when it is to be rewritten.
func TestFrameKeepsVanishing(t *testing.T) {
	d := disk.New(disk.Adversarial)
	file, err := newDiskRig(t, d).dir().Create(SegmentName(1))
	require.NoError(t, err)
	attempts := 0
	r := newDiskRig(t, d, func(o disk.Op) (err error) {
		switch o.Kind {
		case disk.OpList: // an attempt begins
			if attempts++; attempts > 5 {
				return syscall.EIO
			}
			_, err = file.WriteAt(segmentOf(1, "one"), 0)
		case disk.OpTruncate: // its rewrite begins
			_, err = file.WriteAt([]byte{0}, 0)
		}
		return err
	})
	_, err = r.tryOpen(Options{})
	require.ErrorAs(t, err, new(*goneError))
}
