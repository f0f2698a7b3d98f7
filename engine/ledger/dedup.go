package ledger

import (
	"encoding/binary"
	"iter"
	"math/bits"
	"sort"

	"narad/internal/invariant"
	"narad/internal/record"
)

// Dedup detects a message that was produced again with the same ID. It remembers the recent
// originals of one log, which are the idempotent records that were not themselves duplicates. Each
// record stores whether it is a duplicate, so a Dedup is never persisted, and is rebuilt from the
// log. The zero value is empty. It is not safe for concurrent use.
//
// It is a chained hash table whose items, called sightings, are stored in a ring buffer in offset
// order. That takes half the memory of a map and a queue: 56 bytes for each original, with their
// number rounded up to a power of two. A chain leads from newer sightings to older ones, so
// forgetting the oldest needs no unlinking.
type Dedup struct {
	// Seed keeps a producer from choosing IDs that share a chain. It does not affect any result,
	// and must not change after the first Add.
	Seed uint64

	limit int // the maximum length of ring, or 0 for none

	// Sightings are numbered in the order they were added, and the ring holds those in [first,
	// next). A chain ends at any number below first. Numbering starts at 1, so that a zero head is
	// an empty chain.
	ring        []sighting // indexed by sequence number, modulo its length
	heads       []int64    // for each chain, the sequence number of its newest sighting
	first, next int64

	// The records at and above the offset committed belong to a commit that may still fail.
	// displaced holds the earlier records that they have pushed out of a full ring, oldest first,
	// so that Truncate can restore those.
	committed int64
	displaced []Sighting
}

// Sighting is an idempotent record. Hash covers its whole identity.
type Sighting struct {
	Hash   record.Hash
	Offset int64
	SentMs int64
}

// sighting is a Sighting linked into its chain.
type sighting struct {
	Sighting
	previous int64 // the sequence number of the next one in the chain
	newestMs int64 // the highest SentMs from here to the end of the chain
}

func (d *Dedup) at(seq int64) *sighting { return &d.ring[seq&int64(len(d.ring)-1)] }

// head returns the head of h's chain.
func (d *Dedup) head(h record.Hash) *int64 {
	// Multiplying by an odd seed permutes the hashes in a way that a producer cannot predict. The
	// high word of the second product then scales the result to [0, len(d.heads)).
	mixed := binary.BigEndian.Uint64(h[8:]) * (d.Seed | 1)
	i, _ := bits.Mul64(mixed, uint64(len(d.heads)))
	return &d.heads[i]
}

// Forget drops the records below an offset, and returns the latest SentMs among them.
func (d *Dedup) Forget(below int64) (sentMs int64, forgot bool) {
	for d.first < d.next && d.at(d.first).Offset < below {
		sentMs = max(sentMs, d.at(d.first).SentMs)
		forgot = true
		d.first++
	}
	if d.first == d.next {
		*d = Dedup{Seed: d.Seed, limit: d.limit, committed: d.committed} // free the memory
	}
	return sentMs, forgot
}

// Truncate must be called before each commit, with the end of the log. Any records at and above
// that offset belong to a commit that has failed. Truncate drops them, and restores the records
// that they displaced.
func (d *Dedup) Truncate(end int64) {
	next := d.next
	for d.first < d.next && d.at(d.next-1).Offset >= end {
		last := d.at(d.next - 1)
		*d.head(last.Hash) = last.previous
		d.next--
	}
	if d.next < next && len(d.displaced) > 0 {
		d.resize(len(d.ring))
	}
	d.committed, d.displaced = end, nil
}

// Add remembers s. Offsets must not decrease.
func (d *Dedup) Add(s Sighting) {
	for d.next-d.first == int64(len(d.ring)) && !d.AtLimit() {
		d.resize(max(2*len(d.ring), 4))
	}
	if d.AtLimit() {
		oldest := d.at(d.first).Sighting
		if oldest.Offset < d.committed && s.Offset >= d.committed {
			d.displaced = append(d.displaced, oldest)
		}
		d.first++
	}

	head := d.head(s.Hash)
	added := sighting{Sighting: s, previous: *head, newestMs: s.SentMs}
	if *head >= d.first {
		added.newestMs = max(s.SentMs, d.at(*head).newestMs)
	}
	*d.at(d.next) = added
	*head = d.next
	d.next++
	fits := d.limit == 0 || d.next-d.first <= int64(d.limit)
	invariant.Check(fits, "ledger: a Dedup stays within its limit")
}

// Free is called when the record at an offset has been deleted. A later record with the same ID is
// then no longer a duplicate of it. Truncate does not undo that.
func (d *Dedup) Free(offset int64) {
	i := sort.Search(int(d.next-d.first), func(i int) bool { return d.at(d.first+int64(i)).Offset >= offset })
	if seq := d.first + int64(i); seq < d.next && d.at(seq).Offset == offset {
		// Clearing the first half of the hash prevents any match. The second half selects the
		// chain, so the sighting stays linked. A separate flag would add 8 bytes to every sighting.
		clear(d.at(seq).Hash[:8])
	}
}

// Size returns the number of records that d has memory for.
func (d *Dedup) Size() int { return len(d.ring) }

// Limit bounds Size by n, a result of [DedupLimit]. At the limit, the oldest records are forgotten.
func (d *Dedup) Limit(n int) {
	d.limit = n
	if len(d.ring) > n {
		d.resize(n)
	}
}

// AtLimit reports whether the next Add will forget a record.
func (d *Dedup) AtLimit() bool { return d.limit > 0 && d.next-d.first == int64(d.limit) }

// DedupLimit returns the highest limit at which tables of the given sizes stay within a total of
// budget even if each doubles. Only the largest tables are held back by it.
func DedupLimit(sizes []int, budget int) int {
	const lowest, highest = 1 << 6, 1 << 20 // the highest holds the largest dedup_records
	limit := highest
	for ; limit > lowest; limit /= 2 {
		total := 0
		for _, size := range sizes {
			total += min(2*size, limit)
		}
		if max(total, limit) <= budget {
			break
		}
	}
	return limit
}

// resize moves the sightings, including the displaced ones, to a table of size n. If they do not
// fit the limit, Add forgets the oldest.
func (d *Dedup) resize(n int) {
	old := *d
	*d = Dedup{
		Seed:  d.Seed,
		limit: d.limit,
		ring:  make([]sighting, n),
		heads: make([]int64, n),
		first: 1,
		next:  1,

		committed: d.committed,
	}
	for _, s := range old.displaced {
		d.Add(s)
	}
	for seq := old.first; seq < old.next; seq++ {
		d.Add(old.at(seq).Sighting)
	}
}

// Originals returns the offsets of the records that have s's hash and were sent within windowMs of
// it, before or after, in descending order. d must not change during the iteration.
func (d *Dedup) Originals(s Sighting, windowMs int64) iter.Seq[int64] {
	return func(yield func(int64) bool) {
		if d.first == d.next {
			return
		}
		for seq := *d.head(s.Hash); seq >= d.first; seq = d.at(seq).previous {
			earlier := d.at(seq)
			if s.SentMs-earlier.newestMs > windowMs {
				// The rest of the chain is too old. Without this shortcut, an ID that is reused
				// after each window would take quadratic time.
				return
			}
			apart := s.SentMs - earlier.SentMs
			matches := earlier.Hash == s.Hash && max(apart, -apart) <= windowMs
			if matches && !yield(earlier.Offset) {
				return
			}
		}
	}
}
