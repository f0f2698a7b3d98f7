package vfs

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"io/fs"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// A failed read does not say whether it will last. A sector may be worn, and then every retry fails
// too, and the data must be given up or nothing after it is ever read. But the error may also pass,
// or the whole volume may be away, and then giving up would lose data that is intact. This file is
// the one place that tells these apart (rule D8).

const (
	// checkEvery is the least time between two checks of a file that count.
	checkEvery = time.Second
	// lostAfter is how many checks in a row a page must fail, on a disk that works, to be lost.
	lostAfter = 20
	// checkLostEvery spares a disk on which each failed read takes seconds.
	checkLostEvery = 10 * time.Second

	// maxBadPages is the most that wear explains. With more, a part of the volume is probably away.
	maxBadPages = 256
	// maxBadFile is the largest file, in bytes, that wear can make unreadable from end to end.
	maxBadFile = 64 << 10
	// maxFolio is the most that Linux reads as one unit. A read through the page cache can fail
	// because of a bad sector anywhere in that unit.
	maxFolio = 2 << 20
)

// SectorWatch turns a read error that lasts into corruption, which the checksums of every format
// detect (rule D8).
//
// An I/O error ([IsIOError]) makes the pages of its call suspects, and [SectorWatch.Check] then
// reads them from the disk once a second. A page is lost once it has failed 20 checks in a row,
// each of them between two successful reads of another file from the same disk. Those reads bypass
// the page cache, so no page is ever lost on a system without a [DirectReader]. Nor is one lost
// while more than 1 MiB is unreadable, or if the error says that the disk cannot be reached.
//
// Until then, calls return their errors. A lost page reads as filler, which [HasFiller] recognizes.
// It stays as it is on the disk, and is no longer lost if it becomes readable again. Only a write
// to a part of it stores the filler, because the system would have to read the rest.
//
// A SectorWatch is safe for concurrent use. Set its fields before Wrap, and do not copy it.
type SectorWatch struct {
	// Now reads a monotonic clock, and Sleep waits. Both are required.
	Now   func() time.Duration
	Sleep func(time.Duration)
	// OnSuspect, if set, is called when Check has new work. It must not block.
	OnSuspect func()
	// OnLost, if set, is called once for each range of pages that is lost.
	OnLost func(LostRange)

	root    Dir  // not wrapped
	hasty   bool // see SkipUnreadable
	patient atomic.Int32

	watching atomic.Bool // files is not empty
	mu       sync.Mutex  // guards files, and the fields of its values that change
	files    map[ID]*suspect
}

// LostRange is a part of a file that cannot be read.
type LostRange struct {
	Path     string // relative to the watched directory
	From, To int64  // the bytes [From, To)
	Err      error
}

// suspect is a file in which a call has met an I/O error.
type suspect struct {
	path string
	id   ID

	from, to int64         // bytes that have not been searched for bad pages yet
	failures map[int64]int // for each bad page, the checks that it has failed in a row
	due      time.Duration // of the next check
	failing  bool          // the last check has failed too
	widened  bool          // a bad page has had the whole file searched
}

// SkipUnreadable returns a view of d in which a page is lost as soon as a second read of it fails.
// That may be a passing error, so it is only for tools that report what they find and change
// nothing. onLost is as in [SectorWatch]. Closing the view closes d.
func SkipUnreadable(d Dir, onLost func(LostRange)) Dir {
	w := &SectorWatch{OnLost: onLost, hasty: true, Now: func() time.Duration { return 0 }}
	return w.Wrap(d)
}

// Wrap returns a handle that puts root, and everything opened through it, under the watch. It keeps
// their optional interfaces. Closing it closes root. It must be called only once.
func (w *SectorWatch) Wrap(root Dir) Dir {
	w.root = root
	return w.wrapDir(root, "")
}

