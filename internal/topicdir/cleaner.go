package topicdir

import (
	"errors"
	"io/fs"
	"sync"
	"time"

	"narad/engine/event"
	"narad/env"
	"narad/env/vfs"
)

// Retry is the pause after a job of the cleaner has failed.
const Retry = time.Second

// ErrClosed reports work that was not done because the engine stops.
var ErrClosed = errors.New("the engine is closed")

// cleaner is the task that removes directories in the background, one after the other. Without work
// it sets no timer. The next start finds the work that a stop has left.
type cleaner struct {
	loop  *env.Loop
	pause env.Instant // the earliest time of the next attempt

	mu   sync.Mutex // guards jobs
	jobs []job
}

// job is work on one directory in topics/. It is repeated until it succeeds.
type job struct {
	name string
	do   func(name string) error
	met  bool // a new file has appeared during an attempt
}

// Start starts the cleaner.
func (t *Tree) Start() { t.cleaner.loop.Start("cleaner", t.clean) }

// Stop stops the cleaner. The caller must not hold Options.Changing.
func (t *Tree) Stop() { t.cleaner.loop.Stop() }

func (t *Tree) stopped() bool { return t.cleaner.loop.Stopped() }

// RemoveLater asks for the removal of a directory that was set aside.
func (t *Tree) RemoveLater(name string) { t.cleaner.add(job{name: name, do: t.tryRemove}) }

// TidyLater asks for [Tree.Tidy] of a directory that no topic has.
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

func (t *Tree) clean() env.Instant {
	c := &t.cleaner
	if t.opts.Env.Now() < c.pause {
		return c.pause
	}
	j, found := c.next()
	if !found {
		return env.Forever
	}
	switch err := j.do(j.name); {
	case t.stopped():
	case err == nil:
		t.opts.Emit(event.Tidied{Name: j.name})
	case vfs.IsFixed(err): // a partition is a mount point, which the engine cannot remove
		t.opts.Emit(event.TidyFailed{Name: j.name, Err: err})
	case errors.Is(err, fs.ErrExist) && !j.met: // a move of the deleted topic has not ended yet
		j.met, c.pause = true, t.opts.Env.Now().Add(Retry)
		c.add(j)
	default:
		t.opts.Emit(event.TidyFailed{Name: j.name, Err: err})
		c.pause = t.opts.Env.Now().Add(Retry)
		c.add(j)
	}
	return env.Again
}

// tryTidy does nothing if a topic has the name, or may have it. The directory is then examined when
// the outcome of the change is known, or by the next start.
func (t *Tree) tryTidy(name string) error {
	t.opts.Changing.Lock()
	defer t.opts.Changing.Unlock()
	if t.opts.Taken(name) || t.opts.Undecided(name) {
		return nil
	}
	return t.Tidy(name, Nobody)
}

// tryRemove removes a directory that was set aside. If a topic of that name was created since, the
// directory was moved out of its way, and its new name is a job of its own.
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

// openStale opens the directory, so that it stays the same one whatever its name becomes. It
// returns nil if the directory is gone or a topic has the name.
func (t *Tree) openStale(name string) (vfs.Dir, error) {
	t.opts.Changing.Lock()
	defer t.opts.Changing.Unlock()
	if t.opts.Taken(name) {
		return nil, nil
	}
	dir, err := t.root.OpenDir(Path(name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return dir, err
}

// empty removes everything below an open directory, file by file, so that a stop does not have to
// wait for all of it. The files that name the owner go last, after the rest is durably gone: a
// crash in between must not leave messages whose owner is unknown.
func (t *Tree) empty(dir vfs.Dir) error {
	entries, err := dir.List()
	if err != nil {
		return err
	}
	inner := 0
	for _, entry := range entries {
		if t.stopped() {
			return nil
		}
		if !entry.Dir || entry.Name == vfs.LostFound {
			continue
		}
		if err := t.emptySub(dir, entry.Name); err != nil || t.stopped() {
			return err
		}
		if err := dir.Remove(entry.Name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		inner++
	}
	if inner > 0 {
		if err := dir.Sync(); err != nil {
			return err
		}
	}
	return t.emptyFiles(dir, entries)
}

func (t *Tree) emptyFiles(dir vfs.Dir, entries []vfs.Info) error {
	for _, entry := range entries {
		if entry.Dir || t.stopped() {
			continue
		}
		if err := dir.Remove(entry.Name); err != nil && !errors.Is(err, fs.ErrNotExist) {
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

// removeEmpty removes the directory itself if it still has its name.
func (t *Tree) removeEmpty(name string, id vfs.ID) error {
	t.opts.Changing.Lock()
	defer t.opts.Changing.Unlock()
	info, err := t.root.Stat(Path(name))
	if errors.Is(err, fs.ErrNotExist) || err == nil && info.ID != id {
		return nil
	}
	if err == nil {
		err = t.root.Remove(Path(name))
	}
	if err != nil {
		return err
	}
	return t.Sync() // after a failed sync in empty, messages could return without their owner
}
