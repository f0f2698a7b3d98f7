package disk

import (
	"math"
	"math/bits"
)

// CrashCount returns the number of possible outcomes of a power loss, or math.MaxUint64 if there
// are too many to count. Several outcomes may produce the same image.
func (d *Disk) CrashCount() uint64 {
	e := enumeration{d: d.Clone()}
	return e.total(math.MaxUint64)
}

// Counting gives up after maxNamespaces namespace outcomes, or after maxNamespacesOverBudget once
// the total exceeds the budget.
const (
	namesCountedMax  = 1 << 12
	namesCountedSoon = 1 << 8
)

// total counts the outcomes. It returns math.MaxUint64 when there are more than budget.
func (e *enumeration) total(budget uint64) uint64 {
	sum, spaces := uint64(0), 0
	full := e.countNames(0, &spaces, func(uint64) bool {
		product := uint64(1)
		for i := range e.ch.files {
			product = saturatingMul(product, e.countFile(i))
		}
		sum += product
		return sum >= product && product != math.MaxUint64 && (sum <= budget || spaces < namesCountedSoon)
	})
	if !full {
		return math.MaxUint64
	}
	return sum
}

// countNames calls then for each namespace outcome. It returns false if it stopped early.
func (e *enumeration) countNames(i int, spaces *int, then func(uint64) bool) bool {
	e.ch.ops = resized(e.ch.ops, len(e.d.pending))
	if i == 0 {
		clear(e.ch.ops)
	}
	if e.d.personality == Ordered || i == len(e.ch.ops) {
		if *spaces++; *spaces > namesCountedMax || !e.space(then) {
			return false
		}
		if i == len(e.ch.ops) {
			return true
		}
	} else if !e.countNames(i+1, spaces, then) {
		return false
	}
	if e.d.personality == Adversarial && !e.d.allowed(e.ch.ops[:i], &e.d.pending[i]) {
		return true
	}
	e.ch.ops[i] = true
	more := e.countNames(i+1, spaces, then)
	e.ch.ops[i] = false
	return more
}

func (e *enumeration) countFile(i int) (sum uint64) {
	f := &e.ch.files[i]
	low, high := e.d.sizeWindow(f.node, e.last)
	for f.sizes = low; f.sizes <= high; f.sizes++ {
		e.files[i].prepare(e.d, f)
		product := uint64(1)
		for _, states := range e.files[i].states {
			product = saturatingMul(product, uint64(len(states)))
		}
		if sum += product; sum < product {
			return math.MaxUint64
		}
	}
	return sum
}

func saturatingMul(a, b uint64) uint64 {
	high, low := bits.Mul64(a, b)
	if high != 0 {
		return math.MaxUint64
	}
	return low
}
