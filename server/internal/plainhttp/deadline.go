package plainhttp

import (
	"errors"
	"os"
	"time"
)

// lazyDeadline is the deadline of one direction. Setting a deadline costs half a system call. So an
// older one stays if it is only a little too early. If it fires too early, it is set again.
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
	_ = l.set(at) // it fails only on a closed connection, and then the next call fails too
}

// early reports whether err comes from a deadline that was too early. The failed call can then be
// repeated.
func (l *lazyDeadline) early(err error) bool {
	if !errors.Is(err, os.ErrDeadlineExceeded) || !time.Now().Before(l.real) {
		return false
	}
	l.arm(l.real)
	return true
}
