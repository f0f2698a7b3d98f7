package ledger

import (
	"cmp"
	"slices"
)

// This file tells an operator which keys of a fair topic have messages waiting, and why.

// Wait is what the first message of a line waits for.
type Wait int

// Values of Wait.
const (
	WaitTurn  Wait = iota // its turn, or a consumer
	WaitPlace             // the key's concurrency
	WaitToken             // the key's rate
)

func (ls *lines) waitOf(ln *line) Wait {
	switch {
	case ln.turn != nil:
		return WaitTurn
	case ls.places(ln) == 0:
		return WaitPlace
	}
	return WaitToken
}

// KeysWaitFor returns the per-key limit that keeps all lines from being served, or WaitTurn if a
// line is eligible or all are empty. If some lines wait for their rate and others for their
// concurrency, it returns WaitToken, because that wait ends without any consumer's help.
func (l *Ledger) KeysWaitFor() (wait Wait) {
	if l.lines.due == 0 || l.lines.first() != nil {
		return WaitTurn
	}
	for _, ln := range l.lines.byKey { // order-free: a maximum
		if len(ln.due) > 0 {
			wait = max(wait, l.lines.waitOf(ln))
		}
	}
	return wait
}

// Line describes the due messages of one key.
type Line struct {
	First   int64 // the offset of its next message
	Waiting int64 // its due messages, as far as the intake has read
	Leases  int
	Wait    Wait
}

// LongestLines returns up to limit lines, longest first. It takes time linear in the number of
// keys.
func (l *Ledger) LongestLines(limit int) (top []Line) {
	longerFirst := func(a, b Line) int {
		return cmp.Or(cmp.Compare(b.Waiting, a.Waiting), cmp.Compare(a.First, b.First))
	}
	for _, ln := range l.lines.byKey { // order-free: top is sorted, and no two lines tie
		if len(ln.due) == 0 {
			continue
		}
		d := Line{ln.due[0].offset, int64(len(ln.due)) + ln.inRuns, ln.leases, l.lines.waitOf(ln)}
		if i, _ := slices.BinarySearchFunc(top, d, longerFirst); i < limit {
			top = slices.Insert(top, i, d)
			top = top[:min(len(top), limit)]
		}
	}
	return top
}
