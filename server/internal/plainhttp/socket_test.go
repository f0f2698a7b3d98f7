package plainhttp

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// scripted is a descriptor whose reads return one byte, after they have called during.
type scripted struct {
	descriptor
	during      func()
	eof, closed bool
}

func (d *scripted) read([]byte) (int, error) { d.during(); return 1, nil }
func (d *scripted) close()                   { d.closed = true }

func (d *scripted) peek() (int, error) {
	if d.eof {
		return 0, nil
	}
	return 1, nil
}

func readableSocket() (*socket, *scripted) {
	d := new(scripted)
	return &socket{loop: new(loop), fd: d, in: direction{ready: true}}, d
}

// An edge is reported only once, so one that comes during a short read must outlast it.
func TestEventDuringReadIsKept(t *testing.T) {
	s, d := readableSocket()
	d.during = func() { s.notify(event{readable: true}) }
	s.Read(make([]byte, 2))
	require.False(t, s.park(new(conn)))
}

// A descriptor outlives the system call that uses it (L3), but no longer.
func TestCloseDuringRead(t *testing.T) {
	s, d := readableSocket()
	d.during = func() {
		require.NoError(t, s.Close())
		require.False(t, d.closed)
	}
	s.Read(make([]byte, 2))
	require.True(t, d.closed)
}

// A hang-up that came before the watch counts, unless there is more to read.
func TestWatchAfterHangUp(t *testing.T) {
	for _, eof := range []bool{false, true} {
		s, d := readableSocket()
		d.eof = eof
		s.notify(event{readable: true, hungUp: true})
		called := false
		s.watch(func() { called = true })
		require.Equal(t, eof, called)
	}
}

// An event costs one system call to act on, not two.
func TestNoPeekAfterEvent(t *testing.T) {
	s := &socket{loop: new(loop)} // any call on its descriptor panics
	s.notify(event{readable: true})
	require.False(t, s.park(new(conn)))
}

// After a read that filled its buffer, only a peek can tell whether there is more.
func TestFullReadMayLeaveMore(t *testing.T) {
	s, d := readableSocket()
	d.during = func() {}
	s.Read(make([]byte, 1))
	require.False(t, s.park(new(conn)))
}

// An EOF that came with the data has no event of its own.
func TestEOFAfterShortRead(t *testing.T) {
	s, d := readableSocket()
	d.during = func() { d.eof = true }
	s.notify(event{readable: true, hungUp: true})
	s.Read(make([]byte, 2))
	require.False(t, s.park(new(conn)))
}
