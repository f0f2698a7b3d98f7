package metaraft

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"narad/internal/metastore"

	hraft "github.com/hashicorp/raft"
)

const (
	fsmFile     = "fsm.db"
	restoreFile = "fsm.db.restore"
)

// errStale rejects an entry that was planned against another version.
var errStale = errors.New("the entry was planned against another state")

// command is the JSON form of a change in the log.
type command struct {
	After  uint64          `json:"after"`  // the version that the change was planned against
	Author uint64          `json:"author"` // identifies the proposal
	Change json.RawMessage `json:"change"`
}

// fsm applies entries to the replica. Raft calls its methods from a single goroutine. Only the
// health methods and the value returned by Snapshot are used concurrently.
type fsm struct {
	*health
	dir     string
	config  Config
	replica *metastore.Replica
	closing <-chan struct{}

	mu   sync.Mutex // guards the pointer below, which Restore replaces
	disk *disk

	state  *metastore.State // state in the file
	at     atomic.Pointer[position]
	bytes  atomic.Int64 // size of the file
	counts *counts      // shared with the store

	snapshots     *snapshotStore
	moved         *signal        // woken after each publish
	recentChanges *recentChanges // shared with the store
}

// ApplyBatch applies entries in order, as many as possible in one transaction. For each entry it
// returns nil or the reason it was rejected.
func (f *fsm) ApplyBatch(logs []*hraft.Log) []any {
	results := make([]any, len(logs))
	b := f.newBatch()
	for i, l := range logs {
		if l.Type == hraft.LogConfiguration {
			b.at.voters = uint64(len(hraft.DecodeConfiguration(l.Data).Servers))
		}
		if l.Type != hraft.LogCommand {
			continue
		}
		if err := f.interrupted(); err != nil {
			results[i] = err
			continue
		}
		refused, err := b.add(l)
		if err != nil {
			f.flush(b) // the entries before this one still count (R4)
			f.fail(err)
			results[i] = f.interrupted()
			continue
		}
		results[i] = refused
	}

	if f.failed() == nil {
		f.flush(b)
	}
	if err := f.interrupted(); err != nil {
		for i, l := range logs { // without a durable write, no entry counts as applied
			if l.Index > f.at.Load().index && l.Type == hraft.LogCommand {
				results[i] = err
			}
		}
	}
	return results
}

// Apply applies one entry.
func (f *fsm) Apply(l *hraft.Log) any { return f.ApplyBatch([]*hraft.Log{l})[0] }

// batch holds entries that are applied in memory but not yet on disk.
type batch struct {
	state         *metastore.State
	at            position
	changed       []metastore.Record
	recentChanges []authorship
	counts        *counts
}

func (f *fsm) newBatch() *batch {
	return &batch{state: f.state, at: *f.at.Load(), counts: f.counts}
}

// add applies an entry. If the entry is rejected, refused gives the reason. If err is non-nil, no
// further entry may be applied.
func (b *batch) add(l *hraft.Log) (refused any, err error) {
	if l.Index <= b.at.index {
		return nil, nil // applied before the last shutdown
	}
	var cmd command
	change := metastore.Change{}
	err = json.Unmarshal(l.Data, &cmd)
	if err == nil {
		change, err = metastore.DecodeChange(cmd.Change)
	}

	var unknown *metastore.UnknownChangeError
	switch {
	case errors.As(err, &unknown):
		b.counts.unknown.Add(1)
		return nil, fmt.Errorf("entry %d: %w", l.Index, err)
	case err != nil: // no node can decode it, so every node skips it
		b.counts.undecodable.Add(1)
		refused = err
	case cmd.After != b.state.Sequence():
		refused = errStale
	default:
		refused, err = b.apply(change, cmd.Author)
		if err != nil {
			return nil, err
		}
	}
	b.at.index, b.at.term = l.Index, l.Term
	return refused, nil
}

// apply applies a change in memory. Its results are those of add.
func (b *batch) apply(c metastore.Change, author uint64) (refused any, err error) {
	next, err := b.state.Apply(c)
	if err != nil {
		return err, nil
	}
	changed, err := next.Changed(b.state)
	if err != nil {
		return nil, err
	}
	b.state = next
	b.at.sequence = next.Sequence()
	b.changed = append(b.changed, changed...)
	b.recentChanges = append(b.recentChanges, authorship{next.Sequence(), author})
	return nil, nil
}

// flush makes a batch durable and then visible. It retries write errors briefly, then fails this
// instance, leaving the entries for the next one to apply.
func (f *fsm) flush(b *batch) {
	if b.at == *f.at.Load() {
		return
	}
	if err := f.writeWithRetries(b); err != nil {
		f.fail(fmt.Errorf("write %s: %w", fsmFile, err))
		return
	}

	f.counts.stalled.Store(false)
	f.at.Store(&b.at)
	f.bytes.Store(f.disk.size())
	// Before publish, so that a proposal that sees a version can also look up its author.
	f.recentChanges.note(b.recentChanges)
	f.publish(b.state)
}

// writeWithRetries returns the last error once Config.retryFor has passed, or at shutdown.
func (f *fsm) writeWithRetries(b *batch) error {
	start := time.Now()
	backoff := f.config.minWriteBackoff
	for {
		err := f.write(b)
		if err == nil {
			return nil
		}
		f.counts.storage.Add(1)
		f.counts.stalled.Store(true)
		if time.Since(start) >= f.config.retryFor {
			return err
		}
		select {
		case <-time.After(backoff):
		case <-f.closing:
			return err
		}
		backoff = min(2*backoff, 5*time.Second)
	}
}

func (f *fsm) write(b *batch) error {
	if f.config.failWrite != nil {
		if err := f.config.failWrite(); err != nil {
			return err
		}
	}
	return f.disk.write(b.changed, b.at)
}

// Restore replaces the replica by a snapshot, unless the replica is newer.
func (f *fsm) Restore(from io.ReadCloser) error {
	defer from.Close()
	if err := f.failed(); err != nil {
		return err
	}

	// The snapshot goes to a file of its own, so that it is verified before it replaces anything.
	path := filepath.Join(f.dir, restoreFile)
	defer os.Remove(path)
	if err := writeSynced(path, from); err != nil {
		return err
	}
	got, err := readReplica(path)
	if err != nil {
		return err
	}
	defer got.close()

	if got.at.index < f.at.Load().index {
		return nil
	}
	return f.replace(got)
}

// replace installs got as the replica.
func (f *fsm) replace(got replicaFile) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	err := f.disk.close()
	if err == nil {
		var d *disk
		if d, err = openDisk(filepath.Join(f.dir, fsmFile), got, f.config.noSync); err == nil {
			f.disk = d
		}
	}
	if err != nil {
		err = fmt.Errorf("restore a snapshot: %w", err)
		f.fail(err)
		return err
	}
	f.at.Store(&got.at)
	f.bytes.Store(f.disk.size())
	f.publish(got.state)
	return nil
}

// publish makes the on-disk state visible, unless readers have already seen a newer one. That can
// happen after the file is rebuilt, and replaying the log then catches up.
func (f *fsm) publish(s *metastore.State) {
	f.state = s
	if s.Sequence() >= f.replica.Version() {
		f.replica.Publish(s)
	}
	f.moved.wake()
}
