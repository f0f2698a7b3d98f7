package disk

import (
	"cmp"
	"encoding/binary"
	"math/bits"
	"slices"
)

// A disk's hash is a sum over names and sectors, so it is order-independent and can be updated
// incrementally when one sector changes.

// Arbitrary odd constants that keep the hashes of different things apart.
const (
	hashKey  = 0x9e3779b97f4a7c15
	dataKey  = 0xa0761d6478bd642f
	nameKey  = 0xe7037ed1a0b428db
	noiseKey = 0x8ebc6af09c88c6e3
)

// mix hashes two words by folding their 128-bit product.
func mix(a, b uint64) uint64 {
	high, low := bits.Mul64(a^hashKey, b^dataKey)
	return high ^ low
}

// hashSector returns a sector's contribution to its file's hash. An all-zero sector contributes 0.
func hashSector(s int64, data []byte) uint64 {
	if isZero(data) {
		return 0
	}
	h := uint64(s) + 1
	for len(data) >= 16 {
		h = mix(h^binary.LittleEndian.Uint64(data), binary.LittleEndian.Uint64(data[8:])+h)
		data = data[16:]
	}
	return mix(h, nameKey)
}

// hashSectorTo is hashSector of the contents below size only.
func hashSectorTo(s int64, data *sector, size int64) uint64 {
	end := size - s*sectorSize
	switch {
	case data == nil || end <= 0:
		return 0
	case end >= sectorSize:
		return hashSector(s, data[:])
	}
	var part sector
	copy(part[:end], data[:])
	return hashSector(s, part[:])
}

// hash returns the hash of all contents below size.
func (c *content) hash(size int64) (h uint64) {
	for i, l := range c.leaves {
		if l == nil {
			continue
		}
		for k, data := range l.sectors {
			if data != nil {
				h += hashSectorTo(int64(i)*leafSectors+int64(k), data, size)
			}
		}
	}
	return h
}

// hashName returns the hash of a path, given the hash of its directory.
func hashName(parent uint64, name string) uint64 {
	h := mix(parent, nameKey)
	for i := range len(name) {
		h = (h ^ uint64(name[i])) * 0x100000001b3
	}
	return mix(h, uint64(len(name)))
}

func hashDir(path uint64) uint64 { return mix(path, 1) }

func hashFile(path uint64, size int64, content uint64) uint64 {
	return mix(mix(path, 2)+content, uint64(size)^hashKey)
}

// Hash returns a hash of the visible names, sizes and contents. It is stable across processes.
func (d *Disk) Hash() uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.hash()
}

func (d *Disk) hash() uint64 {
	return d.hashTree(d.node(rootIno), nameKey, func(n *inode) []dirent { return n.entries },
		func(n *inode) (int64, uint64) { return n.size, n.content.hash(n.size) })
}

// DurableHash returns what Hash would return if all unsynced state were lost.
func (d *Disk) DurableHash() uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.hashTree(d.node(rootIno), nameKey, func(n *inode) []dirent { return n.durable },
		func(n *inode) (int64, uint64) { return n.durableSize, n.durableContentHash(n.durableSize) })
}

// hashTree sums over every file and directory below dir.
func (d *Disk) hashTree(
	dir *inode, path uint64, entries func(*inode) []dirent, file func(*inode) (size int64, content uint64),
) (h uint64) {
	for _, e := range entries(dir) {
		n, p := d.node(e.ino), hashName(path, e.name)
		if n.dir {
			h += hashDir(p) + d.hashTree(n, p, entries, file)
		} else {
			size, content := file(n)
			h += hashFile(p, size, content)
		}
	}
	return h
}

// cleanContentHash returns the hash of the contents below size that are the same in cache and on
// disk.
func (n *inode) cleanContentHash(size int64) uint64 {
	h := n.content.hash(size)
	for i := range n.dirty {
		s := n.dirty[i].number
		h -= hashSectorTo(s, n.content.sector(s), size)
	}
	return h
}

// durableContentHash returns the hash of the contents on disk below size.
func (n *inode) durableContentHash(size int64) uint64 {
	h := n.cleanContentHash(size)
	for i := range n.dirty {
		h += hashSectorTo(n.dirty[i].number, n.dirty[i].base, size)
	}
	return h
}

