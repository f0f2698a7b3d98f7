package client

import (
	"context"
	"errors"
	"log"
	"net/url"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestHandlerThatIsNotReadyFailsNoJob(t *testing.T) {
	q := newFakeQueue()
	q.addMany("t", 50)
	q.add("t", "last", 2)
	virtual(t, oneNode, Options{}, q.respond, func(t *testing.T, c *Client, _ *transport) {
		readyAt := time.Now().Add(time.Minute)
		var tries, reports atomic.Int32
		o := WorkOptions{Report: func(error) { reports.Add(1) }}
		stop := startWork(t, c, "t", o, func(context.Context, *Message) error {
			if time.Now().Before(readyAt) {
				tries.Add(1)
				return ErrNotReady
			}
			return nil
		})
		time.Sleep(time.Minute + 2*maxStandby)
		stop()
		require.Equal(t, 51, q.count(isAcked))
		require.Equal(t, 1, q.count(hasFailed))
		require.InDelta(t, 17, reports.Load(), 2, "six doublings, and then one every 5 s")
		require.LessOrEqual(t, tries.Load(), 8*reports.Load())
	})
}

// A lease would use up the topic's rate, and jobs that wait for a probe would start in a bunch.
func TestWorkLeasesNothingUntilItsProbeSucceeds(t *testing.T) {
	for _, result := range []error{ErrNotReady, ErrCrashed} {
		q := newFakeQueue()
		q.addMany("t", 5)
		virtual(t, oneNode, Options{}, q.respond, func(t *testing.T, c *Client, _ *transport) {
			var isUp atomic.Bool
			var runs atomic.Int32
			o := WorkOptions{Workers: 1, IdleTimeout: time.Second, Monitor: new(WorkMonitor), Report: func(error) {}}
			o.Probe = func(context.Context) error {
				if !isUp.Load() {
					return errBroken
				}
				return nil
			}
			stop := startWork(t, c, "t", o, func(context.Context, *Message) error {
				if runs.Add(1) == 1 {
					isUp.Store(false)
					return result
				}
				return nil
			})
			for want := range 2 {
				time.Sleep(time.Minute)
				require.EqualValues(t, want, runs.Load(), result)
				require.Equal(t, WorkState{Connected: true, NotReady: true}, o.Monitor.State())
				isUp.Store(true)
			}
			time.Sleep(2 * maxStandby)
			stop()
			require.Equal(t, 5, q.count(isAcked))
		})
	}
}

// A probe that began before a crash says nothing about the time after it.
func TestCrashDuringAProbeNeedsAnother(t *testing.T) {
	q := newFakeQueue()
	q.addMany("t", 10)
	virtual(t, oneNode, Options{}, q.respond, func(t *testing.T, c *Client, _ *transport) {
		var down atomic.Bool
		var runs, whileDown atomic.Int32
		o := WorkOptions{Workers: 2, Prefetch: -1, Report: func(error) {}}
		o.Probe = func(context.Context) error {
			wasDown := down.Load()
			time.Sleep(200 * time.Millisecond)
			if wasDown {
				return errBroken
			}
			return nil
		}
		stop := startWork(t, c, "t", o, func(context.Context, *Message) error {
			switch runs.Add(1) {
			case 1:
				return ErrCrashed
			case 2:
				time.Sleep(100 * time.Millisecond)
				down.Store(true)
				return ErrCrashed
			}
			whileDown.Add(1)
			return ErrNotReady
		})
		time.Sleep(10 * time.Second)
		stop()
		require.Zero(t, whileDown.Load())
	})
}

func TestBackoffInAPlainTopicOccupiesNoWorker(t *testing.T) {
	q := newFakeQueue()
	q.plain = true
	q.add("t", "backoff", 0)
	q.addMany("t", 5)
	virtual(t, oneNode, Options{}, q.respond, func(t *testing.T, c *Client, _ *transport) {
		backoff := 3 * q.timeout
		var deliveries atomic.Int32
		stop := startWork(t, c, "t", WorkOptions{Workers: 1}, func(_ context.Context, m *Message) error {
			if m.Offset > 0 {
				return nil
			}
			deliveries.Add(1)
			return RetryAfter(backoff)
		})
		time.Sleep(backoff - time.Second)
		require.Equal(t, 5, q.count(isAcked))
		require.EqualValues(t, 1, deliveries.Load())
		time.Sleep(3 * time.Second)
		require.EqualValues(t, 2, deliveries.Load())
		stop()
		require.Zero(t, q.count(isLeased))
	})
}

// An operator who meets 429s adds a concurrency, and the leases of jobs in backoff would then take
// its places.
func TestBackoffEndsItsLeaseOnceTheTopicIsTracked(t *testing.T) {
	q := newFakeQueue()
	q.plain = true
	q.addMany("t", 1)
	var delays []string
	respond := func(r request) reply {
		q.mu.Lock()
		q.plain = r.at < time.Minute
		if query, _ := url.ParseQuery(r.query); query.Get("extend") == "release" {
			delays = append(delays, query.Get("delay"))
		}
		q.mu.Unlock()
		return q.respond(r)
	}
	virtual(t, oneNode, Options{}, respond, func(t *testing.T, c *Client, _ *transport) {
		var runs atomic.Int32
		stop := startWork(t, c, "t", WorkOptions{}, func(context.Context, *Message) error {
			if runs.Add(1) == 1 {
				return Later(time.Hour)
			}
			return nil // the fake has no delays
		})
		time.Sleep(time.Minute + 2*describeLasts)
		stop()
		require.Len(t, delays, 1)
		rest, err := time.ParseDuration(delays[0])
		require.NoError(t, err)
		require.InDelta(t, time.Hour-time.Minute, rest, float64(2*describeLasts))
	})
}

func TestIdleTimeoutWaitsForOutagesAndJobs(t *testing.T) {
	const outage, job, idle = time.Minute, time.Minute, 5 * time.Second
	q := newFakeQueue()
	q.addMany("t", 1)
	respond := func(r request) reply {
		if r.at < outage {
			return reply{status: 503}
		}
		return q.respond(r)
	}
	virtual(t, oneNode, Options{}, respond, func(t *testing.T, c *Client, _ *transport) {
		end := time.Now().Add(outage + job + idle)
		require.NoError(t, c.Work(t.Context(), "t", WorkOptions{IdleTimeout: idle}, taking(job)))
		require.WithinRange(t, time.Now(), end, end.Add(idle))
		require.Equal(t, 1, q.count(isAcked))
	})
}

func TestIdleTimeoutWaitsForALimit(t *testing.T) {
	const heldFor, idle = time.Minute, 5 * time.Second
	q := newFakeQueue()
	respond := func(r request) reply {
		if r.at < heldFor && r.path == "/v1/topics/t" {
			return reply{status: 200, body: `{"visibility_timeout_ms":1,"rate":"1/m","partition_stats":[{"waiting_messages":1}]}`}
		}
		return q.respond(r)
	}
	virtual(t, oneNode, Options{}, respond, func(t *testing.T, c *Client, _ *transport) {
		end := time.Now().Add(heldFor)
		require.NoError(t, c.Work(t.Context(), "t", WorkOptions{IdleTimeout: idle}, taking(0)))
		require.WithinRange(t, time.Now(), end, end.Add(idle))
	})
}

func TestWorkLogsErrorsByDefault(t *testing.T) {
	var logged strings.Builder
	log.SetOutput(&logged) // of slog's default handler
	defer log.SetOutput(os.Stderr)
	q := newFakeQueue()
	q.addMany("t", 1)
	virtual(t, oneNode, Options{}, q.respond, func(t *testing.T, c *Client, _ *transport) {
		fail := func(context.Context, *Message) error { return errors.New("boom") }
		require.NoError(t, c.Work(t.Context(), "t", WorkOptions{IdleTimeout: time.Minute}, fail))
	})
	require.Regexp(t, `WARN narad worker topic=t error=.*boom`, logged.String())
}
