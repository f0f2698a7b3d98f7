package raft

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

// errStale refuses an entry that was planned against another state.
var errStale = errors.New("the entry was planned against another state")

// command is the JSON form of a change in the log.
type command struct {
	// number of the state against which the change was planned
	After  uint64          `json:"after"`
	Author uint64          `json:"author"` // names the proposal
	Change json.RawMessage `json:"change"`
}

// fsm applies entries to the replica. Only one goroutine of Raft calls its methods. The exceptions
// are the methods of health, and the snapshot that Snapshot returns.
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
	counts *counts      // counters of the store

	snapshots *snapshots
	moved     *signal
	authors   *authors
}

// ApplyBatch applies entries in order, as many as possible in one transaction. For each entry it
// returns nil or the reason for a refusal.
func (f *fsm) ApplyBatch(logs []*hraft.Log) []any {
	answers := make([]any, len(logs))
	b := f.newBatch()
	for i, l := range logs {
		if l.Type == hraft.LogConfiguration {
			b.at.voters = uint64(len(hraft.DecodeConfiguration(l.Data).Servers))
		}
		if l.Type != hraft.LogCommand {
			continue
		}
		if err := f.interrupted(); err != nil {
			answers[i] = err
			continue
		}
		refused, err := b.add(l)
		if err != nil {
			f.flush(b)
			f.fail(err)
			answers[i] = f.interrupted()
			continue
		}
		answers[i] = refused
	}
	if f.failed() == nil {
		f.flush(b)
	}
	if err := f.interrupted(); err != nil {
		for i, l := range logs { // without a durable write, no entry counts as applied
			if l.Index > f.at.Load().index && l.Type == hraft.LogCommand {
				answers[i] = err
			}
		}
	}
	return answers
}

// Apply applies one entry.
func (f *fsm) Apply(l *hraft.Log) any { return f.ApplyBatch([]*hraft.Log{l})[0] }

// batch has the entries that are applied in memory but not in the file yet.
type batch struct {
	state   *metastore.State
	at      position
	changed []metastore.Record
	authors []authorship
	counts  *counts
}

func (f *fsm) newBatch() *batch {
	return &batch{state: f.state, at: *f.at.Load(), counts: f.counts}
}

// add applies an entry. refused is the reason if the entry changes nothing. After an err, no
// further entry may be applied.
func (b *batch) add(l *hraft.Log) (refused any, err error) {
	if l.Index <= b.at.index {
		return nil, nil // it was applied before the last stop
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
	case err != nil: // no node can decode it, so it changes nothing anywhere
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

func (b *batch) apply(c metastore.Change, author uint64) (refused any, err error) {
	next, err := b.state.Apply(c)
	if err != nil {
		return err, nil
	}
	changed, err := next.Changed(b.state)
	if err != nil {
		return nil, err
	}
	b.state, b.at.sequence = next, next.Sequence()
	b.changed = append(b.changed, changed...)
	b.authors = append(b.authors, authorship{next.Sequence(), author})
	return nil, nil
}

// flush makes a batch durable and then visible. If the disk refuses, flush tries for a moment. Then
// this life of the store ends, and the next one applies the entries.
func (f *fsm) flush(b *batch) {
	if b.at == *f.at.Load() {
		return
	}
	start, pause := time.Now(), f.config.retryFirst
	for {
		err := f.write(b)
		if err == nil {
			break
		}
		f.counts.storage.Add(1)
		f.counts.stalled.Store(true)
		if time.Since(start) >= f.config.retryFor {
			f.fail(fmt.Errorf("write %s: %w", fsmFile, err))
			return
		}
		select {
		case <-time.After(pause):
		case <-f.closing:
			f.fail(fmt.Errorf("write %s: %w", fsmFile, err))
			return
		}
		pause = min(2*pause, 5*time.Second)
	}
	f.counts.stalled.Store(false)
	f.at.Store(&b.at)
	f.bytes.Store(f.disk.size())
	f.authors.note(b.authors)
	f.show(b.state)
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
	path := filepath.Join(f.dir, restoreFile)
	defer os.Remove(path)
	if err := receive(path, from); err != nil {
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
	if got.at.voters == 0 {
		got.at.voters = f.at.Load().voters
	}
	return f.replace(got)
}

// replace replaces the state of the replica.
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
	f.show(got.state)
	return nil
}

// show publishes the state in the file. It does not if readers have seen a newer one, which is
// possible after the file was rebuilt. The log then leads to the newer state again.
func (f *fsm) show(s *metastore.State) {
	f.state = s
	if s.Sequence() >= f.replica.Version() {
		f.replica.Show(s)
	}
	f.moved.wake()
}