// StateHash returns a hash of everything that determines the disk's future behaviour: the visible
// state, the durable state, the unsynced operations and their order, and the open handles. Two
// disks with the same personality and hash behave identically, whatever their history. The hash
// ignores times and capacity, and uses only the relative order of inode and operation numbers.
func (d *Disk) StateHash() uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	h := stateHash{disk: d, sum: uint64(d.personality)}
	h.rankStamps()
	for i := range d.table {
		h.inode(d.table[i].node)
	}
	for i := range d.pending {
		h.nameOp(&d.pending[i])
	}
	h.stamp(d.moves)
	return h.sum
}

// stateHash computes [Disk.StateHash].
type stateHash struct {
	disk   *Disk
	sum    uint64
	stamps []uint64 // of all unsynced operations, in order
}

// rankStamps collects the stamps in use, so that each can be hashed by its rank among them.
func (h *stateHash) rankStamps() {
	d := h.disk
	for i := range d.pending {
		h.stamps = append(h.stamps, d.pending[i].stamp)
		h.stamps = append(h.stamps, d.pending[i].deps...)
	}
	for i := range d.table {
		n := d.table[i].node
		for _, op := range n.sizes {
			h.stamps = append(h.stamps, op.stamp)
		}
		for k := range n.dirty {
			h.stamps = append(h.stamps, n.dirty[k].stamp)
			for _, v := range n.dirty[k].mid {
				h.stamps = append(h.stamps, v.stamp)
			}
		}
	}
	slices.Sort(h.stamps)
	h.stamps = slices.Compact(h.stamps)
}

func (h *stateHash) add(values ...uint64) {
	for _, v := range values {
		h.sum = mix(h.sum^v, h.sum+nameKey)
	}
}

func (h *stateHash) bools(values ...bool) {
	for _, v := range values {
		if v {
			h.add(1)
		} else {
			h.add(0)
		}
	}
}

// stamp adds an operation's rank, or 0 if it is durable or its file is gone.
func (h *stateHash) stamp(stamp uint64) {
	at, ok := slices.BinarySearch(h.stamps, stamp)
	if !ok {
		at = -1
	}
	h.add(uint64(at + 1))
}

// number adds an inode's rank.
func (h *stateHash) number(i Ino) {
	at, ok := slices.BinarySearchFunc(h.disk.table, i, func(s slot, i Ino) int { return cmp.Compare(s.ino, i) })
	if !ok {
		at = -1
	}
	h.add(uint64(at + 1))
}

func (h *stateHash) name(name string) { h.add(hashName(0, name)) }

func (h *stateHash) inode(n *inode) {
	h.bools(n.dir, n.linked, n.durableLinked)
	h.add(uint64(n.refs), uint64(h.disk.holds[n.ino]))
	h.bools(h.disk.locks[n.ino])
	if n.dir {
		h.number(n.parent)
		for _, entries := range [][]dirent{n.entries, n.durable} {
			h.add(uint64(len(entries)))
			for _, e := range entries {
				h.name(e.name)
				h.number(e.ino)
			}
		}
		return
	}
	h.add(n.content.hash(n.size), uint64(n.size), uint64(n.durableSize), uint64(n.reserved), uint64(n.pages))
	h.add(uint64(len(n.sizes)))
	for _, op := range n.sizes {
		h.stamp(op.stamp)
		h.add(uint64(op.prev), uint64(op.size))
		h.bools(op.explicit)
	}
	h.add(uint64(len(n.dirty)))
	for i := range n.dirty {
		e := &n.dirty[i]
		h.add(uint64(e.number), e.base.hash(), uint64(len(e.mid)))
		h.bools(e.clean, e.cut)
		h.stamp(e.stamp)
		for _, v := range e.mid {
			h.add(v.data.hash())
			h.stamp(v.stamp)
			h.bools(v.cut)
		}
	}
}

func (s *sector) hash() uint64 {
	if s == nil {
		return 0
	}
	return hashSector(0, s[:])
}

func (h *stateHash) nameOp(op *nameOp) {
	h.add(uint64(op.kind), uint64(op.synced), uint64(op.hard), uint64(len(op.deps)))
	h.bools(op.isDir)
	h.stamp(op.stamp)
	for _, i := range [...]Ino{op.dir, op.ino, op.toDir, op.replaced} {
		h.number(i)
	}
	h.name(op.name)
	h.name(op.toName)
	for _, dep := range op.deps {
		h.stamp(dep)
	}
}
