package partition

import (
	"fmt"
	"math"
	"time"

	"narad/engine/ledger"
	"narad/engine/private"
	"narad/internal/record"
)

// A produce does not learn the offsets of its messages, or whether they were duplicates. With
// replicas, that is decided only when the entry is applied, after the produce has returned. A
// producer that must know asks the partition's owner afterwards.

const (
	// findWait bounds how long FindOriginals waits for a leader to apply what it has proposed.
	findWait = 2 * time.Second
	findPoll = 250 * time.Microsecond
)

// errForgotten reports that the deduplication table no longer has an ID. The caller should repeat
// the produce, whose commit rebuilds the table.
var errForgotten = fmt.Errorf("%w: the partition has been reopened since the produce", private.ErrUnavailable)

// FindOriginals returns, for each DedupID, the latest message that had it and was not a repeat.
func (p *Partition) FindOriginals(dedupIDs []string) ([]private.Placed, error) {
	if !p.Here() {
		return nil, private.ErrElsewhere
	}
	if p.replica != nil && !p.replica.awaitProposed(p.shared.env.Now().Add(findWait), findPoll) {
		return nil, fmt.Errorf("%w: the partition has not applied the produce", private.ErrUnavailable)
	}
	table := p.dedup.Load()
	if table == nil {
		return nil, errForgotten
	}

	originals := make([]private.Placed, len(dedupIDs))
	for i, id := range dedupIDs {
		offset, found := table.latest(record.HashID("", id).Within(nil, record.HashOnly))
		if !found {
			return nil, errForgotten
		}
		r, err := table.log.View(offset)
		if err != nil {
			return nil, err
		}
		originals[i] = private.Placed{ID: r.Attributes().ID, Offset: offset}
	}
	return originals, nil
}

// latest returns the offset of the last committed original with an identity, however old.
func (t *dedupTable) latest(identity record.Hash) (offset int64, found bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	end := t.log.HighWatermark() // the table also has the records of a commit in progress
	for offset := range t.originals.Originals(ledger.Sighting{Hash: identity}, math.MaxInt64) {
		if offset < end {
			return offset, true
		}
	}
	return 0, false
}
