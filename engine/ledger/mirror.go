package ledger

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io/fs"
	"slices"

	"narad/env/vfs"
)

// All replicas of a partition keep the same journal, byte for byte. The leader encodes each
// checkpoint and batch with a [Chain], and replicates the bytes through the partition's Raft log.
// Every replica, including the leader, applies them to its [Mirror], which assembles the journal in
// memory and writes the file.
//
// A journal that is too large for one Raft entry is sent in chunks, the way that a run is. The
// replica stores the chunks in a run file, and then calls [Mirror.ResetFromRun].

// minChainGrowth takes the place of MinGrowth for a Chain. It is lower, because each Mirror keeps
// the whole journal in memory.
const minChainGrowth = 64 << 10

// Position identifies a journal, and the place in it where a batch belongs.
type Position struct {
	Checkpoint uint32 // as in [End]
	At         int64  // in bytes
}

// Chain encodes a journal one checkpoint or batch at a time, and writes no file. The zero value
// needs a checkpoint first.
type Chain struct {
	next  Position
	limit int64
	sum   uint32
}

// NeedsCheckpoint reports whether the next piece must be a checkpoint.
func (c *Chain) NeedsCheckpoint() bool { return c.next.At == 0 || c.next.At > c.limit }

// Checkpoint starts a new journal, and returns its bytes.
func (c *Chain) Checkpoint(identity uint64, s State) []byte {
	b := Encode(identity, s)
	c.sum = checkpointSum(b)
	c.next = Position{Checkpoint: c.sum, At: int64(len(b))}
	c.limit = 2*int64(len(b)) + minChainGrowth
	return b
}

// Batch returns the bytes that continue the journal with b, and their position.
func (c *Chain) Batch(b Batch) (data []byte, at Position) {
	at = c.next
	data, c.sum = appendBatch(nil, c.sum, b)
	c.next.At += int64(len(data))
	return data, at
}

// Mirror is a replica's copy of a journal. It changes in memory, and [Mirror.Save] writes it. The
// zero value, with Identity set, has no journal. It is not safe for concurrent use.
type Mirror struct {
	Identity uint64

	data    []byte
	sum     uint32 // of the last batch
	mark    int64
	clockMs int64
	runs    []Run // those of the checkpoint; a batch only moves their cursors
	saved   int64 // how much of data is known to be durable; 0 if the file must be replaced (L4)
	unsaved bool
}

// Load reads the journal in dir, if there is one. Errors are as for [Read].
func (m *Mirror) Load(dir vfs.Dir) error {
	end, err := ReadEnd(dir)
	if err != nil {
		return err
	}
	b, err := readJournal(dir)
	switch {
	case errors.Is(err, fs.ErrNotExist) && end.Size > 0:
		return &DamageError{JournalName, 0, "it is missing"}
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	}
	torn, err := m.reset(end, b)
	if err != nil {
		return err
	}
	// The end file is written after each sync. An earlier process may have left any bytes beyond
	// that end in the page cache only, so the next Save must then replace the file (L4).
	m.unsaved = torn || m.end() != end
	return nil
}

func (m *Mirror) end() End {
	return End{Checkpoint: checkpointSum(m.data), Size: int64(len(m.data)), Mark: m.mark}
}

// Reset replaces the journal with a copy of b, a checkpoint and any number of batches.
func (m *Mirror) Reset(b []byte) error {
	_, err := m.reset(End{}, slices.Clone(b))
	return err
}

// RunID returns the run ID under which a journal is sent in chunks. It consists of the checksum of
// the journal's checkpoint, and the journal's size.
func RunID(journal []byte) uint64 { return uint64(checkpointSum(journal))<<32 | uint64(len(journal)) }

// Prefix returns the start of the journal that has the given [RunID], or nil if there is none. The
// caller must not modify it.
func (m *Mirror) Prefix(id uint64) []byte {
	size := int64(uint32(id))
	if size < headerSize+batchHead || size > int64(len(m.data)) || uint32(id>>32) != checkpointSum(m.data) {
		return nil
	}
	return m.data[:size]
}

