package segment

import (
	"errors"
	"io/fs"
	"slices"
	"sync"

	"narad/env/vfs"
)

// Loss is a range of offsets that a log has had, and that cannot be read.
type Loss struct {
	File     string
	From, To int64 // offsets [From, To)
	Cause    error
}

// Verification configures [Verify].
type Verification struct {
	// Identity is the log's [Options.Identity].
	Identity uint64
	// RequireBounds is as in [Options].
	RequireBounds bool
	// From leaves out the files that have only earlier offsets.
	From int64
	// Segment is called after each file with the offset that follows it, and with what it has
	// lost. It must be set.
	Segment func(next int64, lost []Loss)
}

// Verify checks the checksum of every frame of the log in dir, up to the end that its bounds
// record. It modifies nothing, takes no lock and needs a constant amount of memory for each file.
//
// The log may be closed, or open and in use. Commits, retention and compaction never make it report
// a loss. The caller must ignore what it reports if the directory was being removed meanwhile.
//
// It returns a [*DamageError] if required bounds are missing, or the first I/O error.
func Verify(dir vfs.Dir, v Verification) error {
	files, err := v.durableFiles(dir)
	if errors.Is(err, ErrBoundsMissing) { // the read may have overlapped a write
		files, err = v.durableFiles(dir)
	}
	if err != nil {
		return err
	}
	for _, s := range files {
		if s.end <= v.From {
			continue
		}
		lost, err := verifyFile(dir, s)
		if len(lost) > 0 {
			lost, err = v.confirm(dir, s.base)
		}
		if err != nil {
			return err
		}
		v.Segment(s.end, lost)
	}
	return nil
}

// confirm reads a file again that seems to have lost offsets. Since it was listed, it may have been
// removed, or sealed and then compacted into other frames. The fault may also have been in the read
// (G7). A file that retention removes during this second read is not reported either.
func (v Verification) confirm(dir vfs.Dir, base int64) ([]Loss, error) {
	startsAtBase := func(s *segment) bool { return s.base == base }
	before, err := v.durableFiles(dir)
	i := slices.IndexFunc(before, startsAtBase)
	if err != nil || i < 0 {
		return nil, err
	}
	lost, err := verifyFile(dir, before[i])
	if err != nil || len(lost) == 0 {
		return nil, err
	}
	after, err := v.durableFiles(dir)
	if err != nil || !slices.ContainsFunc(after, startsAtBase) {
		return nil, err
	}
	if isNewest := i == len(before)-1; isNewest && after[len(after)-1].base != base {
		return v.confirm(dir, base) // it has been sealed, which happens only once
	}
	return lost, nil
}

// durableFiles returns the files that the log must have, each with the offsets that it must hold.
//
// A commit records its end after it has written its file, and retention records the oldest offset
// before it removes any. So the end is read before the listing, and the oldest offset after it.
func (v Verification) durableFiles(dir vfs.Dir) ([]*segment, error) {
	before, err := v.readBounds(dir)
	if err != nil {
		return nil, err
	}
	l := &Log{dir: dir}
	if _, err := l.list(); err != nil {
		return nil, err
	}
	after, err := v.readBounds(dir)
	if err != nil {
		return nil, err
	}

	files := slices.DeleteFunc(l.segs, func(s *segment) bool { return s.base < after.Oldest })
	if after.Found && (len(files) == 0 || files[0].base > after.Oldest) {
		missing := &segment{base: after.Oldest, end: after.Oldest}
		if len(files) > 0 {
			missing.end = files[0].base
		}
		files = slices.Insert(files, 0, missing)
	}
	if len(files) > 0 {
		newest := files[len(files)-1]
		newest.end = max(newest.base, before.End)
	}
	return files, nil
}

func (v Verification) readBounds(dir vfs.Dir) (StoredBounds, error) {
	file, err := vfs.ReadFile(dir, BoundsFile, 2*BoundsCellAt)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return StoredBounds{}, err
	}
	bounds := CombineBounds(file, v.Identity)
	if v.RequireBounds && !bounds.Found {
		return bounds, &DamageError{File: BoundsFile, Cause: ErrBoundsMissing}
	}
	return bounds, nil
}

// verifyWindows keeps a scrub of many small files from growing the heap with garbage.
var verifyWindows = sync.Pool{New: func() any { return new([windowBytes]byte) }}

// verifyFile returns the offsets of s that its file lacks. It treats the newest file like a sealed
// one that ends at s.end, because whatever follows may be a write in progress.
func verifyFile(dir vfs.Dir, s *segment) (lost []Loss, _ error) {
	if s.end == s.base {
		return nil, nil
	}
	file, err := dir.Open(s.name())
	if errors.Is(err, fs.ErrNotExist) {
		return []Loss{{File: s.name(), From: s.base, To: s.end, Cause: fs.ErrNotExist}}, nil
	}
	if err != nil {
		return nil, err
	}
	defer file.Close()
	size, err := file.Size() // compaction may have replaced the file that was listed
	if err != nil {
		return nil, err
	}
	window := verifyWindows.Get().(*[windowBytes]byte)
	defer verifyWindows.Put(window)
	scan := scanner{file: file, name: s.name(), size: size, limit: s.end, sums: true, window: window[:0]}
	plan, err := scan.scan(s.base, func(scanned) {})
	if err != nil {
		return nil, err
	}
	for _, d := range plan.lost() {
		lost = append(lost, Loss{File: s.name(), From: d.From, To: d.To, Cause: d.Cause})
	}
	return lost, nil
}
