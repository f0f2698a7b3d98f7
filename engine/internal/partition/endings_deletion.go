package partition

import (
	"slices"
	"sync"

	"narad/engine/ending"
)

// A deletion saves its doubt before it knows which of its messages it will refuse: those that are
// leased, say, or were acked long ago. It then withdraws that doubt, or else their acks would never
// be known as such. Several deletions of one message share the doubt, and the last withdraws it.

// sharedDoubt is the doubt about a message that deletions in progress name.
type sharedDoubt struct {
	deletions int
	stays     bool // it is older than they are, or one of them may have deleted the message
}

// beginDeletion saves the doubt about the messages at some offsets. Unless it fails, the caller
// must call endDeletion with the same offsets.
func (p *Partition) beginDeletion(offsets []int64) error {
	q := p.queue
	var first []int64 // those that no other deletion names
	q.mu.Lock()
	if q.endings.deleting == nil {
		q.endings.deleting = map[int64]*sharedDoubt{}
	}
	for _, offset := range offsets {
		if q.endings.deleting[offset] == nil {
			q.endings.deleting[offset], first = &sharedDoubt{}, append(first, offset)
		}
		q.endings.deleting[offset].deletions++
	}
	q.mu.Unlock()

	err := p.editEndings(func(s ending.Set) ending.Set {
		earlier := s.Slice(slices.Min(offsets), slices.Max(offsets)+1)
		older := slices.DeleteFunc(first, func(offset int64) bool { return earlier.Of(offset) == ending.Acked })
		q.mu.Lock()
		defer q.mu.Unlock()
		for _, offset := range older {
			q.endings.deleting[offset].stays = true
		}
		return s.Where(ending.Acked.Is, ending.At(ending.Deleting, offsets...)...)
	})
	if err != nil {
		q.leaveDoubts(offsets, offsets)
	}
	return err
}

// endDeletion records which messages are deleted for good. The doubt stays for the uncertain ones,
// and for all if it cannot be saved.
func (p *Partition) endDeletion(offsets, deleted, uncertain []int64) {
	// Leave the doubts within the edit, so that no other deletion begins and ends in between.
	leave := sync.OnceValue(func() []int64 {
		return p.queue.leaveDoubts(offsets, slices.Concat(deleted, uncertain))
	})
	_ = p.editEndings(func(s ending.Set) ending.Set {
		s = s.Where(ending.Deleting.Is, ending.At(ending.Acked, leave()...)...)
		return s.With(ending.At(ending.Deleted, deleted...)...)
	})
	leave()
}

// leaveDoubts ends a deletion's share in the doubts about offsets, of which those in stay must not
// be withdrawn. It returns the offsets whose doubt nobody needs any more.
func (q *queueState) leaveDoubts(offsets, stay []int64) (withdrawn []int64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, offset := range stay {
		q.endings.deleting[offset].stays = true
	}
	for _, offset := range offsets {
		d := q.endings.deleting[offset]
		if d.deletions--; d.deletions > 0 {
			continue
		}
		if delete(q.endings.deleting, offset); !d.stays {
			withdrawn = append(withdrawn, offset)
		}
	}
	return withdrawn
}
