package ledger

import (
	"narad/internal/fifo"
	"narad/internal/record"
)

// Dedup recognizes duplicates among the records of one log. Whether a record is a duplicate depends
// only on the records before it, which are durable (RTY-11), so a Dedup is never persisted: it is
// rebuilt by showing it those records again. It takes about 100 bytes per record with a hash. The
// zero value is empty. It is not safe for concurrent use.
type Dedup struct {
	seen   fifo.Queue[Sighting] // by offset
	first  int64                // the sequence number of seen's first item
	latest map[record.Hash]int64
}

// Sighting is a record that has a hash.
type Sighting struct {
	Hash   record.Hash
	Offset int64
	SentMs int64

	previous int64 // the sequence number of the last earlier sighting with this hash, or -1
	newestMs int64 // the highest SentMs of this sighting and those before it with this hash
}

// Forget drops the records below an offset.
func (d *Dedup) Forget(below int64) {
	for d.seen.Len() > 0 && d.seen.Items()[0].Offset < below {
		if s := d.seen.Pop(); d.latest[s.Hash] == d.first {
			delete(d.latest, s.Hash)
		}
		d.first++
	}
	if d.seen.Len() == 0 {
		*d = Dedup{} // free the memory
	}
}

// Add remembers s. Offsets must not decrease, except to repeat records that were added before.
func (d *Dedup) Add(s Sighting) {
	if n := d.seen.Len(); n > 0 && s.Offset <= d.seen.Items()[n-1].Offset {
		return
	}
	if d.latest == nil {
		d.latest = make(map[record.Hash]int64)
	}
	s.previous, d.latest[s.Hash] = d.lookup(s.Hash), d.first+int64(d.seen.Len())
	if s.newestMs = s.SentMs; s.previous >= 0 {
		s.newestMs = max(s.SentMs, d.seen.Items()[s.previous-d.first].newestMs)
	}
	d.seen.Push(s)
}

// Original returns the offset of an earlier record that has s's hash and was sent within windowMs
// of it, before or after.
func (d *Dedup) Original(s Sighting, windowMs int64) (offset int64, found bool) {
	for at := d.lookup(s.Hash); at >= d.first; {
		earlier := d.seen.Items()[at-d.first]
		if s.SentMs-earlier.newestMs > windowMs {
			break // an ID that is reused after each window would otherwise take quadratic time
		}
		if apart := s.SentMs - earlier.SentMs; earlier.Offset < s.Offset && max(apart, -apart) <= windowMs {
			return earlier.Offset, true
		}
		at = earlier.previous
	}
	return 0, false
}

func (d *Dedup) lookup(h record.Hash) int64 {
	if at, found := d.latest[h]; found {
		return at
	}
	return -1
}
