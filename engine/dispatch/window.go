package dispatch

import (
	"fmt"

	"narad/internal/fifo"
)

// window tracks which records are done, from the checkpoint to the last record read.
//
//	base          the checkpoint: all records below are done
//	├─ ✗ ✓ ✓ ✗ ✓ ✗ ─┤
type window struct {
	base      uint64           // the lowest record that is not done
	committed fifo.Queue[bool] // for base, base+1, …
}

func (w *window) size() int { return w.committed.Len() }

// end returns the first record that has not been read.
func (w *window) end() uint64 { return w.base + uint64(w.size()) }

// isDone reports whether a record that has been read is done.
func (w *window) isDone(seq uint64) bool { return seq < w.base || w.committed.Items()[seq-w.base] }

// add notes that a record was read.
func (w *window) add(seq uint64) {
	w.passTo(seq)
	w.committed.Push(false)
}

// passTo advances the window so that seq is the next record. Any gap consists of permanently
// corrupt records, which the WAL has already reported and which count as done.
func (w *window) passTo(seq uint64) {
	if seq < w.end() {
		panic(fmt.Sprintf("dispatch: ingress record %d follows %d", seq, w.end()-1))
	}
	if w.size() == 0 {
		w.base = seq
		return
	}
	for w.end() < seq {
		w.committed.Push(true)
	}
}

// done marks a record as done and advances base over the completed prefix.
func (w *window) done(seq uint64) {
	w.committed.Items()[seq-w.base] = true
	for w.size() > 0 && w.committed.Items()[0] {
		w.committed.Pop()
		w.base++
	}
}
