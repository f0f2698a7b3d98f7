package disk

import "math"

// Chooser is the disk's only source of randomness. Choose returns a uniformly distributed number in
// [0,n), where n ≥ 1.
type Chooser interface{ Choose(n int) int }

// choice is one admissible outcome of a power loss: which unsynced state survives.
type choice struct {
	ops   []bool       // for each pending operation: whether it survives
	space namespace    // the names that result
	files []fileChoice // the reachable files with unsynced state, by number
}

// fileChoice is what survives of one file.
type fileChoice struct {
	node     *inode
	sizes    int   // how many of the unsynced sizes survive
	versions []int // for each dirty sector: the version that survives
}

// journalCut returns the stamp of the last journal entry that survives, on an Ordered disk.
func (ch *choice) journalCut(d *Disk) uint64 {
	last := uint64(0)
	for i := range ch.ops {
		if ch.ops[i] {
			last = d.pending[i].stamp
		}
	}
	return last
}

// sizeWindow returns the minimum and maximum number of a file's unsynced size changes that may
// survive when the journal survives up to stamp last.
func (d *Disk) sizeWindow(n *inode, last uint64) (low, high int) {
	if d.personality == Adversarial {
		return 0, len(n.sizes)
	}
	// An explicit change is in the journal, so it survives exactly if the journal reaches it. Sizes
	// survive in order, which leaves a choice only among the extending writes in between.
	for i, op := range n.sizes {
		if op.explicit && op.stamp > last {
			return low, i
		}
		if op.explicit {
			low = i + 1
		}
	}
	return low, len(n.sizes)
}

// versionWindow returns the oldest and newest version of a sector that may survive together with
// the first `sizes` size changes of its file.
func (d *Disk) versionWindow(n *inode, sizes int, e *dirtySector) (low, high int) {
	if d.personality == Adversarial || e.clean || len(n.sizes) == 0 {
		return 0, e.newest()
	}
	low = e.upTo(n.dataOf(sizes, e.number))
	high = e.newest()
	if freed := n.freedBy(sizes, e.number); freed != math.MaxUint64 {
		high = e.upTo(freed - 1)
	}
	return low, high
}

// unsynced reports whether a power loss could change the file's contents or size.
func (n *inode) unsynced() bool { return len(n.dirty) > 0 || len(n.sizes) > 0 }

// sampler generates a random choice. It picks a strategy first, so that the extremes (everything
// lost, everything kept) stay likely however much is pending.
type sampler struct {
	d        *Disk
	c        Chooser
	strategy int
	cut      uint64 // byTime: operations after this one are lost
}

// The strategies. loseAll is 0, so that a Chooser that returns only zeros loses everything.
const (
	loseAll  = iota // no unsynced state survives
	keepAll         // all of it survives
	byTime          // everything up to some operation survives, nothing after it
	mostly          // each operation survives with a probability of 7/8
	anything        // each operation survives with a probability of 1/2
	numStrategies

	oneGap // only for Loss.Torn
)

// choose generates an outcome in d.loss. It does not consult c if nothing is pending.
func (d *Disk) choose(c Chooser, torn bool) *choice {
	ch := &d.loss
	ch.ops = resized(ch.ops, len(d.pending))
	ch.files = ch.files[:0]
	first := d.firstPending()
	if first == math.MaxUint64 {
		clear(ch.ops)
		d.spread(&ch.space, ch.ops)
		d.cleanSectorsOnly(ch)
		return ch
	}

	s := sampler{d: d, c: c, strategy: oneGap}
	if !torn {
		s.strategy = c.Choose(numStrategies)
	}
	if s.strategy == byTime {
		// The cut lies anywhere from just before the first pending operation to the last one.
		s.cut = first - 1 + uint64(c.Choose(int(d.stamp-first)+2))
	}
	s.names(ch.ops)
	d.spread(&ch.space, ch.ops)
	last := ch.journalCut(d)
	for _, n := range ch.space.nodes {
		if !n.dir && n.unsynced() {
			s.file(ch.add(n), last)
		}
	}
	return ch
}

// cleanSectorsOnly fills in a choice's files when every dirty sector is marked clean, meaning that
// no sync will write its cached contents.
func (d *Disk) cleanSectorsOnly(ch *choice) {
	for _, n := range ch.space.nodes {
		if n.unsynced() {
			f := ch.add(n)
			f.versions = resized(f.versions, len(n.dirty))
			clear(f.versions)
			f.sizes = 0
		}
	}
}

