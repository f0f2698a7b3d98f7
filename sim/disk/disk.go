package disk

import (
	"slices"
	"sync"
)

// Personality selects what a power loss may do to unsynced state. The zero value is Adversarial.
type Personality int

const (
	// Adversarial is the weakest disk that rules D1 to D5 of package vfs allow. Any subset of the
	// unsynced sectors survives. The size of a file survives independently of its data. Any subset
	// of the unsynced names survives that respects the order of operations on one name.
	Adversarial Personality = iota
	// Ordered behaves like ext4 with data=ordered. Name operations survive as a prefix of a single
	// journal, which every sync commits. A size survives only together with the data that grew the
	// file.
	Ordered
)

// String returns "adversarial" or "ordered".
func (p Personality) String() string {
	if p == Ordered {
		return "ordered"
	}
	return "adversarial"
}

// Ino is an inode number. Numbers start at 1 and are never reused.
type Ino uint64

const rootIno Ino = 1

// Limits on unsynced state. Beyond them, the disk assumes that the kernel has written back the
// oldest state.
const (
	maxPendingNames = 256 // unsynced name operations per disk; beyond it the oldest become durable
	// unsynced size changes per file; beyond it adjacent extensions merge
	maxPendingSizes = 12
	// versions per sector, including durable and newest; beyond it intermediate ones are dropped
	maxVersions = 6
)

// Disk is one machine's disk: a page cache over a durable image. Create one with [New]; the zero
// value is not usable.
//
// All methods are safe for concurrent use and take no simulated time. Offsets and sizes are in
// bytes, paths are slash-separated, and buffers are never retained. Apart from io.EOF, errors are
// *fs.PathError values that wrap a syscall.Errno or the error of [vfs.CheckName].
type Disk struct {
	// Now, if not nil, supplies modification times in Unix nanoseconds; otherwise they count up
	// from 1. It is called with the disk locked. Set it before use.
	Now func() int64
	// Device is the vfs.ID.Device of everything on the disk. Set it before use.
	Device uint64
	// TargetSyncSuffices makes a rename between two directories durable once the target directory
	// is synced, which is what most programs assume. Set it before use.
	TargetSyncSuffices bool
	// AnyName skips [vfs.CheckName], so that names may contain backslashes and invalid UTF-8, as on
	// Linux. Set it before use.
	AnyName bool

	mu          sync.Mutex // guards everything below
	personality Personality
	owner       *owner // identifies the inodes and leaves that no other disk shares
	// table holds every inode that is visible, open, durable or may come back after a power loss,
	// sorted by number.
	table      []slot
	recent     int // index into table of the last inode looked up
	nextIno    Ino
	stamp      uint64      // number of the last operation
	clock      int64       // the last modification time when Now is nil
	pending    []nameOp    // unsynced operations on names (and journalled sizes), by stamp
	moves      uint64      // stamp of the last rename of a directory to another parent
	holds      map[Ino]int // open handles by inode
	locks      map[Ino]bool
	generation uint64 // counts crashes; handles of an earlier generation are closed
	capacity   int64  // bytes; 0 is unlimited
	usedPages  int64
	lied       bool     // the disk has lost, misdirected or corrupted data; see AtRisk
	slab       []sector // room for new sectors
	loss       choice   // the result of choose, kept to reuse its memory
}

// New returns an empty disk.
func New(p Personality) *Disk {
	d := &Disk{Device: 1, personality: p, owner: new(owner), nextIno: rootIno + 1}
	d.table = []slot{{rootIno, &inode{
		owner: d.owner, ino: rootIno, dir: true, name: "/", linked: true, durableLinked: true, parent: rootIno,
	}}}
	return d
}

// Root returns the root directory's inode number.
func (d *Disk) Root() Ino { return rootIno }

// Clone returns an independent copy, including handles and locks. It costs a few words per file;
// contents are shared copy-on-write.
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
	d.owner = new(owner) // from now on, d too must copy an inode before changing it
	return &Disk{
		Now: d.Now, Device: d.Device, personality: d.personality, owner: new(owner), nextIno: d.nextIno,
		stamp: d.stamp, clock: d.clock, lied: d.lied, moves: d.moves, generation: d.generation, capacity: d.capacity,
		TargetSyncSuffices: d.TargetSyncSuffices, AnyName: d.AnyName,
	}
}

// cloneMap is like maps.Clone, but does not allocate for an empty map.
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

// Hold marks an inode as open. An open inode outlives its name until every Hold has been released.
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

// Lock takes an inode's exclusive lock without blocking and reports whether it succeeded. A crash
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

// Unlock releases an inode's lock.
func (d *Disk) Unlock(i Ino) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.locks, i)
}

// Held returns the number of open handles on inodes whose most recent base name is name, or on all
// inodes if name is "".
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

// Lied reports whether the disk has ever lost a write, misdirected a write or flipped a bit.
func (d *Disk) Lied() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.lied
}

// Generation returns the number of crashes so far. Handles from earlier generations are closed.
func (d *Disk) Generation() uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.generation
}

// SetCapacity limits the space available to files, in bytes, allocated in 4 KiB pages. Zero, the
// default, means unlimited. Existing contents are kept even if they exceed the limit.
func (d *Disk) SetCapacity(bytes int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.capacity = bytes
}

// Capacity returns the limit that SetCapacity has set.
func (d *Disk) Capacity() int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.capacity
}

// Used returns the space taken by visible and open files, in bytes.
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

// now returns the modification time for a change.
func (d *Disk) now() int64 {
	if d.Now != nil {
		return d.Now()
	}
	d.clock++
	return d.clock
}
