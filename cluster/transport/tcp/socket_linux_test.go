package tcp

import (
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func socketPair(t *testing.T) (*socket, *net.TCPConn) {
	ln := listen(t)
	near, err := net.Dial("tcp", ln.Addr().String())
	require.NoError(t, err)
	t.Cleanup(func() { near.Close() })
	far, err := ln.Accept()
	require.NoError(t, err)
	t.Cleanup(func() { far.Close() })
	require.NoError(t, near.SetDeadline(time.Now().Add(20*time.Second)))
	return newSocket(near).(*socket), far.(*net.TCPConn)
}

func TestSocketIsReadyOnlyIfAWriteCannotBlock(t *testing.T) {
	s, far := socketPair(t)
	require.False(t, s.ready(maxReady+1))
	sent := 0
	for ; s.ready(maxReady); sent += maxReady { // nobody reads
		_, err := s.Write(make([]byte, maxReady))
		require.NoError(t, err)
	}
	require.Positive(t, sent)

	// A write that does not fit waits for the reader.
	const large = 8 << 20
	go func() {
		s.Write(make([]byte, large))
		s.Close()
	}()
	got, err := io.Copy(io.Discard, far)
	require.NoError(t, err)
	require.EqualValues(t, sent+large, got)
	require.False(t, s.ready(1))
}

func TestSocketErrorsMatchPackageNet(t *testing.T) {
	for want, cause := range map[error]func(s *socket, far *net.TCPConn){
		io.EOF:                 func(_ *socket, far *net.TCPConn) { far.Close() },
		syscall.ECONNRESET:     func(_ *socket, far *net.TCPConn) { far.SetLinger(0); far.Close() },
		net.ErrClosed:          func(s *socket, _ *net.TCPConn) { s.Close() },
		os.ErrDeadlineExceeded: func(s *socket, _ *net.TCPConn) { s.SetDeadline(time.Now()) },
	} {
		s, far := socketPair(t)
		cause(s, far)
		n, err := s.Read(make([]byte, 1))
		require.Zero(t, n)
		require.ErrorIs(t, err, want)
		if want != io.EOF {
			require.ErrorContains(t, err, "read tcp "+s.LocalAddr().String())
		}
	}
}