// add appends a file, reusing the memory of an earlier choice.
func (ch *choice) add(n *inode) *fileChoice {
	if len(ch.files) < cap(ch.files) {
		ch.files = ch.files[:len(ch.files)+1]
	} else {
		ch.files = append(ch.files, fileChoice{})
	}
	f := &ch.files[len(ch.files)-1]
	f.node = n
	return f
}

// firstPending returns the stamp of the oldest operation that a power loss may undo, or
// math.MaxUint64 if there is none.
func (d *Disk) firstPending() uint64 {
	first := uint64(math.MaxUint64)
	if len(d.pending) > 0 {
		first = d.pending[0].stamp
	}
	for i := range d.table {
		n := d.table[i].node
		if len(n.sizes) > 0 {
			first = min(first, n.sizes[0].stamp)
		}
		for k := range n.dirty {
			if e := &n.dirty[k]; !e.clean {
				first = min(first, e.stampOf(1))
			}
		}
	}
	return first
}

// keep decides whether the operation with this stamp survives.
func (s *sampler) keep(stamp uint64) bool {
	switch s.strategy {
	case loseAll:
		return false
	case keepAll, oneGap:
		return true
	case byTime:
		return stamp <= s.cut
	case mostly:
		return s.c.Choose(8) > 0
	}
	return s.c.Choose(2) > 0
}

// names decides which pending operations survive.
func (s *sampler) names(ops []bool) {
	if s.d.personality == Ordered {
		s.journal(ops)
		return
	}
	for i := range ops {
		op := &s.d.pending[i]
		ops[i] = s.d.allowed(ops[:i], op) && s.keep(op.stamp)
	}
}

// allowed reports whether every operation that op depends on survives.
func (d *Disk) allowed(earlier []bool, op *nameOp) bool {
	for _, stamp := range op.deps {
		if at, ok := d.pendingAt(stamp); ok && !earlier[at] {
			return false
		}
	}
	return true
}

// journal decides how much of the journal survives.
func (s *sampler) journal(ops []bool) {
	count := 0
	switch s.strategy {
	case loseAll:
	case keepAll, oneGap:
		count = len(ops)
	case byTime:
		for count < len(ops) && s.d.pending[count].stamp <= s.cut {
			count++
		}
	case mostly:
		count = max(0, len(ops)-s.c.Choose(3))
	default:
		count = s.c.Choose(len(ops) + 1)
	}
	for i := range ops {
		ops[i] = i < count
	}
}

// file decides what survives of one file.
func (s *sampler) file(f *fileChoice, last uint64) {
	n := f.node
	f.versions = resized(f.versions, len(n.dirty))
	low, high := s.d.sizeWindow(n, last)
	f.sizes = s.within(low, high, func(i int) uint64 { return n.sizes[i-1].stamp })
	var gapFrom, gapTo int
	if count := len(n.dirty); s.strategy == oneGap && count > 0 {
		gapFrom = s.c.Choose(count)
		gapTo = gapFrom + 1 + s.c.Choose(2)*s.c.Choose(count-gapFrom)
	}
	size := n.sizeAt(f.sizes)
	for i := range n.dirty {
		e := &n.dirty[i]
		low, high := s.d.versionWindow(n, f.sizes, e)
		if e.number*sectorSize >= size {
			f.versions[i] = low // contents beyond the end cannot be observed
			continue
		}
		if gapFrom <= i && i < gapTo {
			high = low
		}
		f.versions[i] = s.within(low, high, e.stampOf)
	}
}

// within decides how many of a series of operations survive, between low and high. stamp returns
// the stamp of the i-th one.
func (s *sampler) within(low, high int, stamp func(int) uint64) int {
	if low == high {
		return low
	}
	switch s.strategy {
	case loseAll:
		return low
	case keepAll, oneGap:
		return high
	case byTime:
		for high > low && stamp(high) > s.cut {
			high--
		}
		return high
	case mostly:
		if s.c.Choose(8) > 0 {
			return high
		}
	}
	return low + s.c.Choose(high-low+1)
}

// resized returns a slice of length n with arbitrary contents, reusing s if it is large enough.
func resized[T any](s []T, n int) []T {
	if cap(s) < n {
		return make([]T, n, n+n/2)
	}
	return s[:n]
}
