package segment

import (
	"errors"
	"io/fs"
	"slices"
	"sort"

	"narad/env/vfs"
)

// The newest segment can have 64 MiB, and a node can have thousands of logs. Scanning them all
// would keep a restarted node from delivering for a long time. So the log saves the index of the
// newest segment as it grows and when it is closed, and Open scans only what that does not cover.
//
// The file has the format of a sealed segment's index (index.go), and describes a prefix of the
// segment whose frames were durable and verified. It has a name of its own, because an index under
// the usual name proves that a later segment existed.
//
// The file is only a hint (G15). It is never synced, so a crash can leave it missing, stale or
// torn, and an operator can bring it from another copy of the log. Two rules make that harmless:
//
//   - Open starts its scan at or before the last frame that the file describes. Unless the scan
//     finds that very frame intact, and no damage after it, Open scans the whole segment. So the
//     file never decides where the log ends, or what is truncated.
//   - If an entry from the file leads a read to a bad frame, the read indexes the segment again
//     before it reports corruption. So a wrong entry never makes an intact record look lost.
//
// Corruption in the prefix is found when a record is read or scrubbed, as in a sealed segment.

// ActiveIndexFile is the name of the newest segment's index in a log's directory.
const ActiveIndexFile = "active.idx"

const (
	// saveIndexEvery is how many bytes a segment grows before its index is saved again. It bounds
	// the scan after a crash. The index of a full segment has 32 KiB, which adds up to 3 % of
	// unsynced writes.
	saveIndexEvery = 1 << 20
	// minIndexedBytes is the size below which a segment gets no index, since one read scans it.
	minIndexedBytes = indexStride
)

// saveActiveIndex saves the index of the newest segment, if that has grown by minGrowth bytes since
// the last time. Errors are ignored, because Open falls back to scanning. Only the leader calls it.
func (l *Log) saveActiveIndex(s *segment, minGrowth int64) {
	if s.size-s.savedBytes < minGrowth || s.size < int64(l.env.Limit(minIndexedBytes)) {
		return
	}
	s.savedBytes = s.size // even after a failure, or each commit would try again

	l.mu.Lock()
	x := Index{Base: s.base, End: s.end, Bytes: s.size, LastAt: s.lastAt, LastCRC: s.lastCRC, Entries: s.index}
	isDamaged := len(s.lost) > 0
	l.mu.Unlock()
	if isDamaged {
		return // the index would hide the gap from the next Open
	}

	// Open also scans from the end that the bounds record, so they must not lag behind.
	l.bounds.flush()
	// The file is overwritten, which unlike replacing it leaves the directory unchanged.
	f, err := l.dir.Open(ActiveIndexFile)
	if errors.Is(err, fs.ErrNotExist) {
		f, err = l.dir.Create(ActiveIndexFile)
	}
	if err != nil {
		return
	}
	defer f.Close()
	encoded := AppendIndex(nil, x)
	f.WriteAt(encoded, 0) // a torn file fails its checksum
	if size, err := f.Size(); err == nil && size > int64(len(encoded)) {
		f.Truncate(int64(len(encoded))) // it held the index of an earlier segment
	}
}

// scanAfterIndex is like scanActive, but skips what the saved index covers. It returns false if
// the whole segment must be scanned. That scan also reports any error that this one has met.
func (l *Log) scanAfterIndex(s *segment) (_ Plan, ok bool) {
	b, err := vfs.ReadFile(l.dir, ActiveIndexFile, maxIndexBytes)
	if err != nil {
		return Plan{}, false
	}
	x, err := ParseIndex(b)
	if err != nil || x.Base != s.base {
		return Plan{}, false
	}
	last, err := headerAt(s.file, x.LastAt)
	if err != nil {
		return Plan{}, false
	}

	// The scan must also see the frame that the bounds describe, to compare the two (G10). After a
	// power loss, that can be an earlier frame than the last one of the index.
	start := IndexEntry{Offset: last.Base, At: x.LastAt}
	if recorded := l.bounds.now.End; recorded <= start.Offset {
		i := sort.Search(len(x.Entries), func(i int) bool { return x.Entries[i].Offset >= recorded })
		start = x.Entries[max(i-1, 0)]
	}
	s.index = slices.DeleteFunc(x.Entries, func(e IndexEntry) bool { return e.At >= start.At })

	foundLast := false
	p, err := l.scanActive(s, start, func(f scanned) {
		foundLast = foundLast || f.at == x.LastAt && f.CRC == x.LastCRC
	})
	if err != nil || !foundLast || len(p.lost()) > 0 {
		return Plan{}, false
	}
	s.hinted = start.At > 0
	s.savedBytes = x.Bytes
	return p, true
}

// reindexActive replaces the index entries that Open took from the saved index by those of a scan,
// unless another read has done so. Commits go on meanwhile, and may seal the segment.
func (l *Log) reindexActive(s *segment, file vfs.File) error {
	s.indexing.Lock()
	defer s.indexing.Unlock()
	l.mu.Lock()
	hinted, size, end := s.hinted, s.size, s.end
	l.mu.Unlock()
	if !hinted {
		return nil
	}
	built, err := scanIndex(file, s.base, end, size)
	if err != nil {
		return err
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	added := sort.Search(len(s.index), func(i int) bool { return s.index[i].At >= size })
	s.index = append(built.entries, s.index[added:]...)
	s.lost = built.lost
	s.hinted = false
	return nil
}
