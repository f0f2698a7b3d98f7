package metaraft

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"os"

	"narad/internal/metastore"
)

// pages reads a bbolt file without using bbolt, which maps the file and trusts it, so that a
// corrupt page could crash the process or loop forever. This parser checks all bounds and visits
// each page at most once per walk.
type pages struct {
	file    *os.File // nil if data is a copy in memory
	data    io.ReaderAt
	path    string
	patient *patientFile // what data reads, except in tests

	size int64  // page size in bytes
	root uint64 // page of the root bucket, which contains the other buckets
	end  uint64 // number of pages
}

// Constants of bbolt's file format, which uses the machine's byte order.
const (
	boltMagic   = 0xED0CDAED
	boltVersion = 2

	pageHeader   = 16
	metaBytes    = 64 // size of pages 0 and 1 after the header
	elementBytes = 16

	branchPage  = 0x01
	leafPage    = 0x02
	bucketValue = 0x01 // element flag: the value is a bucket
)

// openPages opens a file for reading. It returns nil if the file is missing or empty. Errors:
// vfs.ErrLocked if a process has the file open for writing, *metastore.CorruptError if it is not a
// bbolt file.
func openPages(path string) (p *pages, err error) {
	f, err := os.Open(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer func() {
		if p == nil {
			f.Close()
		}
	}()
	if err := lockShared(f); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	info, err := f.Stat()
	if err != nil || info.Size() == 0 {
		return nil, err
	}
	patient := readPatiently(f, path)
	found := &pages{file: f, patient: patient, data: patient, path: path}
	if err := found.readMeta(); err != nil {
		return nil, errors.Join(err, patient.close())
	}
	return found, nil
}

func (p *pages) close() error { return errors.Join(p.patient.close(), p.file.Close()) }

func (p *pages) damaged(format string, a ...any) error {
	return &metastore.CorruptError{File: p.path, Why: fmt.Sprintf(format, a...)}
}

// metaPage is the part of a bbolt meta page that the parser needs.
type metaPage struct {
	pageSize  int64
	root, end uint64 // as in pages
	tx        uint64 // transaction ID
}

// metaAt returns the meta page at a byte offset, or false if there is no valid one.
//
//	offset  0      4        8          16         40          48           56
//	        magic  version  page size  root page  page count  transaction  FNV-1a of 0-55
func (p *pages) metaAt(offset int64) (_ metaPage, valid bool, _ error) {
	b := make([]byte, pageHeader+metaBytes)
	if _, err := p.data.ReadAt(b, offset); err == io.EOF {
		return metaPage{}, false, nil
	} else if err != nil {
		// This may be the newer page, and falling back on the other would undo a transaction.
		return metaPage{}, false, err
	}
	b = b[pageHeader:]
	m := metaPage{
		pageSize: int64(binary.NativeEndian.Uint32(b[8:])),
		root:     binary.NativeEndian.Uint64(b[16:]),
		end:      binary.NativeEndian.Uint64(b[40:]),
		tx:       binary.NativeEndian.Uint64(b[48:]),
	}

	sum := fnv.New64a()
	sum.Write(b[:56])
	intact := binary.NativeEndian.Uint32(b) == boltMagic &&
		binary.NativeEndian.Uint32(b[4:]) == boltVersion &&
		binary.NativeEndian.Uint64(b[56:]) == sum.Sum64()
	isPage0Or1 := offset == 0 || offset == m.pageSize
	return m, intact && isPage0Or1, nil
}

// readMeta picks the newer of the two meta pages. The other belongs to the previous transaction.
func (p *pages) readMeta() error {
	// The page size is stored in the meta pages. Page 0 may be corrupt, so look for page 1 at every
	// possible size.
	offsets := []int64{0}
	for size := int64(1 << 10); size <= 1<<16; size *= 2 {
		offsets = append(offsets, size)
	}

	var newest metaPage
	found := false
	for _, offset := range offsets {
		m, ok, err := p.metaAt(offset)
		if err != nil {
			return err
		}
		if ok && m.tx >= newest.tx {
			newest, found = m, true
		}
	}
	p.size, p.root, p.end = newest.pageSize, newest.root, newest.end
	if !found {
		return p.damaged("both meta pages are corrupt, or it is not a bbolt file")
	}
	return nil
}

// element is a key in a page, with its value (leaf) or child page (branch).
type element struct {
	flags      uint32
	page       uint64
	key, value []byte
}

// walk is one pass through the pages of a file.
type walk struct {
	*pages
	seen map[uint64]bool
}

// each calls visit, in bucket and key order, for each record in the bucket named only, or in all
// buckets if only is empty. visit may retain key and value.
func (p *pages) each(only string, visit func(bucket string, key, value []byte) error) error {
	w := &walk{p, map[uint64]bool{}}
	return w.tree(p.root, ordered(p, func(e element) error {
		if e.flags != bucketValue || len(e.value) < 16 {
			return p.damaged("record %.40q is not a bucket", e.key)
		}
		if only != "" && string(e.key) != only {
			return nil
		}
		inside := ordered(p, func(r element) error {
			if r.flags != 0 {
				return p.damaged("bucket %.40q contains a nested bucket", e.key)
			}
			return visit(string(e.key), r.key, r.value)
		})
		// A bucket's value is a 16-byte header that starts with its root page. A small bucket has
		// no root: its only page follows inline.
		if root := binary.NativeEndian.Uint64(e.value); root != 0 {
			return w.tree(root, inside)
		}
		return w.elements(e.value[16:], inside)
	}))
}

// ordered wraps visit to reject keys that are not in ascending order.
func ordered(p *pages, visit func(element) error) func(element) error {
	var last []byte
	return func(e element) error {
		ascending := last == nil || bytes.Compare(last, e.key) < 0
		if !ascending || len(e.key) == 0 {
			return p.damaged("key %.40q is out of order", e.key)
		}
		last = e.key
		return visit(e)
	}
}

// tree calls visit for the elements of all leaves below a page.
func (w *walk) tree(id uint64, visit func(element) error) error {
	b, err := w.read(id)
	if err != nil {
		return err
	}
	return w.elements(b, visit)
}

// read returns a page with its overflow pages.
func (w *walk) read(id uint64) ([]byte, error) {
	head := make([]byte, pageHeader)
	if id < 2 || id >= w.end { // pages 0 and 1 are the meta pages
		return nil, w.damaged("it references page %d of %d", id, w.end)
	}
	if err := w.readAt(head, id); err != nil {
		return nil, err
	}

	more := uint64(binary.NativeEndian.Uint32(head[12:])) // overflow pages
	if binary.NativeEndian.Uint64(head) != id || more >= w.end-id {
		return nil, w.damaged("page %d has the wrong ID or is too long", id)
	}
	for i := id; i <= id+more; i++ {
		if w.seen[i] {
			return nil, w.damaged("page %d is used twice", i)
		}
		w.seen[i] = true
	}
	if more > 0 { // a corrupt length must not cause a huge allocation
		if err := w.readAt(head, id+more); err != nil {
			return nil, err
		}
	}
	b := make([]byte, int64(more+1)*w.size)
	return b, w.readAt(b, id)
}

func (w *walk) readAt(b []byte, id uint64) error {
	_, err := w.data.ReadAt(b, int64(id)*w.size)
	if errors.Is(err, io.EOF) {
		return w.damaged("it ends before page %d", id)
	}
	return err
}

// elements calls visit for the elements of a page, or of the pages below it.
func (w *walk) elements(b []byte, visit func(element) error) error {
	if len(b) < pageHeader {
		return w.damaged("a page is truncated")
	}
	kind := binary.NativeEndian.Uint16(b[8:])
	count := int(binary.NativeEndian.Uint16(b[10:]))
	inTree := kind == branchPage || kind == leafPage
	if !inTree || len(b) < pageHeader+count*elementBytes {
		return w.damaged("a page of kind %#x with %d elements", kind, count)
	}
	for i := range count {
		e, ok := elementAt(b[pageHeader+i*elementBytes:], kind)
		if !ok {
			return w.damaged("element %d extends past the end of its page", i)
		}
		var err error
		if kind == branchPage {
			err = w.tree(e.page, visit)
		} else {
			err = visit(e)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// elementAt returns the element at the start of b. Its key and value follow somewhere in b.
func elementAt(b []byte, kind uint16) (e element, ok bool) {
	u32 := func(at int) uint64 { return uint64(binary.NativeEndian.Uint32(b[at:])) }
	var start, keyLen, valueLen uint64
	if kind == branchPage {
		start, keyLen = u32(0), u32(4)
		e.page = binary.NativeEndian.Uint64(b[8:])
	} else {
		e.flags = uint32(u32(0))
		start, keyLen, valueLen = u32(4), u32(8), u32(12)
	}

	keyEnd := start + keyLen
	valueEnd := keyEnd + valueLen
	if valueEnd > uint64(len(b)) {
		return e, false
	}
	e.key = b[start:keyEnd:keyEnd]
	e.value = b[keyEnd:valueEnd:valueEnd]
	return e, true
}
