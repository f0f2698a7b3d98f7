package metaraft

import (
	"bytes"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	hraft "github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"narad/env"
	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/internal/metastore/metastoretest"
	"narad/internal/testutil/testsize"
)

func TestStore(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	metastoretest.Run(t, func(t *testing.T) func() metastore.Store {
		dir := t.TempDir()
		return func() metastore.Store { return open(t, dir, Config{}) }
	})
}

// open opens a store without fsync.
func open(t testing.TB, dir string, c Config) *Store {
	c.noSync = true
	s, err := Open(dir, c)
	require.NoError(t, err)
	t.Cleanup(func() { s.Close() })
	return s
}

func contents(s metastore.Store) string {
	var b strings.Builder
	for _, t := range s.List("", 0) {
		fmt.Fprintf(&b, "%+v %v\n", t, s.Schemas(t.Name))
	}
	for _, u := range s.Users() {
		fmt.Fprintf(&b, "%s %s %v %v %d\n", u.Name, u.PasswordHash, u.Grants, u.Root, u.UpdatedAtMs)
	}
	return fmt.Sprintf("%sversion %d", b.String(), s.Version())
}

// populate creates a user, topics and schemas, and also updates and deletes a topic.
func populate(t testing.TB, s metastore.Store) {
	require.NoError(t, s.CreateUser(metastoretest.User("u")))
	a := metastoretest.Topic("a", 1)
	a.Owner = "u"
	require.NoError(t, s.CreateWithSchema(a, []byte(`{"title":"<&>"}`)))
	_, err := s.AppendSchema("a", a.ID, 1, []byte(`true`))
	require.NoError(t, err)
	require.NoError(t, s.Create(metastoretest.Topic("b", 2)))
	_, err = s.Update("b", metastoretest.Topic("b", 2).ID, func(t *metastore.Topic) error { t.Partitions = 9; return nil })
	require.NoError(t, err)
	require.NoError(t, s.Create(metastoretest.Topic("c", 3)))
	require.NoError(t, s.Delete("c", metastoretest.Topic("c", 3).ID))
}

// The first start imports Local's state, includes it in the snapshot that later voters receive, and
// renames Local's files.
func TestImport(t *testing.T) {
	dir := t.TempDir()
	localAt := func() *metastore.Local {
		d, err := vfs.OS{}.OpenRoot(filepath.Join(dir, localDir), true)
		require.NoError(t, err)
		l, err := metastore.OpenLocal(env.OS(), d)
		require.NoError(t, err)
		t.Cleanup(func() { l.Close(); d.Close() })
		return l.(*metastore.Local)
	}
	l := localAt()
	populate(t, l)
	want := contents(l)
	require.NoError(t, l.Close())

	// The import must not run while another process holds the lock.
	root, err := vfs.OS{}.OpenRoot(dir, false)
	require.NoError(t, err)
	defer root.Close()
	lock, err := root.Lock(lockFile)
	require.NoError(t, err)
	_, err = Open(dir, Config{})
	require.ErrorIs(t, err, vfs.ErrLocked)
	require.NoError(t, lock.Close())

	// Simulate the leftovers of an interrupted start.
	require.NoError(t, os.MkdirAll(filepath.Join(dir, newDir, "snapshots", "half"), 0o700))
	for run := range 3 {
		s := open(t, dir, Config{})
		require.Equal(t, want, contents(s), "run %d", run)
		require.NoError(t, s.Create(metastoretest.Topic("more", run)))
		require.NoError(t, s.Delete("more", metastoretest.Topic("more", run).ID))
		want = contents(s)
		require.NoError(t, s.Close())
		_, err = os.Stat(filepath.Join(dir, localDir))
		require.ErrorIs(t, err, os.ErrNotExist)
		if run == 0 { // interrupted before the rename of Local's directory
			require.NoError(t, os.Rename(filepath.Join(dir, importedDir), filepath.Join(dir, localDir)))
		}
		if run == 1 { // Raft's own files are sufficient
			require.NoError(t, os.Remove(filepath.Join(dir, raftDir, fsmFile)))
		}
	}
	// Someone reverted to Local and made changes, so the two metastores have diverged.
	require.NoError(t, os.Rename(filepath.Join(dir, importedDir), filepath.Join(dir, localDir)))
	l = localAt()
	require.NoError(t, l.Create(metastoretest.Topic("elsewhere", 9)))
	require.NoError(t, l.Close())
	_, err = Open(dir, Config{})
	require.ErrorContains(t, err, "two different metastores")
}

func TestImportOfDamage(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.MkdirAll(filepath.Join(dir, localDir), 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(dir, localDir, metastore.SnapshotFile), []byte("x"), 0o600))
	var corrupt *metastore.CorruptError
	_, err := Open(dir, Config{})
	require.ErrorAs(t, err, &corrupt)
	_, err = os.Stat(filepath.Join(dir, raftDir))
	require.ErrorIs(t, err, os.ErrNotExist)
}

