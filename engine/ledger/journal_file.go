package ledger

import (
	"cmp"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"

	"narad/env/vfs"
	"narad/internal/invariant"
)

// This file reads and writes the journal, whose format is in journal.go.

// Read returns the state in a partition's directory, or the zero State if it has no journal. It
// does not read the runs. Errors are a [*DamageError] or I/O errors.
func Read(dir vfs.Dir, identity uint64) (State, Report, error) {
	end, err := ReadEnd(dir)
	if err != nil {
		return State{}, Report{}, err
	}
	b, err := readJournal(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return State{}, Report{End: end}, nil
	}
	if err != nil {
		return State{}, Report{End: end}, err
	}
	return end.Decode(identity, b)
}

// readJournal returns the contents of the journal in dir. If they are not intact, it reads the file
// again and returns the better result. One faulty read would otherwise be taken for damage, or for
// a torn write, in which case recovery would drop batches that had been synced.
func readJournal(dir vfs.Dir) ([]byte, error) {
	first, err := vfs.ReadFile(dir, JournalName, maxJournal)
	if err != nil {
		return nil, err
	}
	intact := intactSize(first)
	if intact == len(first) {
		return first, nil
	}
	second, err := vfs.ReadFile(dir, JournalName, maxJournal)
	if err != nil || intactSize(second) > intact {
		return second, err
	}
	return first, nil
}

// intactSize returns how many bytes at the start of a journal match their checksums.
func intactSize(b []byte) int {
	if len(b) < headerSize {
		return 0
	}
	at, sum := headerSize, crc32.Checksum(b[:headerSize], castagnoli)
	for {
		body, next, ok := cutBatch(b[at:], sum)
		if !ok {
			return at
		}
		at += batchHead + len(body)
		sum = next
	}
}

// Journal writes a partition's journal. It keeps no file open. The zero value, with Identity set,
// is ready for a checkpoint. It is not safe for concurrent use.
type Journal struct {
	Identity  uint64
	MinGrowth int // overrides the constant [MinGrowth], unless 0

	end   End    // zero if nothing may be appended (L4)
	limit int64  // the size at which a checkpoint is due
	sum   uint32 // checksum of the last batch, which the next one continues
}

// A checkpoint is due once the journal is growthFactor times as large as its checkpoint, plus
// MinGrowth bytes. The factor amortizes the cost of rewriting a large state, and the constant
// keeps a small one from being rewritten all the time.
const (
	growthFactor = 4
	MinGrowth    = 1 << 20
)

// CanAppend reports whether Append may be called. Otherwise the next write must be a Checkpoint.
func (j *Journal) CanAppend() bool { return j.end.Size > 0 }

// IsLong reports whether the batches have outgrown the checkpoint, so that another one is due.
func (j *Journal) IsLong() bool { return j.end.Size > j.limit }

// End returns the end of what has been written. CanAppend must be true.
func (j *Journal) End() End { return j.end }

// Checkpoint durably replaces the journal with s, whose runs must be durable (L3). The caller must
// hold the naming lock, which serializes all changes to the entries of the partition's directory.
func (j *Journal) Checkpoint(dir vfs.Dir, s State) error {
	b := Encode(j.Identity, s)
	j.end = End{} // until the write has succeeded (L4)
	end := End{Checkpoint: checkpointSum(b), Size: int64(len(b)), Mark: s.Mark}
	if err := replaceJournal(dir, b, end); err != nil {
		return err
	}
	j.sum = end.Checkpoint
	j.limit = growthFactor*end.Size + int64(cmp.Or(j.MinGrowth, MinGrowth))
	j.end = end
	return nil
}

// replaceJournal durably replaces the journal with b, and records its end.
func replaceJournal(dir vfs.Dir, b []byte, end End) error {
	if err := vfs.ReplaceFile(dir, JournalName, b); err != nil {
		dir.Remove(JournalName + ".tmp") // if the disk is full, consumer.ahead needs this space
		return err
	}
	end.write(func(name string) (vfs.File, error) {
		f, err := dir.Open(name)
		if errors.Is(err, fs.ErrNotExist) {
			return dir.Create(name)
		}
		return f, err
	})
	return nil
}

// Opener opens the files of a partition's directory. A [vfs.Dir] is one.
type Opener interface {
	Open(name string) (vfs.File, error)
}

// Append writes b to the page cache. [End.Sync] makes it durable.
func (j *Journal) Append(dir Opener, b Batch) error {
	invariant.Check(j.CanAppend(), "ledger: a checkpoint follows a restart or a failed write (L4)")
	end := j.end
	j.end = End{} // until the write has succeeded (L4)
	data, sum := appendBatch(nil, j.sum, b)
	if err := writeAt(dir, data, end.Size); err != nil {
		return err
	}
	j.sum = sum
	j.end = End{Checkpoint: end.Checkpoint, Size: end.Size + int64(len(data)), Mark: b.Mark}
	return nil
}

// writeAt appends data to a journal that must have the given size.
func writeAt(dir Opener, data []byte, size int64) error {
	f, err := dir.Open(JournalName)
	if err != nil {
		return err
	}
	defer f.Close()

	found, err := f.Size()
	if err != nil {
		return err
	}
	if found != size {
		return fmt.Errorf("%s has %d bytes instead of %d", JournalName, found, size)
	}
	_, err = f.WriteAt(data, size)
	return err
}
