package disk

import (
	"iter"
	"math"
	"math/bits"
	"slices"
)

// Count summarizes an enumeration of crash images.
type Count struct {
	Images     uint64 // distinct images that were yielded
	Duplicates uint64 // outcomes whose image had already been yielded
	// outcomes that were not examined; math.MaxUint64 when there are too many to count
	Skipped uint64
}

// Crashes yields each distinct disk image that a power loss may leave, up to limit images (0 means
// all). Images have no open handles and are independent of d and of each other. If the outcomes far
// outnumber the limit, Crashes samples them: first the in-order crashes, in which all operations up
// to some point survive and none after it, then random ones. The sequence is deterministic.
//
// The enumeration works on a clone, so d may be modified while it runs.
func (d *Disk) Crashes(limit int) iter.Seq[*Disk] { return d.CrashesCounted(limit, nil) }

// CrashesCounted is like Crashes but fills in count, if not nil, when the iteration ends.
func (d *Disk) CrashesCounted(limit int, count *Count) iter.Seq[*Disk] {
	return func(yield func(*Disk) bool) {
		e := enumeration{d: d.Clone(), seen: make(map[uint64]struct{}), yield: yield, left: math.MaxInt}
		if limit > 0 {
			e.left = limit
		}
		if count != nil {
			defer func() { *count = e.count }()
		}
		e.run()
	}
}

// outcomesPerImage is how many outcomes an enumeration examines for each image that it may yield.
const outcomesPerImage = 16

// enumeration is a depth-first walk through the outcomes of a power loss: first which names
// survive, then each file's size, then each of its sectors. The image's hash is a sum that is built
// up on the way down, so a duplicate is recognized without building the image.
type enumeration struct {
	d     *Disk
	seen  map[uint64]struct{} // hashes of the images yielded so far
	yield func(*Disk) bool
	left  int // how many more images may be yielded
	count Count

	ch    choice
	last  uint64       // Ordered: stamp of the last journal entry that survives
	files []fileStates // for each file of ch
}

// fileStates is the position in the walk through the states of one file.
type fileStates struct {
	path   uint64 // hash of the file's path
	size   int64
	clean  map[int64]uint64 // hash of the sectors that are not dirty, by size
	base   uint64           // clean[size]
	states [][]state        // for each dirty sector: the contents that it may have
}

// state is one version of a sector, and its contribution to the file's hash.
type state struct {
	version int
	hash    uint64
}

// run visits every outcome if the budget allows, and otherwise a sample.
func (e *enumeration) run() {
	budget := uint64(math.MaxUint64)
	if e.left != math.MaxInt {
		budget = uint64(e.left) * outcomesPerImage
	}
	total := e.total(budget)
	if total <= budget {
		e.names(0)
	} else {
		e.sample(budget)
	}
	if looked := e.count.Images + e.count.Duplicates; total == math.MaxUint64 {
		e.count.Skipped = total
	} else if total > looked {
		e.count.Skipped = total - looked
	}
}

// names walks through the outcomes of the pending operations from i on. It returns false when the
// enumeration must stop.
func (e *enumeration) names(i int) bool {
	e.ch.ops = resized(e.ch.ops, len(e.d.pending))
	if i == len(e.ch.ops) {
		return e.space(e.visit)
	}

	// First the outcomes that lose operation i. A journal then loses all later ones too.
	e.ch.ops[i] = false
	if e.d.personality == Ordered {
		clear(e.ch.ops[i:])
		if !e.space(e.visit) {
			return false
		}
	} else if !e.names(i + 1) {
		return false
	}

	// Then those that keep it, provided that its dependencies survive.
	if e.d.personality == Adversarial && !e.d.allowed(e.ch.ops[:i], &e.d.pending[i]) {
		return true
	}
	e.ch.ops[i] = true
	return e.names(i + 1)
}

// space sets up the walk over all file states for the current namespace.
func (e *enumeration) space(then func(fixed uint64) bool) bool {
	e.d.spread(&e.ch.space, e.ch.ops)
	e.last = e.ch.journalCut(e.d)
	e.ch.files = e.ch.files[:0]
	e.files = e.files[:0]
	fixed := e.walk(e.d.node(rootIno), nameKey)
	// The walk visits files in name order, but an image needs them in inode order.
	for i := 1; i < len(e.files); i++ {
		for k := i; k > 0 && e.ch.files[k].node.ino < e.ch.files[k-1].node.ino; k-- {
			e.files[k], e.files[k-1] = e.files[k-1], e.files[k]
			e.ch.files[k], e.ch.files[k-1] = e.ch.files[k-1], e.ch.files[k]
		}
	}
	return then(fixed)
}

// walk returns the hash of every file below dir that has one possible state, and collects the files
// that have several.
func (e *enumeration) walk(dir *inode, path uint64) (h uint64) {
	for _, entry := range e.ch.space.entries(dir) {
		n, p := e.d.node(entry.ino), hashName(path, entry.name)
		switch {
		case n.dir:
			h += hashDir(p) + e.walk(n, p)
		case n.unsynced():
			if e.ch.space.aliases[n.ino] > 0 {
				same := func(f fileChoice) bool { return f.node == n }
				if i := slices.IndexFunc(e.ch.files, same); i >= 0 {
					e.files[i].path += p // the names of one file share its state
					continue
				}
			}
			f := e.ch.add(n)
			f.versions = resized(f.versions, len(n.dirty))
			if len(e.files) < cap(e.files) {
				e.files = e.files[:len(e.files)+1]
			} else {
				e.files = append(e.files, fileStates{})
			}
			s := &e.files[len(e.files)-1]
			s.path = p
			s.clean = make(map[int64]uint64)
		default:
			h += hashFile(p, n.size, n.content.hash(n.size))
		}
	}
	return h
}

