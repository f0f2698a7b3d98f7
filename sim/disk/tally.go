package disk

import (
	"fmt"
	"iter"
	"math"
	"sync"
	"sync/atomic"
)

// Tally counts the crash images examined by a package's tests, for a one-line summary. It is safe
// for concurrent use, and the zero value is ready to use.
type Tally struct {
	images    atomic.Uint64
	recovered atomic.Uint64
	skipped   atomic.Uint64
	uncounted atomic.Uint64 // crashes that skipped too many outcomes to count
	seen      sync.Map      // keys of the images that were recovered
}

// Crashes is like [Disk.Crashes] but counts the images and the outcomes skipped by the limit.
func (t *Tally) Crashes(d *Disk, limit int) iter.Seq[*Disk] {
	return func(yield func(*Disk) bool) {
		var count Count
		for img := range d.CrashesCounted(limit, &count) {
			t.images.Add(1)
			if !yield(img) {
				return // a check has failed; the rest does not count as skipped
			}
		}
		if count.Skipped == math.MaxUint64 {
			t.uncounted.Add(1)
		} else {
			t.skipped.Add(count.Skipped)
		}
	}
}

// Image counts an image that did not come from Crashes.
func (t *Tally) Image() { t.images.Add(1) }

// First reports whether key is new and, if so, counts it as recovered. A key identifies an image,
// the state its recovery must preserve, and its configuration, so recoveries with equal keys have
// equal results.
func (t *Tally) First(key [3]uint64) bool {
	if _, seen := t.seen.LoadOrStore(key, nil); seen {
		return false
	}
	t.Recovered()
	return true
}

// Recovered counts an image that was recovered and verified.
func (t *Tally) Recovered() { t.recovered.Add(1) }

// Images returns how many images were checked so far.
func (t *Tally) Images() uint64 { return t.images.Load() }

// String returns the summary line.
func (t *Tally) String() string {
	s := fmt.Sprintf("crash images: %d checked, %d of them distinct and recovered, %d outcomes skipped",
		t.images.Load(), t.recovered.Load(), t.skipped.Load())
	if n := t.uncounted.Load(); n > 0 {
		s += fmt.Sprintf(" and those of %d crashes with more than can be counted", n)
	}
	return s
}
