package client

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// A crash fails whatever is leased. So while a last delivery runs, the client holds nothing else,
// and while another job runs, the client's last deliveries are tentative.
func TestLastDeliveryRunsAlone(t *testing.T) {
	for _, o := range []WorkOptions{{}, {Workers: 2, Prefetch: 10}} {
		q := newFakeQueue()
		for _, topic := range []string{"t", "u"} {
			for _, failures := range []int{0, 2, 1, 0, 0, 2, 2, 1} {
				q.add(topic, "job", failures)
			}
		}
		virtual(t, threeNodes, Options{}, q.respond, func(t *testing.T, c *Client, _ *transport) {
			var endangered, excused atomic.Int32
			handle := func(_ context.Context, m *Message) error {
				if m.Isolated {
					endangered.Add(int32(q.count(isLeased) - 1))
					excused.Add(int32(q.count(func(e *entry) bool { return isLeased(e) && e.tentative })))
				}
				time.Sleep(100*time.Millisecond + time.Duration(m.Offset)*time.Microsecond)
				endangered.Add(int32(q.count(func(e *entry) bool {
					isOther := e.offset != int(m.Offset) && isLeased(e)
					isAtRisk := e.failures == 2 && !e.tentative
					return isOther && (m.Isolated || isAtRisk)
				})))
				return nil
			}
			stopT, stopU := startWork(t, c, "t", o, handle), startWork(t, c, "u", o, handle)
			time.Sleep(25 * time.Second)
			stopT()
			stopU()
			require.Equal(t, 16, q.count(isAcked))
			require.Zero(t, endangered.Load())
			require.Zero(t, excused.Load(), "a job's own crash must count")
		})
	}
}

// A last delivery must run even if there always is a backlog, which a release would put it behind.
func TestLastDeliveryDoesNotStarve(t *testing.T) {
	q := newFakeQueue()
	q.addMany("t", 20)
	last := q.add("t", "last", 2)
	virtual(t, oneNode, Options{}, q.respond, func(t *testing.T, c *Client, _ *transport) {
		stop := startWork(t, c, "t", WorkOptions{}, func(_ context.Context, m *Message) error {
			q.add("t", "next", 0)
			time.Sleep(time.Second + time.Duration(m.Offset%8)*100*time.Millisecond)
			return nil
		})
		time.Sleep(time.Minute)
		stop()
		require.True(t, last.acked)
		require.Zero(t, last.releases)
	})
}

// A stuck handler delays one last delivery, and a stuck last delivery the others, by Isolation.
func TestIsolationIsBounded(t *testing.T) {
	for _, failures := range []int{0, 2} {
		q := newFakeQueue()
		q.add("t", "stuck", failures)
		q.add("t", "last", 2)
		q.add("t", "last", 2)
		virtual(t, oneNode, Options{}, q.respond, func(t *testing.T, c *Client, _ *transport) {
			stop := startWork(t, c, "t", WorkOptions{}, func(ctx context.Context, m *Message) error {
				if string(m.Payload) == "stuck" {
					<-ctx.Done()
				}
				return ctx.Err()
			})
			time.Sleep(59 * time.Second)
			require.Zero(t, q.count(isAcked))
			time.Sleep(5 * time.Second)
			require.Equal(t, 2, q.count(isAcked))
			stop()
		})
	}
}

func TestHandlerThatDoesNotReturnFails(t *testing.T) {
	for want, handle := range map[string]handler{
		"panic: boom":    func(context.Context, *Message) error { panic("boom") },
		"runtime.Goexit": func(context.Context, *Message) error { runtime.Goexit(); return nil },
		"nil pointer":    func(context.Context, *Message) error { return (*Error)(nil) },
	} {
		q := newFakeQueue()
		e := q.add("t", "job", 0)
		virtual(t, oneNode, Options{}, q.respond, func(t *testing.T, c *Client, _ *transport) {
			var reports atomic.Int32
			stop := startWork(t, c, "t", WorkOptions{Workers: 1, Report: func(error) { reports.Add(1) }}, handle)
			time.Sleep(5 * time.Second)
			stop()
			require.Equal(t, fakeMaxDeliveries, e.failures)
			require.Contains(t, e.text, want)
			require.EqualValues(t, fakeMaxDeliveries, reports.Load())
		})
	}
}

