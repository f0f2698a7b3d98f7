package ledger

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"

	"narad/env/vfs"
)

// A bad batch at the end of the journal may be a write that a power loss has torn, which is
// harmless, or damage to data that had been synced, which is not. The end file tells the two apart.
// It records how many bytes of the journal have been synced, and no crash can affect those (L7).
//
// Like a log's bounds file, the end file is overwritten after each sync of the journal, and is
// never synced itself. So it may be missing, torn, or left over from an earlier journal. It then
// proves nothing, which is not an error. A leftover is recognized by the checksum of its journal's
// checkpoint, which covers the whole state and the time in milliseconds.
//
//	offset size  little-endian
//	     0    4  magic "NLDE"
//	     4    4  the checksum of the journal's checkpoint
//	     8    8  size
//	    16    8  mark
//	    24    4  CRC-32C of bytes 0 to 23
const (
	// EndName is the end file's name in a partition's directory.
	EndName = JournalName + ".end"

	endMagic = "NLDE"
	endSize  = 28
)

// End describes a prefix of a journal. The zero value describes none.
type End struct {
	Checkpoint uint32 // the checkpoint's checksum, which tells a journal from its successors
	Size       int64  // in bytes
	Mark       int64  // of the last batch
}

// DecodeEnd parses an end file. It returns the zero End for an unusable one.
func DecodeEnd(b []byte) End {
	le := binary.LittleEndian
	if len(b) != endSize || string(b[:4]) != endMagic {
		return End{}
	}
	if le.Uint32(b[24:]) != crc32.Checksum(b[:24], castagnoli) {
		return End{}
	}
	return End{
		Checkpoint: le.Uint32(b[4:]),
		Size:       int64(le.Uint64(b[8:])),
		Mark:       int64(le.Uint64(b[16:])),
	}
}

// ReadEnd returns the durable end of the journal in dir, or the zero End if none is recorded. If
// the journal is being written, call it before reading the journal.
func ReadEnd(dir vfs.Dir) (End, error) {
	f, err := dir.Open(EndName)
	if errors.Is(err, fs.ErrNotExist) {
		return End{}, nil
	}
	if err != nil {
		return End{}, err
	}
	defer f.Close()
	b := make([]byte, endSize)
	n, err := f.ReadAt(b, 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return End{}, err
	}
	return DecodeEnd(b[:n]), nil
}

// write records that e is durable. It ignores errors, which only leave a stale file.
func (e End) write(open func(name string) (vfs.File, error)) {
	f, err := open(EndName)
	if err != nil {
		return
	}
	defer f.Close()
	_, _ = f.WriteAt(e.encode(), 0)
}

func (e End) encode() []byte {
	le := binary.LittleEndian
	b := le.AppendUint32([]byte(endMagic), e.Checkpoint)
	b = le.AppendUint64(b, uint64(e.Size))
	b = le.AppendUint64(b, uint64(e.Mark))
	return le.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// Sync makes the journal in dir durable up to e, a result of [Journal.End], and then records e in
// the end file. It may run concurrently with [Journal.Append], but not with [Journal.Checkpoint].
// If it fails, the next write must be a checkpoint (L4).
func (e End) Sync(dir Opener) error {
	f, err := dir.Open(JournalName)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := f.Sync(); err != nil {
		return err
	}
	e.write(dir.Open)
	return nil
}

// Decode is like the function [Decode], for a journal that was durable up to e. A journal whose
// intact part ends before e is damaged.
func (e End) Decode(identity uint64, b []byte) (State, Report, error) {
	s, report, err := Decode(identity, b)
	report.End = e
	if err != nil {
		return s, report, err
	}
	intact := int64(len(b)) - report.Torn
	stale := checkpointSum(b) != e.Checkpoint // e describes another journal
	if stale || intact >= e.Size {
		return s, report, nil
	}

	why := "a batch that had been synced does not match its checksum"
	if int64(len(b)) < e.Size {
		why = fmt.Sprintf("the file has %d bytes, but %d had been synced", len(b), e.Size)
	}
	return State{}, Report{Found: true, End: e}, &DamageError{JournalName, intact, why}
}

// ReadPrefix returns the state that the journal in dir had at e. It may run while the journal is
// being written. It returns an I/O error or a [*DamageError], the latter also if a checkpoint has
// replaced the journal since e.
func (e End) ReadPrefix(dir vfs.Dir, identity uint64) (State, error) {
	b, err := vfs.ReadFile(dir, JournalName, maxJournal)
	if err != nil {
		return State{}, err
	}
	s, _, err := e.Decode(identity, b[:min(max(e.Size, 0), int64(len(b)))])
	if err == nil && checkpointSum(b) != e.Checkpoint {
		return State{}, &DamageError{JournalName, 0, "it has been replaced"}
	}
	return s, err
}

// checkpointSum returns the checksum in the head of a journal's first batch, the checkpoint.
func checkpointSum(journal []byte) uint32 {
	return binary.LittleEndian.Uint32(journal[headerSize+4:])
}
