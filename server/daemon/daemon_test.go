package daemon

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/engine"
	"narad/internal/record"
	"narad/server/config"
	"narad/server/observe"
)

// Every config key reaches the right component. (CFG-01, CFG-06)
func TestConfigReachesComponents(t *testing.T) {
	c, err := config.Load(config.Sources{Hostname: "n1", File: []byte(`{
		"http": {"read_timeout": "11s", "write_timeout": "31s", "idle_timeout": "61s", "shutdown_grace": "12s", "max_consume_wait": "5s",
			"max_header_bytes": 5000, "max_connections": 17, "max_consume_in_flight_per_identity": 18, "max_produce_in_flight_per_identity": 19,
			"max_batch_body_bytes_in_flight": 20, "metrics_addr": "127.0.0.1:0", "metrics_unauthenticated": true, "direct": false},
		"storage": {"codec": "zstd", "compression_level": "better", "idle_log_eviction_ms": 60001, "cold_retention_walk_ms": 120000,
			"scrub_interval_ms": 7000, "scrub_bytes_per_second": 70000,
			"consumer_offset_commit_interval_ms": 2000, "consumer_offset_tick_interval_ms": 50, "ingress_wal_prealloc": true},
		"topic": {"default_partitions": 4, "max_partitions": 50, "default_retention_age_ms": 3600001, "default_visibility_timeout_ms": 1234,
			"default_max_in_flight_per_partition": 55, "default_max_acked_ahead_per_partition": 66}}`)})
	require.NoError(t, err)
	n := &daemon{config: c, logger: slog.New(slog.DiscardHandler)}
	n.observer, err = observe.New(observe.Config{})
	require.NoError(t, err)
	defer n.observer.Close()

	e := n.engineOptions()
	e.Listener, e.Metastore, e.Stalled = nil, nil, nil
	require.Equal(t, engine.Options{
		CommitInterval: 2 * time.Second, TickInterval: 50 * time.Millisecond, WALPreallocate: true, IdleAfter: 60001 * time.Millisecond,
		ColdRetentionInterval: 2 * time.Minute, Codec: record.CodecZstd, CompressionLevel: record.LevelBetter, Coarse: e.Coarse,
		Counters: n.observer.Counters(), SharedReads: true, ScrubInterval: 7 * time.Second, ScrubBytesPerSecond: 70000,
	}, e)
	require.NoError(t, e.Validate())

	b, s := n.brokerOptions(), n.serverOptions()
	l := s.Listener
	require.Equal(t, []time.Duration{11 * time.Second, 31 * time.Second, 61 * time.Second, 12 * time.Second, 5 * time.Second, 1234 * time.Millisecond},
		[]time.Duration{l.ReadTimeout, l.WriteTimeout, l.IdleTimeout, l.Grace, s.MaxConsumeWait, b.Topics.Visibility})
	require.Equal(t, []int{5000, 17, 18, 19, 4, 50, 55, 66}, []int{l.MaxHeaderBytes, b.MaxConnections, b.MaxConsumesPerIdentity, b.MaxProducesPerIdentity,
		b.Topics.Partitions, b.Topics.MaxPartitions, b.Topics.MaxInFlight, b.Topics.MaxAckedAhead})
	require.Equal(t, []int64{20, 3600001}, []int64{b.MaxBatchBodyBytes, b.Topics.RetentionMs})
	require.True(t, s.MetricsOpen && s.MetricsAway && s.NoDirect)
	require.Equal(t, "n1", s.NodeID)

	q := n.sqsOptions()
	require.Equal(t, l, q.Listener)
	require.True(t, q.NoDirect)
}