// Await makes a call that meets a bad page wait for the verdict, until stop is called. It is for
// work that nobody would retry, such as a recovery. An error that passes, and that of a disk that
// fails as a whole, is still returned. stop may be called more than once.
func (w *SectorWatch) Await() (stop func()) {
	w.patient.Add(1)
	return sync.OnceFunc(func() {
		if w.patient.Add(-1) == 0 && w.watching.Load() && w.OnSuspect != nil {
			w.OnSuspect()
		}
	})
}

// Failing returns the paths of the files that could not be read at their last check, in order. A
// file leaves the list when it can be read again, or is removed or renamed. Failing does not block.
func (w *SectorWatch) Failing() (paths []string) {
	for _, s := range w.suspects() {
		w.mu.Lock()
		if s.failing {
			paths = append(paths, s.path)
		}
		w.mu.Unlock()
	}
	return paths
}

// Check reads the suspects whose check is due. If any remain, it must be called again after wait.
// During an Await it does nothing, because the calls that wait make their own checks.
func (w *SectorWatch) Check() (wait time.Duration, again bool) {
	if w.patient.Load() > 0 {
		return 0, false
	}
	for _, s := range w.suspects() {
		w.check(s)
	}
	return checkEvery, w.watching.Load()
}

func (w *SectorWatch) suspects() []*suspect {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.SortedFunc(maps.Values(w.files), func(a, b *suspect) int {
		return cmp.Or(cmp.Compare(a.path, b.path), cmp.Compare(a.id.Inode, b.id.Inode))
	})
}

// failed notes that a call on the bytes [from, to) of f has returned err. It reports whether more
// pages have been lost since, in which case the call can succeed now.
func (w *SectorWatch) failed(f *sectorFile, from, to int64, err error) (retry bool) {
	if !IsIOError(err) {
		return false
	}
	before := len(w.lostPages(f.ID()))
	s := w.suspect(f, from-from%maxFolio, to+maxFolio-1-(to+maxFolio-1)%maxFolio)
	if w.hasty {
		w.checkFile(s, f.file)
	}
	for w.patient.Load() > 0 && w.check(s) {
		w.Sleep(checkEvery)
	}
	if w.OnSuspect != nil {
		w.OnSuspect()
	}
	return len(w.lostPages(f.ID())) > before
}

// suspect has the next check of f search the bytes [from, to).
func (w *SectorWatch) suspect(f *sectorFile, from, to int64) *suspect {
	id, now := f.ID(), w.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	s := w.files[id]
	if s == nil {
		s = &suspect{path: f.dir + f.name, id: id, due: now}
		if w.files == nil {
			w.files = map[ID]*suspect{}
		}
		w.files[id] = s
		w.watching.Store(true)
	}
	if s.from < s.to {
		from, to = min(from, s.from), max(to, s.to)
	}
	s.from, s.to = from, to
	s.due = min(s.due, now+checkEvery)
	return s
}

// check checks s if that is due. It reports whether further checks may lead to a verdict.
func (w *SectorWatch) check(s *suspect) (undecided bool) {
	now := w.Now()
	w.mu.Lock()
	watched, due := w.files[s.id] == s, now >= s.due
	if due {
		s.due = now + checkEvery
	}
	// A file that was found readable stays until its next check is due. Otherwise each retry of a
	// write that keeps failing would cause a check of its own.
	if due && s.from >= s.to && len(s.failures) == 0 {
		w.forgetLocked(s)
		watched = false
	}
	w.mu.Unlock()
	if !watched || !due {
		return watched
	}

	f, err := w.root.Open(s.path)
	if err == nil {
		defer f.Close()
	}
	switch {
	case errors.Is(err, fs.ErrNotExist) || (err == nil && f.ID() != s.id):
		w.mu.Lock()
		defer w.mu.Unlock()
		w.forgetLocked(s)
		return false
	case err != nil:
		w.startOver(s)
		return false
	}
	return w.checkFile(s, f)
}

