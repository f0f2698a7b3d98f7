package engine

import (
	"errors"
	"fmt"
	"io/fs"
	"sync/atomic"
	"time"

	"narad/engine/event"
	"narad/env"
	"narad/env/vfs"
)

// This file keeps the disk of an engine from running full.
//
// There are two thresholds. Below the floor the engine refuses new data: produces, commits from
// peers and fan-out copies. Messages that it has already accepted may still move to their
// partitions, until only the headroom is left. The headroom is for consumer state and for the
// metadata changes that free space. Writes resume automatically once space is freed.
//
// Other programs can use up the headroom, so the engine also keeps a reserve file of the same size
// and releases it in small steps. A stop or start gets all of it, and returns what it did not use.

const (
	reserveFile = "reserve"
	reserveMost = 32 << 20
	floorMost   = 256 << 20
	floorPart   = 20 // the default floor is 1/floorPart of the disk
	spaceEvery  = time.Second
	// A move leaves a tenth of the disk free, or spareMost bytes: twice the default floor.
	spareMost = 2 * floorMost
	// number of looks at the disk while producers write as many bytes as the headroom has
	spaceLooks   = 8
	recordExtras = 128
	minInodes    = 1024 // or 1/floorPart of all, if that is less

	// The reserve is released in steps. Consumer state leaves some for deletions, and those leave
	// some for a graceful stop.
	reserveSteps    = 16
	keptFromAcks    = 12
	keptFromChanges = 6
)

// spaceMonitor follows the free space of a disk. Any number of tasks may use it at once.
type spaceMonitor struct {
	env     *env.Env
	root    vfs.Dir
	minFree int64
	emit    func(event.Event)
	loop    *env.Loop
	io      *env.Mutex // spans changes of the reserve file

	low    atomic.Bool  // produces are refused
	free   atomic.Int64 // free bytes at the last look
	floor  atomic.Int64 // 0 if there is no floor, or the free space cannot be determined
	total  atomic.Int64 // size of the disk
	taken  atomic.Int64 // bytes written since the last look
	wanted atomic.Bool  // see RequestRoom
	owed   atomic.Int64 // bytes of accepted messages that are not dispatched yet
	held   atomic.Int64 // bytes of the writes between Acquire and Release
}

// newSpaceMonitor returns a watch of the disk under root. minFree is the floor in bytes: 0 for the
// default, negative for none.
func newSpaceMonitor(e *env.Env, root vfs.Dir, minFree int64, emit func(event.Event)) *spaceMonitor {
	return &spaceMonitor{env: e, root: root, minFree: minFree, emit: emit, loop: e.NewLoop(), io: e.NewMutex()}
}

// floorOf returns how many bytes must stay free.
func floorOf(minFree, total int64) int64 {
	switch {
	case minFree < 0:
		return 0
	case minFree > 0:
		return minFree
	}
	return min(floorMost, total/floorPart)
}

// Start looks at the disk for the first time, and starts the task if there is a floor. dispatched
// reports whether the ingress log has no backlog.
func (w *spaceMonitor) Start(dispatched func() bool) {
	w.Reclaim()
	if w.floor.Load() > 0 {
		w.loop.Start("space", func() env.Instant {
			w.look()
			if w.wanted.Swap(false) {
				w.releaseStep(keptFromAcks)
			}
			if dispatched() && w.held.Load() == 0 {
				w.owed.Store(0) // discarded messages are never paid back
			}
			w.reserve()
			return w.env.Now().Add(spaceEvery)
		})
	}
}

// Stop ends the task.
func (w *spaceMonitor) Stop() { w.loop.Stop() }

// Spare returns how many bytes a moving partition must leave free on a disk of the given size.
func (w *spaceMonitor) Spare(total int64) int64 {
	floor := w.floor.Load()
	return max(min(total/10, spareMost), floor+floor/8)
}

// Room returns the free bytes above Spare at the last look, which may be negative. It returns 0 if
// the free space is not watched.
func (w *spaceMonitor) Room() int64 {
	if w.floor.Load() == 0 {
		return 0
	}
	return w.free.Load() - w.Spare(w.total.Load())
}

// Full reports whether produces are refused.
func (w *spaceMonitor) Full() bool { return w.low.Load() }

// look reads the free space. If the file system does not report it, nothing changes.
func (w *spaceMonitor) look() {
	now, err := vfs.SpaceOf(w.root)
	if err != nil {
		return
	}
	floor := floorOf(w.minFree, now.Total)
	w.taken.Store(0)
	w.free.Store(now.Free)
	w.total.Store(now.Total)
	w.floor.Store(floor)
	switch noInodes := floor > 0 && now.FreeInodes < min(minInodes, now.Inodes/floorPart); {
	case now.Free < floor, noInodes:
		if !w.low.Swap(true) {
			w.emit(event.DiskFull{Free: now.Free, Floor: floor, NoInodes: noInodes})
		}
	case now.Free >= floor+floor/8: // the margin keeps the state from changing with every segment
		if w.low.Swap(false) {
			w.emit(event.DiskHasRoom{Free: now.Free, Floor: floor})
		}
	}
}

