package load

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

// driveAll runs all sessions on a single epoll thread.
func driveAll(l *loop, conns []net.Conn, all []session) (err error) {
	p := &poller{loop: l, live: len(all)}
	if p.epoll, err = unix.EpollCreate1(unix.EPOLL_CLOEXEC); err != nil {
		return err
	}
	p.timer, err = unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return err
	}
	// An event's Fd is the index of its session, so the timer gets one that no session has.
	ready := &unix.EpollEvent{Events: unix.EPOLLIN, Fd: -1}
	if err := unix.EpollCtl(p.epoll, unix.EPOLL_CTL_ADD, p.timer, ready); err != nil {
		return err
	}

	for i, s := range all {
		if err := p.add(i, s, conns[i]); err != nil {
			return err
		}
	}
	l.group.Go(p.run)
	return nil
}

// polled is a session with its connection.
type polled struct {
	session
	fd      int
	file    *os.File // owns fd
	in      []byte   // received but not yet parsed
	out     []byte   // unsent because the socket buffer was full
	again   int64    // when to call next again, or 0
	waiting bool     // no request in flight
	over    bool     // the session has ended
}

// poller serves all sessions on one thread.
type poller struct {
	loop   *loop
	epoll  int // file descriptor
	timer  int // file descriptor
	all    []*polled
	live   int   // sessions that have not ended
	idle   int   // sessions with no request in flight
	alarm  int64 // timer deadline
	events [256]unix.EpollEvent
}

// add registers a session. It duplicates the connection's descriptor to take it away from the Go
// runtime's poller.
func (p *poller) add(i int, s session, c net.Conn) error {
	defer c.Close()
	tcp, ok := c.(*net.TCPConn)
	if !ok {
		return errors.New("load: not a TCP connection")
	}
	f, err := tcp.File()
	if err != nil {
		return err
	}
	q := &polled{session: s, file: f, fd: int(f.Fd()), waiting: true}
	if err := unix.SetNonblock(q.fd, true); err != nil {
		return err
	}
	p.idle++
	p.all = append(p.all, q)
	ready := &unix.EpollEvent{Events: unix.EPOLLIN, Fd: int32(i)}
	return unix.EpollCtl(p.epoll, unix.EPOLL_CTL_ADD, q.fd, ready)
}

func (p *poller) run() {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	defer unix.Close(p.epoll)
	defer unix.Close(p.timer)
	for _, q := range p.all {
		p.ask(q)
	}

	for p.live > 0 {
		p.setAlarm()
		// Wake at least every 10 ms, because a session may be waiting on another's progress.
		n, err := unix.EpollWait(p.epoll, p.events[:], 10)
		if err != nil && err != unix.EINTR {
			p.loop.fail(fmt.Errorf("load: epoll: %w", err))
			return
		}
		for _, ev := range p.events[:max(n, 0)] {
			if ev.Fd < 0 {
				var b [8]byte
				unix.Read(p.timer, b[:])
				p.alarm = 0
				continue
			}
			p.ready(p.all[ev.Fd], ev.Events)
		}
		p.askWaiting()
		if p.loop.abandoned.Load() {
			for _, q := range p.all {
				p.end(q, nil)
			}
		}
	}
}

// ask sends the session's next request, if one is ready.
func (p *poller) ask(q *polled) {
	out, again := q.next()
	switch {
	case out != nil:
		if q.waiting {
			q.waiting = false
			p.idle--
		}
		q.again = 0
		if err := p.write(q, out); err != nil {
			p.end(q, err)
		}
	case again == never:
		p.end(q, nil)
	default:
		if !q.waiting {
			q.waiting = true
			p.idle++
		}
		q.again = again
	}
}

// askWaiting calls ask for all sessions that are due.
func (p *poller) askWaiting() {
	if p.idle == 0 {
		return
	}
	at := now()
	for _, q := range p.all {
		if q.waiting && !q.over && q.again <= at {
			p.ask(q)
		}
	}
}

// setAlarm arms the timer for the next session that is due.
func (p *poller) setAlarm() {
	if p.idle == 0 {
		return
	}
	first := int64(0)
	for _, q := range p.all {
		hasDeadline := q.waiting && !q.over && q.again > 0
		if hasDeadline && (first == 0 || q.again < first) {
			first = q.again
		}
	}
	if first == 0 || first == p.alarm {
		return
	}
	p.alarm = first
	in := max(first-now(), 1)
	unix.TimerfdSettime(p.timer, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(in)}, nil)
}

// end ends a session and closes its connection.
func (p *poller) end(q *polled, err error) {
	if q.over {
		return
	}
	q.over = true
	if q.waiting {
		p.idle--
	}
	p.live--
	q.file.Close()
	if err != nil {
		p.loop.fail(err)
	}
}

func (p *poller) write(q *polled, out []byte) error {
	n, err := unix.Write(q.fd, out)
	if err == unix.EAGAIN {
		n, err = 0, nil
	}
	if err != nil {
		return fmt.Errorf("load: write: %w", err)
	}
	if n < len(out) { // socket buffer full: wait for EPOLLOUT
		q.out = append(q.out[:0], out[n:]...)
		return p.watch(q, unix.EPOLLIN|unix.EPOLLOUT)
	}
	return nil
}

// writeRest resumes a write that found the socket buffer full.
func (p *poller) writeRest(q *polled) error {
	rest := q.out
	q.out = nil
	if err := p.watch(q, unix.EPOLLIN); err != nil {
		return err
	}
	return p.write(q, rest)
}

// watch sets a connection's epoll event mask.
func (p *poller) watch(q *polled, events uint32) error {
	for i, other := range p.all {
		if other == q {
			change := &unix.EpollEvent{Events: events, Fd: int32(i)}
			return unix.EpollCtl(p.epoll, unix.EPOLL_CTL_MOD, q.fd, change)
		}
	}
	return nil
}

// ready handles a connection's epoll events.
func (p *poller) ready(q *polled, events uint32) {
	if q.over {
		return
	}
	if events&unix.EPOLLOUT != 0 && len(q.out) > 0 {
		if err := p.writeRest(q); err != nil {
			p.end(q, err)
			return
		}
	}
	if events&^unix.EPOLLOUT == 0 {
		return
	}
	p.read(q)
}

// read reads from a connection, and passes a complete response to its session.
func (p *poller) read(q *polled) {
	q.in = grown(q.in)
	n, err := unix.Read(q.fd, q.in[len(q.in):cap(q.in)])
	switch {
	case err == unix.EAGAIN || err == unix.EINTR:
		return
	case err == nil && n == 0:
		err = io.ErrUnexpectedEOF
	}
	if err != nil {
		p.end(q, fmt.Errorf("load: read: %w", err))
		return
	}
	q.in = q.in[:len(q.in)+n]

	a, used, err := parseResponse(q.in)
	if err != nil {
		p.end(q, err)
		return
	}
	if used == 0 {
		return // the response is incomplete
	}
	if err := q.reply(a); err != nil {
		p.end(q, err)
		return
	}
	if a.closes {
		p.end(q, errClosing)
		return
	}
	q.in = append(q.in[:0], q.in[used:]...)
	p.ask(q)
}

// sleepUntil blocks the thread until a deadline, more precisely than time.Sleep.
func sleepUntil(at int64) {
	for left := at - now(); left > 0; left = at - now() {
		ts := unix.NsecToTimespec(left)
		unix.Nanosleep(&ts, nil)
	}
}
