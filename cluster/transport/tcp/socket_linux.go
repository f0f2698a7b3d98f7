package tcp

import (
	"io"
	"net"
	"os"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"

	"narad/internal/rawsock"
)

// maxReady is the largest write that is assumed to fit in a writable socket. Linux reports a socket
// as writable while a third of its send buffer is free, and by default that is at least 40 KiB.
const maxReady = 8 << 10

// socket is a TCP connection whose system calls bypass the Go scheduler; see package rawsock.
type socket struct {
	net.Conn
	raw     syscall.RawConn
	in, out transfer

	poll     func(fd uintptr) // sets writable; bound once, so that ready does not allocate
	writable bool
}

// transfer is the state of one direction. TLS never overlaps two reads or two writes.
type transfer struct {
	op  string // "read" or "write", for errors
	do  func(fd int, p []byte) (int, error)
	try func(fd uintptr) bool // the call method, bound once
	// The argument and results of do. They are fields so that a transfer allocates no closure.
	buf []byte
	n   int
	err error
}

// newSocket returns c as a socket, or unchanged if it is not a TCP connection.
func newSocket(c net.Conn) net.Conn {
	tcp, ok := c.(*net.TCPConn)
	if !ok {
		return c
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return c
	}
	s := &socket{Conn: c, raw: raw}
	s.in = transfer{op: "read", do: rawsock.Read, try: s.in.call}
	s.out = transfer{op: "write", do: rawsock.Write, try: s.out.call}
	s.poll = func(fd uintptr) { s.writable = isWritable(fd) }
	return s
}

// call makes the system call. It returns false to wait for the socket.
func (t *transfer) call(fd uintptr) bool {
	for {
		t.n, t.err = t.do(int(fd), t.buf)
		if t.err != unix.EINTR {
			return t.err != unix.EAGAIN
		}
	}
}

func (s *socket) Read(p []byte) (int, error) {
	if len(p) == 0 {
		return s.Conn.Read(p)
	}
	n, err := s.run(&s.in, s.raw.Read, p)
	if n == 0 && err == nil {
		err = io.EOF
	}
	return n, err
}

func (s *socket) Write(p []byte) (done int, err error) {
	for done < len(p) {
		n, err := s.run(&s.out, s.raw.Write, p[done:])
		if err != nil {
			return done, err
		}
		done += n
	}
	return done, nil
}

// run transfers a prefix of p, using await to retry until the socket is ready. Its errors look like
// those of package net.
func (s *socket) run(t *transfer, await func(func(uintptr) bool) error, p []byte) (int, error) {
	t.buf = p
	err := await(t.try)
	t.buf = nil
	if failed, ok := err.(*net.OpError); ok {
		err = failed.Err
	} else if err == nil && t.err != nil {
		err = os.NewSyscallError(t.op, t.err)
	}
	if err != nil {
		return 0, &net.OpError{Op: t.op, Net: "tcp", Source: s.LocalAddr(), Addr: s.RemoteAddr(), Err: err}
	}
	return t.n, nil
}

// ready reports whether the send buffer has room for n bytes.
func (s *socket) ready(n int) bool {
	return n <= maxReady && s.raw.Control(s.poll) == nil && s.writable
}

// isWritable polls the socket without waiting.
func isWritable(fd uintptr) bool {
	var noWait unix.Timespec
	p := unix.PollFd{Fd: int32(fd), Events: unix.POLLOUT}
	unix.RawSyscall6(unix.SYS_PPOLL,
		uintptr(unsafe.Pointer(&p)), 1, uintptr(unsafe.Pointer(&noWait)), 0, 0, 0)
	return p.Revents == unix.POLLOUT // 0 after an error
}