// Whenever Work stops, it leaves no lease behind and fails no job.
func TestStopAtAnyTime(t *testing.T) {
	for at := time.Duration(0); at < 4*time.Second; at += 35 * time.Millisecond {
		q := newFakeQueue()
		slow := func(r request) reply {
			a := q.respond(r)
			a.after = 100 * time.Millisecond
			return a
		}
		virtual(t, threeNodes, Options{}, slow, func(t *testing.T, c *Client, _ *transport) {
			o := WorkOptions{Workers: 2, Prefetch: 2, Drain: time.Millisecond}
			stop := startWork(t, c, "t", o, taking(300*time.Millisecond))
			arrival := time.AfterFunc(1900*time.Millisecond, func() {
				q.addMany("t", 5)
				q.add("t", "last", 2)
			})
			defer arrival.Stop()
			time.Sleep(at)
			stop()
			require.Zero(t, q.count(isLeased), at)
			require.Zero(t, q.count(func(e *entry) bool { return e.text != "" }), at)
		})
	}
}

// The lease is renewed until Work gives up on the handler, and then released.
func TestDrainLeavesAHandlerThatIgnoresIt(t *testing.T) {
	q := newFakeQueue()
	q.timeout = 900 * time.Millisecond
	e := q.add("t", "job", 0)
	virtual(t, oneNode, Options{}, q.respond, func(t *testing.T, c *Client, _ *transport) {
		stop := startWork(t, c, "t", WorkOptions{Workers: 1}, func(context.Context, *Message) error {
			time.Sleep(time.Minute)
			return nil
		})
		time.Sleep(time.Second)
		stop()
		require.Equal(t, 11*time.Second+awaitGrace, time.Since(epoch))
		time.Sleep(time.Minute)
		require.Equal(t, 1, e.releases)
		require.False(t, hasFailed(e) || e.acked)
	})
}

func TestHandlerThatUsesTheOuterContextDoesNotFail(t *testing.T) {
	q := newFakeQueue()
	e := q.add("t", "job", 0)
	virtual(t, oneNode, Options{}, q.respond, func(t *testing.T, c *Client, _ *transport) {
		ctx, stop := context.WithCancel(t.Context())
		require.NoError(t, c.Work(ctx, "t", WorkOptions{Workers: 1}, func(context.Context, *Message) error {
			stop()
			return ctx.Err()
		}))
		require.Equal(t, 1, e.releases)
	})
}

// outage makes all requests fail between two times.
func outage(from, to time.Duration, respond func(request) reply) func(request) reply {
	return func(r request) reply {
		if r.at >= from && r.at < to {
			return reply{err: io.ErrUnexpectedEOF}
		}
		return respond(r)
	}
}

func TestAcksAndRenewalsOutlastAnOutage(t *testing.T) {
	for _, length := range []time.Duration{2 * time.Second, time.Minute} {
		q := newFakeQueue()
		q.addMany("t", 8)
		respond := outage(time.Second, 26*time.Second, q.respond)
		virtual(t, oneNode, Options{}, respond, func(t *testing.T, c *Client, _ *transport) {
			stop := startWork(t, c, "t", WorkOptions{}, taking(length))
			time.Sleep(2 * time.Minute)
			stop()
			require.Equal(t, 8, q.count(isAcked))
			require.Equal(t, 8, q.leases)
		})
	}
}

func TestStopDuringAnOutageIsBounded(t *testing.T) {
	q := newFakeQueue()
	q.timeout = time.Hour
	q.addMany("t", 1)
	respond := outage(time.Second, time.Hour, q.respond)
	virtual(t, oneNode, Options{}, respond, func(t *testing.T, c *Client, _ *transport) {
		stop := startWork(t, c, "t", WorkOptions{}, taking(2*time.Second))
		time.Sleep(5 * time.Second)
		stop()
		require.Equal(t, 20*time.Second, time.Since(epoch))
	})
}

