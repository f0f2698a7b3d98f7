package metaraft

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/internal/metastore/metastoretest"
	"narad/internal/testutil/testsize"

	"github.com/stretchr/testify/require"
	"go.etcd.io/bbolt"
)

// badDisk fails writes while refuses is set.
type badDisk struct {
	refuses atomic.Bool
	left    atomic.Int64 // writes to allow before failing
}

func (d *badDisk) write() error {
	if d.refuses.Load() && d.left.Add(-1) < 0 {
		return syscall.EIO
	}
	return nil
}

// quick shortens the backoff, so that a store soon notices that its disk has recovered.
func quick(c *Config) {
	c.minWriteBackoff, c.retryFor, c.minRestartBackoff = time.Millisecond, 20*time.Millisecond, 5*time.Millisecond
}

// Whichever file fails, and after however many writes, the process survives, reads continue and
// changes fail with the cause. The store recovers with the disk, and an in-doubt change is applied
// entirely or not at all. (R4)
func TestWriteFailureRestartsRaft(t *testing.T) {
	for name, set := range map[string]func(c *Config, d *badDisk){
		logFile: func(c *Config, d *badDisk) { c.failLog = d.write },
		fsmFile: func(c *Config, d *badDisk) { c.failWrite = d.write },
	} {
		for left := range testsize.Pick[int64](2, 6) {
			t.Run(name, func(t *testing.T) {
				var d badDisk
				c := Config{OnStop: func(err error) { t.Error(err) }}
				quick(&c)
				set(&c, &d)
				dir := t.TempDir()
				s := open(t, dir, c)
				populate(t, s)
				d.left.Store(left)
				d.refuses.Store(true)
				var err error
				made := 0
				for ; err == nil; made++ {
					err = s.Create(metastoretest.Topic(strings.Repeat("x", made+1), made))
				}
				require.ErrorIs(t, err, syscall.EIO)
				require.True(t, errors.Is(err, metastore.ErrUncertain) || errors.Is(err, metastore.ErrNoLeader), err)
				require.NotErrorIs(t, err, metastore.ErrFailed)
				_, found := s.Get("a")
				require.True(t, found)
				time.Sleep(30 * time.Millisecond) // the store keeps retrying
				require.Error(t, s.Create(metastoretest.Topic("refused", 1)))
				require.Error(t, s.Ready())
				require.Positive(t, s.Status().StorageErrors)
				d.refuses.Store(false)
				require.Eventually(t, func() bool { return s.Ready() == nil }, 20*time.Second, time.Millisecond)
				require.NoError(t, s.Create(metastoretest.Topic("after", 2)))
				for i := range made - 1 {
					_, found := s.Get(strings.Repeat("x", i+1))
					require.True(t, found)
				}
				want := contents(s)
				require.NoError(t, s.Close())
				require.Equal(t, want, contents(open(t, dir, Config{})))
			})
		}
	}
}

// An acknowledged change must be in the files that the next run opens.
func TestReplacedDirectoryLosesNoChange(t *testing.T) {
	var c Config
	quick(&c)
	dir := t.TempDir()
	s := open(t, dir, c)
	populate(t, s)
	at, away := filepath.Join(dir, raftDir), filepath.Join(dir, "away")
	require.NoError(t, os.Rename(at, away))
	require.NoError(t, os.CopyFS(at, os.DirFS(away)))
	require.Eventually(t, func() bool {
		return s.Create(metastoretest.Topic("after", 1)) == nil
	}, 20*time.Second, time.Millisecond)
	want := contents(s)
	require.NoError(t, s.Close())
	require.Equal(t, want, contents(open(t, dir, Config{})))
}

