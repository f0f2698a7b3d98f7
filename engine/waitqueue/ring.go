package waitqueue

// ring is a FIFO of entries in a ring buffer, with O(1) operations at both ends. An entry that
// leaves is only marked, and marked entries are swept out when they outnumber the live ones
// (PUMP-20), so leaving costs amortized O(1).
type ring struct {
	buf  []*Entry // its length is zero or a power of two
	head int      // index of the first entry, modulo len(buf)
	n    int      // entries, marked ones included
	live int      // entries that have not left
}

// smallRing is the largest buffer that an empty FIFO retains.
const smallRing = 64

// slot returns the location of the i-th entry from the head.
func (f *ring) slot(i int) **Entry { return &f.buf[(f.head+i)&(len(f.buf)-1)] }

func (f *ring) pushBack(e *Entry) {
	f.makeRoom()
	*f.slot(f.n) = e
	f.n++
	f.live++
}

func (f *ring) pushFront(e *Entry) {
	f.makeRoom()
	f.head = (f.head - 1) & (len(f.buf) - 1)
	*f.slot(0) = e
	f.n++
	f.live++
}

// pop removes the first live entry and returns it, or nil if there is none.
func (f *ring) pop() *Entry {
	for f.n > 0 {
		first := f.slot(0)
		e := *first
		*first = nil
		f.head++
		f.n--
		if e.state == queued {
			f.live--
			f.sweep()
			return e
		}
	}
	f.shrink()
	return nil
}

// leave records that a queued entry was marked.
func (f *ring) leave() {
	f.live--
	f.sweep()
}

// sweep removes the marked entries when they outnumber the live ones by more than one, and
// releases the memory that a burst of entries has left unused.
func (f *ring) sweep() {
	if f.n-f.live > f.live+1 {
		f.dropMarked()
	}
	f.shrink()
}

func (f *ring) dropMarked() {
	kept := 0
	for i := range f.n {
		if e := *f.slot(i); e.state == queued {
			*f.slot(kept) = e
			kept++
		}
	}
	for i := kept; i < f.n; i++ {
		*f.slot(i) = nil
	}
	f.n = kept
}

// shrink halves a large buffer until it is more than a quarter full.
func (f *ring) shrink() {
	for len(f.buf) > smallRing && f.n <= len(f.buf)/4 {
		f.resize(len(f.buf) / 2)
	}
}

func (f *ring) makeRoom() {
	if f.n == len(f.buf) {
		f.resize(max(4, 2*len(f.buf)))
	}
}

// resize moves the entries to a buffer of the given size.
func (f *ring) resize(size int) {
	buf := make([]*Entry, size)
	for i := range f.n {
		buf[i] = *f.slot(i)
	}
	f.buf = buf
	f.head = 0
}

// wakeAll wakes the party of every entry. It includes marked entries, which is harmless because a
// wake-up only prompts a recheck.
func (f *ring) wakeAll() {
	for i := range f.n {
		(*f.slot(i)).party.Wake()
	}
}