func TestWorkWaitsForItsServer(t *testing.T) {
	q := newFakeQueue()
	q.addMany("t", 1)
	virtual(t, oneNode, Options{}, outage(0, time.Minute, q.respond), func(t *testing.T, c *Client, _ *transport) {
		stop := startWork(t, c, "t", WorkOptions{}, taking(0))
		time.Sleep(70 * time.Second)
		stop()
		require.Equal(t, 1, q.count(isAcked))
	})
}

// Revoked credentials or a deleted topic end Work with the error, and cancel its handlers.
func TestWorkIsRejectedWhileItRuns(t *testing.T) {
	for status, want := range map[int]error{401: ErrUnauthorized, 403: ErrForbidden, 404: ErrNotFound} {
		q := newFakeQueue()
		q.addMany("t", 3)
		respond := func(r request) reply {
			if r.at > 5*time.Second {
				return reply{status: status}
			}
			return q.respond(r)
		}
		virtual(t, oneNode, Options{}, respond, func(t *testing.T, c *Client, _ *transport) {
			require.ErrorIs(t, c.Work(t.Context(), "t", WorkOptions{}, taking(time.Hour)), want)
			require.Less(t, time.Since(epoch), 21*time.Second)
		})
	}
}

// Work renews for the length that a lease really has, whatever the topic is or becomes.
func TestLeasesHaveTheLengthThatIsRenewed(t *testing.T) {
	for _, test := range []struct{ plainBefore, plainAfter bool }{
		{false, false}, {true, true}, {true, false}, {false, true},
	} {
		q := newFakeQueue()
		q.plain, q.timeout = test.plainBefore, 2*time.Second
		q.addMany("t", 1)
		virtual(t, oneNode, Options{}, q.respond, func(t *testing.T, c *Client, _ *transport) {
			stop := startWork(t, c, "t", WorkOptions{Visibility: time.Minute}, taking(5*time.Second))
			time.Sleep(10 * time.Second)
			q.mu.Lock()
			q.plain = test.plainAfter
			q.mu.Unlock()
			if test.plainAfter {
				time.Sleep(2 * defaultWait) // a delete ends the polls
			}
			q.addMany("t", 1)
			time.Sleep(10 * time.Second)
			stop()
			require.Equal(t, 2, q.count(isAcked), test)
			require.Equal(t, 2, q.leases, test)
		})
	}
}

// A node freezes at the start or later. Work goes on, and no lease expires.
func TestWorkAvoidsAFrozenNode(t *testing.T) {
	for _, freeze := range []time.Duration{0, 100 * time.Millisecond, 2100 * time.Millisecond} {
		for _, frozen := range []string{"a:1", "b:1", "c:1"} {
			q := newFakeQueue()
			q.timeout = 3 * time.Second
			q.addMany("t", 40)
			respond := func(r request) reply {
				if r.node == frozen && r.at >= freeze {
					return reply{status: 503, after: time.Hour}
				}
				return q.respond(r)
			}
			virtual(t, threeNodes, Options{}, respond, func(t *testing.T, c *Client, _ *transport) {
				stop := startWork(t, c, "t", WorkOptions{}, taking(2*time.Second))
				time.Sleep(12 * time.Second)
				require.Equal(t, 40, q.count(isAcked))
				require.Zero(t, q.count(hasFailed))
				stop()
			})
		}
	}
}

// A node that is cut off from its peers passes its health checks, and ends every long poll empty.
func TestWorkAvoidsANodeWithoutMessages(t *testing.T) {
	q := newFakeQueue()
	q.addMany("t", 2000)
	respond := func(r request) reply {
		if r.node == "b:1" && strings.HasSuffix(r.path, "/consume") {
			return reply{status: 204, after: defaultWait}
		}
		return q.respond(r)
	}
	virtual(t, threeNodes, Options{}, respond, func(t *testing.T, c *Client, _ *transport) {
		stop := startWork(t, c, "t", WorkOptions{}, taking(100*time.Millisecond))
		time.Sleep(20 * time.Second)
		acked := q.count(isAcked)
		stop()
		require.Greater(t, acked, 1300, "of the 1600 that eight workers could do")
	})
}

