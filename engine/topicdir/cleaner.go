package topicdir

import (
	"errors"
	"io/fs"
	"slices"
	"sync"
	"time"

	"narad/engine/event"
	"narad/env"
	"narad/env/vfs"
)

// Retry is the delay before the cleaner retries a failed job.
const Retry = time.Second

// ErrClosed reports work that was skipped because the engine is shutting down.
var ErrClosed = errors.New("the engine is closed")

// cleaner is the background task that removes directories, one at a time. It sets no timer while
// idle. Work left at shutdown is rediscovered at the next startup.
type cleaner struct {
	loop    *env.Loop
	retryAt env.Instant // no job runs before then; used only by the loop

	mu   sync.Mutex // guards jobs
	jobs []job
}

// job is work on one directory in topics/. It is retried until it succeeds.
type job struct {
	name       string
	do         func(name string) error
	sawNewFile bool // a new file appeared during an earlier attempt
}

// Start starts the cleaner.
func (t *Tree) Start() { t.cleaner.loop.Start("cleaner", t.clean) }

// Stop stops the cleaner. The caller must not hold Options.Changing.
func (t *Tree) Stop() { t.cleaner.loop.Stop() }

func (t *Tree) stopped() bool { return t.cleaner.loop.Stopped() }

// RemoveLater schedules the removal of a stale directory.
func (t *Tree) RemoveLater(name string) { t.cleaner.add(job{name: name, do: t.tryRemove}) }

// TidyLater schedules a [Tree.Tidy] of an orphaned directory.
func (t *Tree) TidyLater(name string) { t.cleaner.add(job{name: name, do: t.tryTidy}) }

func (c *cleaner) add(j job) {
	c.mu.Lock()
	c.jobs = append(c.jobs, j)
	c.mu.Unlock()
	c.loop.Wake()
}

func (c *cleaner) next() (j job, found bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.jobs) == 0 {
		return job{}, false
	}
	j, c.jobs = c.jobs[0], c.jobs[1:]
	return j, true
}

// clean runs one job and returns when the loop should call it again.
func (t *Tree) clean() env.Instant {
	c := &t.cleaner
	if t.opts.Env.Now() < c.retryAt {
		return c.retryAt
	}
	j, found := c.next()
	if !found {
		return env.Forever
	}

	err := j.do(j.name)
	switch {
	case t.stopped():
		// The job may be incomplete. The next startup finds it again.
	case err == nil:
		t.opts.Emit(event.Tidied{Name: j.name})
	case vfs.IsFixed(err): // a partition is a mount point, which the engine cannot remove
		t.opts.Emit(event.TidyFailed{Name: j.name, Err: err})
	case errors.Is(err, fs.ErrExist) && !j.sawNewFile:
		// A move of the deleted topic is still running. Retry once without reporting a failure.
		j.sawNewFile = true
		c.retryAt = t.opts.Env.Now().Add(Retry)
		c.add(j)
	default:
		t.opts.Emit(event.TidyFailed{Name: j.name, Err: err})
		c.retryAt = t.opts.Env.Now().Add(Retry)
		c.add(j)
	}
	return env.Again
}

// mayBeTaken reports whether a topic has the name or might have it. The cleaner leaves such a
// directory, which is examined once the outcome of the change is known, or at the next startup.
func (t *Tree) mayBeTaken(name string) bool { return t.opts.Taken(name) || t.opts.Undecided(name) }

// tryTidy tidies an orphan, unless a topic may have the name.
func (t *Tree) tryTidy(name string) error {
	t.opts.Changing.Lock()
	defer t.opts.Changing.Unlock()
	if t.mayBeTaken(name) {
		return nil
	}
	return t.Tidy(name, NoneAddressed)
}

// tryRemove removes a stale directory. If a topic of that name has been created since, the
// directory was renamed out of its way and has a separate job under its new name.
func (t *Tree) tryRemove(name string) error {
	dir, err := t.openStale(name)
	if dir == nil || err != nil {
		return err
	}
	err = t.empty(dir)
	id := dir.ID()
	dir.Close()
	if err != nil || t.stopped() {
		return err
	}
	if err := t.removeEmpty(name, id); err != nil {
		return err
	}
	t.opts.Emit(event.StaleRemoved{Stale: name})
	return nil
}

// openStale opens the directory, so that later renames do not affect the removal. It returns nil if
// the directory is gone or a topic may have the name.
func (t *Tree) openStale(name string) (vfs.Dir, error) {
	t.opts.Changing.Lock()
	defer t.opts.Changing.Unlock()
	if t.mayBeTaken(name) {
		return nil, nil
	}
	dir, err := t.root.OpenDir(Path(name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return dir, err
}

// empty removes everything below dir one file at a time, so that shutdown can interrupt it. The
// files that identify the owner go last, once the rest is durably gone, so that a crash cannot
// leave messages with an unknown owner.
func (t *Tree) empty(dir vfs.Dir) error {
	entries, err := dir.List()
	if err != nil {
		return err
	}
	if err := t.emptyDirs(dir, entries); err != nil || t.stopped() {
		return err
	}
	// An earlier attempt may have removed the last directory and failed before the sync (vfs D6).
	hasOwner := slices.ContainsFunc(entries, func(e vfs.Info) bool { return e.Name == IncarnationFile })
	if hasOwner || slices.ContainsFunc(entries, isRemovableDir) {
		if err := dir.Sync(); err != nil {
			return err
		}
	}
	return t.emptyFiles(dir, entries)
}

func isRemovableDir(entry vfs.Info) bool { return entry.Dir && entry.Name != vfs.LostFound }

// emptyDirs removes the entries of dir that are directories.
func (t *Tree) emptyDirs(dir vfs.Dir, entries []vfs.Info) error {
	for _, entry := range entries {
		if !isRemovableDir(entry) || t.stopped() {
			continue
		}
		if err := t.emptySub(dir, entry.Name); err != nil || t.stopped() {
			return err
		}
		if err := ignoreMissing(removeDir(dir, entry.Name)); err != nil {
			return err
		}
	}
	return nil
}

// emptyFiles removes the entries of dir that are not directories.
func (t *Tree) emptyFiles(dir vfs.Dir, entries []vfs.Info) error {
	for _, entry := range entries {
		if entry.Dir || t.stopped() {
			continue
		}
		if err := ignoreMissing(dir.Remove(entry.Name)); err != nil {
			return err
		}
	}
	return nil
}

func (t *Tree) emptySub(dir vfs.Dir, name string) error {
	sub, err := dir.OpenDir(name)
	if err != nil {
		return err
	}
	defer sub.Close()
	return t.empty(sub)
}

// removeDir removes a directory that has been emptied. A mount point keeps its lost+found, but a
// copy of one may have it too, and loses it unless something is in it.
func removeDir(parent vfs.Dir, name string) error {
	err := parent.Remove(name)
	if errors.Is(err, fs.ErrExist) && parent.Remove(name+"/"+vfs.LostFound) == nil {
		return parent.Remove(name)
	}
	return err
}

// removeEmpty removes the directory itself if it still has its name.
func (t *Tree) removeEmpty(name string, id vfs.ID) error {
	t.opts.Changing.Lock()
	defer t.opts.Changing.Unlock()
	info, err := t.root.Stat(Path(name))
	replaced := err == nil && info.ID != id
	if replaced || errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil {
		err = removeDir(t.root, Path(name))
	}
	if err != nil {
		return err
	}
	// If a sync in empty failed, messages could otherwise reappear without their owner.
	return t.Sync()
}