// A node that has lost its metastore but not its topics refuses to start with an empty one.
func TestTopicsWithoutMetastore(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, open(t, dir, Config{}).Close())
	require.NoError(t, os.MkdirAll(filepath.Join(dir, topicsDir, "orders", "p00000"), 0o700))
	require.NoError(t, open(t, dir, Config{}).Close())
	require.NoError(t, os.RemoveAll(filepath.Join(dir, raftDir)))
	var corrupt *metastore.CorruptError
	_, err := Open(dir, Config{})
	require.ErrorAs(t, err, &corrupt)
	require.ErrorContains(t, err, "orders")
	_, err = os.Stat(filepath.Join(dir, raftDir))
	require.ErrorIs(t, err, os.ErrNotExist)
}

// A few large entries are trimmed long before their number would trigger a snapshot.
func TestLogIsTrimmedByBytes(t *testing.T) {
	const limit = 256 << 10
	dir := t.TempDir()
	c := Config{forTests: forTests{maxLogBytes: limit}}
	s := open(t, dir, c)
	document := []byte(`{"title":"` + strings.Repeat("a", limit/8) + `"}`)
	topic := metastoretest.Topic("a", 1)
	for range 40 {
		require.NoError(t, s.CreateWithSchema(topic, document))
		require.NoError(t, s.Delete(topic.Name, topic.ID))
	}
	require.NoError(t, s.CreateWithSchema(topic, document))
	l := s.current()
	require.Eventually(t, func() bool {
		size, _ := l.files.logs.measure(0)
		return size <= limit+limit/8 && l.raft.ReloadableConfig().TrailingLogs == l.config.TrailingLogs
	}, 20*time.Second, time.Millisecond)
	want := contents(s)
	require.NoError(t, s.Close())
	require.NoError(t, os.Remove(filepath.Join(dir, raftDir, fsmFile)))
	require.Equal(t, want, contents(open(t, dir, c)))
}

// Snapshots compact the log, and restore a replica that is lost or older than the log.
func TestSnapshots(t *testing.T) {
	dir := t.TempDir()
	c := Config{SnapshotThreshold: 8, TrailingLogs: 2, SnapshotInterval: 5 * time.Millisecond}
	s := open(t, dir, c)
	populate(t, s)
	early := copyFile(t, filepath.Join(dir, raftDir, fsmFile)) // a stale replica
	for i := range 60 {
		_, err := s.Update("b", metastoretest.Topic("b", 2).ID, func(t *metastore.Topic) error { t.RetentionMs++; return nil })
		require.NoError(t, err)
		if i == 30 {
			require.Eventually(t, func() bool { return s.Status().Snapshots > 0 }, time.Minute, time.Millisecond)
		}
	}
	require.Eventually(t, func() bool {
		first, err := s.current().files.logs.FirstIndex()
		return err == nil && first > 40
	}, 10*time.Second, time.Millisecond)
	st := s.Status()
	require.Positive(t, st.SnapshotBytes)
	require.Positive(t, st.SnapshotDuration)
	require.Zero(t, st.SnapshotFailures)
	want := contents(s)
	require.NoError(t, s.Close())
	snapshots, err := os.ReadDir(filepath.Join(dir, raftDir, "snapshots"))
	require.NoError(t, err)
	require.LessOrEqual(t, len(snapshots), snapshotsKept)

	replica := filepath.Join(dir, raftDir, fsmFile)
	for name, damage := range map[string]func(){
		"nothing":       func() {},
		"lost":          func() { require.NoError(t, os.Remove(replica)) },
		"older":         func() { require.NoError(t, os.WriteFile(replica, early, 0o600)) },
		"half restored": func() { require.NoError(t, os.WriteFile(filepath.Join(dir, raftDir, restoreFile), []byte("x"), 0o600)) },
	} {
		damage()
		s = open(t, dir, c)
		require.Equal(t, want, contents(s), name)
		require.NoError(t, s.Close())
	}
}

func copyFile(t testing.TB, path string) []byte {
	b, err := os.ReadFile(path)
	require.NoError(t, err)
	return b
}

// An entry from a newer release stops the store, including after a restart. (R4)
func TestUnknownEntry(t *testing.T) {
	for _, entry := range []string{`{"after":0,"change":{"op":"fly"}}`, `{"after":0,"change":{"op":"create","wings":2}}`} {
		dir := t.TempDir()
		stopped := make(chan error, 1)
		c := Config{OnStop: func(err error) { stopped <- err }, OpenTimeout: 5 * time.Second}
		s := open(t, dir, c)
		f := s.current().raft.Apply([]byte(entry), time.Second)
		require.NoError(t, f.Error())
		require.ErrorIs(t, f.Response().(error), metastore.ErrFailed)
		var unknown *metastore.UnknownChangeError
		require.ErrorAs(t, <-stopped, &unknown)
		require.ErrorIs(t, s.Create(metastoretest.Topic("a", 1)), metastore.ErrFailed)
		require.ErrorIs(t, s.Ready(), metastore.ErrFailed)
		st := s.Status()
		require.EqualValues(t, 1, st.UnknownEntries)
		require.Error(t, st.Stopped)
		require.False(t, st.CaughtUp)
		require.NoError(t, s.Close())

		_, err := Open(dir, c)
		require.ErrorIs(t, err, metastore.ErrFailed)
		require.ErrorAs(t, err, &unknown)
	}
}

