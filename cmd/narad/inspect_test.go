package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/internal/inspect"
)

func TestInspectCommand(t *testing.T) {
	dir := t.TempDir()
	e, err := engine.Private.Open(dir, engine.Options{})
	require.NoError(t, err)
	_, err = e.CreateTopic(engine.TopicSpec{Name: "orders"})
	require.NoError(t, err)
	require.NoError(t, e.Produce(engine.Message{Topic: "orders", Partition: engine.Pin(1), Payload: []byte("two coffees")}))

	// Inspect while the broker is running.
	r := narad("", "inspect", dir)
	require.Equal(t, exitOK, r.status)
	require.Contains(t, r.stdout, "orders/")
	r = narad("", "inspect", "--verify", dir)
	require.Equal(t, exitUsage, r.status)
	require.Empty(t, r.stdout)
	require.Contains(t, r.stderr, "in use by a running broker; stop the server, or omit --verify")
	require.NoError(t, e.Close())

	r = narad("", "inspect", "--verify", dir)
	require.Equal(t, exitOK, r.status)
	require.Contains(t, r.stdout, "No damage. Read ")
	require.Empty(t, r.stderr, "no progress unless a terminal watches")

	file := filepath.Join(dir, "ingress/produce/00000000000000000001.wal")
	r = narad("", "inspect", file, "--records", "--json")
	require.Equal(t, exitOK, r.status)
	var report inspect.Report
	require.NoError(t, json.Unmarshal([]byte(r.stdout), &report))
	require.Equal(t, inspect.ReportVersion, report.Version)
	require.Equal(t, "two coffees", report.Root.WALRecords[0].Payload)

	b, err := os.ReadFile(file)
	require.NoError(t, err)
	b[30] ^= 1
	require.NoError(t, os.WriteFile(file, b, 0o600))
	r = narad("", "inspect", file)
	require.Equal(t, exitFailed, r.status)
	require.Contains(t, r.stdout, "00000000000000000001.wal\n!! WAL segment")
	require.Contains(t, r.stdout, "byte 0 (")
	require.Contains(t, r.stderr, "is damaged")
}

func TestInspectUsage(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "x"), []byte("text"), 0o600))
	for _, c := range []struct {
		args    []string
		wantMsg string
	}{
		{[]string{"inspect"}, "needs one file or directory"},
		{[]string{"inspect", "a", "b"}, "needs one file or directory"},
		{[]string{"inspect", dir, "--limit=0"}, "--limit is 0, but must be at least 1"},
		{[]string{"inspect", filepath.Join(dir, "none")}, "does not exist"},
		{[]string{"inspect", dir}, "is not a Narad data"},
		{[]string{"inspect", filepath.Join(dir, "x")}, "not a Narad file"},
	} {
		r := narad("", c.args...)
		require.Equal(t, exitUsage, r.status, c.args)
		require.Contains(t, r.stderr, c.wantMsg)
		require.Empty(t, r.stdout)
	}
}

// inspect reads a stopped server's entire data directory, including the Raft metastore.
func TestInspectServerDirectory(t *testing.T) {
	dir := t.TempDir()
	// An embedded engine writes the older metastore format.
	old, err := engine.Private.Open(filepath.Join(dir, "data"), engine.Options{})
	require.NoError(t, err)
	_, err = old.CreateTopic(engine.TopicSpec{Name: "older"})
	require.NoError(t, err)
	require.NoError(t, old.Close())

	p := startWith(t, dir, nil).serving()
	data := filepath.Join(dir, "data")
	r := narad("", "inspect", data)
	require.Equal(t, exitOK, r.status, r.stdout)
	require.Contains(t, r.stdout, "Raft metastore; not read: a broker has it open")
	require.Equal(t, exitUsage, narad("", "inspect", "--verify", data).status)
	require.Equal(t, exitUsage, narad("", "inspect", "--verify", filepath.Join(data, "topics")).status)
	p.signal(syscall.SIGTERM)
	require.Equal(t, exitOK, p.exit(), p.log())

	r = narad("", "inspect", "--verify", data)
	require.Equal(t, exitOK, r.status, r.stdout)
	require.Contains(t, r.stdout, "Raft metastore, 1 topic after change 2\n")
	require.Contains(t, r.stdout, "pre-Raft metastore")
	require.Contains(t, r.stdout, "password of the first user")
	require.NotContains(t, r.stdout, "WARNING")

	replica := filepath.Join(data, "raft", "fsm.db")
	good, err := os.ReadFile(replica)
	require.NoError(t, err)
	bad := append([]byte(nil), good...)
	for i := range bad {
		bad[i] ^= 0x5a
	}
	require.NoError(t, os.WriteFile(replica, bad, 0o600))
	r = narad("", "inspect", data)
	require.Equal(t, exitFailed, r.status)
	require.Contains(t, r.stdout, "Raft metastore, 1 topic after change 2\n")
	require.Contains(t, r.stdout, "the broker rebuilds the file")
	require.NoError(t, os.Remove(replica))
	require.Contains(t, narad("", "inspect", data).stdout, "Raft metastore, 1 topic after change 2\n")
	log := filepath.Join(data, "raft", "raft.db")
	require.NoError(t, os.Rename(log, log+".aside"))
	r = narad("", "inspect", data)
	require.Equal(t, exitFailed, r.status)
	require.Contains(t, r.stdout, "Raft metastore, damaged")
	require.NoError(t, os.Rename(log+".aside", log))
	require.NoError(t, os.WriteFile(replica, good, 0o600))
	require.NoError(t, os.RemoveAll(filepath.Join(data, "topics", "older")))
	require.Equal(t, exitFailed, narad("", "inspect", data).status, "a topic of the metastore has no directory")
}
