package engine

import (
	"sync/atomic"

	"narad/engine/event"
	"narad/env"
	"narad/env/vfs"
)

// All of the data directory is read through one [vfs.SectorWatch]. A read error is therefore
// something to retry everywhere in the engine, and one that lasts arrives as a bad checksum.

// watchSectors puts root under the watch.
func (e *core) watchSectors(root vfs.Dir) vfs.Dir {
	e.sectorChecker = e.env.NewLoop()
	e.sectors = e.env.NewSectorWatch()
	var started atomic.Bool // most processes never need the task
	e.sectors.OnSuspect = func() {
		if !started.Swap(true) && !e.sectorChecker.Stopped() {
			e.sectorChecker.Start("sector checker", e.checkSectors)
		}
		e.sectorChecker.Wake()
	}
	e.sectors.OnLost = func(r vfs.LostRange) {
		e.emit(event.SectorsLost(r))
		e.scrubber.NoteLostSectors(r.Path)
	}
	return e.sectors.Wrap(root)
}

func (e *core) checkSectors() env.Instant {
	if wait, again := e.sectors.Check(); again {
		return e.env.Now().Add(wait)
	}
	return env.Forever
}

// UnreadableFiles returns the files that the disk fails to read, relative to the data directory. A
// file is listed until it can be read again or is gone. UnreadableFiles does not block.
func (e *core) UnreadableFiles() []string { return e.sectors.Failing() }