// Undecodable and stale entries change nothing but count as applied.
func TestStaleAndUndecodableEntries(t *testing.T) {
	dir := t.TempDir()
	s := open(t, dir, Config{})
	populate(t, s)
	want := contents(s)
	for _, entry := range []string{"", "x", `{"after":`, `{"after":7,"change":3}`, `{"after":7,"change":{"op":"create"}}`} {
		f := s.current().raft.Apply([]byte(entry), time.Second)
		require.NoError(t, f.Error())
		require.Error(t, f.Response().(error), entry)
		require.NotErrorIs(t, f.Response().(error), metastore.ErrFailed)
	}
	stale, err := encode(0, 0, metastore.Change{Op: "delete", Topic: &metastore.Topic{Name: "b", ID: metastoretest.Topic("b", 2).ID}})
	require.NoError(t, err)
	f := s.current().raft.Apply(stale, time.Second)
	require.NoError(t, f.Error())
	require.ErrorIs(t, f.Response().(error), errStale)
	require.Equal(t, want, contents(s))
	require.EqualValues(t, 5, s.Status().UndecodedEntries)
	// Raft counts an entry as applied shortly after the replica returns its result.
	require.Eventually(t, func() bool { return s.current().raft.AppliedIndex() == s.Status().DurableIndex }, time.Minute, time.Millisecond)
	require.NoError(t, s.Close())
	require.Equal(t, want, contents(open(t, dir, Config{})))
}

// Entries that Raft redelivers after a restart are not applied twice. (R5)
func TestReplay(t *testing.T) {
	dir := t.TempDir()
	s := open(t, dir, Config{})
	populate(t, s)
	want, at := contents(s), *s.current().fsm.at.Load()
	require.NoError(t, s.Close())
	for range 3 {
		s = open(t, dir, Config{})
		require.Equal(t, want, contents(s))
		require.Equal(t, at, *s.current().fsm.at.Load())
		require.NoError(t, s.Close())
	}
}

func TestOneProcess(t *testing.T) {
	dir := t.TempDir()
	open(t, dir, Config{})
	_, err := Open(dir, Config{})
	require.ErrorIs(t, err, vfs.ErrLocked)
}

// A single node keeps its original name. Invalid settings create no files.
func TestNames(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, open(t, dir, Config{NodeID: "first"}).Close())
	s := open(t, dir, Config{NodeID: "second"})
	require.Equal(t, "first", s.Status().LeaderID)
	require.NoError(t, s.Close())
	for _, bad := range []Config{
		{NodeID: "a", Peers: []Peer{{"b", "127.0.0.1:1"}}},
		{NodeID: "a", Peers: []Peer{{"a", "127.0.0.1:1"}, {"a", "127.0.0.1:2"}}},
		{NodeID: "a", Peers: []Peer{{"a", ""}}},
		{SnapshotInterval: time.Millisecond},
		{NodeID: "a/b", Peers: []Peer{{"a/b", "x"}}},
		{NodeID: "a", Peers: []Peer{{"a", "x"}}, InitialMembers: []string{"a", "b"}},
	} {
		bad.Listener, bad.Dial = newNetwork().attach(0)
		dir := t.TempDir()
		_, err := Open(dir, bad)
		require.Error(t, err, "%+v", bad)
		entries, err := os.ReadDir(dir)
		require.NoError(t, err)
		require.Empty(t, entries)
	}
}

// A single node opens no port and reports its status.
func TestSingleNodeStatus(t *testing.T) {
	var logged bytes.Buffer
	dir := t.TempDir()
	s := open(t, dir, Config{Logger: slog.New(slog.NewTextHandler(&logged, nil))})
	require.NoError(t, s.Ready())
	populate(t, s)
	// A change returns once the replica has it, but Raft counts it as applied slightly later.
	require.NoError(t, s.AwaitCaughtUp(t.Context()))
	st := s.Status()
	require.IsType(t, &hraft.InmemTransport{}, s.current().trans.transport)
	require.Equal(t, "leader", st.State)
	require.True(t, st.HasLeader && st.CaughtUp)
	require.Equal(t, 1, st.Voters)
	require.Zero(t, st.NonVoters)
	require.Zero(t, st.LastContact)
	require.Equal(t, st.LastLogIndex, st.AppliedIndex)
	require.Equal(t, st.CommitIndex, st.DurableIndex)
	require.Positive(t, st.ReplicaBytes)
	require.NoError(t, s.Close())
	require.Equal(t, "shutdown", s.Status().State)
	require.Error(t, s.Ready())
	require.Empty(t, logged.String(), "a single node has nothing to report")
	require.NotContains(t, logged.String(), "hash of u")
}
