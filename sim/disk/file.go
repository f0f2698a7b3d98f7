package disk

import (
	"cmp"
	"io"
	"math"
	"slices"
	"syscall"
)

// ReadAt reads len(p) bytes at off from the page cache. At the end of the file it returns a short
// count and io.EOF.
func (d *Disk) ReadAt(f Ino, p []byte, off int64) (int, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	n, err := d.file("read", f)
	if err != nil {
		return 0, err
	}
	if off < 0 {
		return 0, nameError("read", n.name, syscall.EINVAL)
	}
	if len(p) == 0 {
		return 0, nil
	}
	if off >= n.size {
		return 0, io.EOF
	}
	short := int64(len(p)) > n.size-off
	if short {
		p = p[:n.size-off]
	}
	n.content.read(p, off)
	if short {
		return len(p), io.EOF
	}
	return len(p), nil
}

// WriteAt writes p at off into the page cache. If it fails with ENOSPC, the prefix that fit has
// been written.
func (d *Disk) WriteAt(f Ino, p []byte, off int64) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	_, err := d.write(f, p, off, false)
	return err
}

// write writes p at off and returns how many bytes it wrote. With lost, no sync will ever write
// these bytes to the disk.
func (d *Disk) write(f Ino, p []byte, off int64, lost bool) (int, error) {
	n, err := d.file("write", f)
	if err != nil {
		return 0, err
	}
	if off < 0 || off > math.MaxInt64-int64(len(p))-pageSize {
		return 0, nameError("write", n.name, syscall.EINVAL)
	}
	if len(p) == 0 {
		return 0, nil
	}
	n = d.own(f)
	room := d.allocate(n, off, int64(len(p)))
	if room == 0 {
		return 0, nameError("write", n.name, syscall.ENOSPC)
	}

	part := p[:room]
	end := off + room
	d.stamp++
	d.touch(n, off/sectorSize, (end-1)/sectorSize, lost)
	d.put(n, part, off)
	n.mend(off, end)
	if end > n.size {
		d.resize(n, end, false)
	}
	n.mtime = d.now()
	if len(part) < len(p) {
		return len(part), nameError("write", n.name, syscall.ENOSPC)
	}
	return len(part), nil
}

// allocate reserves space for a write of length bytes at off and returns how many of them fit.
func (d *Disk) allocate(n *inode, off, length int64) int64 {
	free := d.freePages()
	for i := off / pageSize; i <= (off+length-1)/pageSize; i++ {
		if i < n.reserved || n.content.hasPage(i) {
			continue
		}
		if free == 0 {
			return max(0, i*pageSize-off)
		}
		free--
		n.content.takePage(d.owner, i)
		n.pages++
		d.usedPages++
	}
	return length
}

// put places p at off in the cache.
func (d *Disk) put(n *inode, p []byte, off int64) {
	for len(p) > 0 {
		s, in := off/sectorSize, int(off%sectorSize)
		size := min(len(p), sectorSize-in)
		old := n.content.sector(s)
		nothingElse := size == sectorSize || old == nil // no old bytes remain in the sector
		if nothingElse && isZero(p[:size]) {
			n.content.set(d.owner, s, nil)
		} else {
			// Never change old: clones and past versions point to it.
			data := d.newSector()
			if size < sectorSize && old != nil {
				*data = *old
			}
			copy(data[in:], p[:size])
			n.content.set(d.owner, s, data)
		}
		p, off = p[size:], off+int64(size)
	}
}

// newSector returns a sector of zeros. Sectors are allocated in slabs, to save allocations.
func (d *Disk) newSector() *sector {
	if len(d.slab) == 0 {
		d.slab = make([]sector, 32)
	}
	data := &d.slab[0]
	d.slab = d.slab[1:]
	return data
}

// touch saves the current version of sectors first through last before they are modified.
func (d *Disk) touch(n *inode, first, last int64, lost bool) {
	at := n.findDirty(first)
	for s := first; s <= last; s++ {
		if at == len(n.dirty) || n.dirty[at].number != s {
			n.insertDirty(at, dirtySector{number: s, base: n.content.sector(s)})
		} else if e := &n.dirty[at]; !e.clean && !lost {
			e.mid = append(e.mid, version{stamp: e.stamp, cut: e.cut, data: n.content.sector(s)})
			e.shorten(d.personality)
		}
		e := &n.dirty[at]
		e.stamp = d.stamp
		e.cut = false
		e.clean = lost
		if lost {
			e.mid = nil
		}
		at++
	}
}

// resize records a new visible size.
func (d *Disk) resize(n *inode, size int64, explicit bool) {
	n.sizes = append(n.sizes, sizeOp{stamp: d.stamp, prev: n.size, size: size, explicit: explicit})
	n.size = size
	if explicit && d.personality == Ordered {
		d.record(nameOp{kind: opSize, ino: n.ino})
	}
	if len(n.sizes) > maxPendingSizes {
		d.shortenSizes(n)
	}
}

// shortenSizes merges two adjacent extensions, so that they survive only together. If there are
// none, the oldest size change becomes durable, as if the kernel had written it back.
func (d *Disk) shortenSizes(n *inode) {
	for i := 1; i+2 < len(n.sizes); i++ {
		a, b := &n.sizes[i], &n.sizes[i+1]
		if !a.explicit && !b.explicit {
			b.prev = a.prev
			n.sizes = slices.Delete(n.sizes, i, i+1)
			return
		}
	}
	if d.personality == Ordered && n.sizes[0].explicit {
		d.commit(n.sizes[0].stamp)
		return
	}
	d.syncSizes(n, 1)
}

