package ledger

import "sort"

// Demand is what a ledger needs of the memory that it shares with others.
type Demand struct {
	Waiting int // entries in memory that are neither leased nor dying
	// Traffic counts the recent deliveries, and the recent intake of records that were not due.
	Traffic int
	// SpillFails is set by the caller while the ledger cannot write runs.
	SpillFails bool

	Fair bool
	Due  int // what the lines of a fair ledger hold; see [Share.Due]
}

// Demand returns the ledger's demand, and ages its traffic by an eighth. Call it at regular
// intervals.
func (l *Ledger) Demand() Demand {
	d := Demand{Waiting: l.waiting(), Traffic: l.traffic}
	if l.lines != nil {
		d.Fair, d.Due = true, l.lines.cost()
	}
	l.traffic = l.traffic * 7 / 8
	return d
}

// IsDrained reports whether all messages below hw are settled, and no recent traffic gives the
// ledger a demand. The passing of time then changes nothing in it.
func (l *Ledger) IsDrained(hw int64) bool {
	isEmpty := l.InMemory() == 0 && len(l.runs) == 0 && l.spill == nil
	hasLines := l.lines != nil && len(l.lines.byKey) > 0 // they wait for their pacers
	return isEmpty && !hasLines && l.mark >= hw && l.traffic == 0
}

// Share is a ledger's part of that memory, in entries.
type Share struct {
	Capacity int // see [Options.Capacity]
	// Overflow is the number of waiting entries at which the intake stops, if it exceeds twice the
	// capacity. It lets a ledger that cannot spill reach the due messages behind delayed ones.
	Overflow int
	// Due is the number of due entries at which a fair ledger spills a line or stops its intake,
	// with lineCost more for each key. 0 leaves only [MaxDue].
	Due int
}

const (
	// dueFactor is the ratio of the budget for the lines of all fair ledgers to that for waiting
	// entries. Those take twice the memory each.
	dueFactor = 4
	// minDue lets a fair ledger work however much the others hold.
	minDue = 2048
)

// FirstShare returns the share of a ledger until [Divide] has seen it. open counts the others.
func FirstShare(budget, open int) Share {
	return Share{Capacity: budget / max(open, 1), Due: max(dueFactor*budget/(open+2), minDue)}
}

// dueShare returns the [Share.Due] of every ledger: an even part of the budget, with one part kept
// for a newcomer. A ledger with many short lines cannot give back what it took while it had more,
// so that is deducted first. All lines together then hold less than twice the budget, besides
// minDue for each ledger.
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

// Divide returns a share of budget entries for each demand. Traffic is served first, from half of
// the budget, and the rest goes to the entries that are already waiting. What a ledger does not use
// is offered to all others, so the shares can add up to more than the budget. The next call takes
// back what too many have accepted. Ledgers that cannot spill divide what is left of twice the
// budget.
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

// fairLimit returns the highest limit, up to the budget and MaxCapacity, at which the limited wants
// fit the budget.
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
	l.fairBounds = fairBoundsFor(l.fairBounds.due, s.Due)
	if l.lines != nil {
		l.lines.setBounds(l.fairBounds)
	}
}
