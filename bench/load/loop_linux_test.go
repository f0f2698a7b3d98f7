package load

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

// A session whose event mask cannot be changed fails, instead of waiting for the response to a
// request that it has sent only in part.
func TestReadyReportsWatchError(t *testing.T) {
	f, err := os.Open(os.DevNull)
	require.NoError(t, err)
	defer f.Close()
	q := &polled{file: f, fd: int(f.Fd()), out: []byte("rest of a request")}
	l := &loop{errs: make(chan error, 1)}
	p := &poller{loop: l, epoll: -1, all: []*polled{q}, live: 1}

	p.ready(q, unix.EPOLLOUT)

	require.ErrorIs(t, l.wait(), unix.EBADF)
	require.Zero(t, p.live)
}
