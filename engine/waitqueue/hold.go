package waitqueue

import (
	"time"

	"narad/env"
)

// HoldTime is how long a hold waits for its claim.
const HoldTime = time.Second

// HoldID identifies a hold uniquely within a pump. It is never 0.
type HoldID uint64

// Hold makes the pump keep one message back for a holder. It does not identify or lease a message,
// so a consumer that scans on its own may still take it.
type Hold struct {
	ID     HoldID
	Holder string

	queue *Queue
	until env.Instant // when the hold lapses
	ended env.Waiter  // wakes Await
}

// addHold begins a hold for holder. Only the pump calls it, with q.mu held.
func (q *Queue) addHold(holder string, now env.Instant) *Hold {
	q.pump.lastHold++
	h := &Hold{ID: q.pump.lastHold, Holder: holder, queue: q, until: now.Add(HoldTime)}
	h.ended.Init(q.pump.env)
	q.holds[h.ID] = h
	q.held.Add(1)
	return h
}

// Hold returns the holder's hold with the given ID, or nil if it has ended.
func (q *Queue) Hold(holder string, id HoldID) *Hold {
	q.mu.Lock()
	defer q.mu.Unlock()
	if h := q.holds[id]; h != nil && h.Holder == holder {
		return h
	}
	return nil
}

// Holds returns the number of holds. It takes no lock.
func (q *Queue) Holds() int { return int(q.held.Load()) }

// Unpromised returns the number of available messages minus the holds (TOK-05).
func (q *Queue) Unpromised() int {
	// A claim takes its lease before ending its hold. Reading in the opposite order may count the
	// message twice, but never misses it.
	holds := q.Holds()
	return q.source.Available() - holds
}

// Claimed ends the hold. Call it after the claim has taken its leases, or the pump could promise
// the same message again in between.
func (h *Hold) Claimed() { h.end(HoldClaimed) }

// Pass ends a hold that will not be claimed (TOK-08).
func (h *Hold) Pass() { h.end(HoldPassed) }

// Await blocks until the hold ends, expiring it after [HoldTime] (TOK-12).
func (h *Hold) Await() {
	if !h.ended.ParkUntil(h.until) {
		h.end(HoldLapsed)
	}
}

func (h *Hold) end(step Step) {
	h.queue.mu.Lock()
	defer h.queue.mu.Unlock()
	h.endLocked(step)
}

// endLocked ends the hold for the given reason. A claim, a pass, the timeout and Drop can race to
// end a hold, and only the first has any effect.
func (h *Hold) endLocked(step Step) {
	q := h.queue
	if q.holds[h.ID] != h {
		return
	}
	delete(q.holds, h.ID)
	q.held.Add(-1)
	q.observe(Event{Step: step, Holder: h.Holder, Hold: h.ID, Until: h.until})

	if t := q.tokens[h.Holder]; t != nil && step == HoldLapsed {
		// The holder may be gone. Move its token to the back so that it does not delay others
		// again.
		q.removeToken(t)
		q.addToken(t.holder, t.until, t.notify)
	}

	h.ended.Unpark()
	q.Notify() // the message may be available to others again
}