// visit walks through all states of the files.
func (e *enumeration) visit(fixed uint64) bool { return e.file(0, fixed) }

// file walks through the states of files i and later; h is the hash of the rest.
func (e *enumeration) file(i int, h uint64) bool {
	if i == len(e.ch.files) {
		return e.image(h)
	}
	f := &e.ch.files[i]
	low, high := e.d.sizeWindow(f.node, e.last)
	for f.sizes = low; f.sizes <= high; f.sizes++ {
		e.files[i].prepare(e.d, f)
		if !e.sector(i, 0, e.files[i].base, h) {
			return false
		}
	}
	return true
}

// sector walks through the versions of sectors k and later of file i.
func (e *enumeration) sector(i, k int, content, h uint64) bool {
	s := &e.files[i]
	if k == len(s.states) {
		return e.file(i+1, h+hashFile(s.path, s.size, content))
	}
	for _, st := range s.states[k] {
		e.ch.files[i].versions[k] = st.version
		if !e.sector(i, k+1, content+st.hash, h) {
			return false
		}
	}
	return true
}

// prepare lists the distinct versions that each dirty sector may have at the chosen size.
func (s *fileStates) prepare(d *Disk, f *fileChoice) {
	n := f.node
	s.size = n.sizeAt(f.sizes)
	base, ok := s.clean[s.size]
	if !ok {
		base = n.cleanContentHash(s.size)
		s.clean[s.size] = base
	}
	s.base = base
	s.states = resized(s.states, len(n.dirty))
	for i := range n.dirty {
		e := &n.dirty[i]
		low, high := d.versionWindow(n, f.sizes, e)
		if e.number*sectorSize >= s.size {
			high = low
		}
		states := s.states[i][:0]
		for v := low; v <= high; v++ {
			h := hashSectorTo(e.number, e.data(n, v), s.size)
			if !containsHash(states, h) {
				states = append(states, state{v, h})
			}
		}
		s.states[i] = states
	}
}

func containsHash(states []state, h uint64) bool {
	for _, s := range states {
		if s.hash == h {
			return true
		}
	}
	return false
}

// image yields the image of the current choice, unless an equal one was yielded before.
func (e *enumeration) image(h uint64) bool {
	if _, ok := e.seen[h]; ok {
		e.count.Duplicates++
		return true
	}
	if e.left == 0 {
		return false
	}
	e.left--
	e.seen[h] = struct{}{}
	e.count.Images++
	return e.yield(e.d.image(&e.ch, new(owner)))
}

// sample yields in-order crash images, then random ones. It examines at most budget outcomes.
func (e *enumeration) sample(budget uint64) {
	first := e.d.firstPending()
	cuts := e.d.stamp - first + 2
	step := cuts/(budget/2) + 1 // in-order crashes get at most about half of the budget
	for cut := uint64(0); cut < cuts; cut += step {
		if !e.drawn(&script{byTime, int(cut)}) {
			return
		}
		budget--
	}
	rng := &splitmix{state: first}
	for ; budget > 0; budget-- {
		if !e.drawn(rng) {
			return
		}
	}
}

// drawn yields the image that c chooses. It returns false when the enumeration must stop.
func (e *enumeration) drawn(c Chooser) bool {
	ch := e.d.choose(c, false)
	img := e.d.image(ch, new(owner))
	h := img.hash()
	if _, ok := e.seen[h]; ok {
		e.count.Duplicates++
		return true
	}
	if e.left == 0 {
		return false
	}
	e.left--
	e.seen[h] = struct{}{}
	e.count.Images++
	return e.yield(img)
}

// script is a Chooser that returns its elements in order, then zeros.
type script []int

// Choose implements Chooser.
func (s *script) Choose(n int) int {
	if len(*s) == 0 {
		return 0
	}
	v := (*s)[0]
	*s = (*s)[1:]
	return v % n
}

// splitmix is a Chooser with a fixed sequence.
type splitmix struct{ state uint64 }

// Choose implements Chooser.
func (s *splitmix) Choose(n int) int {
	s.state += hashKey
	high, _ := bits.Mul64(mix(s.state, noiseKey), uint64(n))
	return int(high)
}

// CrashCount returns the number of possible outcomes of a power loss, or math.MaxUint64 if there
// are too many to count. Several outcomes may produce the same image.
func (d *Disk) CrashCount() uint64 {
	e := enumeration{d: d.Clone()}
	return e.total(math.MaxUint64)
}

// Counting gives up after maxNamespaces namespace outcomes, or after maxNamespacesOverBudget once
// the total exceeds the budget.
const (
	maxNamespaces           = 1 << 12
	maxNamespacesOverBudget = 1 << 8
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
		overflowed := sum < product || product == math.MaxUint64
		worthCounting := sum <= budget || spaces < maxNamespacesOverBudget
		return !overflowed && worthCounting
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
		*spaces++
		if *spaces > maxNamespaces || !e.space(then) {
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

// countFile returns the number of states of file i, or math.MaxUint64 on overflow.
func (e *enumeration) countFile(i int) (sum uint64) {
	f := &e.ch.files[i]
	low, high := e.d.sizeWindow(f.node, e.last)
	for f.sizes = low; f.sizes <= high; f.sizes++ {
		e.files[i].prepare(e.d, f)
		product := uint64(1)
		for _, states := range e.files[i].states {
			product = saturatingMul(product, uint64(len(states)))
		}
		sum += product
		if sum < product {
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
