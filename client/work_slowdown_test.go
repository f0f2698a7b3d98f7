package client

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
)

var errBroken = errors.New("broken")

// countingSlowdowns returns options that count the reports of ErrSlowdown.
func countingSlowdowns(n *atomic.Int32) WorkOptions {
	return WorkOptions{Monitor: new(WorkMonitor), Report: func(err error) {
		if errors.Is(err, ErrSlowdown) {
			n.Add(1)
		}
	}}
}

func TestWorkSlowsDownUntilAJobSucceeds(t *testing.T) {
	for _, result := range []error{errBroken, ErrCrashed, RetryAfter(time.Second)} {
		q := newFakeQueue()
		q.addMany("t", 500)
		virtual(t, oneNode, Options{}, q.respond, func(t *testing.T, c *Client, _ *transport) {
			var runs, slowdowns atomic.Int32
			o := countingSlowdowns(&slowdowns)
			stop := startWork(t, c, "t", o, func(context.Context, *Message) error {
				if time.Since(epoch) < 20*time.Second {
					runs.Add(1)
					return result
				}
				return nil
			})
			time.Sleep(19 * time.Second)
			require.Equal(t, WorkState{Connected: true, Slowed: true}, o.Monitor.State())
			time.Sleep(maxSlowdownGap + time.Second)
			require.Equal(t, WorkState{Connected: true}, o.Monitor.State())
			stop()
			// The fake has no backoff, so a message fails three times before the next one's turn.
			require.InDelta(t, 100, runs.Load(), 30, result)
			require.EqualValues(t, 1, slowdowns.Load())
			require.Greater(t, q.count(isAcked), 450)
		})
	}
}

// A handler that turns down every message is noticed, and one that turns down those of one tenant
// does not hold up the others for long.
func TestVerdictsSlowWorkOnlyToTenASecond(t *testing.T) {
	testsize.Require(t, testsize.Long) // the fake returns a message at once, which costs CPU time
	const refused = 300
	for _, result := range []error{Later(10 * time.Minute), ErrReject} {
		q := newFakeQueue()
		q.addMany("t", refused+1)
		virtual(t, oneNode, Options{}, q.respond, func(t *testing.T, c *Client, _ *transport) {
			var slowdowns atomic.Int32
			stop := startWork(t, c, "t", countingSlowdowns(&slowdowns), func(_ context.Context, m *Message) error {
				if m.Offset < refused {
					return result
				}
				return nil
			})
			time.Sleep(refused * maxVerdictGap / 2)
			require.EqualValues(t, 1, slowdowns.Load(), result)
			require.Zero(t, q.count(isAcked))
			time.Sleep(refused * maxVerdictGap / 2)
			require.Equal(t, 1, q.count(isAcked), result)
			stop()
		})
	}
}

// One 429 among twenty failures must not undo the slowdown that the failures have earned.
func TestRareVerdictsKeepTheSlowdown(t *testing.T) {
	q := newFakeQueue()
	q.addMany("t", 6000)
	virtual(t, oneNode, Options{}, q.respond, func(t *testing.T, c *Client, _ *transport) {
		var runs, failures atomic.Int32
		stop := startWork(t, c, "t", WorkOptions{Report: func(error) {}}, func(context.Context, *Message) error {
			if runs.Add(1)%20 == 0 {
				return Later(time.Hour)
			}
			failures.Add(1)
			return errBroken
		})
		time.Sleep(DefaultMaxSlowdown - time.Second)
		stop()
		require.Less(t, int(failures.Load()), 400)
	})
}

func TestSlowdownEndsAtItsLimit(t *testing.T) {
	q := newFakeQueue()
	q.addMany("t", 500)
	virtual(t, oneNode, Options{}, q.respond, func(t *testing.T, c *Client, _ *transport) {
		var slowdowns atomic.Int32
		o := countingSlowdowns(&slowdowns)
		o.MaxSlowdown = time.Minute
		stop := startWork(t, c, "t", o, func(context.Context, *Message) error { return errBroken })
		time.Sleep(time.Minute)
		require.Less(t, q.count(hasFailed), 60)
		time.Sleep(time.Minute)
		stop()
		require.Equal(t, 500, q.count(hasFailed))
		require.EqualValues(t, 1, slowdowns.Load())
	})
}