// checkFile is one check of s, whose file is f.
func (w *SectorWatch) checkFile(s *suspect, f File) (undecided bool) {
	w.mu.Lock()
	from, to := s.from, s.to
	known := slices.Sorted(maps.Keys(s.failures))
	search := pageSearch{file: f, room: maxBadPages + len(known)}
	for _, other := range w.files { // order-free: a sum
		search.room -= len(other.failures)
	}
	w.mu.Unlock()

	// The disk must work both before and after the search, or an outage that begins or ends in
	// between would look like bad pages on a good disk.
	var witness File
	if !w.hasty {
		if witness = findWitness(w.root, s.id); witness != nil {
			defer witness.Close()
		}
	}
	search.unlimited = w.hasty
	err := search.run(from, to, known)
	diskWorks := w.hasty || (witness != nil && readsData(witness))
	if err != nil || (len(search.bad) > 0 && !diskWorks) {
		w.startOver(s)
		return false
	}

	lost, undecided := w.count(s, from, to, search.bad)
	for len(lost) > 0 && w.OnLost != nil {
		n := 1
		for n < len(lost) && lost[n] == lost[n-1]+PageSize {
			n++
		}
		w.OnLost(LostRange{s.path, lost[0], min(lost[n-1]+PageSize, search.size), search.cause})
		lost = lost[n:]
	}
	return undecided
}

// count records a check that has searched the bytes [from, to) and the pages that were known to be
// bad, and has found these. It returns those that this check has made lost.
func (w *SectorWatch) count(s *suspect, from, to int64, bad []int64) (lost []int64, undecided bool) {
	now := w.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	failures := map[int64]int{}
	for _, page := range bad {
		n := min(s.failures[page]+1, lostAfter)
		if w.hasty {
			n = lostAfter
		}
		if n == lostAfter && s.failures[page] < n {
			lost = append(lost, page)
		}
		failures[page] = n
		undecided = undecided || n < lostAfter
	}
	s.failures, s.failing = failures, len(bad) > 0
	// Bad sectors come in groups, and a reader meets only the first. Each of the others would
	// otherwise hold it up for a verdict of its own.
	if undecided && !s.widened {
		s.from, s.to, s.widened = 0, math.MaxInt64, true
		return lost, undecided
	}
	if s.from != from || s.to != to {
		return lost, undecided // a call has failed elsewhere meanwhile
	}
	s.from, s.to = 0, 0
	if len(bad) > 0 && !undecided {
		s.due = now + checkLostEvery
	}
	return lost, undecided
}

// startOver records a check that says nothing about single pages, because more has failed.
func (w *SectorWatch) startOver(s *suspect) {
	w.mu.Lock()
	defer w.mu.Unlock()
	s.failing = true
	for page, n := range s.failures { // order-free: each page by itself
		if n < lostAfter {
			s.failures[page] = 0
		}
	}
}

func (w *SectorWatch) forgetLocked(s *suspect) {
	if w.files[s.id] == s {
		delete(w.files, s.id)
	}
	w.watching.Store(len(w.files) > 0)
}

