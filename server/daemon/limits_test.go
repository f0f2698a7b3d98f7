package daemon

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/cluster/health"
	"narad/internal/testutil/testsize"
	"narad/server/config"
)

func TestLimitsAreNamedWithTheirRemedies(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	c, err := config.Load(config.Sources{Hostname: "n1", Mode: map[string]string{
		"http.addr": "127.0.0.1:0", "storage.data_dir": t.TempDir(), "security.enabled": "false",
		"http.max_batch_body_bytes_in_flight": "1048576",
	}})
	require.NoError(t, err)
	var log bytes.Buffer
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	serving, done := make(chan string, 1), make(chan error, 1)
	go func() {
		defer close(serving)
		logger := slog.New(slog.NewTextHandler(&log, nil))
		done <- Run(ctx, Options{Config: c, Logger: logger, Serving: func(addr string) { serving <- addr }})
	}()
	api, err := client.New("http://"+<-serving, client.Options{Attempts: 1})
	require.NoError(t, err)

	_, err = api.CreateTopic(ctx, client.TopicSpec{Name: "t", MaxInFlight: 1, VisibilityMs: 600_000})
	require.NoError(t, err)
	m := client.Outgoing{Topic: "t", Key: []byte("k"), Payload: make([]byte, 1<<20)}
	for range 2 {
		require.NoError(t, api.Produce(ctx, m))
		require.Error(t, api.ProduceBatch(ctx, "t", []client.Outgoing{m, m, m}))
	}
	_, err = api.Consume(ctx, "t", client.ConsumeOptions{Wait: 10 * time.Second})
	require.NoError(t, err)

	remedies := []string{"raise http.max_batch_body_bytes_in_flight", "narad topic edit t --max-in-flight"}
	require.EventuallyWithT(t, func(t *assert.CollectT) {
		var status health.Cluster
		require.NoError(t, api.Call(ctx, "GET", "/v1/cluster/members", url.Values{"detail": {"true"}}, nil, &status))
		for _, remedy := range remedies {
			require.Contains(t, fmt.Sprint(status.Notices()), remedy)
		}
	}, 30*time.Second, 100*time.Millisecond)
	stop()
	require.NoError(t, <-done)
	for _, remedy := range remedies {
		require.Equal(t, 1, strings.Count(log.String(), remedy), remedy)
	}
}
