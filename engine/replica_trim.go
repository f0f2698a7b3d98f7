package engine

import (
	"encoding/json"
	"errors"
	"time"

	"narad/internal/ledger"
	"narad/internal/routing"
	"narad/internal/topicdir"
)

// Trim implements [routing.Replica]. Removing old records early is harmless (R2), even beyond the
// end of the log: the records that are applied later are removed again by the entries after them.
func (g *replicaGroup) Trim(fetch func(request []byte) ([]byte, error)) (err error) {
	if !g.engine.gate.enter() {
		return ErrClosed
	}
	defer g.engine.gate.leave()
	for _, r := range g.held() {
		err = errors.Join(err, r.trim(fetch)) // the others may still free something
	}
	return err
}

func (r *replica) trim(fetch func(request []byte) ([]byte, error)) error {
	b, err := fetch(r.entry(askState, 0).encode(0))
	if err != nil {
		return err
	}
	state, err := parseEntries(b)
	if err != nil {
		return err
	}
	for _, x := range state {
		if x.kind == entryOldest {
			return r.fenced(func() error {
				return errors.Join(r.apply([]entry{x}, routing.UnknownClock), r.borrowState(state))
			})
		}
	}
	return nil // the topic was purged or deleted
}

// borrowFor is how long after a trim compaction goes by the leader's consumer state.
const borrowFor = 10 * time.Second

// borrowState lets compaction use the leader's consumer state, since one open message keeps the
// oldest offset from freeing anything. That fails for a ledger with runs that have not arrived. It
// requires the fence.
func (r *replica) borrowState(state []entry) error {
	if !r.p.topic.settings.Load().DeleteAcked || r.partial {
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
		case x.kind == entryAcks:
			s.acks, _, err = x.acks()
		case x.kind == entryCheckpoint && len(x.body) > 0:
			var stored ledger.State
			stored, _, err = ledger.Decode(r.p.identity(), x.body)
			s.journal, s.end.Mark = x.body, stored.Mark
		case x.kind == entryCursors:
			var file topicdir.Cursors
			err = json.Unmarshal(x.body, &file)
			s.cursors = file.Cursors
		}
		if err != nil {
			return errBadEntry
		}
	}
	r.state.borrowed, r.state.borrowedUntil = s, r.p.topic.engine.env.Now().Add(borrowFor)
	return nil
}
