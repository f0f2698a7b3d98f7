package cluster

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"narad/env"
	"narad/internal/base"
	"narad/internal/metastore"
)

// This file tracks the progress of partition moves on the leader, from the members' status reports.
// It decides when a move is stuck and why. The planner then avoids that combination of partition
// and target, with exponential backoff, and operators see the reason.

// Reasons why a move is stuck.
const (
	TargetFull       = "target_full"
	TargetFailing    = "target_failing"
	SourceFailing    = "source_failing"
	CopyUnverifiable = "copy_unverifiable"
	MoveStalled      = "move_stalled" // no progress, and neither side is known to be at fault
)

const (
	// A move is stuck after maxFailures consecutive failures (about 3 s), after stallTimeout
	// without progress, or after being cancelled maxRestarts times while its source was up.
	maxFailures  = 7
	stallTimeout = 20 * time.Second // longer than the timeout for a chunk
	maxRestarts  = 3
	// sourceGrace gives a target time to retry after its source has come back.
	sourceGrace = 8 * time.Second

	// A failed route is avoided for 30 s at first, and for up to 8 minutes, unless its target was
	// full and has gained enough room.
	moveBackoff  = 30 * time.Second
	maxDoublings = 4
)

// StuckMove describes a move that is making no progress, or was recently abandoned for that reason.
// It is also the event emitted when a move becomes stuck.
type StuckMove struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	From      string `json:"from"`
	To        string `json:"to"`
	Reason
}

func (m StuckMove) String() string {
	return fmt.Sprintf("partition %d of %s cannot move from %s to %s: %s",
		m.Partition, m.Topic, m.From, m.To, m.Message)
}

// route identifies all attempts to move one partition to one target. Each attempt has its own
// epoch.
type route struct {
	incarnation base.Incarnation
	partition   int32
	to          string
}

func routeOf(at metastore.PartitionEpoch, to string) route {
	return route{at.Incarnation, at.Partition, to}
}

// routeHistory is what the leader has seen on a route.
type routeHistory struct {
	StuckMove // Reason is the last failure, and empty after progress

	at       metastore.PartitionEpoch // epoch of the latest move
	stuck    bool                     // the latest move is stuck now
	restarts int                      // consecutive moves that were cancelled without being stuck
	failures int                      // how often it became stuck while the source was up
	copied   int64                    // bytes, as last reported
	needs    int64                    // bytes left to copy, if the target had no room for them

	progressAt env.Instant // when copied last changed, or the move began
	graceUntil env.Instant // see sourceGrace
	retryAt    env.Instant // the planner avoids the route until then
}

// moveTracker infers from status reports which moves and members are failing. It exists only in the
// leader's memory, so a new leader starts afresh. The zero value is ready to use.
type moveTracker struct {
	now     env.Instant
	reports map[string]*Status // nil for a member that did not respond
	routes  map[route]*routeHistory
}

// update takes a round of reports, and returns the moves that have just become stuck.
func (t *moveTracker) update(
	s *metastore.State, reports map[string]*Status, now env.Instant,
) (stuck []StuckMove) {
	t.now, t.reports = now, reports
	if t.routes == nil {
		t.routes = map[route]*routeHistory{}
	}
	t.dropObsoleteRoutes(s)

	for _, m := range movesOf(s) {
		h := t.track(m)
		wasStuck := h.stuck
		why := t.diagnose(m, h)
		h.stuck = why.Code != ""
		if !h.stuck {
			continue
		}
		h.Reason = why
		if !wasStuck {
			stuck = append(stuck, h.StuckMove)
		}
		if !t.down(h.From) { // otherwise the route is not to blame
			t.backOff(m, h, wasStuck)
		}
	}

	for _, h := range t.routes { // order-free: each route changes only itself
		if h.needs > 0 && h.needs <= t.report(h.To).MoveRoom { // space was freed
			h.retryAt = now
		}
	}
	return stuck
}

// dropObsoleteRoutes forgets the routes on which no further move is expected.
func (t *moveTracker) dropObsoleteRoutes(s *metastore.State) {
	maps.DeleteFunc(t.routes, func(_ route, h *routeHistory) bool {
		a, _ := s.Assignment(h.at)
		from, _ := s.Member(h.From)
		to, _ := s.Member(h.To)
		wanted := a.Target == h.To || from.Draining || to.Filling
		return a.Owner != h.From || !wanted
	})
}

// backOff makes the planner avoid the route of a stuck move. A move that stays stuck counts as one
// failure, but keeps extending the backoff.
func (t *moveTracker) backOff(m Move, h *routeHistory, wasStuck bool) {
	if !wasStuck || h.failures == 0 {
		h.failures++
	}
	h.retryAt = t.now.Add(moveBackoff << min(h.failures-1, maxDoublings))

	p := t.progressOf(m)
	if left := p.Total - p.Copied; left > t.report(h.To).MoveRoom {
		h.needs = left
	}
}

