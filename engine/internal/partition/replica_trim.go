package partition

import (
	"encoding/json"
	"errors"
	"time"

	"narad/engine/internal/entry"
	"narad/engine/ledger"
	"narad/engine/routing"
	"narad/engine/topicdir"
)

// A follower with a full disk cannot apply records, and so never reaches the later entries that
// would let it remove old ones. A trim breaks this deadlock: the follower asks the leader for each
// partition's oldest offset, and removes its own records below that.

// Trim implements [routing.Replica]. Removing old records ahead of the entry that says so is
// harmless (R2). That holds even if the leader's oldest offset is beyond the end of this log: the
// records that are applied later are removed by the entries that follow them.
func (g *replicaGroup) Trim(fetch func(request []byte) ([]byte, error)) (err error) {
	if !g.shared.gate.Enter() {
		return topicdir.ErrClosed
	}
	defer g.shared.gate.Leave()
	for _, r := range g.held() {
		err = errors.Join(err, r.trim(fetch)) // the others may still free something
	}
	return err
}

func (r *replica) trim(fetch func(request []byte) ([]byte, error)) error {
	b, err := fetch(r.entry(entry.AskState, 0).Encode(0))
	if err != nil {
		return err
	}
	state, err := entry.ParseAll(b)
	if err != nil {
		return err
	}
	for _, x := range state {
		if x.Kind == entry.Oldest {
			return r.locked(func() error {
				return errors.Join(r.apply([]entry.Entry{x}, routing.UnknownClock), r.borrowState(state))
			})
		}
	}
	return nil // the topic was purged or deleted
}

// borrowFor is how long after a trim compaction uses the leader's consumer state.
const borrowFor = 10 * time.Second

// borrowState lets compaction use the leader's consumer state. A trim alone may free nothing,
// because a single open message holds the oldest offset back. Compaction cannot use the state if
// its ledger names runs that this replica lacks. It requires openMu.
func (r *replica) borrowState(state []entry.Entry) error {
	if r.p.compactableBelow(r.p.topic.Settings()) == 0 || r.partial {
		return nil
	}
	log, _, err := r.open()
	if err != nil {
		return err
	}
	// A recovery could give the offsets beyond this log's end to other records.
	s := settledState{log: log, below: log.HighWatermark()}
	s.acks.Committed = -1
	for _, x := range state {
		switch {
		case x.Kind == entry.Acks:
			s.acks, _, err = x.Acks()
		case x.Kind == entry.Checkpoint && len(x.Body) > 0:
			var stored ledger.State
			stored, _, err = ledger.Decode(r.p.identity(), x.Body)
			s.journal, s.end.Mark = x.Body, stored.Mark
		case x.Kind == entry.Cursors:
			var file topicdir.Cursors
			err = json.Unmarshal(x.Body, &file)
			s.cursors = file.Cursors
		}
		if err != nil {
			return entry.ErrMalformed
		}
	}
	r.state.borrowed, r.state.borrowedUntil = s, r.p.shared.env.Now().Add(borrowFor)
	return nil
}
