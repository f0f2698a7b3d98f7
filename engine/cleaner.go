package engine

import (
	"errors"
	"io/fs"
	"sync"
	"time"

	"narad/env"
	"narad/vfs"
)

// cleanerRetry is the pause after a job has failed.
const cleanerRetry = time.Second

// cleaner is the task that cleans up in the background. It removes directories that were set aside,
// moves a purged topic's directory to its place if that failed at first, and closes partitions that
// have been idle for a while. Without work it only sleeps: it sets no timer and does not poll.
type cleaner struct {
	engine *Engine
	wake   *env.Waiter
	task   *env.Group

	mu       sync.Mutex // guards the fields below
	stopping bool
	stale    []string // directories in topics/ to remove
	untidy   []string // directories in topics/ that no topic has, to be examined
	unplaced []*topic
	idle     []*partition // to close
	pending  bool         // there are changes whose outcome is unknown
	pause    env.Instant  // the earliest time of the next attempt
	look     env.Instant  // when it looks at the refused topics again
}

func newCleaner(e *Engine) *cleaner {
	return &cleaner{engine: e, wake: e.env.NewWaiter(), task: e.env.NewGroup(), look: env.Forever}
}

func (j *cleaner) start() { j.task.Go("cleaner", j.run) }

func (j *cleaner) stop() {
	j.mu.Lock()
	j.stopping = true
	j.mu.Unlock()
	j.wake.Unpark()
	j.task.Wait()
}

func (j *cleaner) stopped() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.stopping
}

// remove asks for the removal of a directory that was set aside.
func (j *cleaner) remove(stale string) {
	j.mu.Lock()
	j.stale = append(j.stale, stale)
	j.mu.Unlock()
	j.wake.Unpark()
}

// tidyLater asks for the examination of a directory that no topic has.
func (j *cleaner) tidyLater(name string) {
	j.mu.Lock()
	j.untidy = append(j.untidy, name)
	j.mu.Unlock()
	j.wake.Unpark()
}

// placeLater asks for the directory of a purged topic to be moved to its place.
func (j *cleaner) placeLater(t *topic) {
	j.mu.Lock()
	j.unplaced = append(j.unplaced, t)
	j.mu.Unlock()
	j.wake.Unpark()
}

// closeLater asks for partitions to be closed if they are still idle.
func (j *cleaner) closeLater(parts []*partition) {
	j.mu.Lock()
	j.idle = parts
	j.mu.Unlock()
	j.wake.Unpark()
}

// resolveLater asks for the outcome of changes whose outcome is unknown.
func (j *cleaner) resolveLater() {
	j.mu.Lock()
	j.pending = true
	j.mu.Unlock()
	j.wake.Unpark()
}

func (j *cleaner) run() {
	for {
		work, until := j.next()
		switch {
		case j.stopped():
			return
		case work == nil:
			j.wake.ParkUntil(until)
		default:
			work()
		}
	}
}

// next takes a job, or returns nil and the time until which to wait.
func (j *cleaner) next() (work func(), until env.Instant) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if len(j.idle) > 0 {
		p := j.idle[0]
		j.idle = j.idle[1:]
		return func() { p.closeIdle() }, 0
	}
	now := j.engine.env.Now()
	if now >= j.look {
		j.look = env.Forever
		return j.tryReadmit, 0
	}
	if len(j.unplaced)+len(j.untidy)+len(j.stale) == 0 && !j.pending {
		return nil, j.look
	}
	if now < j.pause {
		return nil, min(j.pause, j.look)
	}
	if j.pending {
		j.pending = false
		return j.tryResolve, 0
	}
	if len(j.unplaced) > 0 {
		t := j.unplaced[0]
		j.unplaced = j.unplaced[1:]
		return func() { j.tryPlace(t) }, 0
	}
	if len(j.untidy) > 0 {
		name := j.untidy[0]
		j.untidy = j.untidy[1:]
		return func() { j.tryTidy(name) }, 0
	}
	name := j.stale[0]
	j.stale = j.stale[1:]
	return func() { j.tryRemove(name) }, 0
}

// failed emits the event of a failed job, sets the pause, and queues the job again.
func (j *cleaner) failed(v Event, again func()) {
	j.engine.emit(v)
	j.mu.Lock()
	j.pause = j.engine.env.Now().Add(cleanerRetry)
	j.mu.Unlock()
	again()
}

func (j *cleaner) tryResolve() {
	e := j.engine
	e.changing.Lock()
	defer e.changing.Unlock()
	if err := e.resolve(); err != nil {
		j.failed(ChangePending{err}, j.resolveLater)
	}
}

func (j *cleaner) tryPlace(t *topic) {
	e := j.engine
	e.changing.Lock()
	defer e.changing.Unlock()
	if now, err := e.topic(t.info.Name); err != nil || now != t {
		return // deleted meanwhile
	}
	if err := e.place(*t.settings.Load(), nextName(t.info)); err != nil {
		j.failed(TidyFailed{t.info.Name, err}, func() { j.placeLater(t) })
		return
	}
	t.placed.Store(true)
}

