package permit

import (
	"time"

	"narad/engine/routing"
	"narad/env"
)

const (
	// Lifetime is how long permits are good for, from the time that their report was sent.
	Lifetime = time.Second

	// The delay after a report without result doubles from minRetry to maxRetry.
	minRetry = 10 * time.Millisecond
	maxRetry = time.Second
)

// holder has the permits of a node that is not the grantor.
type holder struct {
	permits    int
	validUntil env.Instant
	returned   int  // since the last report
	owes       bool // the grantor may charge it for permits

	ticket      uint64
	newestEpoch uint64          // of any grantor that has replied
	last        routing.Permits // the last reply that granted
	lastAt      env.Instant

	sentAt   env.Instant
	outdated bool // the report in flight no longer describes the node
}

// usable returns the number of permits.
func (h *holder) usable(now env.Instant) int {
	if now >= h.validUntil {
		h.keep(0)
	}
	return h.permits
}

// keep gives up the permits beyond n.
func (h *holder) keep(n int) {
	if h.permits > n {
		h.returned += h.permits - n
		h.permits = n
	}
}

// void gives up all permits, and those that are on their way, because the node's partitions or its
// limits have changed (P2).
func (h *holder) void() {
	h.keep(0)
	h.outdated = true
}

// send completes a report that is about to be sent.
func (h *holder) send(r *routing.LeaseReport, now env.Instant) {
	r.Ticket, r.Held, r.Returned = h.ticket, h.permits, h.returned
	// If the report is lost, the pacer pays for the returned permits, which is safe.
	h.returned, h.sentAt, h.outdated = 0, now, false
}

// receive takes the reply to the report in flight, and returns its status, or 0 if it is void.
func (h *holder) receive(reply routing.Permits, now env.Instant) routing.PermitStatus {
	if reply.Epoch < h.newestEpoch {
		return 0 // its successor has been told that this node holds no other permits
	}
	h.newestEpoch, h.ticket = reply.Epoch, reply.Ticket
	if reply.Status != routing.PermitsGranted {
		h.keep(0)
		return reply.Status
	}
	h.permits = h.usable(now) + reply.Count
	h.validUntil, h.last, h.lastAt = h.sentAt.Add(Lifetime), reply, now
	h.owes = h.permits > 0 || h.returned > 0 || reply.Count > 0
	if h.outdated {
		h.keep(0)
	}
	return reply.Status
}
