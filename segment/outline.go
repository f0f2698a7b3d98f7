package segment

import (
	"bytes"
	"cmp"
	"io"
	"slices"
	"sort"
	"unsafe"

	"narad/internal/record"
)

// A frame has one checksum, so reading one record normally costs the whole frame. That suits a
// sequential reader. Delayed and retried messages, however, are read in order of due time, and
// would cost up to a megabyte each. When a reader returns to the middle of an earlier block, the
// log therefore keeps an outline of it: the position and checksum of every few records, computed
// while the block is known to be intact. Later reads fetch and verify only their piece.
//
// Outlines exist only in memory. If a piece fails to verify, the read falls back to the whole
// block, which is what decides about corruption.

const (
	// pieceBytes is the minimum size of a piece. An outline takes about 1 % of its block's size.
	pieceBytes = 2 << 10
	// compressedPieceBytes is the unit in which records with fields are compressed. It is larger
	// than pieceBytes, because each unit starts with an empty dictionary.
	compressedPieceBytes = 16 << 10
	// A log keeps at most maxOutlineBytes of outlines, and may keep minOutlineBytes even if the
	// shared cache is full.
	minOutlineBytes = 256 << 10
	maxOutlineBytes = 32 << 20
)

// outline divides an intact extent into pieces. It is immutable.
type outline struct {
	extent
	pieces []piece      // in offset order
	large  []largeFrame // in offset order
	bytes  int          // memory used
}

// piece is either part of a large frame's body, or a run of small frames with their headers.
type piece struct {
	first        uint32 // the first record's offset, relative to the extent
	at, size     uint32 // the stored bytes, relative to the extent
	uncompressed uint32 // 0 for a run of frames
	crc          uint32 // of the stored bytes; 0 for a run of frames, which have their own
}

// isRun reports whether p is a run of whole frames, rather than part of a large one.
func (p piece) isRun() bool { return p.uncompressed == 0 }

// largeFrame holds what the pieces of a frame need from its header and first record.
type largeFrame struct {
	base    int64
	codec   record.Codec
	origins []byte
}

// newOutline returns the outline of an intact block.
func newOutline(b *block) *outline {
	o := &outline{extent: b.extent}
	at := 0
	for _, d := range b.frames {
		f, size, err := record.ParseFrame(b.raw[at:])
		if err != nil {
			return nil // memory corruption; the block was verified
		}
		if f.Count == 1 || len(f.Body) <= pieceBytes {
			o.addSmall(f.Base, at, size)
		} else {
			bodyAt := at + record.FrameHeaderSize
			o.addLarge(f, d.origins, bodyAt, b.raw[bodyAt:at+size])
		}
		at += size
	}
	o.pieces = slices.Clone(o.pieces) // drop the spare capacity
	o.bytes += int(unsafe.Sizeof(*o)) + len(o.pieces)*int(unsafe.Sizeof(piece{}))
	return o
}

// addSmall adds a frame that is not worth dividing, to the last piece if that has room.
func (o *outline) addSmall(base int64, at, size int) {
	if len(o.pieces) > 0 {
		last := &o.pieces[len(o.pieces)-1]
		if last.isRun() && last.size < pieceBytes && size <= pieceBytes {
			last.size += uint32(size)
			return
		}
	}
	o.pieces = append(o.pieces, piece{
		first: uint32(base - o.from),
		at:    uint32(at),
		size:  uint32(size),
	})
}

// addLarge adds the pieces of f, whose stored bytes start at position at.
func (o *outline) addLarge(f record.Frame, origins []byte, at int, stored []byte) {
	origins = bytes.Clone(origins) // or the outline would keep the whole block in memory
	o.large = append(o.large, largeFrame{base: f.Base, codec: f.Codec, origins: origins})
	o.bytes += int(unsafe.Sizeof(largeFrame{})) + len(origins)
	first := int(f.Base - o.from)
	for _, p := range f.Pieces(stored, pieceBytes) {
		o.pieces = append(o.pieces, piece{
			first:        uint32(first),
			at:           uint32(at),
			size:         uint32(p.Stored),
			uncompressed: uint32(p.Uncompressed),
			crc:          record.UpdateFrameCRC(0, stored[:p.Stored]),
		})
		first += p.Count
		at += p.Stored
		stored = stored[p.Stored:]
	}
}