// tryTidy examines a directory. It does nothing if a topic has the name, or may have it.
func (j *cleaner) tryTidy(name string) {
	e := j.engine
	e.changing.Lock()
	defer e.changing.Unlock()
	if _, err := e.topic(name); err == nil {
		return
	}
	if _, pending := e.pending[name]; pending || e.failure != nil {
		return // it is examined when the outcome is known, or by the next start
	}
	if err := e.tidy(name, nobody); err != nil {
		j.failed(TidyFailed{name, err}, func() { j.tidyLater(name) })
	}
}

// tryRemove removes a directory that was set aside. If a topic of that name was created since, the
// directory was moved out of its way, and its new name is a job of its own.
func (j *cleaner) tryRemove(name string) {
	dir, err := j.openStale(name)
	if dir == nil && err == nil {
		return
	}
	if err == nil {
		err = j.empty(dir)
		id := dir.ID()
		dir.Close()
		if err == nil && !j.stopped() {
			err = j.removeEmpty(name, id)
		}
	}
	switch {
	case j.stopped(): // the next start continues
	case vfs.IsFixed(err): // a partition is a mount point, which the engine cannot remove
		j.engine.emit(TidyFailed{name, err})
	case err != nil:
		j.failed(TidyFailed{name, err}, func() { j.remove(name) })
	default:
		j.engine.emit(StaleRemoved{name})
	}
}

// openStale opens the directory, so that it stays the same one whatever its name becomes. It
// returns nil if the directory is gone or a topic has the name.
func (j *cleaner) openStale(name string) (vfs.Dir, error) {
	e := j.engine
	e.changing.Lock()
	defer e.changing.Unlock()
	if _, err := e.topic(name); err == nil {
		return nil, nil
	}
	dir, err := e.root.OpenDir(topicsDir + "/" + name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return dir, err
}

// empty removes everything below an open directory, file by file, so that a stop does not have to
// wait for all of it. The files that name the owner go last, after the rest is durably gone: a
// crash in between must not leave messages whose owner is unknown.
func (j *cleaner) empty(dir vfs.Dir) error {
	entries, err := dir.List()
	if err != nil {
		return err
	}
	inner := 0
	for _, entry := range entries {
		if j.stopped() {
			return nil
		}
		if !entry.Dir || entry.Name == vfs.LostFound {
			continue
		}
		if err := j.emptySub(dir, entry.Name); err != nil || j.stopped() {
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
	return j.emptyFiles(dir, entries)
}

func (j *cleaner) emptyFiles(dir vfs.Dir, entries []vfs.Info) error {
	for _, entry := range entries {
		if entry.Dir || j.stopped() {
			continue
		}
		if err := dir.Remove(entry.Name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

func (j *cleaner) emptySub(dir vfs.Dir, name string) error {
	sub, err := dir.OpenDir(name)
	if err != nil {
		return err
	}
	defer sub.Close()
	return j.empty(sub)
}

// removeEmpty removes the directory itself if it still has its name.
func (j *cleaner) removeEmpty(name string, id vfs.ID) error {
	e := j.engine
	e.changing.Lock()
	defer e.changing.Unlock()
	info, err := e.root.Stat(topicsDir + "/" + name)
	if errors.Is(err, fs.ErrNotExist) || err == nil && info.ID != id {
		return nil
	}
	if err == nil {
		err = e.root.Remove(topicsDir + "/" + name)
	}
	return err
}

// idlePartitions returns the open partitions that were not used since the given instant.
func (e *Engine) idlePartitions(since env.Instant) (idle []*partition) {
	for _, t := range e.allTopics() {
		// closing would wake the waiting requests, and they would open the partition again
		if t.waiting.Present() {
			continue
		}
		for _, p := range t.partitions() {
			if env.Instant(p.used.Load()) >= since {
				continue
			}
			if log, table, err := p.opened(); err == nil && (log != nil || table != nil) {
				idle = append(idle, p)
			}
		}
	}
	return idle
}

// closeIdle closes the log and the lease table of a partition that was not used for
// Options.IdleAfter. It drops the lease table only if the files hold exactly its content: no lease,
// no skipped offset that only memory knows, no ack since the last write, and that write durable and
// complete. Otherwise everything stays open, and the next round tries again.
func (p *partition) closeIdle() {
	e := p.topic.engine
	if !p.queue.fence.TryLock() {
		return
	}
	defer p.queue.fence.Unlock()
	p.queue.mu.Lock()
	if p.gone != nil || !p.isIdle() {
		p.queue.mu.Unlock()
		return
	}
	log, dir := p.detach()
	had := p.queue.table != nil
	if had {
		p.seen.dropping(p.queue.table)
		p.queue.table, p.queue.holder = nil, nil
		if e.listening() {
			e.emit(LeaseTableDropped{p.key, p.topic.info.ID, DropIdle})
		}
	}
	p.queue.mu.Unlock()
	e.env.Point("engine: idle partition closed, not forgotten")
	if had { // without a lease table the committer has no state of the partition
		e.committer.Forget(p.key)
	}
	if log != nil {
		log.Close()
		dir.Close()
	}
}

// isIdle needs p.queue.mu.
func (p *partition) isIdle() bool {
	e := p.topic.engine
	if env.Instant(p.used.Load()).Add(e.opts.IdleAfter) > e.env.Now() {
		return false
	}
	if p.queue.table == nil {
		return true
	}
	return p.queue.table.Leases() == 0 && p.queue.table.Skipped() == 0 && p.queue.table.Version() == p.queue.stored && e.committer.Exact(p.key)
}
