//go:build unix

package worker

import (
	"bufio"
	"context"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/internal/testutil/testsize"
)

// shell returns a command that runs script, and its output. That ends once release has been called
// and all of the command's processes are gone.
func shell(t *testing.T, script string) (c *Command, output *bufio.Reader, release func() error) {
	r, w, err := os.Pipe()
	require.NoError(t, err)
	t.Cleanup(func() { r.Close(); w.Close() })
	require.NoError(t, r.SetReadDeadline(time.Now().Add(time.Minute)))
	c, err = NewCommand([]string{"sh", "-c", script}, w, io.Discard)
	require.NoError(t, err)
	return c, bufio.NewReader(r), w.Close
}

func rest(t *testing.T, output io.Reader) string {
	text, err := io.ReadAll(output)
	require.NoError(t, err, "a process has outlived its job")
	return string(text)
}

func TestCommandResults(t *testing.T) {
	unread := &client.Message{Payload: make([]byte, 1<<20)}
	for script, want := range map[string]result{
		`exit 0`:                           {outcome: done},
		`sleep 600 & exit 0`:               {outcome: done},
		`echo no good >&2; exit 65`:        {outcome: rejected, text: "exit status 65: no good"},
		`printf 'a\n\377b' >&2; exit 3`:    {outcome: failed, text: "exit status 3: a b"},
		`exit 127`:                         {outcome: failed, text: "exit status 127"},
		`exit 75`:                          {outcome: later, text: "exit status 75", delay: defaultDelay},
		`printf "E\n  at f\n" >&2; exit 1`: {outcome: failed, text: "exit status 1: E"},
		`kill -9 $$`:                       {outcome: failed, text: "signal: killed"},
		`kill $$`:                          {outcome: terminated, text: "signal: terminated"},
	} {
		c, output, release := shell(t, script)
		require.Equal(t, want, c.handle(t.Context(), unread), script)
		release()
		rest(t, output)
	}
}

func TestCommandGetsTheFacts(t *testing.T) {
	t.Setenv("NARAD_JOB_HEADER_INHERITED", "x")
	c, output, release := shell(t, `cat; env | grep ^NARAD_JOB_ | LC_ALL=C sort`)
	c.handle(t.Context(), &client.Message{
		Topic: "t", Partition: 1, Offset: 2, ID: "$(id)", DeliveryCount: 3, Key: []byte("\x00"),
		Headers: map[string]string{"path": "/evil", "a-b.c": "é"}, Payload: []byte("\xff\x00"),
		Attributes: []client.Attribute{{Name: "Color", Value: []byte("red")}, {Name: "Big", Value: make([]byte, 1<<20)}},
	})
	release()
	require.Equal(t, "\xff\x00"+`NARAD_JOB_ATTRIBUTE_COLOR=red
NARAD_JOB_DELIVERY_COUNT=3
NARAD_JOB_HEADERS={"a-b.c":"é","path":"/evil"}
NARAD_JOB_HEADER_A_B_C=é
NARAD_JOB_HEADER_PATH=/evil
NARAD_JOB_ID=$(id)
NARAD_JOB_KEY_BASE64=AA==
NARAD_JOB_OFFSET=2
NARAD_JOB_OMITTED=1
NARAD_JOB_PARTITION=1
NARAD_JOB_TOPIC=t
`, rest(t, output))
}

func TestLargestFactsFitTheEnvironment(t *testing.T) {
	c, _, _ := shell(t, `exit 0`)
	m := &client.Message{Key: make([]byte, 64<<10), Headers: map[string]string{"a": strings.Repeat("<", 16<<10)}}
	require.Equal(t, result{outcome: done}, c.handle(t.Context(), m))
}

func TestOutputTakesNoMemory(t *testing.T) {
	c, _, _ := shell(t, `head -c 100000000 /dev/zero >&2; echo the end >&2; exit 1`)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	r := c.handle(t.Context(), &client.Message{})
	runtime.ReadMemStats(&after)
	require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(20<<20))
	require.Regexp(t, `^exit status 1: .{0,220}the end$`, r.text)
}

