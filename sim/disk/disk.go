package disk

import (
	"slices"
	"sync"
)

// Personality selects what a power loss may do to state that was not synced.
type Personality int

const (
	// Adversarial is the weakest disk that rules D1 to D5 of package vfs allow. Any subset of the
	// unsynced sectors survives. The size of a file survives independently of its data. Any subset
	// of the unsynced names survives that respects the order of operations on one name.
	Adversarial Personality = iota
	// Ordered is like ext4 with data=ordered. Names survive as a prefix of one journal, and every
	// sync commits the journal. A size survives only together with the data that made the file
	// grow.
	Ordered
)

// String returns "adversarial" or "ordered".
func (p Personality) String() string {
	if p == Ordered {
		return "ordered"
	}
	return "adversarial"
}

// Ino is the number of a file or directory. Numbers are never reused.
type Ino uint64

const rootIno Ino = 1

// Limits of the unsynced state. Beyond them, the disk assumes that the kernel has written the
// oldest state back.
const (
	pendingNamesMax = 256 // unsynced name operations of a disk; beyond it the oldest become durable
	// unsynced sizes of a file; beyond it neighbouring steps of growth merge into one
	pendingSizesMax = 12
	// contents of one sector, durable and newest included; beyond it the middle ones are forgotten
	versionsMax = 6
)

// Disk is the disk of one machine: page cache above, durable image below. All methods are safe for
// concurrent use and never block. The zero value is not usable, see [New].
type Disk struct {
	// Now, when not nil, gives modification times, in unix nanoseconds. Without it they count up
	// from 1. It is called with the disk locked. Set it before use.
	Now func() int64
	// Device is the vfs.ID.Device of everything on the disk. Set it before use.
	Device uint64

	mu          sync.Mutex // guards everything below
	personality Personality
	owner       *owner // identifies the inodes and leaves that no other disk shares
	// every inode that is visible, open, durable or may come back after a power loss, by number
	table      []slot
	recent     int // index into table of the last inode looked up
	nextIno    Ino
	stamp      uint64   // number of the last operation
	clock      int64    // the last modification time when Now is nil
	pending    []nameOp // unsynced operations on names (and journalled sizes), by stamp
	moves      uint64   // stamp of the last rename of a directory to another parent
	holds      map[Ino]int
	locks      map[Ino]bool
	generation uint64 // counts crashes; handles of an earlier generation are closed
	capacity   int64  // bytes; 0 is unlimited
	usedPages  int64
	lied       bool     // the disk has broken a rule: see AtStake
	slab       []sector // room for new sectors
	loss       choice   // scratch
}

// New returns an empty disk.
func New(p Personality) *Disk {
	d := &Disk{Device: 1, personality: p, owner: new(owner), nextIno: rootIno + 1}
	d.table = []slot{{rootIno, &inode{
		owner: d.owner, ino: rootIno, dir: true, name: "/", linked: true, durableLinked: true, parent: rootIno,
	}}}
	return d
}

// Root returns the number of the root directory.
func (d *Disk) Root() Ino { return rootIno }

// Clone returns an independent copy, handles and locks included. It costs a few words for each
// file; contents are shared until either changes them.
func (d *Disk) Clone() *Disk {
	d.mu.Lock()
	defer d.mu.Unlock()
	c := d.share()
	c.table = slices.Clone(d.table)
	c.pending = slices.Clone(d.pending)
	c.usedPages = d.usedPages
	c.holds = cloneMap(d.holds)
	c.locks = cloneMap(d.locks)
	return c
}

// share returns a disk with the settings of d and no contents. Every inode of d becomes shareable.
func (d *Disk) share() *Disk {
	d.owner = new(owner)
	return &Disk{
		Now: d.Now, Device: d.Device, personality: d.personality, owner: new(owner), nextIno: d.nextIno,
		stamp: d.stamp, clock: d.clock, lied: d.lied, moves: d.moves, generation: d.generation, capacity: d.capacity,
	}
}

func cloneMap[V any](m map[Ino]V) map[Ino]V {
	if len(m) == 0 {
		return nil
	}
	c := make(map[Ino]V, len(m))
	for k, v := range m { // order-free: copies into a map
		c[k] = v
	}
	return c
}

// Hold marks an inode as open. An open inode lives on without a name until each Hold is undone by a
// Release.
func (d *Disk) Hold(i Ino) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.hold(i)
}

func (d *Disk) hold(i Ino) {
	if d.holds == nil {
		d.holds = make(map[Ino]int)
	}
	d.holds[i]++
}

// Release undoes one Hold.
func (d *Disk) Release(i Ino) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.release(i)
}

func (d *Disk) release(i Ino) {
	switch n := d.holds[i]; {
	case n > 1:
		d.holds[i] = n - 1
	case n == 1:
		delete(d.holds, i)
		if at := d.find(i); at >= 0 && !d.table[at].node.linked {
			d.usedPages -= d.table[at].node.pages
			d.reap(i)
		}
	}
}

// Lock takes the exclusive lock of an inode. It returns false when the lock is taken. A crash
// releases all locks.
func (d *Disk) Lock(i Ino) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.lock(i)
}

func (d *Disk) lock(i Ino) bool {
	if d.locks[i] {
		return false
	}
	if d.locks == nil {
		d.locks = make(map[Ino]bool)
	}
	d.locks[i] = true
	return true
}

// Unlock releases the lock of an inode.
func (d *Disk) Unlock(i Ino) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.locks, i)
}

// Held counts the open handles of files whose last name is name. With "" it counts the handles of
// all files and directories.
func (d *Disk) Held(name string) (handles int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for ino, n := range d.holds { // order-free: sums
		if name == "" || d.node(ino).name == name {
			handles += n
		}
	}
	return handles
}

// Lied reports whether the disk has broken a rule: it lost a write, put a write elsewhere, or
// flipped a bit.
func (d *Disk) Lied() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.lied
}

// Generation counts the crashes of the machine. Handles of an earlier generation are closed.
func (d *Disk) Generation() uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.generation
}

// SetCapacity limits the space of files, in bytes, counted in pages of 4 KiB; 0 lifts the limit.
// Existing contents stay, even above the limit.
func (d *Disk) SetCapacity(bytes int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.capacity = bytes
}

// Used returns the space that visible and open files take, in bytes.
func (d *Disk) Used() int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.usedPages * pageSize
}

// freePages returns how many more pages the disk can allocate.
func (d *Disk) freePages() int64 {
	if d.capacity == 0 {
		return 1 << 50
	}
	return max(0, d.capacity/pageSize-d.usedPages)
}

func (d *Disk) now() int64 {
	if d.Now != nil {
		return d.Now()
	}
	d.clock++
	return d.clock
}