// Such a node cannot be avoided behind a load balancer that takes turns.
func TestWorkHurriesPastANodeWithoutMessages(t *testing.T) {
	q := newFakeQueue()
	q.addMany("t", 2000)
	var turn atomic.Int32
	respond := func(r request) reply {
		if strings.HasSuffix(r.path, "/consume") && turn.Add(1)%3 == 0 {
			query, _ := url.ParseQuery(r.query)
			wait, _ := time.ParseDuration(query.Get("wait"))
			return reply{status: 204, after: wait}
		}
		return q.respond(r)
	}
	virtual(t, oneNode, Options{}, respond, func(t *testing.T, c *Client, _ *transport) {
		stop := startWork(t, c, "t", WorkOptions{}, taking(100*time.Millisecond))
		time.Sleep(20 * time.Second)
		acked := q.count(isAcked)
		time.Sleep(time.Minute)
		stop()
		require.Greater(t, acked, 900, "of the 1600 that eight workers could do")
		require.Equal(t, "1s", q.consumes[len(q.consumes)-1].Get("wait"), "polls are long again")
	})
}

// One address may be a load balancer, and one of its connections may lead to a frozen node.
func TestWorkOutlastsASilentConnection(t *testing.T) {
	for _, route := range []string{"/t", "/consume"} {
		q := newFakeQueue()
		q.addMany("t", 40)
		var swallowed atomic.Bool
		respond := func(r request) reply {
			if strings.HasSuffix(r.path, route) && !swallowed.Swap(true) {
				return reply{status: 503, after: time.Hour}
			}
			return q.respond(r)
		}
		virtual(t, oneNode, Options{}, respond, func(t *testing.T, c *Client, _ *transport) {
			stop := startWork(t, c, "t", WorkOptions{}, taking(100*time.Millisecond))
			time.Sleep(3 * time.Second)
			acked := q.count(isAcked)
			stop()
			require.Equal(t, 40, acked, route)
		})
	}
}

// Acks that cannot reach a partition's owner keep no worker from the other partitions.
func TestStuckAcksDoNotHoldWorkers(t *testing.T) {
	q := newFakeQueue()
	q.addMany("t", 20)
	respond := func(r request) reply {
		started := r.at >= paceWindow
		if started && (slices.Contains(handlesOf(r), "h1") || slices.Contains(handlesOf(r), "h2")) {
			return reply{status: 502, after: 2 * time.Second}
		}
		return q.respond(r)
	}
	virtual(t, oneNode, Options{}, respond, func(t *testing.T, c *Client, _ *transport) {
		stop := startWork(t, c, "t", WorkOptions{Workers: 2}, taking(2*paceWindow))
		time.Sleep(time.Second)
		require.Equal(t, 18, q.count(isAcked))
		stop()
	})
}

// An owner dies between a delivery and the renewal that precedes its start.
func TestStuckRenewalsDoNotHoldWorkers(t *testing.T) {
	for _, failure := range []reply{{status: 502}, {status: 503, after: time.Hour}} {
		q := newFakeQueue()
		q.timeout = time.Hour
		q.addMany("t", 20)
		respond := func(r request) reply {
			if slices.Contains(handlesOf(r), "h1") || slices.Contains(handlesOf(r), "h2") {
				return failure
			}
			return q.respond(r)
		}
		virtual(t, oneNode, Options{}, respond, func(t *testing.T, c *Client, _ *transport) {
			stop := startWork(t, c, "t", WorkOptions{Workers: 2}, taking(2*paceWindow))
			time.Sleep(offerLength + 2*time.Second)
			assert.Equal(t, 18, q.count(isAcked))
			stop()
		})
	}
}

// withSlowRenewals responds as q does, but takes d over each renewal.
func withSlowRenewals(q *fakeQueue, d time.Duration) func(request) reply {
	return func(r request) reply {
		a := q.respond(r)
		if strings.Contains(r.query, "extend=true") {
			a.after = d
		}
		return a
	}
}

func TestStopDuringTheFirstRenewalStartsNothing(t *testing.T) {
	q := newFakeQueue()
	q.addMany("t", 3)
	respond := withSlowRenewals(q, 2*time.Second)
	virtual(t, oneNode, Options{}, respond, func(t *testing.T, c *Client, _ *transport) {
		stop := startWork(t, c, "t", WorkOptions{}, taking(time.Millisecond))
		time.Sleep(time.Second)
		stop()
		require.Equal(t, 3, q.count(func(e *entry) bool { return e.releases == 1 }))
	})
}

