package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"sync"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/internal/testutil/testsize"
)

// Creating and deleting topics under load is routine. It logs no errors and moves no counter that
// would page.
func TestRoutineWorkFiresNoAlert(t *testing.T) {
	p := startWith(t, t.TempDir(), []string{"NARAD_SECURITY_ENABLED=false", "NARAD_HTTP_METRICS_UNAUTHENTICATED=true"}).serving()
	c := p.client()
	topics, rounds := 4, testsize.Pick(3, 3, 12)
	var all sync.WaitGroup
	for i := range topics {
		name := fmt.Sprint("t", i)
		all.Go(func() {
			for range rounds {
				if _, err := c.CreateTopic(t.Context(), client.TopicSpec{Name: name, Partitions: 24}); err != nil {
					t.Error(err)
					return
				}
				ctx, stop := context.WithCancel(t.Context())
				var work sync.WaitGroup
				work.Go(func() { takeAll(ctx, c, name) })
				for range 50 {
					if err := c.Produce(t.Context(), client.Outgoing{Topic: name, Payload: []byte("x")}); err != nil {
						t.Error(err)
					}
				}
				if err := c.DeleteTopic(t.Context(), name); err != nil {
					t.Error(err)
				}
				stop()
				work.Wait()
			}
		})
	}
	all.Wait()
	resp, err := http.Get("http://" + p.addr + "/metrics")
	require.NoError(t, err)
	defer resp.Body.Close()
	metrics, err := io.ReadAll(resp.Body)
	require.NoError(t, err)
	for _, name := range []string{"committer_stranded_partitions_total", "dispatch_held_records_total", "ingress_wal_failed", "log_lines_dropped_total"} {
		require.Regexp(t, regexp.MustCompile(`(?m)^narad_`+name+` 0$`), string(metrics))
	}
	require.Empty(t, p.errorLines())
	p.signal(syscall.SIGTERM)
	require.Equal(t, exitOK, p.exit())
	require.Empty(t, p.errorLines())
}

// takeAll consumes and acks until ctx ends or the topic is gone.
func takeAll(ctx context.Context, c *client.Client, topic string) {
	for ctx.Err() == nil {
		m, err := c.Consume(ctx, topic, client.ConsumeOptions{})
		if err == nil {
			_ = c.Ack(ctx, topic, m.Handle) // the topic may be gone
		}
	}
}
