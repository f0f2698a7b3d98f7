// Package diskspace keeps the disk of an engine from running full.
//
// There are two thresholds. Below the floor the engine refuses new data: produces, commits from
// peers and fan-out copies. Messages that it has already accepted may still move to their
// partitions, until only the headroom is left. The headroom is for consumer state and for the
// metadata changes that free space. Writes resume automatically once space is freed.
//
// Other programs can use up the headroom, so the engine also keeps a reserve file of the same size
// and releases it on demand.
package diskspace

import (
	"errors"
	"fmt"
	"io/fs"
	"sync/atomic"
	"time"

	"narad/engine/event"
	"narad/env"
	"narad/vfs"
)

// ErrFull reports that a message was not stored because the disk has too little free space.
var ErrFull = errors.New("the disk is nearly full")

const (
	reserveFile = "reserve"
	reserveMost = 32 << 20
	floorMost   = 256 << 20
	floorPart   = 20 // the default floor is 1/floorPart of the disk
	spaceEvery  = time.Second
	// number of looks at the disk while producers write as many bytes as the headroom has
	spaceLooks   = 8
	recordExtras = 128
)

// Watch follows the free space of a disk. Any number of tasks may use it at once.
type Watch struct {
	env     *env.Env
	root    vfs.Dir
	minFree int64
	emit    func(event.Event)
	loop    *env.Loop
	io      *env.Mutex // spans changes of the reserve file

	low    atomic.Bool  // produces are refused
	free   atomic.Int64 // free bytes at the last look
	floor  atomic.Int64 // 0 if there is no floor, or the free space cannot be determined
	taken  atomic.Int64 // bytes written since the last look
	wanted atomic.Bool  // see RequestRoom
	held   atomic.Int64 // bytes of the writes between Acquire and Release
}

// New returns a watch of the disk under root. minFree is the floor in bytes: 0 for the default,
// negative for none.
func New(e *env.Env, root vfs.Dir, minFree int64, emit func(event.Event)) *Watch {
	return &Watch{env: e, root: root, minFree: minFree, emit: emit, loop: e.NewLoop(), io: e.NewMutex()}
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

// Start looks at the disk for the first time, and starts the task if there is a floor.
func (w *Watch) Start() {
	w.look()
	if w.floor.Load() > 0 {
		w.loop.Start("space", func() env.Instant {
			w.look()
			if w.wanted.Swap(false) {
				w.MakeRoom()
			}
			w.reserve()
			return w.env.Now().Add(spaceEvery)
		})
	}
}

// Stop ends the task.
func (w *Watch) Stop() { w.loop.Stop() }

// Full reports whether produces are refused.
func (w *Watch) Full() bool { return w.low.Load() }

// look reads the free space. If the file system does not report it, nothing changes.
func (w *Watch) look() {
	now, err := vfs.SpaceOf(w.root)
	if err != nil {
		return
	}
	floor := floorOf(w.minFree, now.Total)
	w.taken.Store(0)
	w.free.Store(now.Free)
	w.floor.Store(floor)
	switch {
	case now.Free < floor:
		if !w.low.Swap(true) {
			w.emit(event.DiskFull{Free: now.Free, Floor: floor})
		}
	case now.Free >= floor+floor/8: // the margin keeps the state from changing with every segment
		if w.low.Swap(false) {
			w.emit(event.DiskHasRoom{Free: now.Free, Floor: floor})
		}
	}
}

// headroom returns the number of bytes that messages may never use.
func headroom(floor int64) int64 { return min(reserveMost, floor/2) }

// Size estimates the disk space for records whose keys and payloads total the given bytes.
func Size(records, bytes int) int64 { return int64(bytes + records*recordExtras) }

// Acquire claims space for a write of size bytes, or returns an error that wraps [ErrFull]. Set
// accepted for messages that are already on this disk: they may use the space below the floor.
// After a nil error the caller must call Release when the write has ended.
func (w *Watch) Acquire(size int64, accepted bool) error {
	held, floor := w.held.Add(size), w.floor.Load()
	if floor == 0 {
		return nil
	}
	if w.taken.Load()+size >= headroom(floor)/spaceLooks {
		w.look()
	}
	free := w.free.Load()
	if free-held >= headroom(floor) && (accepted || !w.low.Load()) {
		return nil
	}
	w.held.Add(-size)
	return fmt.Errorf("%w: %d MiB free, minimum %d MiB; writes resume automatically once space is freed",
		ErrFull, free>>20, floor>>20)
}

// Release ends a write that Acquire allowed.
func (w *Watch) Release(size int64) {
	w.taken.Add(size)
	w.held.Add(-size)
}

// reserve creates or refills the reserve file if there is plenty of room for it.
func (w *Watch) reserve() {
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

// MakeRoom releases half of the reserve if the disk is about to run out, so that a metadata change
// or a consumer-state write can succeed. It keeps the rest because whatever filled the disk may
// take the released space too.
func (w *Watch) MakeRoom() { w.shrinkReserve(2) }

// RequestRoom schedules MakeRoom, for callers that must not block.
func (w *Watch) RequestRoom() { w.wanted.Store(true) }

// ReleaseReserve is MakeRoom for a shutdown. It keeps only a quarter, for the next start.
func (w *Watch) ReleaseReserve() { w.shrinkReserve(4) }

// shrinkReserve divides the size of the reserve, unless more than that would release is free.
func (w *Watch) shrinkReserve(divisor int64) {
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
	keep := size / divisor
	if err == nil && w.free.Load() < size-keep && file.Truncate(keep) == nil {
		w.emit(event.ReserveRemoved{Bytes: size - keep})
	}
}

// MakeRoom is [Watch.MakeRoom] for writers outside the engine, which may not be open yet.
func MakeRoom(e *env.Env, dir string, minFree int64) {
	root, err := e.FS().OpenRoot(dir, false)
	if err != nil {
		return // the caller gets the reason when it opens the directory
	}
	defer root.Close()
	New(e, root, minFree, func(event.Event) {}).MakeRoom()
}
