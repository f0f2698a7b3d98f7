package client

import (
	"context"
	"fmt"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestWorkChoosesABackoffUnlessTheTopicHasOne(t *testing.T) {
	for _, test := range []struct {
		backoff    string
		deliveries int
		result     error
		want       string
	}{
		{"[]", 1, errBroken, "1s"},
		{"[]", 3, ErrNack, "4s"},
		{"[]", 1000, errBroken, "1m0s"},
		{"[5000,0]", 2, errBroken, "2s"},
		{"[]", 3, RetryAfter(0), "0s"},
		{"[5000]", 1, errBroken, ""},
	} {
		var delays []string
		respond := func(r request) reply {
			switch query, _ := url.ParseQuery(r.query); {
			case r.path == "/v1/topics/t":
				const format = `{"visibility_timeout_ms":30000,"tracked":true,"backoff_ms":%s}`
				return reply{status: 200, body: fmt.Sprintf(format, test.backoff)}
			case !strings.HasSuffix(r.path, "/ack"):
				const format = `{"messages":[{"topic":"t","receipt_handle":"h","delivery_count":%d}]}`
				return reply{status: 200, body: fmt.Sprintf(format, test.deliveries)}
			case query.Get("extend") == "0":
				delays = append(delays, query.Get("delay"))
			}
			return reply{status: 204}
		}
		virtual(t, oneNode, Options{}, respond, func(t *testing.T, c *Client, _ *transport) {
			ctx, stop := context.WithCancel(t.Context())
			o := WorkOptions{Workers: 1, Visibility: time.Hour, Report: func(error) {}}
			require.NoError(t, c.Work(ctx, "t", o, func(context.Context, *Message) error {
				stop()
				return test.result
			}))
			require.Equal(t, []string{test.want}, delays, test)
		})
	}
}

func TestWorkBacksOffInAPlainTopic(t *testing.T) {
	for name, handle := range map[string]func() error{
		"error":     func() error { return errBroken },
		"panic":     func() error { panic("broken") },
		"rejection": func() error { return ErrReject },
	} {
		q := newFakeQueue()
		q.plain = true
		q.addMany("t", 1)
		virtual(t, oneNode, Options{}, q.respond, func(t *testing.T, c *Client, _ *transport) {
			var runs, reports atomic.Int32
			o := WorkOptions{Report: func(error) { reports.Add(1) }}
			stop := startWork(t, c, "t", o, func(context.Context, *Message) error {
				runs.Add(1)
				time.Sleep(time.Millisecond)
				return handle()
			})
			defer stop()
			for i, at := range []time.Duration{900, 2900, 4000} { // it runs after about 0, 1 and 3 s
				time.Sleep(at*time.Millisecond - time.Since(epoch))
				require.EqualValues(t, i+1, runs.Load(), name)
				require.GreaterOrEqual(t, reports.Load(), runs.Load(), name)
			}
		})
	}
}