// rewritten forgets the pages of a file that overlap the bytes [from, to).
func (w *SectorWatch) rewritten(f File, from, to int64) {
	if !w.watching.Load() || from >= to {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if s := w.files[f.ID()]; s != nil {
		maps.DeleteFunc(s.failures, func(page int64, _ int) bool {
			return page >= pageOf(from) && page < to
		})
	}
}

// lostPages returns the positions of a file's lost pages, in order.
func (w *SectorWatch) lostPages(id ID) (pages []int64) {
	if !w.watching.Load() {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if s := w.files[id]; s != nil {
		pages = slices.Sorted(maps.Keys(s.failures))
		pages = slices.DeleteFunc(pages, func(page int64) bool { return s.failures[page] < lostAfter })
	}
	return pages
}

// pageSearch finds the pages of a file that cannot be read.
type pageSearch struct {
	file      File
	room      int // how many bad pages wear can explain
	unlimited bool

	size  int64
	buf   []byte
	bad   []int64 // in order
	cause error   // of the last bad page
}

var errNotWear = errors.New("too much is unreadable")

// run searches the bytes [from, to), and the known pages.
func (s *pageSearch) run(from, to int64, known []int64) (err error) {
	if s.size, err = s.file.Size(); err != nil {
		return err
	}
	const step = 32 * PageSize
	s.buf = make([]byte, min(step, s.size))
	for at := from; at < min(to, s.size) && err == nil; at += step {
		err = s.bisect(at, min(at+step, to))
	}
	for _, page := range known {
		if err == nil && (page < from || page >= to) {
			err = s.bisect(page, page+PageSize)
		}
	}
	slices.Sort(s.bad)
	if !s.unlimited && s.size > maxBadFile && int64(len(s.bad))*PageSize >= s.size {
		return errNotWear
	}
	return err
}

// bisect searches the pages in [from, to).
func (s *pageSearch) bisect(from, to int64) error {
	to = min(to, s.size)
	if from >= to {
		return nil
	}
	_, err := readUncached(s.file, s.buf[:to-from], from)
	switch {
	case err == nil || err == io.EOF:
		return nil
	case !mayBeBadSector(err):
		return err
	case to-from > PageSize:
		middle := from + max(pageOf((to-from)/2), PageSize)
		if err := s.bisect(from, middle); err != nil {
			return err
		}
		return s.bisect(middle, to)
	case len(s.bad) >= s.room && !s.unlimited:
		return errNotWear
	}
	s.bad, s.cause = append(s.bad, from), err
	return nil
}

// findWitness opens a file below root that shows that the disk of the file id works, or returns
// nil.
func findWitness(root Dir, id ID) File {
	// Some file systems keep a small file in its inode, which is cached even for a direct read. So
	// small files are asked only if there are no others.
	for _, minSize := range []int64{PageSize, 1} {
		s := witnessSearch{of: id, minSize: minSize}
		if f := s.in(root); f != nil || s.failures > 0 {
			return f
		}
	}
	return nil
}

// maxWitnesses is how many files may fail before the disk counts as failing. One is not enough,
// because it may have a bad sector of its own.
const maxWitnesses = 4

type witnessSearch struct {
	of       ID
	minSize  int64
	failures int
}

func (s *witnessSearch) in(dir Dir) (witness File) {
	entries, _ := dir.List() // a directory that cannot be read has no witness
	for _, e := range entries {
		switch {
		case witness != nil || s.failures >= maxWitnesses:
			return witness
		case e.Dir:
			if sub, err := dir.OpenDir(e.Name); err == nil {
				witness = s.in(sub)
				sub.Close()
			}
		case e.Size >= s.minSize && e.ID != s.of && e.ID.Device == s.of.Device:
			witness = s.ask(dir, e.Name)
		}
	}
	return witness
}

func (s *witnessSearch) ask(dir Dir, name string) File {
	f, err := dir.Open(name)
	if err != nil {
		return nil
	}
	hasData, err := readFirstPage(f)
	if hasData {
		return f
	}
	if err != nil {
		s.failures++
	}
	f.Close()
	return nil
}

func readsData(f File) bool {
	hasData, _ := readFirstPage(f)
	return hasData
}

// readFirstPage reports whether the disk returns data for the start of f. Zeros prove nothing,
// because a hole is read without the disk.
func readFirstPage(f File) (hasData bool, err error) {
	// ext4 and btrfs serve a direct read from the page cache if they cannot do otherwise, as for
	// encrypted, journaled or compressed data. A cached page would vouch for a disk that is away.
	DropCache(f)
	b := make([]byte, PageSize)
	n, err := ReadDirect(f, b, 0)
	if err != nil && err != io.EOF {
		return false, err
	}
	return len(bytes.TrimLeft(b[:n], "\x00")) > 0, nil
}
