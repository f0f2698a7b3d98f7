package dispatch

import (
	"fmt"

	"narad/internal/fifo"
)

// window knows which records are done, from the lowest one that is not to the last one read.
//
//	base          the checkpoint: all records below are done
//	├─ ✗ ✓ ✓ ✗ ✓ ✗ ─┤
type window struct {
	base      uint64           // the lowest record that is not done
	committed fifo.Queue[bool] // of base, base+1, …
}

func (w *window) size() int { return w.committed.Len() }

// add notes that a record was read.
func (w *window) add(seq uint64) {
	w.passTo(seq)
	w.committed.Push(false)
}

// passTo notes that seq is the next record. The records between the last one and it are damaged for
// good, and count as done: the ingress log has named them.
func (w *window) passTo(seq uint64) {
	if seq < w.base+uint64(w.size()) {
		panic(fmt.Sprintf("dispatch: ingress record %d follows %d", seq, w.base+uint64(w.size())-1))
	}
	for next := w.base + uint64(w.size()); next < seq; next++ {
		if w.size() == 0 {
			w.base = seq
			break
		}
		w.committed.Push(true)
	}
}

// done notes that a record is done, and moves the base over all records that are.
func (w *window) done(seq uint64) {
	w.committed.Items()[seq-w.base] = true
	for w.size() > 0 && w.committed.Items()[0] {
		w.committed.Pop()
		w.base++
	}
}
