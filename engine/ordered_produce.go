package engine

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/engine/internal/entry"
	"narad/engine/private"
	"narad/engine/routing"
	"narad/segment"
)

// The dispatcher reorders: each node has its own, and it reroutes and spills. A produce to an
// ordered topic therefore returns only once its records have their offsets (O1), and fails while
// their partition is unavailable (O6).

// storeInOrder stores the records of an ordered topic. Errors are as for produceDirect.
//
// A large batch needs several commits for one partition. If they ran together, a later one could
// succeed while an earlier one failed, and the producer's retry would land behind it. So the batch
// goes in parts, each with one commit per partition, and ends with the first part that fails.
func (t *topic) storeInOrder(messages []Message, records []segment.Record) error {
	store := t.commitAtOwners
	if t.info.Replicated() {
		store = t.propose
	}
	for begin := 0; begin < len(records); {
		end := begin + t.partLength(records[begin:])
		err := store(messages[begin:end], records[begin:end])
		if err == nil {
			begin = end
			continue
		}

		stored := make([]bool, len(records))
		for i := range begin {
			stored[i] = true
		}
		if partial, ok := errors.AsType[*partialError](err); ok {
			copy(stored[begin:], partial.stored)
			return &partialError{error: partial.error, stored: stored}
		}
		if begin == 0 {
			return err
		}
		return &partialError{error: partlyStored(err), stored: stored}
	}
	return nil
}

// storeApart is like storeInOrder, but a partition that refuses its share does not keep the others
// from storing theirs. It is for a caller that will not repeat the stored messages; see storedOf.
func (t *topic) storeApart(messages []Message, records []segment.Record) error {
	indexesOf := make([][]int, len(t.Partitions()))
	for _, m := range t.route(messages, records) {
		indexesOf[m.partition] = append(indexesOf[m.partition], m.index)
	}
	indexesOf = slices.DeleteFunc(indexesOf, func(indexes []int) bool { return len(indexes) == 0 })

	outcomes := make([]routing.Proposal, len(indexesOf))
	stored := make([]bool, len(messages))
	stores := t.engine.env.NewGroup()
	for n, indexes := range indexesOf {
		stores.Go("direct produce", func() {
			outcomes[n].Err = t.storeInOrder(itemsAt(messages, indexes), itemsAt(records, indexes))
			for _, i := range storedOf(indexes, outcomes[n].Err) {
				stored[i] = true
			}
		})
	}
	stores.Wait()
	err := outcomeOf(outcomes)
	if errors.Is(err, ErrOutcomeUnknown) {
		return &partialError{error: err, stored: stored}
	}
	return err
}

func itemsAt[T any](all []T, indexes []int) []T {
	items := make([]T, len(indexes))
	for n, i := range indexes {
		items[n] = all[i]
	}
	return items
}

// partLength returns how many of the records one entry or commit would hold.
func (t *topic) partLength(records []segment.Record) (n int) {
	for bytes := 0; n < len(records) && bytes < t.engine.env.Limit(entry.TargetBytes); n++ {
		bytes += records[n].Size()
	}
	return n
}

// share is the part of a batch that goes to one partition.
type share struct {
	to      *destination
	records []segment.Record
	err     error
}

// commitAtOwners is like propose, for a topic with one copy.
func (t *topic) commitAtOwners(messages []Message, records []segment.Record) error {
	var shares []*share
	shareOf := make([]*share, len(messages))
	for _, m := range t.route(messages, records) {
		if len(shares) == 0 || shares[len(shares)-1].to.p.Index() != m.partition {
			shares = append(shares, &share{to: t.destinations()[m.partition]})
		}
		s := shares[len(shares)-1]
		s.records = append(s.records, records[m.index])
		shareOf[m.index] = s
	}

	// The partitions that are likely to refuse go first, so that the batch then has no effect.
	var doubtful, others []*share
	for _, s := range shares {
		if s.to.looksAvailable() {
			others = append(others, s)
		} else {
			doubtful = append(doubtful, s)
		}
	}
	if err := t.commitShares(doubtful); err == nil {
		_ = t.commitShares(others) // each share has its error
	} else {
		for _, s := range others {
			s.err = err
		}
	}

	outcomes := make([]routing.Proposal, len(messages))
	stored := make([]bool, len(messages))
	for i, s := range shareOf {
		outcomes[i].Err, stored[i] = s.err, s.err == nil
	}
	err := outcomeOf(outcomes)
	if errors.Is(err, ErrOutcomeUnknown) {
		return &partialError{error: err, stored: stored}
	}
	return err
}

