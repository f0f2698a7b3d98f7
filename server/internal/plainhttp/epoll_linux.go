package plainhttp

import (
	"errors"
	"net"
	"os"
	"runtime"
	"unsafe"

	"golang.org/x/sys/unix"

	"narad/internal/rawsock"
)

// epoll is the poller for TCP connections.
type epoll struct {
	fd     int
	wake   int  // an eventfd, which interrupt writes to
	yields bool // there is only one processor
	events [maxEvents]unix.EpollEvent
}

// maxEvents limits the length of a round, which must normally end before the watchdog steps in.
const maxEvents = 128

func newEpoll() (poller, error) {
	fd, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return nil, os.NewSyscallError("epoll_create1", err)
	}
	p := &epoll{fd: fd, yields: runtime.GOMAXPROCS(0) == 1}
	p.wake, err = unix.Eventfd(0, unix.EFD_CLOEXEC|unix.EFD_NONBLOCK)
	if err != nil {
		unix.Close(fd)
		return nil, os.NewSyscallError("eventfd", err)
	}
	if err := p.watch(p.wake, unix.EPOLLIN); err != nil {
		p.close()
		return nil, err
	}
	return p, nil
}

// watch registers fd for edge-triggered events.
func (p *epoll) watch(fd int, events uint32) error {
	e := unix.EpollEvent{Events: events | unix.EPOLLET, Fd: int32(fd)}
	return os.NewSyscallError("epoll_ctl", unix.EpollCtl(p.fd, unix.EPOLL_CTL_ADD, fd, &e))
}

// add replaces c with a duplicate of its descriptor. Otherwise every packet would also wake the Go
// runtime's poller.
func (p *epoll) add(c net.Conn) (fd int, _ descriptor, err error) {
	raw, err := c.(*net.TCPConn).SyscallConn()
	if err != nil {
		return 0, nil, err
	}
	controlErr := raw.Control(func(from uintptr) {
		fd, err = unix.FcntlInt(from, unix.F_DUPFD_CLOEXEC, 0)
	})
	if err := errors.Join(controlErr, err); err != nil {
		return 0, nil, err
	}
	if err := p.watch(fd, unix.EPOLLIN|unix.EPOLLOUT|unix.EPOLLRDHUP); err != nil {
		unix.Close(fd)
		return 0, nil, err
	}
	c.Close()
	return fd, rawSocket(fd), nil
}

func (p *epoll) wait(dst []event, block bool) []event {
	// A busy loop never has to wait, and so never gives up its processor. If there is no other,
	// flushers and all other goroutines would run only when the runtime preempts it.
	if p.yields && block {
		runtime.Gosched()
	}

	// Poll with a zero timeout first. That cannot block, so it can be a raw system call, which
	// bypasses the Go scheduler.
	ready, _, _ := unix.RawSyscall6(unix.SYS_EPOLL_PWAIT, uintptr(p.fd),
		uintptr(unsafe.Pointer(&p.events)), maxEvents, 0, 0, 0)
	n := int(ready) // negative after an error
	if n <= 0 && block {
		var err error
		n, err = unix.EpollWait(p.fd, p.events[:], -1)
		if err != nil && err != unix.EINTR {
			panic(os.NewSyscallError("epoll_wait", err)) // only a closed descriptor causes this
		}
	}

	for _, e := range p.events[:max(n, 0)] {
		const broken = unix.EPOLLHUP | unix.EPOLLERR
		hungUp := e.Events&(unix.EPOLLRDHUP|broken) != 0
		dst = append(dst, event{
			id:       int(e.Fd),
			hungUp:   hungUp,
			readable: hungUp || e.Events&unix.EPOLLIN != 0,
			writable: e.Events&(unix.EPOLLOUT|broken) != 0,
		})
	}
	return dst
}

// interrupt adds to the eventfd's counter, which takes an eight-byte write.
func (p *epoll) interrupt() { unix.Write(p.wake, []byte{1, 0, 0, 0, 0, 0, 0, 0}) }

func (p *epoll) close() {
	unix.Close(p.wake)
	unix.Close(p.fd)
}

// rawSocket is the descriptor of a non-blocking socket.
type rawSocket int

func (fd rawSocket) read(p []byte) (int, error)  { return rawsock.Read(int(fd), p) }
func (fd rawSocket) write(p []byte) (int, error) { return rawsock.Write(int(fd), p) }
func (fd rawSocket) closeWrite() error           { return unix.Shutdown(int(fd), unix.SHUT_WR) }
func (fd rawSocket) close()                      { unix.Close(int(fd)) }

func (fd rawSocket) peek() (int, error) {
	n, _, err := unix.Recvfrom(int(fd), make([]byte, 1), unix.MSG_PEEK)
	return n, err
}

func (fd rawSocket) peer() Peer { return peerOfSocket(int(fd)) }

// TCP states, from the kernel's tcp_states.h.
const tcpEstablished, tcpClose = 1, 7

// peerOfSocket asks the kernel about a TCP socket. It returns the zero Peer if that fails.
func peerOfSocket(fd int) Peer {
	info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
	if err != nil {
		return Peer{}
	}
	p := Peer{HungUp: info.State != tcpEstablished, Reset: info.State == tcpClose}
	if p.HungUp || info.Unacked > 0 || info.Notsent_bytes > 0 {
		// Unlike the counts in info, these outlast a reset. They are 0 after an error.
		p.Unacked, _ = unix.IoctlGetInt(fd, unix.SIOCOUTQ)
		p.Unsent, _ = unix.IoctlGetInt(fd, unix.SIOCOUTQNSD)
	}
	return p
}
