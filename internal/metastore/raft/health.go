package raft

import (
	"errors"
	"fmt"
	"sync"
	"syscall"
	"time"

	"narad/internal/metastore"
)

// BrokenError is the answer to a change while the disk fails the metastore. Reads go on, and the
// store recovers by itself.
type BrokenError struct {
	Cause    error
	UnderWay bool // the change had begun and may still be applied
}

// Error has the message of the operating system, but no file name, because clients read it.
func (e *BrokenError) Error() string {
	if e.UnderWay {
		return "the disk failed the metastore during the change, which may still be made: " + answerOf(e.Cause).Error()
	}
	return "topics and users cannot be changed, as the disk fails the metastore: " + answerOf(e.Cause).Error()
}

// Unwrap returns the cause, and metastore.ErrUncertain or metastore.ErrNoLeader.
func (e *BrokenError) Unwrap() []error {
	if e.UnderWay {
		return []error{metastore.ErrUncertain, e.Cause}
	}
	return []error{metastore.ErrNoLeader, e.Cause}
}

// answerOf returns the message of the operating system.
func answerOf(err error) error {
	var answer syscall.Errno
	if errors.As(err, &answer) {
		return answer
	}
	if errors.Is(err, errStalled) {
		return errStalled
	}
	return errors.New("the log of the node has the cause")
}

var errStalled = errors.New("the disk is stalled")

// stallPoll is the interval between two calls of Config.Stalled.
const stallPoll = 250 * time.Millisecond

// watchDisk shuts Raft down when the disk stalls. Heartbeats do not touch the disk, so a stalled
// leader would otherwise keep its role without committing anything.
func (l *life) watchDisk() {
	for sleep(l.ctx, stallPoll) {
		if l.config.Stalled() {
			l.fail(errStalled)
		}
	}
}

// health records whether a life of the store can go on.
type health struct {
	mu    sync.Mutex // guards cause
	cause error      // reason for the end of this life
	ended chan struct{}
}

func newHealth() *health { return &health{ended: make(chan struct{})} }

// fail ends the life. Only the first cause counts.
func (h *health) fail(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.cause == nil {
		h.cause = err
		close(h.ended)
	}
}

func (h *health) why() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.cause
}

// failed returns the answer to a change that has not begun, or nil if all is well.
func (h *health) failed() error { return h.answer(false) }

// interrupted returns the answer to a change that may be in the log and may be applied later.
func (h *health) interrupted() error { return h.answer(true) }

func (h *health) answer(underWay bool) error {
	err := h.why()
	switch {
	case err == nil:
		return nil
	case forGood(err):
		return fmt.Errorf("%w: %w", metastore.ErrFailed, err)
	}
	return &BrokenError{err, underWay}
}

// forGood reports whether a new life would fail for the same cause. This is true for an entry of a
// newer program, for an older copy of the volume, and for a fenced one.
func forGood(err error) bool {
	var unknown *metastore.UnknownChangeError
	return errors.As(err, &unknown) || errors.Is(err, ErrOlderCopy) || errors.Is(err, ErrFenced)
}