// commitShares commits to the partitions concurrently, and returns the first error.
func (t *topic) commitShares(shares []*share) error {
	if len(shares) == 1 {
		shares[0].err = shares[0].to.commitAtOwner(shares[0].records)
		return shares[0].err
	}
	commits := t.engine.env.NewGroup()
	for _, s := range shares {
		commits.Go("direct commit", func() { s.err = s.to.commitAtOwner(s.records) })
	}
	commits.Wait()
	for _, s := range shares {
		if s.err != nil {
			return s.err
		}
	}
	return nil
}

// looksAvailable reports whether this node knows of no reason for a commit to fail.
func (d *destination) looksAvailable() bool {
	if d.p.Here() {
		return d.p.Phase() == event.Serving && d.p.RefusedNow() == nil
	}
	return d.Reach() == dispatch.Remote
}

const (
	// directWait is how long a produce waits for a partition that is changing its owner. It covers
	// the freeze of an ordinary move.
	directWait = time.Second
	directPoll = 20 * time.Millisecond
)

// commitAtOwner stores records in the partition, wherever that is. Unless the error matches
// ErrOutcomeUnknown, none of them is stored.
func (d *destination) commitAtOwner(records []segment.Record) error {
	e := d.topic.engine
	until := e.env.Now().Add(directWait)
	for {
		mayPass, err := d.tryCommit(routing.Commit{At: d.Address(), Records: records})
		if !mayPass || e.env.Now() >= until || e.gate.IsClosed() {
			return err
		}
		e.env.Sleep(directPoll)
	}
}

// tryCommit makes one attempt. mayPass is set if it was refused for a reason that may soon be gone.
func (d *destination) tryCommit(c routing.Commit) (mayPass bool, err error) {
	e := d.topic.engine
	local := d.p.Here()
	switch {
	case d.topic.replaced.Load():
		err = ErrTopicChanged
	case local:
		_, err = d.admitAndCommit(c)
	case d.Reach() == dispatch.Dead:
		return false, d.unavailable()
	default:
		_, err = e.opts.Cluster.Send(c)
	}

	moving := errors.Is(err, dispatch.ErrLater) || errors.Is(err, private.ErrFrozen) ||
		errors.Is(err, private.ErrElsewhere) || errors.Is(err, ErrNotPlaced)
	switch {
	case err == nil:
		return false, nil
	case errors.Is(err, ErrTopicChanged):
		current, _ := e.topic(d.topic.info.Name)
		return current == d.topic, err // the caller's retry would find this incarnation again
	case moving:
		return true, d.unavailable()
	case errors.Is(err, dispatch.ErrNotStored):
		// An owner that responds may have just passed the partition on.
		return !local && d.Reach() != dispatch.Unreachable, d.unavailable()
	case !local:
		return false, private.OutcomeUnknown(fmt.Errorf("%w: %v", private.ErrOwnerSilent, err))
	}
	return false, err
}

// unavailable returns the error for a produce that d has refused. It leaves out the cause, which
// may name files, and which the owner has reported.
func (d *destination) unavailable() error {
	return fmt.Errorf("%w: partition %d of topic %s takes no messages now, and an ordered topic "+
		"stores them nowhere else", ErrUnavailable, d.p.Index(), d.topic.info.Name)
}
