package metaraft

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"

	"narad/internal/metastore"

	hraft "github.com/hashicorp/raft"
)

// Read returns the topics and version that a node would start with, without modifying the data
// directory. rebuilt lists corrupt files that the node would rebuild. Read fails with vfs.ErrLocked
// if a node has the files open, and with a *metastore.CorruptError if the node could not start.
func Read(dataDir string) (topics []metastore.Topic, sequence uint64, rebuilt []error, err error) {
	dir := filepath.Join(dataDir, raftDir)
	found, err := scanDir(dir, &snapshotStore{dir: filepath.Join(dir, snapshotsDir)})
	if err != nil {
		return nil, 0, nil, err
	}
	defer found.close()
	state, err := found.state()
	if err != nil {
		return nil, 0, nil, err
	}
	for _, name := range []string{logFile, fsmFile} {
		if damage := found.damage[name]; damage != nil {
			rebuilt = append(rebuilt, damage)
		}
	}
	replica := metastore.NewReplica(nil)
	replica.Publish(state)
	return replica.List("", 0), state.Sequence(), rebuilt, nil
}

// Peek returns the state in a data directory's replica file. Unlike [Read], it works while the node
// is running, and the state has only committed changes. It may lack the latest ones, and Peek may
// fail if the node keeps storing changes meanwhile.
func Peek(dataDir string) (state *metastore.State, err error) {
	for range 3 {
		if state, err = peekOnce(dataDir); err == nil {
			break
		}
	}
	return state, err
}

func peekOnce(dataDir string) (*metastore.State, error) {
	path := filepath.Join(dataDir, raftDir, fsmFile)
	b, err := os.ReadFile(path) // a copy, so that no page changes once it has been verified
	if err != nil {
		return nil, err
	}
	r := replicaFile{pages: &pages{data: bytes.NewReader(b), path: path}}
	if err := r.pages.readMeta(); err != nil {
		return nil, err
	}
	if err := r.load(); err != nil {
		return nil, err
	}
	return r.state, nil
}

// state replays the log on top of the replica or the latest snapshot, and returns the result.
func (s *recoveryScan) state() (*metastore.State, error) {
	b := &batch{state: s.replica.state, at: s.replica.at, counts: new(counts)}
	if s.needsRestore() {
		path := filepath.Join(s.dir, snapshotsDir, s.newest().ID, stateFile)
		restored, err := readReplica(path)
		if err != nil {
			return nil, err
		}
		defer restored.close()
		b.state, b.at = restored.state, restored.at
	}
	if s.log.pages == nil || s.fromReplica {
		return b.state, nil
	}
	err := s.log.pages.records(logBuckets, func(bucket string, _, payload []byte) error {
		if bucket != entryBucket {
			return nil
		}
		var entry hraft.Log
		if err := decodeEntry(payload, &entry); err != nil {
			return err
		}
		// An entry below an installed snapshot may never have been committed.
		if entry.Type != hraft.LogCommand || entry.Index <= s.newest().Index {
			return nil
		}
		_, err := b.add(&entry)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("read the log: %w", err)
	}
	return b.state, nil
}
