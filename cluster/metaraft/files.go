package metaraft

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	hraft "github.com/hashicorp/raft"

	"narad/internal/metastore"
)

// termKey is the key under which hashicorp/raft stores its term.
var termKey = []byte("CurrentTerm")

// files holds Raft's and the replica's open files.
type files struct {
	logs      *logStore
	snapshots *snapshotStore
	disk      *disk
}

// close closes the files. If they are sound, it first brings both meta pages of each up to date.
// After a failure it writes nothing (R6).
func (f *files) close(sound bool) (err error) {
	if sound {
		err = errors.Join(f.logs.file.syncMetaPages(), f.disk.syncMetaPages())
	}
	if f.logs != nil {
		err = errors.Join(err, f.logs.file.close())
	}
	if f.disk != nil {
		err = errors.Join(err, f.disk.close())
	}
	return err
}

// openFiles rewrites and opens the files that the scan has verified.
func openFiles(s *recoveryScan, c Config, snaps *snapshotStore) (f files, err error) {
	defer func() {
		if err != nil {
			f.close(false)
		}
	}()
	f.snapshots = snaps
	s.replica.at.voters = uint64(len(s.servers))
	if f.disk, err = openDisk(filepath.Join(s.dir, fsmFile), s.replica, c.noSync); err != nil {
		return f, err
	}

	// If the log restarts from the replica, Raft's term must not be below the snapshot's.
	term := max(s.replica.at.term, s.newest().Term, 1)
	if s.fromReplica {
		if err = f.snapshotReplica(s, term); err != nil {
			return f, err
		}
	}
	path := filepath.Join(s.dir, logFile)
	err = rewriteFile(path, s.log.pages, logBuckets, c.noSync, func(c *changes) error {
		if !s.fromReplica || s.log.term >= term {
			return nil
		}
		return c.put(metastore.Record{Bucket: voteBucket, Key: termKey, Value: indexKey(term)})
	})
	if err != nil {
		return f, err
	}

	file, err := openChecksummed(path, c.noSync)
	if err != nil {
		return f, err
	}
	f.logs = &logStore{file: file, tests: c.forTests, snapshots: snaps}
	f.logs.elections.learn(s.log.elections())
	return f, nil
}

// snapshotReplica snapshots the replica, which has every applied entry, to cover for a gap in the
// log.
func (f *files) snapshotReplica(s *recoveryScan, term uint64) (err error) {
	index := max(s.replica.at.index, 1)
	if s.newest().Index >= index {
		return nil
	}
	if err := f.snapshot(index, term, hraft.Configuration{Servers: s.servers}); err != nil {
		return err
	}
	s.snapshots, err = f.snapshots.List()
	return err
}

// snapshot writes a snapshot of the replica at the given index.
func (f *files) snapshot(index, term uint64, servers hraft.Configuration) error {
	sink, err := f.snapshots.Create(hraft.SnapshotVersionMax, index, term, servers, index, nil)
	if err != nil {
		return err
	}
	if _, err := f.disk.copyTo(sink); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}

// initialState is the content of a new directory.
type initialState struct {
	volume  volume           // zero for a single node
	servers configuration    // empty for a server that will bootstrap or join a cluster
	state   *metastore.State // nil: empty
}

// stageDir durably creates raft.new.
func stageDir(dataDir string, c Config, from initialState) error {
	dir := filepath.Join(dataDir, newDir)
	if err := errors.Join(os.RemoveAll(dir), os.Mkdir(dir, 0o700)); err != nil {
		return err
	}
	err := createFiles(dir, c, from)
	if err == nil && !from.volume.singleNode() {
		err = from.volume.write(dir)
	}
	if err != nil {
		return fmt.Errorf("create %s: %w", newDir, err)
	}
	return syncDir(dir)
}

// createFiles creates Raft's files. A non-nil state becomes both the replica and a snapshot. The
// log then has no first entry, which forces the leader to send that snapshot to every new server.
func createFiles(dir string, c Config, from initialState) (err error) {
	snaps, err := openSnapshots(dir, c.noSync, c.Logger, &counts{})
	if err != nil {
		return err
	}
	empty := &recoveryScan{
		dir: dir, replica: replicaFile{state: &metastore.State{}}, servers: from.servers,
	}
	f, err := openFiles(empty, c, snaps)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.close(err == nil)) }()

	servers := hraft.Configuration{Servers: from.servers}
	switch {
	case len(from.servers) == 0:
		return nil
	case from.state == nil:
		_, trans := hraft.NewInmemTransport("")
		rc := c.raftConfig(from.servers[0].ID)
		return hraft.BootstrapCluster(rc, f.logs, f.logs, snaps, trans, servers)
	}

	all, err := from.state.Records()
	if err != nil {
		return err
	}
	first := position{index: 1, term: 1, sequence: from.state.Sequence(), voters: 1}
	if err := f.disk.write(all, first); err != nil {
		return err
	}
	return errors.Join(f.logs.SetUint64(termKey, 1), f.snapshot(1, 1, servers))
}

func singleNodeConfiguration(c Config) configuration {
	return configuration{{ID: hraft.ServerID(c.NodeID), Address: singleNodeAddress}}
}

// serverID returns this server's ID. It fails if a cluster's directory is opened without peers.
func (s *recoveryScan) serverID(c Config) (hraft.ServerID, error) {
	// No file records the old name any more, and a single node's name does not matter.
	if len(s.servers) == 0 && s.fromReplica {
		s.servers = singleNodeConfiguration(c)
	}
	if !c.singleNode() {
		return s.volume.id(), nil
	}

	// A node that was given peers may do without them, as long as no other node has joined it.
	soleVoter := len(s.servers) == 1 && (s.volume.singleNode() || s.servers.votes(s.volume.id()))
	if soleVoter && len(s.replica.state.Members()) < 2 {
		return s.servers[0].ID, nil
	}
	return "", errors.New("the data directory belongs to a cluster: set cluster.peers")
}