func TestProcessGroupEndsWithTheJob(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	for name, test := range map[string]struct {
		script string
		cause  error
	}{
		"ignores SIGTERM":     {`trap "" TERM; sleep 600 & echo; wait`, client.ErrTimedOut},
		"another group":       {`timeout 600 sh -c "echo; exec sleep 600" & wait`, client.ErrTimedOut},
		"exits with 0 for it": {`trap "exit 0" TERM; sleep 600 & echo; wait`, context.Canceled},
		"the lease can expire": {
			`trap "echo still running" TERM; sleep 600 & echo; wait`, &client.NotRenewedError{StopBy: time.Now()},
		},
	} {
		t.Run(name, func(t *testing.T) {
			if name == "another group" && runtime.GOOS != "linux" {
				t.Skip("needs Linux")
			}
			c, output, release := shell(t, test.script)
			ctx, cancel := context.WithCancelCause(t.Context())
			go func() {
				output.ReadByte()
				cancel(test.cause)
			}()
			require.Equal(t, interrupted, c.handle(ctx, &client.Message{}).outcome)
			release()
			require.Empty(t, rest(t, output))
		})
	}
}

func TestCommandCleansUpAfterLosingItsLease(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	for name, cause := range map[string]error{
		"taken away":  client.ErrLeaseLost,
		"not renewed": &client.NotRenewedError{StopBy: time.Now().Add(time.Hour)},
	} {
		t.Run(name, func(t *testing.T) {
			c, output, release := shell(t, `trap "echo clean; exit" TERM; sleep 600 & echo; wait`)
			ctx, cancel := context.WithCancelCause(t.Context())
			go func() {
				output.ReadByte()
				cancel(cause)
			}()
			require.Equal(t, interrupted, c.handle(ctx, &client.Message{}).outcome)
			release()
			require.Equal(t, "clean\n", rest(t, output))
		})
	}
}

func TestCommandThatCannotStart(t *testing.T) {
	write := func(text string) func(string) error {
		return func(path string) error { return os.WriteFile(path, []byte(text), 0o700) }
	}
	for name, test := range map[string]struct {
		interpreter []string
		damage      func(path string) error
	}{
		"removed":               {nil, os.Remove},
		"script removed":        {[]string{"sh", "-eu"}, os.Remove},
		"not executable":        {nil, func(path string) error { return os.Chmod(path, 0o600) }},
		"no first line":         {nil, write("exit 0\n")},
		"no interpreter":        {nil, write("#!/no/such/shell\n")},
		"no interpreter in env": {nil, write("#!/usr/bin/env no-such-shell\n")},
		"line ends of Windows":  {nil, write("#!/bin/sh\r\n")},
	} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "job.sh")
			require.NoError(t, write("#!/usr/bin/env sh\n")(path))
			args := append(test.interpreter, path)
			c, err := NewCommand(args, nil, io.Discard)
			require.NoError(t, err)
			require.Equal(t, result{outcome: done}, c.handle(t.Context(), &client.Message{}))

			require.NoError(t, test.damage(path))
			require.Equal(t, notReady, c.handle(t.Context(), &client.Message{}).outcome)
			require.ErrorContains(t, c.probe(t.Context()), path)
			_, err = NewCommand(args, nil, io.Discard)
			require.ErrorContains(t, err, path)
		})
	}
}

func TestCommandGetsNoCredentials(t *testing.T) {
	for _, name := range []string{
		"NARAD_USER", "NARAD_PASS", "NARAD_PASS_FILE", "NARAD_ADMIN_PASSWORD", "NARAD_ADMIN_PASSWORD_FILE",
		"NARAD_CLUSTER_SECRET", "NARAD_CLUSTER_SECRET_PREVIOUS",
	} {
		t.Setenv(name, "marked")
	}
	t.Setenv("NARAD_ADDR", "marked")
	t.Setenv("DATABASE_PASSWORD", "marked")
	c, output, release := shell(t, "env | grep =marked | sort")
	require.Equal(t, done, c.handle(t.Context(), &client.Message{}).outcome)
	release()
	require.Equal(t, "DATABASE_PASSWORD=marked\nNARAD_ADDR=marked\n", rest(t, output))
}