// Truncate sets a file's size. Bytes exposed by growth read as zeros.
func (d *Disk) Truncate(f Ino, size int64) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	n, err := d.file("truncate", f)
	if err != nil {
		return err
	}
	if size < 0 || size > math.MaxInt64-pageSize {
		return nameError("truncate", n.name, syscall.EINVAL)
	}
	n = d.own(f)
	n.mtime = d.now()
	if size == n.size {
		return nil
	}
	d.stamp++
	if size < n.size {
		d.cut(n, size)
	}
	d.resize(n, size, true)
	return nil
}

// cut drops the cached contents from size on, saving them as past versions.
func (d *Disk) cut(n *inode, size int64) {
	first := size / sectorSize
	at := n.findDirty(first)
	for i := at; i < len(n.dirty); i++ {
		e := &n.dirty[i]
		if !e.clean {
			e.mid = append(e.mid, version{stamp: e.stamp, cut: e.cut, data: n.content.sector(e.number)})
			e.shorten(d.personality)
		}
		e.stamp = d.stamp
		e.cut = true
		e.clean = false
	}

	// Sectors that were durable become dirty, because a power loss can undo the truncation.
	known := n.dirty[at:]
	var fresh []dirtySector
	for s := first; s*sectorSize < n.size && s/leafSectors < int64(len(n.content.leaves)); s++ {
		data := n.content.sector(s)
		if data == nil {
			continue
		}
		for len(known) > 0 && known[0].number < s {
			known = known[1:]
		}
		if len(known) == 0 || known[0].number != s {
			fresh = append(fresh, dirtySector{number: s, base: data, stamp: d.stamp, cut: true})
		}
	}
	if len(fresh) > 0 {
		n.dirty = append(n.dirty, fresh...)
		slices.SortFunc(n.dirty[at:], func(a, b dirtySector) int { return cmp.Compare(a.number, b.number) })
	}

	n.content.cut(d.owner, size)
	n.mend(size, n.size)
	n.reserved = min(n.reserved, pagesOf(size))
	d.recount(n)
}

// recount updates a file's space accounting after pages were added or removed.
func (d *Disk) recount(n *inode) {
	was := n.pages
	n.pages = n.reserved + n.content.count(n.reserved)
	d.usedPages += n.pages - was
}

// Preallocate reserves space for the first size bytes and extends a shorter file to that size. It
// fails with ENOSPC, changing nothing, if the space is not available.
func (d *Disk) Preallocate(f Ino, size int64) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	n, err := d.file("preallocate", f)
	if err != nil {
		return err
	}
	if size < 0 || size > math.MaxInt64-pageSize {
		return nameError("preallocate", n.name, syscall.EINVAL)
	}
	reserve := max(n.reserved, pagesOf(size))
	needed := reserve + n.content.count(reserve) - n.pages
	if needed > d.freePages() {
		return nameError("preallocate", n.name, syscall.ENOSPC)
	}
	n = d.own(f)
	n.reserved = reserve
	d.recount(n)
	n.mtime = d.now()
	if size > n.size {
		d.stamp++
		d.resize(n, size, true)
	}
	return nil
}

// Size returns the visible size.
func (d *Disk) Size(f Ino) (int64, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	n, err := d.file("stat", f)
	if err != nil {
		return 0, err
	}
	return n.size, nil
}

// Sync makes a file's contents and size durable. On an Ordered disk it also commits the journal; on
// an Adversarial one the file's name needs a [Disk.SyncDir].
func (d *Disk) Sync(f Ino) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	n, err := d.file("sync", f)
	if err != nil {
		return err
	}
	if len(n.dirty) > 0 || len(n.sizes) > 0 {
		d.syncFile(d.own(f))
	}
	if d.personality == Ordered {
		d.commit(d.stamp)
	}
	return nil
}

// syncFile makes a file durable, except for the sectors that a failed sync or a lost write left
// clean.
func (d *Disk) syncFile(n *inode) {
	keep := n.dirty[:0]
	for i := range n.dirty {
		if e := &n.dirty[i]; e.clean && e.number*sectorSize < n.size {
			keep = append(keep, *e)
		}
	}
	clear(n.dirty[len(keep):])
	n.dirty = keep
	n.sizes = n.sizes[:0]
	n.durableSize = n.size
}

// syncSizes makes the oldest count sizes of a file durable. On an Ordered disk the data that
// belongs to these sizes becomes durable too.
func (d *Disk) syncSizes(n *inode, count int) {
	if count == 0 {
		return
	}
	if d.personality == Ordered {
		keep := n.dirty[:0]
		for i := range n.dirty {
			e := n.dirty[i]
			stillDirty := e.makeDurable(n, e.upTo(n.dataOf(count, e.number)))
			if stillDirty {
				keep = append(keep, e)
			}
		}
		clear(n.dirty[len(keep):])
		n.dirty = keep
	}
	n.durableSize = n.sizes[count-1].size
	n.sizes = slices.Delete(n.sizes, 0, count)
}
