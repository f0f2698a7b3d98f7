package metaraft

import (
	"bytes"
	"errors"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"time"

	"narad/internal/metastore"
	"narad/internal/metastore/metastoretest"
	"narad/internal/testutil/testsize"

	"github.com/stretchr/testify/require"
	"go.etcd.io/bbolt"
)

// runTwice opens and closes a store twice, and returns its raft directory. The log from the first
// run is saved there as "early".
func runTwice(t testing.TB, dir string) (raft, want string) {
	raft = filepath.Join(dir, raftDir)
	s := open(t, dir, Config{})
	require.NoError(t, s.Create(metastoretest.Topic("first", 7)))
	require.NoError(t, s.Close())
	require.NoError(t, os.WriteFile(filepath.Join(raft, "early"), copyFile(t, filepath.Join(raft, logFile)), 0o600))
	s = open(t, dir, Config{})
	populate(t, s)
	want = contents(s)
	require.NoError(t, s.Close())
	return raft, want
}

// Files that do not belong together are rejected and left untouched.
func TestMismatchedFilesAreRejected(t *testing.T) {
	for name, damage := range map[string]func(dir string) error{
		"no log":       func(dir string) error { return os.Remove(filepath.Join(dir, logFile)) },
		"an empty log": func(dir string) error { return os.WriteFile(filepath.Join(dir, logFile), nil, 0o600) },
		"both damaged": func(dir string) error {
			return errors.Join(os.Truncate(filepath.Join(dir, logFile), 9000), os.Truncate(filepath.Join(dir, fsmFile), 9000))
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			raft, _ := runTwice(t, dir)
			require.NoError(t, damage(raft))
			before := copyFile(t, filepath.Join(raft, fsmFile))
			_, err := Open(dir, Config{forTests: forTests{noSync: true}})
			var corrupt *metastore.CorruptError
			require.ErrorAs(t, err, &corrupt)
			require.ErrorContains(t, err, "from one copy of the data directory")
			require.True(t, bytes.Equal(before, copyFile(t, filepath.Join(raft, fsmFile))))
		})
	}
}

// A file from a newer release is not mistaken for corruption and rebuilt.
func TestNewerFormat(t *testing.T) {
	dir := t.TempDir()
	raft, _ := runTwice(t, dir)
	s, err := openChecksummed(filepath.Join(raft, fsmFile), true)
	require.NoError(t, err)
	require.NoError(t, s.update(func(c *changes) error {
		return c.put(metastore.Record{Bucket: metaBucket, Key: []byte("format"), Value: indexKey(newestFormat + 1)})
	}))
	require.NoError(t, s.close())
	_, err = Open(dir, Config{})
	var newer *newerError
	require.ErrorAs(t, err, &newer)
}

func TestOldestFormat(t *testing.T) {
	dir := t.TempDir()
	raft, want := runTwice(t, dir)
	s, err := openChecksummed(filepath.Join(raft, fsmFile), true)
	require.NoError(t, err)
	require.NoError(t, s.update(func(c *changes) error {
		return c.put(metastore.Record{Bucket: metaBucket, Key: []byte("format"), Value: indexKey(oldestFormat)})
	}))
	require.NoError(t, s.close())
	require.Equal(t, want, contents(open(t, dir, Config{})))
	require.NoFileExists(t, filepath.Join(raft, fsmFile+damagedSuffix))
}