// On a slow link, handlers would otherwise never count as quick, and every job would be renewed.
func TestPaceOmitsTheFirstRenewal(t *testing.T) {
	q := newFakeQueue()
	q.addMany("t", 100)
	respond := withSlowRenewals(q, 2*paceWindow)
	virtual(t, oneNode, Options{}, respond, func(t *testing.T, c *Client, _ *transport) {
		stop := startWork(t, c, "t", WorkOptions{Workers: 1}, taking(time.Millisecond))
		time.Sleep(time.Second)
		stop()
		require.Equal(t, 100, q.count(isAcked))
	})
}

// Work leases ahead only for jobs that are short, and only where a crash cannot be their end.
func TestPrefetchFollowsThePace(t *testing.T) {
	for name, c := range map[string]struct {
		o             WorkOptions
		job           time.Duration
		maxDeliveries int
		backoff       string
		least, most   int // leased at once
	}{
		"short jobs":   {job: time.Millisecond, least: 100, most: 8 + 160 + 48},
		"slow jobs":    {job: 50 * time.Millisecond, least: 8, most: 16},
		"a limit":      {o: WorkOptions{Prefetch: 5}, job: 6 * time.Millisecond, maxDeliveries: 2, least: 13, most: 21},
		"none":         {o: WorkOptions{Prefetch: -1}, job: 6 * time.Millisecond, least: 8, most: 16},
		"dead letters": {job: 6 * time.Millisecond, maxDeliveries: 5, least: 8, most: 16},
		"backoff":      {job: 6 * time.Millisecond, backoff: "1000", least: 8, most: 16},
		"one delivery": {o: WorkOptions{Prefetch: 50}, job: 6 * time.Millisecond, maxDeliveries: 1, least: 8, most: 16},
		"no isolation": {o: WorkOptions{Prefetch: 50, Isolation: -1}, job: 6 * time.Millisecond, maxDeliveries: 3, least: 8, most: 16},
	} {
		q := newFakeQueue()
		q.described, q.backoff = c.maxDeliveries, c.backoff
		q.addMany("t", 600)
		virtual(t, oneNode, Options{}, q.respond, func(t *testing.T, client *Client, _ *transport) {
			stop := startWork(t, client, "t", c.o, taking(c.job))
			peak := 0 // which includes the jobs whose acks are gathering
			for q.count(isAcked) < 600 {
				peak = max(peak, q.count(isLeased))
				time.Sleep(time.Millisecond)
			}
			stop()
			require.GreaterOrEqual(t, peak, c.least, name)
			require.LessOrEqual(t, peak, c.most, name)
			require.Equal(t, 600, q.leases, name)
		})
	}
}

// slowFrom returns a handler that takes a millisecond, but an hour from the given offset on.
func slowFrom(offset int64) handler {
	return func(ctx context.Context, m *Message) error {
		if m.Offset >= offset {
			return taking(time.Hour)(ctx, m)
		}
		return taking(time.Millisecond)(ctx, m)
	}
}

func TestPrefetchGoesBackWhenHandlersSlowDown(t *testing.T) {
	q := newFakeQueue()
	q.addMany("t", 1000)
	virtual(t, oneNode, Options{}, q.respond, func(t *testing.T, c *Client, _ *transport) {
		stop := startWork(t, c, "t", WorkOptions{}, slowFrom(400))
		for q.count(isAcked) < 400 {
			time.Sleep(time.Millisecond)
		}
		require.Greater(t, q.count(isLeased), 50)
		time.Sleep(2 * maxQueued)
		require.Equal(t, 8, q.count(isLeased))
		require.Zero(t, q.count(hasFailed))
		require.True(t, slices.IsSortedFunc(q.entries, func(a, b *entry) int { return a.offset - b.offset }),
			"they have kept their places")
		stop()
	})
}

