package vfs

import (
	"bytes"
	"encoding/binary"
)

// A lost page reads as filler. That is not zeros, which recovery would take for a write that never
// happened. Each 16 bytes of it are fillerMagic and their own position, so that a payload which
// quotes filler is not mistaken for it. As an integer of either byte order, the magic is negative.
const (
	fillerMagic = "\xffNOREAD\xff"
	fillerUnit  = 16
)

// putFiller sets p, which starts at byte off of a file, to filler.
func putFiller(p []byte, off int64) {
	for len(p) > 0 {
		unit := fillerAt(off - off%fillerUnit)
		n := copy(p, unit[off%fillerUnit:])
		p, off = p[n:], off+int64(n)
	}
}

func fillerAt(off int64) (unit [fillerUnit]byte) {
	binary.BigEndian.PutUint64(unit[copy(unit[:], fillerMagic):], ^uint64(off))
	return unit
}

// HasFiller reports whether p, which was read at byte off of a file, includes a part of a page that
// a [SectorWatch] has given up. No crash leaves filler, so it is never part of a torn write. A part
// of less than 32 bytes may go unnoticed, unless it is the start of a page and has at least 4.
func HasFiller(p []byte, off int64) bool {
	const minPrefix = 4
	for i := int((fillerUnit - off%fillerUnit) % fillerUnit); i < len(p); i += fillerUnit {
		at := off + int64(i)
		got, want := p[i:min(i+fillerUnit, len(p))], fillerAt(at)
		enough := len(got) == fillerUnit || (at%PageSize == 0 && len(got) >= minPrefix)
		if enough && bytes.HasPrefix(want[:], got) {
			return true
		}
	}
	return false
}