// A corrupt file is rebuilt from the others, and a copy of it is quarantined.
func TestOneFileDamaged(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	for name, damage := range map[string]func(path string) error{
		"overwritten": func(path string) error { return os.WriteFile(path, bytes.Repeat([]byte("x"), 9000), 0o600) },
		"cut short":   func(path string) error { return os.Truncate(path, int64(2*os.Getpagesize())) },
		"of before":   func(path string) error { return os.Rename(filepath.Join(filepath.Dir(path), "early"), path) },
		"a record is missing": func(path string) error {
			db, err := bbolt.Open(path, 0o600, nil)
			if err != nil {
				return err
			}
			return errors.Join(db.Update(func(tx *bbolt.Tx) error {
				bucket, key := metastore.UserBucket, []byte("u")
				if filepath.Base(path) == logFile {
					bucket, key = entryBucket, indexKey(3)
				}
				return tx.Bucket([]byte(bucket)).Delete(key)
			}), db.Close())
		},
	} {
		for _, file := range []string{logFile, fsmFile} {
			if name == "of before" && file == fsmFile {
				continue // covered by TestSnapshots
			}
			t.Run(file+" "+name, func(t *testing.T) {
				dir := t.TempDir()
				raft, want := runTwice(t, dir)
				path := filepath.Join(raft, file)
				require.NoError(t, damage(path))
				damaged := copyFile(t, path)
				var logged bytes.Buffer
				for range 2 {
					s := open(t, dir, Config{Logger: slog.New(slog.NewTextHandler(&logged, nil))})
					require.Equal(t, want, contents(s))
					_, err := s.Update("b", metastoretest.Topic("b", 2).ID, func(t *metastore.Topic) error { t.RetentionMs++; return nil })
					require.NoError(t, err)
					want = contents(s)
					require.NoError(t, s.Close())
				}
				require.Equal(t, 1, bytes.Count(logged.Bytes(), []byte("nothing is lost")), logged.String())
				require.Contains(t, logged.String(), file)
				if name != "of before" {
					require.True(t, bytes.Equal(damaged, copyFile(t, path+damagedSuffix)))
				}
			})
		}
	}
}

// TestEveryByte checks that a flipped bit anywhere in a file is either harmless or repaired from
// the other files.
func TestEveryByte(t *testing.T) {
	dir := t.TempDir()
	c := Config{SnapshotThreshold: 4, TrailingLogs: 1, SnapshotInterval: 5 * time.Millisecond}
	s := open(t, dir, c)
	populate(t, s)
	require.Eventually(t, func() bool { return s.Status().Snapshots > 0 }, time.Minute, time.Millisecond)
	require.NoError(t, s.Create(metastoretest.Topic("last", 9)))
	want := contents(s)
	require.NoError(t, s.Close())
	raft := filepath.Join(dir, raftDir)
	metas, err := filepath.Glob(filepath.Join(raft, snapshotsDir, "*", metaFile))
	require.NoError(t, err)
	rng := rand.New(rand.NewPCG(testsize.Seed(), 0))
	results, stride := map[string]int{}, testsize.Pick(6000, 800, 60) // a stride of 1 takes minutes
	for _, path := range append(metas, filepath.Join(raft, logFile), filepath.Join(raft, fsmFile)) {
		good := copyFile(t, path)
		f, err := os.OpenFile(path, os.O_RDWR, 0)
		require.NoError(t, err)
		for at := 0; at < len(good); at += 1 + rng.IntN(stride) {
			_, err := f.WriteAt([]byte{good[at] ^ 1<<rng.IntN(8)}, int64(at))
			require.NoError(t, err)
			result := scanOutcome(t, raft, want)
			results[filepath.Base(path)+": "+result]++
			if result == "made good" && results[filepath.Base(path)+": made good"]%50 == 1 {
				copied := t.TempDir()
				require.NoError(t, os.CopyFS(copied, os.DirFS(dir)))
				s := open(t, copied, Config{})
				require.Equal(t, want, contents(s), "byte %d of %s", at, path)
				require.NoError(t, s.Close())
			}
			_, err = f.WriteAt(good[at:at+1], int64(at))
			require.NoError(t, err)
		}
		require.NoError(t, f.Close())
	}
	t.Log(results)
	require.Zero(t, results[metaFile+": refused"]+results[logFile+": refused"]+results[fsmFile+": refused"])
	if !testsize.AtLeast(testsize.Long) {
		return // a sparse sample may miss the used part of a file
	}
	require.Positive(t, results[metaFile+": made good"])
	require.Positive(t, results[logFile+": made good"])
	require.Positive(t, results[fsmFile+": made good"])
}

// scanOutcome scans the files as Open does, and classifies the result.
func scanOutcome(t testing.TB, raft, want string) string {
	found, err := scanDir(raft, &snapshotStore{dir: filepath.Join(raft, snapshotsDir)})
	if err != nil {
		var corrupt *metastore.CorruptError
		require.ErrorAs(t, err, &corrupt)
		require.ErrorContains(t, err, raft)
		return "refused"
	}
	defer found.close()
	if found.damage[fsmFile] != nil {
		return "made good"
	}
	shown := &Store{Replica: metastore.NewReplica(nil)}
	shown.Publish(found.replica.state)
	require.Equal(t, want, contents(shown))
	if found.damage[logFile] != nil || found.fromReplica {
		return "made good"
	}
	return "right"
}