// A failure may come to cost something while Work runs, even while it cannot describe the topic.
func TestPrefetchEndsWhenTheTopicChanges(t *testing.T) {
	for name, test := range map[string]struct {
		wasPlain, describeFails bool
		maxDeliveries           int
		backoff                 string
		after                   time.Duration
	}{
		"dead letters":    {maxDeliveries: 1, after: 3 * time.Second},
		"backoff":         {backoff: "1000", after: 3 * time.Second},
		"failed describe": {backoff: "1000", describeFails: true, after: 3 * time.Second},
		"plain before":    {backoff: "1000", wasPlain: true},
	} {
		q := newFakeQueue()
		q.plain = test.wasPlain
		respond := func(r request) reply {
			if test.describeFails && r.at > 0 && r.path == "/v1/topics/t" {
				return reply{status: 503}
			}
			return q.respond(r)
		}
		virtual(t, oneNode, Options{}, respond, func(t *testing.T, c *Client, _ *transport) {
			stop := startWork(t, c, "t", WorkOptions{Workers: 1}, taking(time.Millisecond))
			time.Sleep(time.Second)
			q.mu.Lock()
			q.plain, q.described, q.backoff = false, test.maxDeliveries, test.backoff
			q.mu.Unlock()
			time.Sleep(test.after)
			q.addMany("t", 100)
			time.Sleep(time.Second)
			stop()
			require.Equal(t, 100, q.count(isAcked), name)
			for _, query := range q.consumes {
				require.Equal(t, "1", query.Get("max"), name)
			}
		})
	}
}

func TestPrefetchResumesAfterAQuietTime(t *testing.T) {
	q := newFakeQueue()
	virtual(t, oneNode, Options{}, q.respond, func(t *testing.T, c *Client, tr *transport) {
		stop := startWork(t, c, "t", WorkOptions{Workers: 1}, taking(time.Millisecond))
		time.Sleep(time.Minute)
		q.addMany("t", 100)
		time.Sleep(time.Second)
		stop()
		require.True(t, slices.ContainsFunc(q.consumes, func(v url.Values) bool { return v.Get("max") != "1" }))
	})
}

// However late the responses are, and whenever they cease, a handler runs only under its lease.
func TestHandlerEndsBeforeItsLease(t *testing.T) {
	for _, latency := range []time.Duration{0, 4 * time.Second, 25 * time.Second, 30500 * time.Millisecond} {
		for _, cut := range []time.Duration{time.Second, 15 * time.Second, 45 * time.Second} {
			q := newFakeQueue()
			q.addMany("t", 1)
			respond := func(r request) reply {
				if r.at >= cut {
					return reply{status: 503, after: time.Hour}
				}
				a := q.respond(r)
				if r.path != "/v1/topics/t" {
					a.after = latency
				}
				return a
			}
			virtual(t, oneNode, Options{}, respond, func(t *testing.T, c *Client, _ *transport) {
				stop := startWork(t, c, "t", WorkOptions{Workers: 1}, func(ctx context.Context, m *Message) error {
					<-ctx.Done()
					assert.ErrorIs(t, context.Cause(ctx), ErrLeaseLost)
					held := q.count(func(e *entry) bool { return e.handle == m.Handle })
					assert.Equal(t, 1, held, "latency %v, cut off at %v", latency, cut)
					return ctx.Err()
				})
				time.Sleep(3 * time.Minute)
				stop()
			})
		}
	}
}

// The worker's only node dies after it has sent a job, and before it has told the owner.
func TestHandlerEndsBeforeItsOffer(t *testing.T) {
	for _, quickJobs := range []int{0, 1} {
		q := newFakeQueue()
		q.addMany("t", quickJobs)
		slow := q.add("t", "slow", 0)
		respond := func(r request) reply {
			if q.count(func(e *entry) bool { return e == slow && isLeased(e) }) > 0 || r.at > offerLength {
				return reply{status: 503, after: time.Hour}
			}
			return q.respond(r)
		}
		virtual(t, oneNode, Options{}, respond, func(t *testing.T, c *Client, _ *transport) {
			began, started := time.Now(), false
			stop := startWork(t, c, "t", WorkOptions{Workers: 1}, func(ctx context.Context, m *Message) error {
				if m.Offset == int64(slow.offset) {
					started = true
					<-ctx.Done()
					assert.Less(t, time.Since(began), offerLength)
				}
				return ctx.Err()
			})
			time.Sleep(3 * time.Minute)
			stop()
			require.Equal(t, quickJobs > 0, started, "only a job that follows a quick one starts unrenewed")
		})
	}
}

