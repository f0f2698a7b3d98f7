package check

import (
	"errors"
	"strings"

	"narad/committer"
	"narad/engine/event"
	"narad/internal/base"
	"narad/sim/model"
	"narad/wal"
)

// This file determines what a failing disk excuses. The windows of INV-08 and INV-09 then start at
// the last successful write or sync. Produces may fail after a failure of the ingress log (WAL-11).

// troubles records failures of the consumer state of one partition in this life.
type troubles struct {
	// a write or a sync failed, and no full window was written since: the page cache may not hold
	// the last window
	cache bool
	disk  bool // a call failed, and no writeout succeeded since
	// windowAt is the true time of the snapshot in the last successful window write, durableAt that
	// of the last successful writeout.
	windowAt, durableAt int64
}

// failed handles a failed prime, window write or writeout: from now on only the durable state is
// known.
func (p *partition) failed() {
	p.model.Cached = p.model.Durable
	// at once: a new lease table is made from the present contents of the page cache
	p.slots.cachedSafe = nil
	p.slots.troubles.cache, p.slots.troubles.disk = true, true
}

func (t *troubles) wrote(s *model.Snapshot) {
	t.cache = false
	if s != nil {
		t.windowAt = s.At
	}
}

func (t *troubles) wroteOut() {
	t.disk = false
	t.durableAt = t.windowAt
}

// Latched reports whether the ingress log has failed in this life. Produces may then fail until a
// restart.
func (n *Node) Latched() bool { return n.LatchedIn(n.life) }

// LatchedIn is Latched for the given life or a later one. A client may receive an answer after the
// process that gave it was replaced.
func (n *Node) LatchedIn(life int) bool { return n.latchedIn >= max(life, 1) }

// Life returns the number of starts of the node.
func (n *Node) Life() int { return n.life }

func (n *Node) seeLatch(v wal.Event) {
	switch v := v.(type) {
	case wal.Failed:
		n.latchedIn = n.life
		n.Goal("S-42") // the disk under the ingress log failed
	case wal.BatchSynced:
		if v.Err != nil {
			n.latchedIn = n.life
		}
	case wal.RollFailed:
		n.latchedIn = n.life
	}
}

// reached is the progress of one partition through situations that take several steps.
type reached struct {
	unsynced     int64 // true time of the first window since the last writeout; 0: none
	failedOut    bool  // the last writeout failed
	statFailed   bool  // the last attempt failed at the lookup of a path
	evicted      bool  // its descriptor was closed to make room
	again        bool  // the descriptor was opened again after that
	cutOff       bool  // a process died between a tick and its writeout; no prime since
	primedCutOff bool  // after that, a prime, and no window since
}

// reach counts the situations S-12 to S-23 in the events of the committer.
func (n *Node) reach(v committer.Event) {
	switch v := v.(type) {
	case committer.Primed:
		r := n.reachedBy(v.Key, v.Err)
		if v.Err == nil {
			r.primedCutOff, r.cutOff = r.cutOff, false
		}
	case committer.WindowWritten:
		r := n.reachedBy(v.Key, v.Err)
		r.primedCutOff = false
		if v.Err != nil {
			return
		}
		if r.failedOut {
			r.failedOut = false
			n.Goal("S-12") // a full rewrite after a writeout that failed
		}
		if r.unsynced == 0 {
			r.unsynced = n.now()
		}
	case committer.WrittenOut:
		r := n.reachedBy(v.Key, v.Err)
		r.failedOut = v.Err != nil
		if v.Err == nil && r.unsynced != 0 && n.now()-r.unsynced > int64(n.Interval) {
			n.Goal("S-22") // overdue, and so off its turn
		}
		if v.Err == nil {
			r.unsynced = 0
		}
	case committer.Evicted:
		n.reachedBy(v.Key, nil).evicted = true
	case committer.Reopened:
		r := n.reachedBy(v.Key, nil)
		switch {
		case v.OneOff:
			n.Goal("S-16")
		case v.Err != nil && r.evicted && r.again:
			n.Goal("S-15") // evicted, reopened, and a reopen refused
		case v.Err == nil && r.evicted:
			r.again = true
		}
	}
}

// reachedBy returns the progress of partition k. err is the result of the partition's latest file
// call.
func (n *Node) reachedBy(k base.Key, err error) *reached {
	p := n.partOf(k)
	if p == nil {
		return new(reached)
	}
	r := &p.slots.reached
	switch {
	case err != nil:
		r.statFailed = r.statFailed || strings.Contains(err.Error(), ": stat ") || strings.Contains(err.Error(), ": reopen ")
	case r.statFailed:
		r.statFailed = false
		n.Goal("S-18") // a lookup failed with EIO and was tried again
	}
	return r
}

// reachCrash counts the crashes of S-11.
func (n *Node) reachCrash(p *partition, power bool) {
	r := &p.slots.reached
	switch {
	case !power:
		r.cutOff = r.cutOff || p.slots.window >= 0
	case r.cutOff:
		n.Goal("S-11 before prime")
	case r.primedCutOff:
		n.Goal("S-11 primed")
	}
	*r = reached{cutOff: r.cutOff && !power}
}

// reachRecovery counts the recovery of S-11.
func (n *Node) reachRecovery(p *partition, v event.LeaseTableOpened) {
	for i, s := range v.Report.Slots.Slot {
		if errors.Is(s.Err, committer.ErrChecksum) && v.Report.Slots.Newest == 1-i {
			n.Goal("S-11 torn")
		}
	}
}

// severalSectors is a number of offsets whose bitmap exceeds the first sector of a window.
const severalSectors = 4200

// WideWindow reports whether the node has written consumer state of several sectors for some
// partition without a sync since.
func (n *Node) WideWindow() bool {
	for _, p := range n.order {
		if p.slots.window >= 0 && len(p.model.Cached.Ahead) > severalSectors {
			return true
		}
	}
	return false
}