// ResetFromRun replaces the journal with the one that [WriteChunk] has stored under a [RunID].
//
// If that file is missing or lacks its first chunk, ResetFromRun does nothing. Chunks are durable,
// and are removed only after this journal or a later one has been saved. So a missing chunk means
// that the journal was saved before a restart, and that the replay of the Raft log began after that
// chunk.
func (m *Mirror) ResetFromRun(dir vfs.Dir, id uint64) error {
	name := Run{ID: id}.Name()
	b, err := vfs.ReadFile(dir, name, maxJournal)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if bytes.HasPrefix(b, make([]byte, headerSize)) {
		return nil
	}
	if len(b) < headerSize+batchHead || RunID(b) != id {
		return &DamageError{name, 0, "it is not the journal that it is named after"}
	}
	torn, err := m.reset(End{}, b)
	if torn {
		return &DamageError{name, int64(len(m.data)), "a batch does not match its checksum"}
	}
	return err
}

func (m *Mirror) reset(end End, b []byte) (torn bool, err error) {
	s, report, err := end.Decode(m.Identity, b)
	if err != nil {
		return false, err
	}
	b = b[:int64(len(b))-report.Torn]
	*m = Mirror{Identity: m.Identity, data: b, mark: s.Mark, runs: s.Runs, unsaved: true}
	m.clockMs = s.ClockMs
	for rest := b[headerSize:]; len(rest) > 0; {
		m.sum = binary.LittleEndian.Uint32(rest[4:])
		rest = rest[batchHead+int(binary.LittleEndian.Uint32(rest)):]
	}
	return report.Torn > 0, nil
}

// Append adds a batch at its position. After a restart, the Raft log may replay batches that were
// saved before. So Append ignores a batch that the journal already has, and a batch of another
// journal, which can only be an earlier one. If bytes are missing before the batch, it returns a
// [*DamageError].
func (m *Mirror) Append(at Position, batch []byte) error {
	size := int64(len(m.data))
	if size == 0 {
		return &DamageError{JournalName, 0, "it is missing"}
	}
	if at.Checkpoint != checkpointSum(m.data) || at.At < size {
		return nil
	}
	body, sum, ok := cutBatch(batch, m.sum)
	if at.At > size || !ok || len(batch) != batchHead+len(body) {
		return &DamageError{JournalName, size, "the next batch does not continue it"}
	}
	m.data = append(m.data, batch...)
	m.sum = sum
	mark, n := binary.Varint(body)
	m.mark = mark
	m.clockMs, _ = binary.Varint(body[max(n, 0):])
	m.unsaved = true
	return nil
}

// Bytes returns the journal, or nil if there is none. The caller must not modify it.
func (m *Mirror) Bytes() []byte { return m.data }

// Mark returns the mark of the last batch.
func (m *Mirror) Mark() int64 { return m.mark }

// ClockMs returns the ledger's clock in the last batch, or 0. Each ledger resumes the clock of its
// predecessor, so the clock shows which of two states is newer, even across checkpoints and changes
// of leader.
func (m *Mirror) ClockMs() int64 { return m.clockMs }

// Runs returns the runs that the journal names. The caller must not modify them.
func (m *Mirror) Runs() []Run { return m.runs }

// Save makes the journal durable in dir. The caller must hold the directory's naming lock.
func (m *Mirror) Save(dir vfs.Dir) (err error) {
	if !m.unsaved {
		return nil
	}
	end, from := m.end(), m.saved
	m.saved = 0 // until the write has succeeded (L4)
	if from == 0 {
		err = replaceJournal(dir, m.data, end)
	} else if err = writeAt(dir, m.data[from:], from); err == nil {
		err = end.Sync(dir)
	}
	if err != nil {
		return err
	}
	m.saved, m.unsaved = end.Size, false
	return nil
}

// WriteChunk durably writes part of a run that another replica has written. It is idempotent. The
// caller must hold the directory's naming lock.
func WriteChunk(dir vfs.Dir, id uint64, at int64, data []byte) error {
	name := Run{ID: id}.Name()
	f, err := dir.Open(name)
	created := errors.Is(err, fs.ErrNotExist)
	if created {
		f, err = dir.Create(name)
	}
	if err != nil {
		return err
	}
	defer f.Close()
	// Sync the directory before writing. A later call that finds the file can then rely on its name
	// being durable.
	if created || at == 0 {
		if err := dir.Sync(); err != nil {
			if created {
				dir.Remove(name)
			}
			return err
		}
	}
	if _, err := f.WriteAt(data, at); err != nil {
		return err
	}
	return f.Sync()
}