// Zero turns off a limit or an interval; it does not mean the default.
func TestZeroIsOff(t *testing.T) {
	c, err := config.Load(config.Sources{Hostname: "n1", File: []byte(`{
		"http": {"max_consume_wait": "0s", "write_timeout": "31s", "shutdown_grace": "30s", "max_connections": 0, "max_consume_in_flight_per_identity": 0, "max_batch_body_bytes_in_flight": 0},
		"storage": {"idle_log_eviction_ms": 0, "cold_retention_walk_ms": 0}, "topic": {"default_retention_age_ms": 0}}`)})
	require.NoError(t, err)
	n := &daemon{config: c, logger: slog.New(slog.DiscardHandler)}
	n.observer, err = observe.New(observe.Config{})
	require.NoError(t, err)
	defer n.observer.Close()
	const years = 50 * 365 * 24 * time.Hour
	e, b, s := n.engineOptions(), n.brokerOptions(), n.serverOptions()
	require.Greater(t, e.IdleAfter, years)
	require.Greater(t, e.ColdRetentionInterval, years)
	require.NoError(t, e.Validate())
	require.Equal(t, 30*time.Second, s.MaxConsumeWait)
	require.Negative(t, b.MaxConsumesPerIdentity)
	require.Negative(t, b.MaxProducesPerIdentity)
	require.Negative(t, b.MaxBatchBodyBytes)
	require.Negative(t, b.Topics.RetentionMs)
	require.Greater(t, b.MaxConnections, 1<<24)
	require.False(t, s.NoDirect)
}

func TestStatusPageAddress(t *testing.T) {
	for addr, want := range map[string]string{
		"127.0.0.1:7942": "http://127.0.0.1:7942/status", "[::]:7942": "http://localhost:7942/status",
		"0.0.0.0:80": "http://localhost:80/status", "[::1]:80": "http://[::1]:80/status",
	} {
		require.Equal(t, want, statusPage("http", addr))
	}
}

// openError explains permission errors and wraps all others. No real directory is needed.
func TestOpenError(t *testing.T) {
	const dir = "/srv/someone/.narad/data"
	n := &daemon{config: &config.Loaded{Config: config.Config{Storage: config.Storage{DataDir: dir}}}, displayDir: "~/.narad/data"}
	sealed := &os.PathError{Op: "mkdir", Path: dir, Err: syscall.EACCES}
	require.Regexp(t, `^cannot write to the data directory ~/.narad/data: permission denied; `+
		`.*create it and run "chown -R \d+:\d+ ~/.narad/data"`, n.openError(sealed).Error())
	below := fmt.Errorf("topic t: %w", &os.PathError{Op: "open", Path: "incarnation", Err: syscall.EACCES})
	require.ErrorContains(t, n.openError(below), "topic t: open incarnation: permission denied; the server's user must own")
	other := &os.PathError{Op: "open", Path: dir + "/topics", Err: syscall.EIO}
	require.EqualError(t, n.openError(other), "cannot open the data directory ~/.narad/data: open ~/.narad/data/topics: input/output error")
}

// A message accepted by one run is delivered by the next.
func TestRun(t *testing.T) {
	c, err := config.Load(config.Sources{Hostname: "n1", Mode: map[string]string{
		"http.addr": "127.0.0.1:0", "storage.data_dir": t.TempDir(), "security.enabled": "false",
	}})
	require.NoError(t, err)
	withServer := func(use func(*client.Client)) {
		ctx, stop := context.WithCancel(t.Context())
		serving, done := make(chan string, 1), make(chan error, 1)
		go func() { done <- Run(ctx, Options{Config: c, Serving: func(addr string) { serving <- addr }}) }()
		select {
		case err := <-done:
			stop()
			t.Fatalf("Run returned before serving: %v", err)
		case addr := <-serving:
			defer func() { stop(); require.NoError(t, <-done) }()
			api, err := client.New("http://"+addr, client.Options{})
			require.NoError(t, err)
			use(api)
		}
	}
	withServer(func(api *client.Client) {
		_, err := api.CreateTopic(t.Context(), client.TopicSpec{Name: "orders"})
		require.NoError(t, err)
		require.NoError(t, api.Produce(t.Context(), client.Outgoing{Topic: "orders", Payload: []byte("x")}))
	})
	withServer(func(api *client.Client) {
		m, err := api.Consume(t.Context(), "orders", client.ConsumeOptions{Wait: 10 * time.Second})
		require.NoError(t, err)
		require.Equal(t, "x", string(m.Payload))
	})
}
