package engine

import (
	"errors"

	"narad/internal/routing"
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
			return r.fenced(func() error { return r.apply([]entry{x}, routing.UnknownClock) })
		}
	}
	return nil // the topic was purged or deleted
}
