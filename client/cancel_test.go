package client

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// pipeClient returns a client that uses net/http's real connection pool over in-memory connections.
// respond returns the raw response to a request.
func pipeClient(t *testing.T, respond func(*http.Request) string) *Client {
	dial := func(context.Context, string, string) (net.Conn, error) {
		near, far := net.Pipe()
		go func() {
			defer far.Close()
			for in := bufio.NewReader(far); ; {
				r, err := http.ReadRequest(in)
				if err != nil {
					return
				}
				_, _ = io.Copy(io.Discard, r.Body)
				_, _ = io.WriteString(far, respond(r))
			}
		}()
		return near, nil
	}
	c, err := New(oneNode, Options{
		Attempts: 1, HTTP: &http.Client{Transport: &http.Transport{DialContext: dial}},
	})
	require.NoError(t, err)
	t.Cleanup(c.Close)
	return c
}

// A consume is cancelled after net/http has passed its connection on to a produce, but before it
// has received its empty response.
func TestCancelDoesNotFailAnotherRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := pipeClient(t, func(r *http.Request) string {
			if strings.HasSuffix(r.URL.Path, "/consume") {
				return "HTTP/1.1 204 No Content\r\n\r\n"
			}
			time.Sleep(time.Millisecond)
			return "HTTP/1.1 202 Accepted\r\nContent-Length: 0\r\n\r\n"
		})
		produced := make(chan error)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{PutIdleConn: func(error) {
			go func() { produced <- c.Produce(t.Context(), Outgoing{Topic: "t", Payload: []byte("x")}) }()
			synctest.Wait()
			cancel()
			synctest.Wait()
		}})
		_, consumed := c.Consume(ctx, "t", ConsumeOptions{})
		err := <-produced
		time.Sleep(time.Second) // let the server finish
		require.NoError(t, err)
		require.ErrorIs(t, consumed, ErrEmpty)
	})
}

func TestDeadlineInterruptsStalledResponse(t *testing.T) {
	for sent, want := range map[string]time.Duration{
		"":                    time.Second,
		"HTTP/1.1 200 OK\r\n": time.Second + cancelGrace,
		"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n{": time.Second,
	} {
		synctest.Test(t, func(t *testing.T) {
			c := pipeClient(t, func(*http.Request) string { return sent })
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			start := time.Now()
			_, err := c.Consume(ctx, "t", ConsumeOptions{})
			require.ErrorIs(t, err, context.DeadlineExceeded, "%q", sent)
			require.Equal(t, want, time.Since(start), "%q", sent)
		})
	}
}

func TestCancelledContextSendsNothing(t *testing.T) {
	virtual(t, oneNode, Options{}, statuses(202), func(t *testing.T, c *Client, tr *transport) {
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		require.ErrorIs(t, c.Produce(ctx, Outgoing{Topic: "t", Payload: []byte("x")}), context.Canceled)
		require.Empty(t, tr.paths())
	})
}