// read returns the record at offset from its piece. It reports false if the piece cannot be read or
// verified.
func (o *outline) read(file io.ReaderAt, offset int64) (Record, bool) {
	p, x := o.pieceAt(offset)
	stored, err := readExtent(file, x)
	if err != nil {
		return Record{}, false
	}
	if p.isRun() {
		b, intact := decode(stored, "", x)
		if !intact {
			return Record{}, false
		}
		r, err := b.record(offset)
		return r, err == nil
	}

	if record.UpdateFrameCRC(0, stored) != p.crc {
		return Record{}, false
	}
	frame := o.largeFrameAt(offset)
	shape := record.Piece{
		Count:        int(x.to - x.from),
		Stored:       int(p.size),
		Uncompressed: int(p.uncompressed),
	}
	f, err := record.ParsePiece(stored, shape, x.from, frame.codec)
	if err != nil {
		return Record{}, false
	}
	encoded, err := f.Record(int(offset - x.from))
	if err != nil {
		return Record{}, false
	}
	r, err := parseRecord(encoded, frame.origins, int(offset-frame.base))
	return r, err == nil
}

// pieceAt returns the piece that holds offset, and its extent in the segment.
func (o *outline) pieceAt(offset int64) (piece, extent) {
	next := sort.Search(len(o.pieces), func(i int) bool {
		return o.from+int64(o.pieces[i].first) > offset
	})
	p := o.pieces[next-1]
	x := extent{at: o.at + int64(p.at), from: o.from + int64(p.first), to: o.to}
	x.endAt = x.at + int64(p.size)
	if next < len(o.pieces) {
		x.to = o.from + int64(o.pieces[next].first)
	}
	return p, x
}

// largeFrameAt returns the large frame that holds offset, which must lie in one.
func (o *outline) largeFrameAt(offset int64) largeFrame {
	next := sort.Search(len(o.large), func(i int) bool { return o.large[i].base > offset })
	return o.large[next-1]
}

// outlines is one log's cache of outlines. It is guarded by Log.mu.
type outlines struct {
	all   []*outline // in offset order, without overlaps
	bytes int
	// hand rotates through all to choose victims. Scattered reads have no locality that a list of
	// recent uses could exploit.
	hand int
	// loadedTo is the end of the highest block that has been loaded.
	loadedTo int64
}

// search returns the index of the first outline that ends after offset.
func (c *outlines) search(offset int64) int {
	i, _ := slices.BinarySearchFunc(c.all, offset+1, func(o *outline, to int64) int {
		return cmp.Compare(o.to, to)
	})
	return i
}

// outlineFor returns the outline to read offset through, or nil. It returns nil for a block's first
// record, where a sequential reader arrives and is better served by the whole block.
func (c *cache) outlineFor(offset int64) *outline {
	i := c.outlines.search(offset)
	if i == len(c.outlines.all) || offset <= c.outlines.all[i].from {
		return nil
	}
	return c.outlines.all[i]
}

// noteLoad records that b was loaded for offset, and reports whether b deserves an outline.
func (c *cache) noteLoad(b *block, offset int64) bool {
	// A sequential reader enters a block at its start, and does not go back to an earlier block.
	scattered := offset > b.from && b.to < c.outlines.loadedTo
	c.outlines.loadedTo = max(c.outlines.loadedTo, b.to)
	return scattered && len(b.damages) == 0
}

// putOutline adds o in place of the outlines that it overlaps, evicting others as needed. Blocks
// are evicted first, since an outline saves a hundred times more reading per byte.
func (c *cache) putOutline(o *outline) {
	c.dropOutlines(o.from, o.to)
	c.outlines.all = slices.Insert(c.outlines.all, c.outlines.search(o.from), o)
	c.growOutlines(o.bytes)
	c.evictBlocks()
	for len(c.outlines.all) > 1 && c.hasTooManyOutlines() {
		c.outlines.hand = (c.outlines.hand + 1) % len(c.outlines.all)
		if victim := c.outlines.all[c.outlines.hand]; victim != o {
			c.dropOutlines(victim.from, victim.to)
		}
	}
}

func (c *cache) hasTooManyOutlines() bool {
	if c.share.isExceeded() {
		return c.outlines.bytes > minOutlineBytes
	}
	return c.outlines.bytes > maxOutlineBytes
}

// dropOutlines drops the outlines that overlap the offsets [from, to).
func (c *cache) dropOutlines(from, to int64) {
	i := c.outlines.search(from)
	j := i
	for ; j < len(c.outlines.all) && c.outlines.all[j].from < to; j++ {
		c.growOutlines(-c.outlines.all[j].bytes)
	}
	c.outlines.all = slices.Delete(c.outlines.all, i, j)
}

func (c *cache) growOutlines(bytes int) {
	c.outlines.bytes += bytes
	c.share.add(bytes)
}
