package rpc

import (
	"sync"
	"time"

	"narad/env"
)

// UndoWindow is how long after a reply a cancel can still undo it.
const UndoWindow = 2 * time.Second

// callID identifies a call across its peer's sessions.
type callID struct {
	peer   string
	number uint64
}

type undo struct {
	run   func()
	until env.Instant
}

// undos holds the undo functions of recent replies. It drops a whole generation of entries at once,
// so the cost per reply is constant at any rate (CON-47).
type undos struct {
	mu         sync.Mutex // guards the fields below
	young, old map[callID]undo
	turnAt     env.Instant // all entries of old have expired by then
}

// add makes a reply undoable for [UndoWindow].
func (u *undos) add(id callID, run func(), now env.Instant) {
	u.mu.Lock()
	defer u.mu.Unlock()
	until := now.Add(UndoWindow)
	if now >= u.turnAt {
		u.old = u.young
		u.young = map[callID]undo{}
		u.turnAt = until
	}
	u.young[id] = undo{run, until}
}

// run undoes a reply, unless it was already undone or its window ended before now.
func (u *undos) run(id callID, now env.Instant) {
	u.mu.Lock()
	found, ok := u.young[id]
	if !ok {
		found, ok = u.old[id]
	}
	delete(u.young, id)
	delete(u.old, id)
	u.mu.Unlock()
	if ok && now <= found.until {
		found.run()
	}
}