// track returns the history of a move's route, and notes a new epoch.
func (t *moveTracker) track(m Move) *routeHistory {
	key := routeOf(m.PartitionEpoch, m.To.ID)
	h := t.routes[key]
	switch {
	case h == nil:
		h = &routeHistory{}
		h.Topic = m.Topic
		h.Partition = m.Partition
		h.From = m.From.ID
		h.To = m.To.ID
		t.routes[key] = h
	case h.at == m.PartitionEpoch:
		return h
	case h.stuck, t.now < h.graceUntil: // the previous move ended for a known reason
		h.restarts = 0
	default:
		h.restarts++
	}
	h.at = m.PartitionEpoch
	h.stuck = false
	h.copied, h.needs = 0, 0
	h.progressAt = t.now
	return h
}

// diagnose returns the reason why a move is stuck, or the zero Reason.
func (t *moveTracker) diagnose(m Move, h *routeHistory) Reason {
	p := t.progressOf(m)
	advanced := p.Copied != h.copied && p.Copied > 0
	if advanced {
		h.copied, h.progressAt = p.Copied, t.now
	}
	stalled := t.now.Sub(h.progressAt) >= stallTimeout
	switch {
	case t.down(h.From):
		h.graceUntil = t.now.Add(sourceGrace)
		if stalled || m.From.Dead {
			return Reason{SourceFailing, h.From + " is down"}
		}
	case t.now < h.graceUntil:
		h.Reason = Reason{}
	case stalled, p.Failures >= maxFailures && !advanced:
		return Reason{
			Code:    cmp.Or(p.Failure, MoveStalled),
			Message: cmp.Or(p.LastError, "the copy is making no progress"),
		}
	case h.restarts >= maxRestarts:
		h.restarts = 0
		return Reason{MoveStalled, "the move keeps being cancelled"}
	case advanced && p.Failures == 0:
		h.Reason = Reason{}
	}
	return Reason{}
}

// progressOf returns the target's report of a move.
func (t *moveTracker) progressOf(m Move) MoveProgress {
	report := t.reports[m.To.ID]
	if report == nil {
		return MoveProgress{Failure: TargetFailing, LastError: m.To.ID + " does not respond"}
	}
	for _, p := range report.Work.Moves {
		if p.Topic == m.Topic && p.Partition == m.Partition {
			return p
		}
	}
	return MoveProgress{LastError: report.NotReady}
}

// full reports whether a member has no room for any copy.
func (t *moveTracker) full(id string) bool {
	return t.report(id).DiskFull || t.report(id).MoveRoom < 0
}

// down reports whether a member is dead, or may be about to be marked dead.
func (t *moveTracker) down(id string) bool {
	r, asked := t.reports[id]
	return asked && (r == nil || r.failing())
}

// report returns a member's status, which is empty if the member did not respond.
func (t *moveTracker) report(id string) *Status { return cmp.Or(t.reports[id], &Status{}) }

// history returns a copy of a route's history, which is empty if the route was never tried.
func (t *moveTracker) history(at metastore.PartitionEpoch, to string) routeHistory {
	return *cmp.Or(t.routes[routeOf(at, to)], &routeHistory{})
}

// stuckReason returns the code of a move that is stuck now, or "".
func (t *moveTracker) stuckReason(m Move) string {
	if h := t.history(m.PartitionEpoch, m.To.ID); h.at == m.PartitionEpoch && h.stuck {
		return h.Code
	}
	return ""
}

// stuckMoves returns the latest failure of each partition, unless the partition is now advancing
// towards another target. It leaves out moves with a dead member, which [Move.Blocked] reports.
func (t *moveTracker) stuckMoves(s *metastore.State) (all []StuckMove) {
	for at, a := range s.Partitions() {
		var last *routeHistory
		for _, m := range s.Members() {
			h := t.routes[routeOf(at, m.ID)]
			if h == nil || m.Dead {
				continue
			}
			failed := h.Code != ""
			advancing := h.at == at && h.copied != 0
			if !failed && !advancing {
				continue
			}
			if last == nil || h.at.Epoch > last.at.Epoch {
				last = h
			}
		}
		if owner, _ := s.Member(a.Owner); last != nil && last.Code != "" && !owner.Dead {
			all = append(all, last.StuckMove)
		}
	}
	return all
}

// hasPartialCopy reports whether a member could resume an earlier copy of a partition.
func (t *moveTracker) hasPartialCopy(id string, at metastore.PartitionEpoch) bool {
	return slices.ContainsFunc(t.report(id).Work.Partial, func(p metastore.PartitionEpoch) bool {
		return routeOf(p, id) == routeOf(at, id)
	})
}
