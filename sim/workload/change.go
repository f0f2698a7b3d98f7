package workload

import (
	"errors"
	"time"

	"narad/engine"
	"narad/internal/metastore"
)

// change is the outcome of a change of a topic on a failing disk.
type change uint8

const (
	changeWent    change = iota // no failure, or one that the disk does not explain
	changeRefused               // the change was not made
	changeInDoubt               // the change may have been made
)

// failedChange derives the outcome from the error of a change. After a failed change, which may
// still turn out to be made, the metastore accepts no other until it is opened again. The node is
// therefore restarted, as an operator would do.
func (n *node) failedChange(err error) change {
	latched := n.changeFailed
	failed := errors.Is(err, metastore.ErrFailed)
	n.changeFailed = latched || failed
	switch {
	case err == nil || !n.troubled || !ioError(err) && !errors.Is(err, engine.ErrNotPlaced):
		return changeWent
	// concurrent changes get the same error, and it does not show which of them was being made
	case failed:
		if !latched {
			n.restartLater()
		}
		return changeInDoubt
	}
	return changeRefused
}

func (n *node) restartLater() {
	r, life := n.run, n.boots
	r.clients.Go(n.name+" restart", func() {
		r.e.Sleep(r.pause(2 * time.Second))
		if n.boots == life && n.engine != nil && !r.draining {
			n.m.CrashProcess()
		}
	})
}