func TestJobThatHangsDoesNotProlongASlowdown(t *testing.T) {
	q := newFakeQueue()
	q.addMany("t", 200)
	virtual(t, oneNode, Options{}, q.respond, func(t *testing.T, c *Client, _ *transport) {
		var slowdowns atomic.Int32
		var hung atomic.Bool
		o := countingSlowdowns(&slowdowns)
		o.Isolation = -1
		stop := startWork(t, c, "t", o, func(ctx context.Context, m *Message) error {
			switch {
			case hung.Load():
				return nil
			case slowdowns.Load() > 0 && m.DeliveryCount == 1 && !hung.Swap(true):
				<-ctx.Done()
			}
			return errBroken
		})
		time.Sleep(10 * time.Second)
		require.True(t, hung.Load())
		require.Greater(t, q.count(isAcked), 150)
		stop()
	})
}

// Bad messages that keep returning must not keep a new one from its turn.
func TestReturningMessagesDoNotDelayANewOne(t *testing.T) {
	for name, test := range map[string]struct {
		plain  bool
		bad    int
		result error
	}{
		"one that fails":        {true, 1, errBroken},
		"many that back off":    {true, 30, RetryAfter(time.Second)},
		"many that are put off": {false, 30, Later(time.Second)},
	} {
		q := newFakeQueue()
		q.plain = test.plain
		q.addMany("t", test.bad)
		virtual(t, oneNode, Options{}, q.respond, func(t *testing.T, c *Client, _ *transport) {
			stop := startWork(t, c, "t", WorkOptions{Report: func(error) {}}, func(_ context.Context, m *Message) error {
				time.Sleep(20 * time.Millisecond)
				if int(m.Offset) < test.bad {
					return test.result
				}
				return nil
			})
			time.Sleep(30 * time.Second)
			q.addMany("t", 1)
			time.Sleep(2 * time.Second)
			stop()
			require.Equal(t, 1, q.count(isAcked), name)
		})
	}
}

// Later and ErrCrashed reach the server. If it refuses a delay, it gets a plain nack.
func TestWorkSendsLaterAndCrashed(t *testing.T) {
	for _, test := range []struct {
		result        error
		refused, want string
	}{
		{Later(0), "nothing", "extend=release&delay=1s"},
		{Later(time.Minute), "delay", "extend=0&error=message put off for 1m0s"},
		{fmt.Errorf("x%.0w", ErrCrashed), "nothing", "extend=0&crashed=true&error=x&delay=1s"},
	} {
		var accepted []string
		respond := func(r request) reply {
			switch query, _ := url.QueryUnescape(r.query); {
			case !strings.HasSuffix(r.path, "/ack"):
				return reply{status: 200, body: `{"messages":[{"topic":"t","receipt_handle":"h","delivery_count":1}]}`}
			case strings.Contains(query, test.refused):
				return reply{status: 400}
			case !strings.HasSuffix(query, "extend=true"):
				accepted = append(accepted, strings.TrimPrefix(query, "receipt_handle=h&"))
			}
			return reply{status: 204}
		}
		virtual(t, oneNode, Options{}, inTrackedTopic(respond), func(t *testing.T, c *Client, _ *transport) {
			ctx, stop := context.WithCancel(t.Context())
			o := WorkOptions{Workers: 1, Visibility: time.Hour, Report: func(error) {}}
			require.NoError(t, c.Work(ctx, "t", o, func(context.Context, *Message) error {
				stop()
				return test.result
			}))
			require.Equal(t, []string{test.want}, accepted)
		})
	}
}
