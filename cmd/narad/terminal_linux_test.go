package main

import (
	"bufio"
	"bytes"
	"fmt"
	"os"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

// terminal returns a pseudo-terminal and the file from which to read its output.
func terminal(t *testing.T) (tty, screen *os.File) {
	t.Helper()
	screen, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Skip("there are no terminals here: ", err)
	}
	t.Cleanup(func() { screen.Close() })
	require.NoError(t, unix.IoctlSetPointerInt(int(screen.Fd()), unix.TIOCSPTLCK, 0))
	n, err := unix.IoctlGetInt(int(screen.Fd()), unix.TIOCGPTN)
	require.NoError(t, err)
	tty, err = os.OpenFile(fmt.Sprintf("/dev/pts/%d", n), os.O_RDWR|unix.O_NOCTTY, 0)
	require.NoError(t, err)
	t.Cleanup(func() { tty.Close() })
	return tty, screen
}

// Control characters in a message do not reach a terminal, except with --raw. A pipe gets every
// byte unchanged.
func TestSubAtATerminal(t *testing.T) {
	s := served(t)
	const payload = "\x1b]0;owned\x07 Grüße"
	require.Equal(t, 0, narad("", s, "topic", "add", "orders").status)
	require.Equal(t, 0, narad(payload, s, "pub", "orders", "--count=3", "--partition=0").status)
	tty, screen := terminal(t)
	read := func(args ...string) string {
		var stderr bytes.Buffer
		require.Equal(t, 0, run(append([]string{s}, args...), nil, tty, &stderr), stderr.String())
		line, err := bufio.NewReader(screen).ReadString('\n')
		require.NoError(t, err)
		return line
	}
	require.Contains(t, read("sub", "orders", "--count=1"), `Z \x1b]0;owned\x07 Grüße`)
	require.Equal(t, payload+"\r\n", read("sub", "orders", "--count=1", "--raw"))
	require.Contains(t, narad("", s, "sub", "orders", "--count=1").stdout, payload)
}
