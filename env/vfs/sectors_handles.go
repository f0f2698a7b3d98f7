package vfs

import (
	"io"
	"math"
	"slices"
)

// This file has the handles of a [SectorWatch].

// sectorDir does not embed a Dir, so that each new method of Dir needs a decision here.
type sectorDir struct {
	dir   Dir
	path  string // from the root, with a final slash; empty for the root
	watch *SectorWatch
}

// No system has both optional interfaces of a directory, or both of these for a file.
type (
	sectorWalker struct {
		*sectorDir
		walker Walker
	}
	sectorDeviceDir struct {
		*sectorDir
		DeviceSyncer
	}
	sectorSyncWriter struct {
		*sectorFile
		writer SyncWriter
	}
	sectorDeviceFile struct {
		*sectorFile
		DeviceSyncer
	}
)

func (w *SectorWatch) wrapDir(d Dir, path string) Dir {
	watched := &sectorDir{dir: d, path: path, watch: w}
	switch d := d.(type) {
	case Walker:
		return sectorWalker{watched, d}
	case DeviceSyncer:
		return sectorDeviceDir{watched, d}
	}
	return watched
}

// wrapFile wraps the file at name, unless opening it has failed with err.
func (d *sectorDir) wrapFile(name string, f File, err error) (File, error) {
	if err != nil {
		return nil, err
	}
	watched := &sectorFile{file: f, dir: d.path, name: name, watch: d.watch}
	switch f := f.(type) {
	case SyncWriter:
		return sectorSyncWriter{watched, f}, nil
	case DeviceSyncer:
		return sectorDeviceFile{watched, f}, nil
	}
	return watched, nil
}

func (d *sectorDir) wrapped() Dir { return d.dir }

func (d *sectorDir) OpenDir(name string) (Dir, error) {
	sub, err := d.dir.OpenDir(name)
	if err != nil {
		return nil, err
	}
	return d.watch.wrapDir(sub, d.path+name+"/"), nil
}

func (d *sectorDir) Create(name string) (File, error) {
	f, err := d.dir.Create(name)
	return d.wrapFile(name, f, err)
}

func (d *sectorDir) Open(name string) (File, error) {
	f, err := d.dir.Open(name)
	return d.wrapFile(name, f, err)
}

func (d *sectorDir) Mkdir(name string) error             { return d.dir.Mkdir(name) }
func (d *sectorDir) Rename(source, target string) error  { return d.dir.Rename(source, target) }
func (d *sectorDir) Remove(name string) error            { return d.dir.Remove(name) }
func (d *sectorDir) Sync() error                         { return d.dir.Sync() }
func (d *sectorDir) Stat(name string) (Info, error)      { return d.dir.Stat(name) }
func (d *sectorDir) List() ([]Info, error)               { return d.dir.List() }
func (d *sectorDir) Lock(name string) (io.Closer, error) { return d.dir.Lock(name) }
func (d *sectorDir) Space() (Space, error)               { return SpaceOf(d.dir) }
func (d *sectorDir) ID() ID                              { return d.dir.ID() }
func (d *sectorDir) Close() error                        { return d.dir.Close() }

func (d sectorWalker) StatWithin(dir, base string) (ID, ID, error) {
	return d.walker.StatWithin(dir, base)
}

func (d sectorWalker) OpenWithin(dir, base string) (File, ID, error) {
	f, inDir, err := d.walker.OpenWithin(dir, base)
	f, err = d.wrapFile(dir+"/"+base, f, err)
	return f, inDir, err
}

type sectorFile struct {
	file      File
	dir, name string // together, the path from the root
	watch     *SectorWatch
}

// ReadAt tries even a lost page first, because it may be in the page cache, or have recovered.
func (f *sectorFile) ReadAt(p []byte, off int64) (int, error) {
	for {
		n, err := f.file.ReadAt(p, off)
		if !IsIOError(err) {
			return n, err
		}
		if lost := f.watch.lostPages(f.ID()); len(lost) > 0 {
			n, err = f.readAround(lost, p, off)
		}
		if !f.watch.failed(f, off, off+int64(len(p)), err) {
			return n, err
		}
	}
}

