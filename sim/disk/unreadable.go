package disk

import "slices"

// The disk only records which pages are unreadable. Package sim fails the calls of a simulated
// process on them, while checkers, which use the disk itself, still see what the pages held.

// Spoil makes the page that holds byte off of a file unreadable, as a worn sector does. It stays
// so, through crashes and in clones, until it is written again or cut off. Spoil reports false, and
// does nothing, if there is no such byte, or if the page has changes that are only in the cache.
func (d *Disk) Spoil(f Ino, off int64) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	n := d.alive(f)
	if n == nil || n.dir || off < 0 || off >= min(n.size, n.durableSize) {
		return false
	}
	page := off / pageSize
	if slices.ContainsFunc(n.dirty, func(e dirtySector) bool { return e.number/pageSectors == page }) {
		return false
	}
	if at, found := slices.BinarySearch(n.unreadable, page); !found {
		n = d.own(f)
		n.unreadable = slices.Insert(n.unreadable, at, page)
	}
	return true
}

// Mend makes all pages of a file readable again, with the contents that they had.
func (d *Disk) Mend(f Ino) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.alive(f) != nil {
		d.own(f).unreadable = nil
	}
}

// Unreadable returns the position of the first unreadable byte of a file in [from, to).
func (d *Disk) Unreadable(f Ino, from, to int64) (at int64, found bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	n := d.alive(f)
	if n == nil {
		return 0, false
	}
	for _, page := range n.unreadable {
		if at := max(page*pageSize, from); at < min((page+1)*pageSize, to, n.size) {
			return at, true
		}
	}
	return 0, false
}

// IsWorn reports whether some file has an unreadable page.
func (d *Disk) IsWorn() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.ContainsFunc(d.table, func(s slot) bool { return len(s.node.unreadable) > 0 })
}

// mend makes the pages that overlap the bytes [from, to) readable.
func (n *inode) mend(from, to int64) {
	n.unreadable = slices.DeleteFunc(n.unreadable, func(page int64) bool {
		return page >= from/pageSize && page*pageSize < to
	})
}
