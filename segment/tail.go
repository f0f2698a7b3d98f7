package segment

import (
	"slices"
	"sort"
)

// The index places a record only to within indexStride, which is too coarse for the size of a short
// tail. So each call of [Log.BytesFrom] leaves a bookmark at the log's end, from which later calls
// can count.
const (
	maxBookmarks   = 64
	bookmarkStride = indexStride / maxBookmarks
)

// BytesFrom returns an upper bound on the size of the records from an offset on. It does no I/O.
// The bound is closest for a caller that asks regularly, with offsets that follow the log's end.
func (l *Log) BytesFrom(offset int64) (bytes int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range l.segs {
		if s.end > offset {
			bytes += s.size - s.bytesBefore(offset)
		}
	}
	if n := len(l.segs); n > 0 && l.segs[n-1].warmState != nil {
		l.segs[n-1].bookmarkEnd(offset)
	}
	return bytes
}

// bytesBefore returns a lower bound on the size of the records below an offset. It requires Log.mu.
func (s *segment) bytesBefore(offset int64) (bytes int64) {
	if s.warmState == nil {
		return 0
	}
	for _, entries := range [...][]IndexEntry{s.index, s.bookmarks} {
		if n := countUpTo(entries, offset); n > 0 {
			bytes = max(bytes, entries[n-1].At)
		}
	}
	return min(bytes, s.size)
}

// bookmarkEnd adds a bookmark if there is room, and drops those that the calls for offset and
// higher ones do not need. It requires Log.mu.
func (s *segment) bookmarkEnd(offset int64) {
	s.bookmarks = slices.Delete(s.bookmarks, 0, max(countUpTo(s.bookmarks, offset)-1, 0))
	n := len(s.bookmarks)
	if n == 0 || (n < maxBookmarks && s.size-s.bookmarks[n-1].At >= bookmarkStride) {
		s.bookmarks = append(s.bookmarks, IndexEntry{Offset: s.end, At: s.size})
	}
}

// countUpTo returns how many of some sorted entries are at or below an offset.
func countUpTo(entries []IndexEntry, offset int64) int {
	return sort.Search(len(entries), func(i int) bool { return entries[i].Offset > offset })
}