// The client cannot tell when in a long poll a lease began, but that must not cost it the lease.
func TestLeaseShorterThanItsPoll(t *testing.T) {
	q := newFakeQueue()
	q.timeout = time.Second
	virtual(t, oneNode, Options{}, q.respond, func(t *testing.T, c *Client, _ *transport) {
		stop := startWork(t, c, "t", WorkOptions{Wait: 10 * time.Second}, taking(5*time.Second))
		time.Sleep(9 * time.Second)
		q.addMany("t", 3)
		time.Sleep(6 * time.Second)
		stop()
		require.Equal(t, 3, q.count(isAcked))
		require.Equal(t, 3, q.leases)
	})
}

// A slow server must not make a client's calls to Work exceed their user's limit on consumes.
func TestOverdueFetchesAreBounded(t *testing.T) {
	q := newFakeQueue()
	respond := func(r request) reply {
		if strings.HasSuffix(r.path, "/consume") {
			return reply{status: 204, after: 10 * time.Second}
		}
		return q.respond(r)
	}
	virtual(t, oneNode, Options{}, respond, func(t *testing.T, c *Client, tr *transport) {
		ctx, stop := context.WithCancel(t.Context())
		var calls sync.WaitGroup
		for range maxClientFetches - 10 {
			calls.Go(func() { assert.NoError(t, c.Work(ctx, "t", WorkOptions{}, taking(0))) })
		}
		time.Sleep(9 * time.Second)
		require.InDelta(t, maxClientFetches, tr.count("/consume"), 20)
		stop()
		calls.Wait()
		require.Zero(t, c.fetchSlots.Load())
	})
}

// Acks and renewals go to the node that delivered the messages, in one request for all of them.
func TestWorkSettlesInBatches(t *testing.T) {
	q := newFakeQueue()
	q.addMany("t", 8)
	virtual(t, threeNodes, Options{}, q.respond, func(t *testing.T, c *Client, tr *transport) {
		stop := startWork(t, c, "t", WorkOptions{}, taking(25*time.Second))
		time.Sleep(time.Minute)
		stop()
		require.Equal(t, 8, q.count(isAcked))
		require.Equal(t, 3+1, tr.count("/ack"), "renewals after 0, 10 and 20 s")
		delivered := tr.requests[1].node
		for _, r := range tr.requests {
			if strings.HasSuffix(r.path, "/ack") {
				require.Equal(t, delivered, r.node)
			}
		}
	})
}

// Another consumer may have a prefetched message whose lease was lost.
func TestLostPrefetchIsNotStarted(t *testing.T) {
	q := newFakeQueue()
	q.timeout = 60 * time.Millisecond
	q.addMany("t", 3)
	respond := func(r request) reply {
		if !strings.Contains(r.query, "extend=true") {
			return q.respond(r)
		}
		return settleEach(r, func(h string) reply {
			if h == "h3" {
				return reply{status: 410}
			}
			return q.respond(request{path: r.path, query: "extend=true&receipt_handle=" + h})
		})
	}
	virtual(t, oneNode, Options{}, respond, func(t *testing.T, c *Client, _ *transport) {
		var lost atomic.Bool
		o := WorkOptions{Workers: 1, Report: func(err error) { lost.Store(errors.Is(err, ErrLeaseLost)) }}
		stop := startWork(t, c, "t", o, func(ctx context.Context, m *Message) error {
			assert.NotEqual(t, "h3", m.Handle)
			return taking(time.Duration(m.Offset)*50*time.Millisecond)(ctx, m)
		})
		time.Sleep(time.Second)
		stop()
		require.True(t, lost.Load())
		require.Equal(t, 3, q.count(isAcked))
	})
}

