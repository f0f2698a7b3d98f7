package disk

import (
	"encoding/binary"
	"math/bits"

	"narad/env/vfs"
)

const (
	sectorSize  = vfs.SectorSize
	pageSize    = 4096 // disk space is allocated in pages
	pageSectors = pageSize / sectorSize
	leafPages   = 8
	leafSectors = leafPages * pageSectors
)

// sector is the contents of one sector. It is immutable once it belongs to a file (a write replaces
// it), so a pointer to a sector is a snapshot.
type sector [sectorSize]byte

// content holds a file's bytes as a table of leaves, each allocated on the first write to its
// range. Missing sectors read as zeros. Clones share leaves copy-on-write.
type content struct {
	leaves []*leaf
}

// leaf holds 32 KiB of a file.
type leaf struct {
	owner   *owner // the disk that may change the leaf in place
	pages   uint8  // bit i: page i of the leaf has disk space
	sectors [leafSectors]*sector
}

// sector returns sector s, nil for zeros.
func (c *content) sector(s int64) *sector {
	if l := c.at(s / leafSectors); l != nil {
		return l.sectors[s%leafSectors]
	}
	return nil
}

// at returns leaf i for reading, or nil.
func (c *content) at(i int64) *leaf {
	if i < int64(len(c.leaves)) {
		return c.leaves[i]
	}
	return nil
}

// isBlank reports whether leaf i has no sectors.
func (c *content) isBlank(i int64) bool {
	l := c.at(i)
	return l == nil || l.sectors == [leafSectors]*sector{}
}

// own returns leaf i, copying it first unless o owns it.
func (c *content) own(o *owner, i int64) *leaf {
	for int64(len(c.leaves)) <= i {
		c.leaves = append(c.leaves, nil)
	}
	l := c.leaves[i]
	if l == nil {
		l = &leaf{owner: o}
		c.leaves[i] = l
	} else if l.owner != o {
		l = &leaf{owner: o, pages: l.pages, sectors: l.sectors}
		c.leaves[i] = l
	}
	return l
}

// set replaces sector s by data; nil means zeros.
func (c *content) set(o *owner, s int64, data *sector) {
	if c.sector(s) != data {
		c.own(o, s/leafSectors).sectors[s%leafSectors] = data
	}
}

// hasPage reports whether disk space is allocated for page i.
func (c *content) hasPage(i int64) bool {
	l := c.at(i / leafPages)
	return l != nil && l.pages>>(i%leafPages)&1 == 1
}

// takePage allocates disk space for page i.
func (c *content) takePage(o *owner, i int64) { c.own(o, i/leafPages).pages |= 1 << (i % leafPages) }

// read fills p from off.
func (c *content) read(p []byte, off int64) {
	const leafSize = leafSectors * sectorSize
	for len(p) > 0 {
		in := off % leafSize
		n := min(int64(len(p)), leafSize-in)
		if l := c.at(off / leafSize); l != nil {
			l.read(p[:n], in)
		} else {
			clear(p[:n])
		}
		p, off = p[n:], off+n
	}
}

// read fills p from byte off of the leaf.
func (l *leaf) read(p []byte, off int64) {
	in := off % sectorSize // only the first sector is read from its middle
	for s := off / sectorSize; len(p) > 0; s++ {
		n := min(int64(len(p)), sectorSize-in)
		if data := l.sectors[s]; data != nil {
			copy(p[:n], data[in:])
		} else {
			clear(p[:n])
		}
		p = p[n:]
		in = 0
	}
}

// cut drops all bytes from size on.
func (c *content) cut(o *owner, size int64) {
	sectors := (size + sectorSize - 1) / sectorSize
	pages := pagesOf(size)
	leaves := (pages + leafPages - 1) / leafPages
	if leaves < int64(len(c.leaves)) {
		clear(c.leaves[leaves:])
		c.leaves = c.leaves[:leaves]
	}
	if leaves == 0 {
		return
	}

	// Trim the last leaf, and then its last sector.
	sectors -= (leaves - 1) * leafSectors
	pages -= (leaves - 1) * leafPages
	if l := c.at(leaves - 1); l != nil && l.beyond(sectors, pages) {
		l = c.own(o, leaves-1)
		clear(l.sectors[sectors:])
		l.pages &= 1<<pages - 1
	}
	if size%sectorSize != 0 {
		c.set(o, size/sectorSize, c.sector(size/sectorSize).to(size%sectorSize))
	}
}

// beyond reports whether the leaf holds data at or after the given sector, or disk space at or
// after the given page.
func (l *leaf) beyond(sectors, pages int64) bool {
	for _, data := range l.sectors[sectors:] {
		if data != nil {
			return true
		}
	}
	return l.pages>>pages != 0
}

// to returns the sector with every byte from `end` on set to zero.
func (s *sector) to(end int64) *sector {
	switch {
	case s == nil || end <= 0:
		return nil
	case end >= sectorSize || isZero(s[end:]):
		return s
	}
	part := new(sector)
	copy(part[:end], s[:])
	return part
}

// count returns the number of allocated pages at or after page from.
func (c *content) count(from int64) (n int64) {
	for i := from / leafPages; i < int64(len(c.leaves)); i++ {
		l := c.leaves[i]
		if l == nil {
			continue
		}
		pages := l.pages
		if first := from - i*leafPages; first > 0 {
			pages = pages >> first << first // clears the bits of the pages before from
		}
		n += int64(bits.OnesCount8(pages))
	}
	return n
}

// pagesOf returns the number of pages that size bytes occupy.
func pagesOf(size int64) int64 { return (size + pageSize - 1) / pageSize }

var zeros sector

func isZero(p []byte) bool {
	if len(p) == sectorSize {
		return sector(p) == zeros
	}
	for len(p) >= 8 {
		if binary.LittleEndian.Uint64(p) != 0 {
			return false
		}
		p = p[8:]
	}
	for _, b := range p {
		if b != 0 {
			return false
		}
	}
	return true
}
