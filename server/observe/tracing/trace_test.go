package tracing

import (
	"fmt"
	"sort"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/engine/ledger"
	"narad/internal/testutil/testsize"
)

// traced feeds events one second apart and returns the spans as "name start-end outcome" lines,
// sorted by trace and start time.
func traced(t *testing.T, events ...engine.Event) (lines []string) {
	seen := tracetest.NewSpanRecorder()
	tr := startTracer(sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(seen)))
	begin := time.Unix(1000, 0)
	tr.mu.Lock()
	tr.closed = true // drive the tracer synchronously, with fake timestamps
	close(tr.queue)
	tr.mu.Unlock()
	tr.done.Wait()
	for i, v := range events {
		tr.follow(v, begin.Add(time.Duration(i)*time.Second))
	}
	for _, m := range tr.order {
		m.end("unfinished", begin.Add(99*time.Second))
	}
	spans := seen.Ended()
	sort.SliceStable(spans, func(i, j int) bool {
		a, b := spans[i], spans[j]
		if !a.StartTime().Equal(b.StartTime()) {
			return a.StartTime().Before(b.StartTime())
		}
		if !a.EndTime().Equal(b.EndTime()) {
			return a.EndTime().After(b.EndTime())
		}
		return !a.Parent().IsValid()
	})
	traces := map[string]int{}
	for _, s := range spans {
		id := s.SpanContext().TraceID().String()
		if _, ok := traces[id]; !ok {
			traces[id] = len(traces)
		}
		text := fmt.Sprintf("%d %s %.0f-%.0f", traces[id], s.Name(), s.StartTime().Sub(begin).Seconds(), s.EndTime().Sub(begin).Seconds())
		for _, a := range s.Attributes() {
			if a.Key == "narad.outcome" || a.Key == "messaging.message.offset" {
				text += " " + a.Value.String()
			}
		}
		lines = append(lines, text)
	}
	require.NoError(t, tr.Close())
	return lines
}

func TestMessageTrace(t *testing.T) {
	key := engine.Key{Topic: "orders", Partition: 2}
	require.Equal(t, []string{
		"0 message orders 0-6 7 ack",
		"0 dispatch 0-1 stored",
		"0 wait 1-2 delivered",
		"0 process 2-3 7 nack",
		"0 wait 3-4 delivered",
		"0 process 4-5 7 expired",
		"0 process 5-6 7 ack",
	}, traced(t,
		event.Accepted{Key: key, Seq: 40}, dispatch.Dispatched{Key: key, Seq: 40, Offset: 7}, event.Delivered{Key: key, Offset: 7, Nonce: 1},
		event.LeaseEnded{Key: key, Offset: 7, Nonce: 1, Cause: event.CauseNack}, event.Delivered{Key: key, Offset: 7, Nonce: 2},
		event.Delivered{Key: key, Offset: 7, Nonce: 3}, event.Acked{Key: key, Offset: 7, Nonce: 3}))
	require.Equal(t, []string{
		"0 message orders 0-3 5 ack", // committed before the produce response
		"0 wait 0-2 delivered",
		"0 process 2-3 5 ack",
	}, traced(t, dispatch.Dispatched{Key: key, Seq: 1, Offset: 5}, event.Accepted{Key: key, Seq: 1},
		event.Delivered{Key: key, Offset: 5, Nonce: 1}, event.Acked{Key: key, Offset: 5, Nonce: 1}))
	require.Equal(t, []string{
		"0 message orders 0-1 3 ack", // produced before the restart
		"0 process 0-1 3 ack",
	}, traced(t, event.Delivered{Key: key, Offset: 3, Nonce: 1}, event.Acked{Key: key, Offset: 3, Nonce: 1}))
}

// The tracer follows a bounded number of messages and evicts the oldest, whatever consumers do.
func TestTracerIsBounded(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	tr := startTracer(sdktrace.NewTracerProvider())
	require.NoError(t, tr.Close())
	now := time.Now()
	for i := range 3 * maxTraced {
		key := engine.Key{Topic: "t", Partition: int32(i % 3)}
		tr.follow(event.Accepted{Key: key, Seq: uint64(i)}, now)
		if i%2 == 0 {
			tr.follow(dispatch.Dispatched{Key: key, Seq: uint64(i), Offset: int64(i)}, now)
		}
		tr.follow(dispatch.Dispatched{Key: key, Seq: 1 << 40, Offset: int64(i) + 1<<40}, now)
	}
	require.LessOrEqual(t, len(tr.order), maxTraced)
	require.LessOrEqual(t, len(tr.accepted), maxTraced)
	require.LessOrEqual(t, len(tr.stored), maxTraced)
	require.LessOrEqual(t, len(tr.early), maxTraced)
}

// Tracing is off by default and configured by the standard variables. Unsupported settings are
// errors.
func TestTracingEnvironment(t *testing.T) {
	for _, c := range []struct {
		env  string
		on   bool
		fail string
	}{
		{"", false, ""},
		{"OTEL_TRACES_EXPORTER=otlp", true, ""},
		{"OTEL_EXPORTER_OTLP_ENDPOINT=http://collector:4318", true, ""},
		{"OTEL_EXPORTER_OTLP_TRACES_ENDPOINT=http://collector:4318/v1/traces", true, ""},
		{"OTEL_EXPORTER_OTLP_ENDPOINT=http://collector:4318 OTEL_TRACES_EXPORTER=none", false, ""},
		{"OTEL_TRACES_EXPORTER=otlp OTEL_SDK_DISABLED=true", false, ""},
		{"OTEL_TRACES_EXPORTER=OTLP OTEL_EXPORTER_OTLP_PROTOCOL=HTTP/protobuf", true, ""},
		{"OTEL_TRACES_EXPORTER=zipkin", false, `OTEL_TRACES_EXPORTER is "zipkin", but must be otlp or none`},
		{"OTEL_TRACES_EXPORTER=otlp OTEL_EXPORTER_OTLP_PROTOCOL=grpc", false, `OTEL_EXPORTER_OTLP_PROTOCOL is "grpc", but must be http/protobuf`},
	} {
		env := map[string]string{}
		for _, pair := range strings.Fields(c.env) {
			name, value, _ := strings.Cut(pair, "=")
			env[name] = value
		}
		on, err := tracesWanted(func(name string) string { return env[name] })
		require.Equal(t, c.on, on, c.env)
		if c.fail != "" {
			require.EqualError(t, err, c.fail)
		} else {
			require.NoError(t, err)
		}
	}
}

func TestTrackedTraceOutcomes(t *testing.T) {
	key := engine.Key{Topic: "jobs"}
	lines := traced(t,
		dispatch.Dispatched{Key: key, Seq: 1, Offset: 0},
		dispatch.Dispatched{Key: key, Seq: 2, Offset: 1},
		event.LedgerChanged{Key: key, Change: ledger.Change{Kind: ledger.Duplicate, Entry: ledger.Entry{Offset: 1}}},
		event.Delivered{Key: key, Offset: 0},
		event.LeaseEnded{Key: key, Cause: event.CauseUnsent},
		event.DeadLettered{Key: key})
	require.Subset(t, lines, []string{
		"0 message jobs 0-5 0 dead_letter", "0 process 3-4 0 client_left", "1 message jobs 1-2 1 duplicate",
	})
}