// A single node has no peer to catch up from, so it rejects an older copy and waits for its own
// files to return.
func TestOlderDirectoryIsRefusedWhileOpen(t *testing.T) {
	var c Config
	quick(&c)
	dir := t.TempDir()
	s := open(t, dir, c)
	at, other := filepath.Join(dir, raftDir), filepath.Join(dir, "other")
	swap := func() {
		require.NoError(t, errors.Join(os.Rename(at, at+"~"), os.Rename(other, at), os.Rename(at+"~", other)))
	}
	require.NoError(t, s.Create(metastoretest.Topic("first", 9)))
	require.NoError(t, os.CopyFS(other, os.DirFS(at)))
	populate(t, s)
	swap()
	require.Error(t, s.Create(metastoretest.Topic("refused", 1)))
	time.Sleep(300 * time.Millisecond) // the store retries
	require.ErrorIs(t, s.Ready(), vfs.ErrUnlinked)
	swap()
	require.Eventually(t, func() bool {
		return s.Create(metastoretest.Topic("after", 1)) == nil
	}, 20*time.Second, time.Millisecond)
}

// A brief write failure is absorbed by retries.
func TestBriefWriteFailureIsRetried(t *testing.T) {
	var failures atomic.Int64
	c := Config{}
	quick(&c)
	c.retryFor = time.Minute
	c.failWrite = func() error {
		if failures.Add(-1) >= 0 {
			return syscall.ENOSPC
		}
		return nil
	}
	s := open(t, t.TempDir(), c)
	failures.Store(2)
	require.NoError(t, s.Create(metastoretest.Topic("a", 1)))
	require.EqualValues(t, 2, s.Status().StorageErrors)
	require.False(t, s.Status().ApplyStalled)
	require.NoError(t, s.Ready())
}

// An entry that cannot be read when it is applied stops Raft, not the process.
func TestUnreadableEntry(t *testing.T) {
	dir := t.TempDir()
	raft, want := runTwice(t, dir)
	require.NoError(t, os.Remove(filepath.Join(raft, fsmFile))) // forces a full replay
	c := Config{}
	quick(&c)
	var reads atomic.Int64
	c.failRead = func(index uint64) error {
		if index == 4 && reads.Add(1) == 2 { // the first read is by NewRaft
			return syscall.EIO
		}
		return nil
	}
	c.noSync = true
	s, err := start(dir, c)
	require.NoError(t, err)
	defer s.Close()
	require.Eventually(t, func() bool { return s.Ready() == nil && contents(s) == want }, 20*time.Second, time.Millisecond)
	require.GreaterOrEqual(t, reads.Load(), int64(2))
	require.Positive(t, s.Status().StorageErrors)
}

// Failed instances leak neither goroutines nor descriptors, and Close returns while the disk is
// failing.
func TestRestartsLeakNothing(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	descriptors := func() int {
		all, err := os.ReadDir("/proc/self/fd")
		if err != nil {
			t.Skip(err)
		}
		return len(all)
	}
	var d badDisk
	c := Config{}
	quick(&c)
	c.failLog = d.write
	s := open(t, t.TempDir(), c)
	before, files := runtime.NumGoroutine(), descriptors()
	for range 10 {
		d.refuses.Store(true)
		require.Error(t, s.Create(metastoretest.Topic("x", 1)))
		d.refuses.Store(false)
		require.Eventually(t, func() bool { return s.Ready() == nil }, 20*time.Second, time.Millisecond)
	}
	require.Eventually(t, func() bool { return runtime.NumGoroutine() <= before+2 }, 10*time.Second, 10*time.Millisecond)
	require.LessOrEqual(t, descriptors(), files)
	d.refuses.Store(true)
	require.Error(t, s.Create(metastoretest.Topic("y", 1)))
	require.NoError(t, s.Close())
	require.ErrorIs(t, s.Create(metastoretest.Topic("z", 1)), metastore.ErrClosed)
	require.Eventually(t, func() bool { return runtime.NumGoroutine() < before }, 10*time.Second, 10*time.Millisecond)
}