// headroom returns the number of bytes that messages may never use.
func headroom(floor int64) int64 { return min(reserveMost, floor/2) }

// spaceFor estimates the disk space for records whose keys and payloads total the given bytes.
func spaceFor(records, bytes int) int64 { return int64(bytes + records*recordExtras) }

// Acquire claims space for a write of size bytes, or returns an error that wraps [ErrDiskFull]. Set
// accepted for messages that are already on this disk: they may use the space below the floor.
// After a nil error the caller must call Release when the write has ended.
func (w *spaceMonitor) Acquire(size int64, accepted bool) error {
	held, floor := w.held.Add(size), w.floor.Load()
	if floor == 0 {
		return nil
	}
	if w.taken.Load()+size >= headroom(floor)/spaceLooks {
		w.look()
	}
	free := w.free.Load()
	left := free - held - headroom(floor)
	// New data leaves a margin for the error in these estimates.
	if accepted && left >= 0 || !w.low.Load() && left-w.owed.Load() >= headroom(floor)/4 {
		return nil
	}
	w.held.Add(-size)
	return fmt.Errorf("%w: %d MiB free, minimum %d MiB; writes resume automatically once space is freed",
		ErrDiskFull, free>>20, floor>>20)
}

// Release ends a write that Acquire allowed.
func (w *spaceMonitor) Release(size int64) {
	w.taken.Add(size)
	w.held.Add(-size)
}

// Owe adds size, which may be negative, to the space that is kept for dispatching.
func (w *spaceMonitor) Owe(size int64) {
	if now := w.owed.Add(size); now < 0 { // messages from before the start, or from a parked log
		w.owed.CompareAndSwap(now, 0)
	}
}

// CheckHeadroom returns an error that wraps [ErrDiskFull] if no more than the headroom is free.
func (w *spaceMonitor) CheckHeadroom() error {
	w.look()
	return w.Acquire(0, true)
}

// reserve creates or refills the reserve file if there is plenty of room for it.
func (w *spaceMonitor) reserve() {
	floor := w.floor.Load()
	size := headroom(floor)
	if w.free.Load() < 2*floor+size {
		return
	}
	w.io.Lock()
	defer w.io.Unlock()
	open := w.root.Create
	if info, err := w.root.Stat(reserveFile); err == nil && info.Size < size {
		open = w.root.Open
	} else if !errors.Is(err, fs.ErrNotExist) {
		return
	}
	file, err := open(reserveFile)
	if err != nil {
		return // the next round retries
	}
	err = file.Preallocate(size)
	file.Close()
	if err != nil {
		w.root.Remove(reserveFile)
	}
}

// MakeRoom releases one step of the reserve if the disk is about to run out, so that a metadata
// change can succeed. It keeps the rest because whatever filled the disk may take that space too.
func (w *spaceMonitor) MakeRoom() { w.releaseStep(keptFromChanges) }

// RequestRoom schedules the release of one step for consumer state. It does not block.
func (w *spaceMonitor) RequestRoom() { w.wanted.Store(true) }

func (w *spaceMonitor) releaseStep(keptSteps int64) {
	w.resizeReserve(func(size, free, step int64) int64 {
		if free >= step || size-step < keptSteps*step {
			return size
		}
		return size - step
	})
}

// ReleaseReserve releases the whole reserve if the disk is full, for a stop or a start.
func (w *spaceMonitor) ReleaseReserve() {
	w.resizeReserve(func(size, free, step int64) int64 {
		if free >= reserveSteps*step {
			return size
		}
		return 0
	})
}

// Reclaim takes back the unused space after ReleaseReserve, leaving one step free.
func (w *spaceMonitor) Reclaim() {
	w.resizeReserve(func(size, free, step int64) int64 {
		return max(size, min(reserveSteps*step, size+free-step))
	})
}

// resizeReserve sets the size of an existing reserve file while the disk is below the floor.
func (w *spaceMonitor) resizeReserve(choose func(size, free, step int64) int64) {
	if w.look(); !w.low.Load() {
		return
	}
	w.io.Lock()
	defer w.io.Unlock()
	file, err := w.root.Open(reserveFile)
	if err != nil {
		return
	}
	defer file.Close()
	size, err := file.Size()
	switch want := choose(size, w.free.Load(), headroom(w.floor.Load())/reserveSteps); {
	case err != nil:
	case want > size:
		_ = file.Preallocate(want) // the task refills it once there is room
	case want < size && file.Truncate(want) == nil:
		w.emit(event.ReserveRemoved{Bytes: size - want})
	}
}