// A node that is cut off from the owner passes its health checks, so only the job can know that it
// should ask another. Round-robin is no help, since other calls take turns too.
func TestLeaseRequestsAvoidANodeThatLeftOneUnanswered(t *testing.T) {
	q := newFakeQueue()
	q.timeout = 3 * time.Second
	q.add("t", "job", 0)
	var c *Client
	respond := func(r request) reply {
		c.turn.Store(0) // it is always b's turn
		if r.node == "b:1" && strings.HasSuffix(r.path, "/ack") {
			return reply{status: 502, after: time.Hour}
		}
		return q.respond(r)
	}
	virtual(t, threeNodes, Options{}, respond, func(t *testing.T, client *Client, _ *transport) {
		c = client
		stop := startWork(t, c, "t", WorkOptions{Workers: 1}, taking(time.Minute))
		time.Sleep(70 * time.Second)
		stop()
		require.Zero(t, q.count(hasFailed))
		require.Equal(t, 1, q.count(isAcked))
	})
}

// A suspension waits for the long polls of idle topics. It must not wait a whole one each time.
func TestIdleTopicDoesNotSlowLastDeliveries(t *testing.T) {
	q := newFakeQueue()
	for range 50 {
		q.add("t", "last", 2)
	}
	virtual(t, oneNode, Options{}, q.respond, func(t *testing.T, c *Client, _ *transport) {
		stopIdle := startWork(t, c, "idle", WorkOptions{}, taking(0))
		stop := startWork(t, c, "t", WorkOptions{}, taking(time.Millisecond))
		time.Sleep(10 * time.Second)
		done := q.count(isAcked)
		time.Sleep(time.Minute)
		stop()
		stopIdle()
		require.Equal(t, 50, done)
		require.Equal(t, "1s", q.consumes[len(q.consumes)-1].Get("wait"), "polls are long again")
	})
}

// A plain topic may be recreated with shorter leases while every worker is busy.
func TestWorkLearnsOfShorterLeases(t *testing.T) {
	q := newFakeQueue()
	q.plain = true
	virtual(t, oneNode, Options{}, q.respond, func(t *testing.T, c *Client, _ *transport) {
		stop := startWork(t, c, "t", WorkOptions{Workers: 1}, taking(5*time.Second))
		time.Sleep(time.Second)
		q.mu.Lock()
		q.timeout = 2 * time.Second
		q.mu.Unlock()
		q.addMany("t", 1)
		time.Sleep(time.Minute)
		stop()
		require.Equal(t, 1, q.count(isAcked))
	})
}

func TestWorkOutlastsAProxy(t *testing.T) {
	for _, failure := range proxyReplies {
		q := newFakeQueue()
		respond := func(r request) reply {
			if r.at < time.Second || (r.at > 5*time.Second && r.at < 10*time.Second) {
				return failure
			}
			return q.respond(r)
		}
		virtual(t, oneNode, Options{}, respond, func(t *testing.T, c *Client, _ *transport) {
			q.addMany("t", 1) // its ack meets the second outage
			stop := startWork(t, c, "t", WorkOptions{}, taking(4500*time.Millisecond))
			time.Sleep(15 * time.Second)
			q.addMany("t", 1)
			time.Sleep(10 * time.Second)
			stop()
			require.Equal(t, 2, q.count(isAcked), "%+v", failure)
			require.Zero(t, q.count(hasFailed), "%+v", failure)
		})
	}
}

// One node's Retry-After outlasts the lease, whether or not there are others to ask.
func TestRetryAfterDoesNotCostALease(t *testing.T) {
	for _, nodes := range []string{oneNode, "http://a,http://b,http://c"} {
		for _, status := range []int{429, 503} {
			q := newFakeQueue()
			var requests atomic.Int32
			respond := func(r request) reply {
				if strings.HasSuffix(r.path, "/ack") && requests.Add(1)%3 != 0 {
					return reply{status: status, header: http.Header{"Retry-After": {"60"}}}
				}
				return q.respond(r)
			}
			virtual(t, nodes, Options{}, respond, func(t *testing.T, c *Client, _ *transport) {
				q.addMany("t", 1)
				stop := startWork(t, c, "t", WorkOptions{Visibility: 3 * time.Second}, taking(10*time.Second))
				time.Sleep(20 * time.Second)
				stop()
				require.Equal(t, 1, q.count(isAcked))
				require.Zero(t, q.count(hasFailed))
			})
		}
	}
}
