package main

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/internal/testutil/testsize"
)

// outage drops the connections of requests whose path ends in a suffix, more often than the client
// retries by itself.
func outage(t *testing.T, h http.Handler, suffix string, after int32) string {
	var n atomic.Int32
	web := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, suffix) {
			if i := n.Add(1) - after; i > 0 && i <= 4 {
				panic(http.ErrAbortHandler)
			}
		}
		h.ServeHTTP(w, r)
	}))
	web.Config.SetKeepAlivesEnabled(false) // net/http would retry on a reused connection
	web.Start()
	t.Cleanup(web.Close)
	return "--server=" + web.URL
}

func TestSubSurvivesAnOutage(t *testing.T) {
	testsize.RequireUnlessRace(t, testsize.Medium)
	for name, flag := range map[string]string{"consume": "--raw", "ack": "--raw", "peek": "--peek"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := outage(t, newHandler(t), strings.Replace(name, "peek", "consume", 1), 1)
			require.Equal(t, 0, narad("", s, "topic", "add", "t").status)
			require.Equal(t, 0, narad("", s, "pub", "t", "m", "--count=2").status)
			r := narad("", s, "sub", "t", "--raw", "--count=2", flag)
			require.Equal(t, exitOK, r.status, r.stderr)
			require.Equal(t, "m\nm\n", r.stdout)
			require.Regexp(t, "^narad: no response.*; retrying until interrupted\nnarad: reconnected\n$", r.stderr)
		})
	}
	t.Run("never reached", func(t *testing.T) {
		t.Parallel()
		require.Equal(t, exitFailed, narad("", outage(t, newHandler(t), "consume", 0), "sub", "t", "--ack").status)
	})
}

// RTY-08: a message that sub could not print has not failed.
func TestSubReleasesWhatItCannotPrint(t *testing.T) {
	testsize.RequireUnlessRace(t, testsize.Medium)
	s := served(t)
	require.Equal(t, 0, narad("", s, "topic", "add", "t", "--tracked", "--visibility=1h").status)
	require.Equal(t, 0, narad("", s, "pub", "t", "m").status)
	require.Equal(t, exitFailed, run([]string{s, "sub", "t", "--ack"}, nil, brokenPipe{}, io.Discard))

	ctx, interrupt := context.WithCancel(t.Context())
	blocked := writerFunc(func(string) {
		interrupt()
		<-t.Context().Done()
	})
	root := (&app{stdout: blocked, rawOut: blocked, stderr: io.Discard}).root()
	root.SetArgs([]string{s, "sub", "t", "--ack"})
	require.ErrorIs(t, root.ExecuteContext(ctx), errInterrupted)

	require.Contains(t, narad("", s, "sub", "t", "--count=1").stdout, " delivery=1 ")
}

// openMessages returns how many messages of a topic have not been acked.
func openMessages(t *testing.T, c *client.Client, topic string) int64 {
	described, err := c.Topic(t.Context(), topic)
	require.NoError(t, err)
	b := backlogOf(described)
	return b.Waiting + b.Leased + b.Retrying
}

func TestSubByItselfOnlyLooks(t *testing.T) {
	s := served(t)
	require.Zero(t, narad("", s, "topic", "add", "t", "--partitions=1").status)
	for _, payload := range []string{"acked", "first", "second"} {
		require.Zero(t, narad("", s, "pub", "t", payload).status)
	}
	require.Equal(t, "acked\n", narad("", s, "sub", "t", "--count=1", "--raw").stdout)

	ctx, interrupt := context.WithCancel(t.Context())
	var printed string
	out := writerFunc(func(text string) {
		if printed += text; text == "second\n" {
			interrupt()
		}
	})
	root := (&app{stdout: out, rawOut: out, stderr: io.Discard}).root()
	root.SetArgs([]string{s, "sub", "t", "--raw"})
	require.NoError(t, root.ExecuteContext(ctx))
	require.Equal(t, "first\nsecond\n", printed)
	require.EqualValues(t, 2, openMessages(t, clientFor(t, s), "t"))
}

// writerFunc is an io.Writer that passes each write to a function.
type writerFunc func(string)

func (f writerFunc) Write(p []byte) (int, error) {
	f(string(p))
	return len(p), nil
}

// A purge restarts the offsets, so the second message is below the position that --peek had.
func TestPeekFollowsAPurge(t *testing.T) {
	s := served(t)
	require.Equal(t, 0, narad("", s, "topic", "add", "t").status)
	require.Equal(t, 0, narad("", s, "pub", "t", "old", "--partition=0").status)
	lines := make(chan string, 2)
	out := writerFunc(func(line string) { lines <- line })
	go run([]string{s, "sub", "t", "--peek", "--raw", "--count=2"}, nil, out, writerFunc(func(string) {}))
	require.Equal(t, "old\n", <-lines)
	require.Equal(t, 0, narad("", s, "topic", "purge", "t", "-f").status)
	require.Equal(t, 0, narad("", s, "pub", "t", "new", "--partition=0").status)
	select {
	case line := <-lines:
		require.Equal(t, "new\n", line)
	case <-time.After(waitTimeout):
		t.Fatal("the new message was not printed")
	}
}

func TestSubOutlastsAMaintenancePage(t *testing.T) {
	testsize.RequireUnlessRace(t, testsize.Medium)
	h := newHandler(t)
	var consumes atomic.Int32
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "consume") {
			if n := consumes.Add(1); n > 1 && n <= 5 {
				io.WriteString(w, "<html>Back soon</html>")
				return
			}
		}
		h.ServeHTTP(w, r)
	}))
	defer web.Close()
	s := "--server=" + web.URL
	require.Equal(t, 0, narad("", s, "topic", "add", "t").status)
	require.Equal(t, 0, narad("", s, "pub", "t", "m", "--count=2").status)
	r := narad("", s, "sub", "t", "--raw", "--count=2")
	require.Equal(t, exitOK, r.status, r.stderr)
	require.Equal(t, "m\nm\n", r.stdout)
}

func TestSubWaitsForAServerThatIsNotReady(t *testing.T) {
	testsize.RequireUnlessRace(t, testsize.Medium)
	for status, want := range map[int]int{502: exitOK, 503: exitOK, 429: exitOK, 404: exitFailed} {
		h := newHandler(t)
		var consumes atomic.Int32
		web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if strings.HasSuffix(r.URL.Path, "consume") && consumes.Add(1) <= 4 {
				w.WriteHeader(status)
				return
			}
			h.ServeHTTP(w, r)
		}))
		t.Cleanup(web.Close)
		s := "--server=" + web.URL
		require.Equal(t, 0, narad("", s, "topic", "add", "t").status)
		require.Equal(t, 0, narad("", s, "pub", "t", "m").status)
		r := narad("", s, "sub", "t", "--count=1")
		require.Equal(t, want, r.status, "after %d: %s", status, r.stderr)
	}
}
