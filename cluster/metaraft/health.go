package metaraft

import (
	"errors"
	"fmt"
	"sync"
	"syscall"
	"time"

	"narad/internal/metastore"
)

// BrokenError is returned for changes while the metastore's disk is failing. Reads continue, and
// the store recovers automatically.
type BrokenError struct {
	Cause    error
	UnderWay bool // the change had started and may still be applied
}

// Error includes the OS error but no file name, because clients see it.
func (e *BrokenError) Error() string {
	cause := publicCause(e.Cause).Error()
	if e.UnderWay {
		return "metastore disk failure during the change, which may still be applied: " + cause
	}
	return "topics and users cannot be changed while the metastore's disk is failing: " + cause
}

// Unwrap returns the cause, and metastore.ErrUncertain or metastore.ErrNoLeader.
func (e *BrokenError) Unwrap() []error {
	if e.UnderWay {
		return []error{metastore.ErrUncertain, e.Cause}
	}
	return []error{metastore.ErrNoLeader, e.Cause}
}

// publicCause returns the part of err that clients may see.
func publicCause(err error) error {
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		return errno
	}
	if errors.Is(err, errStalled) {
		return errStalled
	}
	return errors.New("see the node's log for the cause")
}

var errStalled = errors.New("the disk is stalled")

// stallPoll is how often Config.Stalled is polled.
const stallPoll = 250 * time.Millisecond

// watchDisk shuts Raft down when the disk stalls. Heartbeats do not touch the disk, so a stalled
// leader would otherwise keep its role without committing anything.
func (in *instance) watchDisk() {
	for sleep(in.ctx, stallPoll) {
		if in.config.Stalled() {
			in.fail(errStalled)
		}
	}
}

// health records whether a Raft instance has failed.
type health struct {
	mu    sync.Mutex    // guards cause
	cause error         // why the instance failed
	ended chan struct{} // closed when cause is set
}

func newHealth() *health { return &health{ended: make(chan struct{})} }

// fail marks the instance as failed. Only the first cause is kept.
func (h *health) fail(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.cause == nil {
		h.cause = err
		close(h.ended)
	}
}

// why returns the cause of the failure, or nil.
func (h *health) why() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.cause
}

// failed returns the error for a change that has not started, or nil if the instance is healthy.
func (h *health) failed() error { return h.changeError(false) }

// interrupted returns the error for a change that may be in the log and may still be applied.
func (h *health) interrupted() error { return h.changeError(true) }

func (h *health) changeError(underWay bool) error {
	err := h.why()
	switch {
	case err == nil:
		return nil
	case isPermanent(err):
		return fmt.Errorf("%w: %w", metastore.ErrFailed, err)
	}
	return &BrokenError{err, underWay}
}

// isPermanent reports whether a new instance would fail the same way: on an entry from a newer
// release, an older copy of the volume, or a fenced volume.
func isPermanent(err error) bool {
	var unknown *metastore.UnknownChangeError
	return errors.As(err, &unknown) || errors.Is(err, ErrOlderCopy) || errors.Is(err, ErrFenced)
}
