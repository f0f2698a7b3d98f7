// Package diskspace keeps the disk of an engine from running full.
//
// When the disk runs full, the engine stops producers before the ingress log fails. Below a floor
// of free space it refuses produces and names the reason; above the floor it accepts them again by
// itself. The space below the floor is for the rest: messages on their way to their partitions,
// consumer state, and the changes that make room. Other programs may use up that space, too. So the
// engine also keeps a reserve file, and removes it when the disk is full.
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
	// number of looks at the disk while producers write as many bytes as the floor has
	spaceLooks   = 16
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

	low   atomic.Bool  // produces are refused
	free  atomic.Int64 // free bytes at the last look
	floor atomic.Int64 // 0 if there is no floor, or the free space cannot be determined
	taken atomic.Int64 // bytes produced since the last look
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

// Admit returns the error for a produce of the given size if it is refused, or nil.
func (w *Watch) Admit(records, bytes int) error {
	floor := w.floor.Load()
	if floor == 0 {
		return nil
	}
	if size := int64(bytes + records*recordExtras); w.taken.Add(size) >= floor/spaceLooks {
		w.look()
	}
	if !w.low.Load() {
		return nil
	}
	const mib = 1 << 20
	return fmt.Errorf("%w: %d MiB are free, %d MiB must stay free; produces go on by themselves when there is room", ErrFull, w.free.Load()/mib, floor/mib)
}

// reserve makes the reserve file if there is plenty of room for it.
func (w *Watch) reserve() {
	floor := w.floor.Load()
	size := min(reserveMost, floor/2)
	if w.free.Load() < 2*floor+size {
		return
	}
	w.io.Lock()
	defer w.io.Unlock()
	root := w.root
	if _, err := root.Stat(reserveFile); !errors.Is(err, fs.ErrNotExist) {
		return
	}
	file, err := root.Create(reserveFile)
	if err != nil {
		return // the next round tries again
	}
	err = file.Preallocate(size)
	file.Close()
	if err != nil {
		root.Remove(reserveFile)
	}
}

// MakeRoom removes the reserve file if the disk is full, so that there is space for a change that
// makes room, or for the state at a stop.
func (w *Watch) MakeRoom() {
	if w.look(); !w.low.Load() {
		return
	}
	w.io.Lock()
	defer w.io.Unlock()
	if size := removeReserve(w.root); size > 0 {
		w.emit(event.ReserveRemoved{Bytes: size})
	}
}

// removeReserve removes the reserve file and returns its size.
func removeReserve(root vfs.Dir) int64 {
	info, err := root.Stat(reserveFile)
	if err != nil || info.Dir || root.Remove(reserveFile) != nil {
		return 0
	}
	return info.Size
}

// MakeRoom removes the reserve file of a data directory if its disk is full. Call it before you
// open anything in the directory that writes, ahead of the engine.
func MakeRoom(fsys vfs.FS, dir string, minFree int64) {
	root, err := fsys.OpenRoot(dir, false)
	if err != nil {
		return // the caller gets the reason when it opens the directory
	}
	defer root.Close()
	if now, err := vfs.SpaceOf(root); err == nil && now.Free < floorOf(minFree, now.Total) {
		removeReserve(root)
	}
}