// A file corrupted under a running store is rebuilt when Raft restarts, and reads never go
// backwards.
func TestDamageWhileRunning(t *testing.T) {
	for name, damage := range map[string]func(f *os.File, good []byte) error{
		"a record": func(f *os.File, good []byte) error {
			_, err := f.WriteAt(bytes.ReplaceAll(good, []byte(`"partitions":9`), []byte(`"partitions":8`)), 0)
			return err
		},
		"cut short": func(f *os.File, good []byte) error { return f.Truncate(int64(os.Getpagesize())) },
		"emptied":   func(f *os.File, good []byte) error { return f.Truncate(0) },
	} {
		t.Run(name, func(t *testing.T) {
			var d badDisk
			c := Config{Logger: slog.New(slog.NewTextHandler(t.Output(), nil))}
			quick(&c)
			c.failLog = d.write
			dir := t.TempDir()
			s := open(t, dir, c)
			populate(t, s)
			path := filepath.Join(dir, raftDir, fsmFile)
			f, err := os.OpenFile(path, os.O_RDWR, 0)
			require.NoError(t, err)
			require.NoError(t, errors.Join(damage(f, copyFile(t, path)), f.Close()))
			if name == "a record" { // only a full scan finds it
				d.refuses.Store(true)
			}
			require.Error(t, s.Create(metastoretest.Topic("x", 1)))
			d.refuses.Store(false)
			for s.Ready() != nil {
				b, found := s.Get("b")
				require.True(t, found)
				require.EqualValues(t, 9, b.Partitions)
				time.Sleep(time.Millisecond)
			}
			if err := s.Create(metastoretest.Topic("x", 1)); !errors.Is(err, metastore.ErrExists) {
				require.NoError(t, err)
			}
			want := contents(s)
			require.NoError(t, s.Close())
			require.Equal(t, want, contents(open(t, dir, Config{})))
		})
	}
}

// A file without checksums is not mistaken for a corrupt one and rebuilt.
func TestOlderFormatIsRefused(t *testing.T) {
	for name, buckets := range map[string][]string{logFile: logBuckets, fsmFile: replicaBuckets} {
		dir := t.TempDir()
		raft, _ := runTwice(t, dir)
		path := filepath.Join(raft, name)
		p, err := openPages(path)
		require.NoError(t, err)
		db, err := bbolt.Open(path+".old", 0o600, nil)
		require.NoError(t, err)
		require.NoError(t, db.Update(func(tx *bbolt.Tx) error {
			return p.records(buckets, func(bucket string, key, payload []byte) error {
				b, err := tx.CreateBucketIfNotExists([]byte(bucket))
				switch string(key) {
				case "voters":
					return err
				case "format":
					payload = indexKey(1)
				}
				return errors.Join(err, b.Put(key, payload))
			})
		}))
		require.NoError(t, errors.Join(db.Close(), p.close(), os.Rename(path+".old", path)))

		both := func() []byte {
			return append(copyFile(t, filepath.Join(raft, logFile)), copyFile(t, filepath.Join(raft, fsmFile))...)
		}
		before := both()
		_, err = Open(dir, Config{})
		var old *metastore.OldFormatError
		require.ErrorAs(t, err, &old)
		require.Equal(t, path, old.File)
		require.True(t, bytes.Equal(before, both()))
	}
}

// After a crash the newer meta page may be corrupt while the older one lacks the last change. The
// other file still has it.
func TestDamageAfterACrash(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	dir := t.TempDir()
	s := open(t, dir, Config{})
	populate(t, s)
	want := contents(s)
	for _, name := range []string{logFile, fsmFile} {
		for at := 0; at < 2*os.Getpagesize(); at++ {
			if at%os.Getpagesize() > pageHeader+metaBytes || at%13 != 0 {
				continue
			}
			crashed := t.TempDir()
			require.NoError(t, os.CopyFS(crashed, os.DirFS(dir)))
			path := filepath.Join(crashed, raftDir, name)
			b := copyFile(t, path)
			b[at] ^= 4
			require.NoError(t, os.WriteFile(path, b, 0o600))
			c := Config{}
			c.noSync = true
			again, err := Open(crashed, c)
			require.NoError(t, err, "%s, byte %d", name, at)
			require.Equal(t, want, contents(again))
			require.NoError(t, again.Close())
		}
	}
}
