package metastore

import (
	"errors"
	"fmt"
	"io/fs"

	"narad/env/vfs"
)

// These functions let tools decode a store's files without opening it. Only ReadFiles does I/O.

// File names in a store's directory.
const (
	SnapshotFile = snapshotName
	JournalFile  = journalName
)

// SnapshotContents is the content of a snapshot file.
type SnapshotContents struct {
	Store    [16]byte
	Sequence uint64 // the last change it contains
	Topics   []Topic
}

// DecodeSnapshot decodes a snapshot file. The error is a *[CorruptError].
func DecodeSnapshot(b []byte) (SnapshotContents, error) {
	store, s, err := parseSnapshot(b)
	if err != nil {
		return SnapshotContents{}, err
	}
	return SnapshotContents{Store: store, Sequence: s.sequence, Topics: copyTopics(s)}, nil
}

func copyTopics(s *State) []Topic {
	topics := make([]Topic, 0, s.Topics())
	for e := range s.entries.Values() {
		topics = append(topics, e.Topic)
	}
	return topics
}

// JournalContents is the content of a journal file.
type JournalContents struct {
	Store    [16]byte
	Sequence uint64 // the sequence before its first change
	Last     uint64 // its last complete change, or Sequence if there is none
	Changes  int
	End      int64 // offset just past the last complete change
}

// JournalChange is one change in a journal.
type JournalChange struct {
	At       int64 // byte offset of the entry
	Sequence uint64
	Op       string // one of the operations in the package documentation
	Topic    Topic  // only the fields in the entry; the name is empty for a user change
}

// DecodeJournal decodes a journal file and calls visit for each change. Any bytes after End are a
// torn entry that was never acknowledged. On corruption it returns a *[CorruptError] along with the
// contents up to that point.
func DecodeJournal(b []byte, visit func(JournalChange)) (JournalContents, error) {
	h, confirmed, err := parseJournalHeader(b)
	if err != nil {
		return JournalContents{}, err
	}
	j := JournalContents{Store: h.store, Sequence: h.sequence, Last: h.sequence, End: headerSize}
	for j.End < int64(len(b)) {
		sequence, payload, size, ok := parseEntry(h.store, b[j.End:])
		if !ok {
			if off, found := laterEntry(h.store, b[j.End:], j.Last+1); found {
				why := fmt.Sprintf("no entry here, but one at byte %d", j.End+int64(off))
				return j, &CorruptError{journalName, j.End, why}
			}
			break
		}
		if sequence != j.Last+1 {
			why := fmt.Sprintf("change %d, expected %d", sequence, j.Last+1)
			return j, &CorruptError{journalName, j.End, why}
		}
		c, err := DecodeChange(payload)
		if err != nil {
			return j, &CorruptError{journalName, j.End, err.Error()}
		}
		seen := JournalChange{At: j.End, Sequence: sequence, Op: c.Op}
		if c.Topic != nil {
			seen.Topic = *c.Topic
		}
		visit(seen)
		j.Last = sequence
		j.Changes++
		j.End += int64(size)
	}
	return j, checkConfirmed(j.End, j.Last, confirmed)
}

// ReadFiles reads a store's files for [Replay], each up to limit bytes. A missing file is nil, and
// an empty one is not.
func ReadFiles(dir vfs.Dir, limit int64) (snapshot, journal []byte, err error) {
	snapshot, err = vfs.ReadFile(dir, snapshotName, limit)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, nil, err
	}
	journal, err = vfs.ReadFile(dir, journalName, limit)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, nil, err
	}
	return snapshot, journal, nil
}

// Replay returns the topics that opening a store with these files would find, or the error it would
// fail with. Pass nil for a missing file.
func Replay(snapshot, journal []byte) ([]Topic, Recovery, error) {
	s, r, err := ReplayState(snapshot, journal)
	if err != nil {
		return nil, r, err
	}
	return copyTopics(s), r, nil
}

// ReplayState is like [Replay], but returns the whole state.
func ReplayState(snapshot, journal []byte) (*State, Recovery, error) {
	l := &Local{}
	s := &State{}
	var err error
	switch {
	case snapshot == nil && journal == nil:
		l.recovery.Created = true
	case snapshot == nil:
		_, err = parseEmptyJournal(journal)
		l.recovery.Created = true
	case journal == nil:
		err = &CorruptError{journalName, 0, "there is a snapshot and no journal"}
	default:
		s, err = l.replay(snapshot, journal)
	}
	if err != nil {
		return nil, l.recovery, err
	}
	l.recovery.found(s)
	return s, l.recovery, nil
}
