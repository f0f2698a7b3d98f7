package engine

import (
	"bytes"
	"slices"

	"narad/internal/invariant"
	"narad/internal/routing"
)

// verifyStored asserts that each message that is reported as stored is in a committed entry. Its
// sender may delete the only other copy.
func verifyStored(messages []Message, stored []bool, batch []routing.Proposal) {
	for i := range messages {
		hasCommitted := func(p routing.Proposal) bool {
			return p.Err == nil && bytes.Contains(p.Entry, messages[i].Payload)
		}
		invariant.Check(!stored[i] || slices.ContainsFunc(batch, hasCommitted),
			"engine: a message counts as stored only if its entry is committed")
	}
}