// ReadDirect returns the disk's own answer, even for a lost page.
func (f *sectorFile) ReadDirect(p []byte, off int64) (int, error) {
	n, err := ReadDirect(f.file, p, off)
	f.watch.failed(f, off, off+int64(len(p)), err)
	return n, err
}

// readAround reads a file that has lost pages. It bypasses the page cache, through which their
// neighbours might fail with them (see maxFolio).
func (f *sectorFile) readAround(lost []int64, p []byte, off int64) (n int, err error) {
	size, err := f.file.Size()
	if err != nil {
		return 0, err
	}
	end := min(off+int64(len(p)), size)
	for at := off; at < end; at = off + int64(n) {
		i, isLost := slices.BinarySearch(lost, pageOf(at))
		if isLost {
			part := p[n : min(lost[i]+PageSize, end)-off]
			putFiller(part, at)
			n += len(part)
			continue
		}
		to := end
		if i < len(lost) {
			to = min(to, lost[i])
		}
		read, err := readUncached(f.file, p[n:to-off], at)
		n += read
		if err != nil {
			return n, err
		}
	}
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}

func (f *sectorFile) WriteAt(p []byte, off int64) (n int, err error) {
	end := off + int64(len(p))
	for {
		if err := f.replaceLost(off, end); err != nil {
			return 0, err
		}
		if n, err = f.file.WriteAt(p, off); err == nil {
			f.watch.rewritten(f, off, end)
			return n, nil
		}
		if !f.watch.failed(f, off, end, err) {
			return n, err
		}
	}
}

// WriteAtSync is never repeated, because the error may be that of the sync (rule D4).
func (f sectorSyncWriter) WriteAtSync(p []byte, off int64) error {
	end := off + int64(len(p))
	if len(f.watch.lostPages(f.ID())) > 0 { // the filler needs the sync too
		if _, err := f.WriteAt(p, off); err != nil {
			return err
		}
		return f.Sync()
	}
	err := f.writer.WriteAtSync(p, off)
	if err != nil {
		f.watch.failed(f.sectorFile, off, end, err)
	}
	return err
}

func (f *sectorFile) Truncate(size int64) error {
	for {
		if err := f.replaceLost(size, size); err != nil {
			return err
		}
		err := f.file.Truncate(size)
		if err == nil {
			f.watch.rewritten(f, size, math.MaxInt64)
			return nil
		}
		if !f.watch.failed(f, size, size, err) {
			return err
		}
	}
}

// replaceLost prepares a change to the bytes [from, to). To change a part of a page, the system has
// to read the rest. So a lost page at either end is first overwritten as a whole, with the filler
// that its readers already see.
func (f *sectorFile) replaceLost(from, to int64) error {
	for _, page := range f.watch.lostPages(f.ID()) {
		splits := func(at int64) bool { return page < at && at < page+PageSize }
		if !splits(from) && !splits(to) {
			continue
		}
		b := make([]byte, PageSize)
		if _, err := f.file.ReadAt(b, page); err == nil || err == io.EOF {
			continue // it is in the page cache, so the change will save it
		} else if !IsIOError(err) {
			return err
		}
		size, err := f.file.Size()
		if err != nil {
			return err
		}
		putFiller(b, page)
		if _, err := f.file.WriteAt(b, page); err != nil {
			return err
		}
		if size < page+PageSize {
			if err := f.file.Truncate(size); err != nil {
				return err
			}
		}
	}
	return nil
}

func (f *sectorFile) StartWriteback() {
	if s, ok := f.file.(WritebackStarter); ok {
		s.StartWriteback()
	}
}

func (f *sectorFile) Sync() error                  { return f.file.Sync() }
func (f *sectorFile) Preallocate(size int64) error { return f.file.Preallocate(size) }
func (f *sectorFile) Size() (int64, error)         { return f.file.Size() }
func (f *sectorFile) ID() ID                       { return f.file.ID() }
func (f *sectorFile) Close() error                 { return f.file.Close() }
