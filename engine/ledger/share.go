package ledger

import "sort"

// All ledgers of a node share one memory budget, which is measured in entries. At regular intervals
// the caller collects the [Demand] of each ledger, calls [Divide], and passes each [Share] to
// [Ledger.SetShare].

// Demand is what a ledger needs of the memory budget.
type Demand struct {
	Waiting int // entries in memory that are neither leased nor dying
	// Traffic counts the recent deliveries, and the recent intake of records that were not due.
	Traffic int
	// SpillFails is set by the caller while the ledger cannot write runs.
	SpillFails bool

	Fair bool
	Due  int // what the lines of a fair ledger hold; see [Share.Due]
}

// Demand returns the ledger's demand. Each call also reduces the traffic count by an eighth, so
// that the count reflects recent traffic. Call it at regular intervals.
func (l *Ledger) Demand() Demand {
	d := Demand{Waiting: l.waiting(), Traffic: l.traffic, Fair: l.IsFair(), Due: l.lines.cost()}
	l.traffic = l.traffic * 7 / 8
	return d
}

// Share is a ledger's part of the memory budget, in entries.
type Share struct {
	Capacity int // see [Options.Capacity]
	// Overflow is the number of waiting entries at which the intake stops, if it exceeds twice the
	// capacity. It lets a ledger whose spills fail keep more delayed entries in memory, and so
	// reach the due messages behind them.
	Overflow int
	// Due is the number of due entries at which a fair ledger spills a line or stops its intake.
	// Each key counts as lineCost further entries. If Due is 0, only [MaxDue] applies.
	Due int
}

// Squeezes reports whether a ledger that has settled down with the share old and the demand d may
// have to spill if it gets s instead.
func (s Share) Squeezes(d Demand, old Share) bool {
	return s.Capacity < min(d.Waiting, old.Capacity) || s.Due < min(d.Due, old.Due)
}

const (
	// The lines of all fair ledgers have a budget of their own, which is dueFactor times the budget
	// for waiting entries. An entry in a line takes half the memory of a waiting one.
	dueFactor = 4
	// minDue is the lowest [Share.Due]. It lets a fair ledger work however much the others hold.
	minDue = 2048
)

// FirstShare returns the share that a new ledger uses until the next [Divide]. open is the number
// of other open ledgers.
func FirstShare(budget, open int) Share {
	return Share{Capacity: budget / max(open, 1), Due: max(dueFactor*budget/(open+2), minDue)}
}

// dueShare returns the [Share.Due] of every ledger. The budget is split evenly among the fair
// ledgers, with one extra part for a ledger that opens later.
//
// A ledger may hold more than its part, because it grew while its share was larger, and short lines
// cannot be spilled. That excess is deducted from the budget first. All lines together then hold
// less than twice the budget, plus minDue for each ledger.
func dueShare(demands []Demand, budget int) int {
	parts := 1
	for _, d := range demands {
		if d.Fair {
			parts++
		}
	}
	parts = max(parts, 2) // any ledger may become fair
	left := budget
	for _, d := range demands {
		left -= max(d.Due-budget/parts, 0)
	}
	return max(left/parts, minDue)
}

// Divide splits a budget of entries among ledgers, and returns a share for each demand.
//
// Busy ledgers are served first, from at most half of the budget, so that they can read far enough
// ahead of their consumers. The rest goes to the entries that are already waiting. What one ledger
// does not use is offered to all the others, so the shares can add up to more than the budget. If
// too many ledgers use that offer, the next call lowers their shares. Ledgers that cannot spill
// also divide among themselves what is unused of twice the budget, as their [Share.Overflow].
func Divide(demands []Demand, budget int) []Share {
	busy := make([]int, len(demands)) // capacity at which the lookahead covers the traffic
	waiting := make([]int, len(demands))
	unused := 2 * budget
	failing := 0
	for i, d := range demands {
		busy[i] = lookaheadPart * d.Traffic
		waiting[i] = d.Waiting
		unused -= d.Waiting
		if d.SpillFails {
			failing++
		}
	}

	// Serve the traffic.
	busyLimit := fairLimit(busy, budget/2)
	left := budget
	for i := range busy {
		busy[i] = min(busy[i], busyLimit)
		left -= busy[i]
	}

	// Serve the waiting entries. A ledger with few is still offered an equal part of the budget.
	waitingLimit := fairLimit(waiting, left)
	shares := make([]Share, len(demands))
	due := dueShare(demands, dueFactor*budget)
	for i, d := range demands {
		shares[i].Due = due
		offered := max(d.Waiting, budget/len(demands))
		shares[i].Capacity = busy[i] + min(offered, waitingLimit)
		if d.SpillFails {
			shares[i].Overflow = d.Waiting + unused/failing
		}
	}
	return shares
}

// fairLimit returns the highest limit for which the wants, each capped at that limit, fit into the
// budget (max-min fairness). The result is at most the budget, and at most MaxCapacity.
func fairLimit(wants []int, budget int) int {
	// Find the first limit that cannot be raised by one.
	return sort.Search(min(budget, MaxCapacity), func(limit int) bool {
		total := 0
		for _, want := range wants {
			total += min(want, limit+1)
		}
		return total > budget
	})
}

// SetShare changes the ledger's limits.
func (l *Ledger) SetShare(s Share) {
	l.capacity = min(max(s.Capacity, MinCapacity), MaxCapacity)
	l.overflow = s.Overflow
	l.lines.setBounds(fairBoundsFor(l.lines.bounds.due, s.Due))
}
