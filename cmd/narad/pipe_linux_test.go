package main

import (
	"io"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestSubAcksOnlyWhatIsReadFromItsPipe(t *testing.T) {
	s := served(t)
	require.Zero(t, narad("", s, "topic", "add", "t").status)
	require.Zero(t, narad("", s, "pub", "t", "m", "--count=100").status)
	require.Zero(t, narad("", s, "sub", "t", "--peek", "--count=100").status)
	r, w, err := os.Pipe()
	require.NoError(t, err)
	defer w.Close()
	status := make(chan int)
	go func() { status <- run([]string{s, "sub", "t", "--raw", "--count=100"}, nil, w, io.Discard) }()

	_, err = io.ReadFull(r, make([]byte, len("m\nm\n")))
	require.NoError(t, err)
	require.Eventually(t, func() bool {
		unread, _ := hasUnread(w)
		return unread
	}, time.Minute, time.Millisecond)
	require.NoError(t, r.Close())
	require.Equal(t, exitPipe, <-status)
	require.EqualValues(t, 98, openMessages(t, clientFor(t, s), "t"))
}
