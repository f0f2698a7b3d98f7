package rpc

import (
	"time"

	"narad/cluster/transport/wire"
)

// RefusalMemory is how long a node avoids a feature that a peer has rejected.
const RefusalMemory = 2 * time.Minute

// Feature names an operation or an optional field that older nodes do not know.
type Feature string

type refusal struct {
	peer    string
	feature Feature
}

// Refuses reports whether the peer has rejected the feature within [RefusalMemory].
func (e *Endpoint) Refuses(peer string, f Feature) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	until, ok := e.refusals[refusal{peer, f}]
	return ok && e.env.Now() < until
}

// NoteRefusal reports whether err, the result of a call that used the feature, is a rejection. If
// so, the endpoint remembers it, and the caller should fall back to the older form.
func (e *Endpoint) NoteRefusal(peer string, f Feature, err error) bool {
	if wire.StatusOf(err) != wire.Refused {
		return false
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.refusals[refusal{peer, f}] = e.env.Now().Add(RefusalMemory)
	return true
}
