package plainhttp

import (
	"errors"
	"os"
	"time"
)

// lazyDeadline is a read or write deadline. Setting a deadline costs about half a system call, so
// an earlier one is left in place if it is close enough, and re-armed if it fires prematurely.
type lazyDeadline struct {
	set         func(time.Time) error
	armed, real time.Time
}

// want sets the deadline to d after from.
func (l *lazyDeadline) want(from time.Time, d time.Duration) {
	l.real = from.Add(d)
	if l.armed.After(l.real) || l.armed.Before(from.Add(d/2)) {
		l.arm(l.real)
	}
}

func (l *lazyDeadline) arm(at time.Time) {
	l.armed = at
	_ = l.set(at) // fails only on a closed connection, which the next I/O reports
}

// early reports whether err came from a premature deadline, in which case the call can be retried.
func (l *lazyDeadline) early(err error) bool {
	if !errors.Is(err, os.ErrDeadlineExceeded) || !time.Now().Before(l.real) {
		return false
	}
	l.arm(l.real)
	return true
}
