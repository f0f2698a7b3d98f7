package check

import (
	"slices"
	"time"

	"narad/env"
	"narad/sim/model"
)

// This file checks that deleting a message frees its ID for a new message, and that nothing else
// does, not even an ack (MSG-06).
//
// The workload produces two kinds of messages with the ID of a listed original. A repeat is sent
// while nobody has tried to delete the original, and must never appear. A resend follows a
// confirmed deletion, and must be delivered. A simulation is shorter than the deduplication window,
// so no ID is freed by its age.

// Original is a listed message that was produced with an ID.
type Original struct {
	ID  string
	Key []byte

	stored    *openCopy
	deletions []*ending
	freed     bool   // a client knows that it was deleted
	resent    string // the payload of the resend, or ""
	repeats   []*repeat
}

// repeat is a produce with the ID of an original that nobody had tried to delete.
type repeat struct {
	payload   string
	callTimes // answered is env.Forever unless it was accepted
	// overtaken is set if a deletion of the original may have reached the partition first.
	overtaken bool
}

func isPossible(e *ending) bool { return !e.refused }

// Repeatable returns the originals whose IDs must still suppress a produce, acked or not.
func (c *Named) Repeatable() []*Original {
	return slices.DeleteFunc(slices.Clone(c.originals), func(o *Original) bool {
		return slices.ContainsFunc(o.deletions, isPossible)
	})
}

// Repeating notes the start of a produce with the ID of a result of Repeatable.
func (c *Named) Repeating(o *Original, payload []byte) (accepted func()) {
	r := &repeat{payload: string(payload), callTimes: callTimes{c.Now(), env.Forever}}
	o.repeats = append(o.repeats, r)
	return func() { r.answered = c.Now() }
}

// Freed returns the originals whose IDs a deletion has freed, and that have not been sent again.
func (c *Named) Freed() []*Original {
	return slices.DeleteFunc(slices.Clone(c.originals), func(o *Original) bool {
		return !o.freed || o.resent != "" || c.isRepeat(o.stored.payload)
	})
}

// isRepeat reports whether a payload was sent as a repeat. A repeat can itself become an original,
// if a deletion overtakes it. Freed leaves it out, because the ID is already resent for the first
// original, and a second resend would be a duplicate of that one.
func (c *Named) isRepeat(payload string) bool {
	return slices.ContainsFunc(c.originals, func(o *Original) bool {
		return slices.ContainsFunc(o.repeats, func(r *repeat) bool { return r.payload == payload })
	})
}

// Resending notes the start of a produce with the ID of a result of Freed.
func (c *Named) Resending(o *Original, payload []byte) { o.resent = string(payload) }

// noteDeletion records the result of a deletion of o. gone is set if the response said that o is no
// longer open.
func (c *Named) noteDeletion(o *Original, call *ending, succeeded, gone bool) {
	// If a deletion got no response and its retry finds o gone, the first one took effect, unless
	// another call can have settled o.
	endedOtherwise := slices.ContainsFunc(o.stored.ending, func(e *ending) bool {
		return isPossible(e) && !slices.Contains(o.deletions, e)
	})
	o.freed = o.freed || succeeded || (gone && !endedOtherwise)
	for _, r := range o.repeats {
		dispatchedBy := min(r.answered, c.Now()).Add(time.Second)
		mayBeInWAL := c.Dispatched && c.Outage(r.asked, dispatchedBy)
		r.overtaken = r.overtaken || (isPossible(call) && (call.asked <= r.answered || mayBeInWAL))
	}
}

func (c *Named) wasSeen(payload string) bool {
	return slices.ContainsFunc(c.order, func(k *openCopy) bool { return k.payload == payload })
}

// isSuperseded reports whether a resend may rightly have been dropped. A repeat that arrived after
// the deletion has become the new original, and the resend is a duplicate of it.
func (c *Named) isSuperseded(payload string) bool {
	return slices.ContainsFunc(c.originals, func(o *Original) bool {
		isLate := func(r *repeat) bool { return r.overtaken && c.wasSeen(r.payload) }
		return o.resent == payload && slices.ContainsFunc(o.repeats, isLate)
	})
}

// checkRepeats checks that the duplicates were dropped, and have stayed so.
func (c *Named) checkRepeats() error {
	for _, o := range c.originals {
		for _, r := range o.repeats {
			if !r.overtaken && c.wasSeen(r.payload) {
				return model.Violate("MSG-06", "%.10s has appeared, although it repeats %v", r.payload, o.stored)
			}
		}
	}
	return nil
}
