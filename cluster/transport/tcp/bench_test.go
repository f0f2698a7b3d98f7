//go:build unix

package tcp

import (
	"context"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/health/grpc_health_v1"

	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
)

const (
	callers = 128
	budget  = 2 * time.Second
	request = "thirty-two bytes, as in one ack."
)

// BenchmarkCall measures small calls over TLS, each with a deadline. Both ends run in this process.
func BenchmarkCall(b *testing.B) {
	b.Run("inline", func(b *testing.B) { measure(b, ownCall(b, rpc.Inline)) })
	b.Run("task", func(b *testing.B) { measure(b, ownCall(b, rpc.Messaging)) })
	b.Run("grpc", func(b *testing.B) { measure(b, grpcCall(b)) })
}

func ownCall(b *testing.B, class rpc.Class) func() error {
	client := caller(b, class, func(r *rpc.Request) (wire.Message, error) {
		return nil, r.Decode(new(wire.Raw))
	})
	call := rpc.Call{Peer: "b", Op: opTest, Body: new(wire.Raw(request)), Budget: budget}
	return func() error { return client.Call(call, nil) }
}

// health serves a unary call whose generated code ships with gRPC.
type health struct {
	grpc_health_v1.UnimplementedHealthServer
}

func (health) Check(
	context.Context, *grpc_health_v1.HealthCheckRequest,
) (*grpc_health_v1.HealthCheckResponse, error) {
	return &grpc_health_v1.HealthCheckResponse{}, nil
}

func grpcCall(b *testing.B) func() error {
	config, err := tlsConfig(Config{})
	require.NoError(b, err)
	secure, ln := credentials.NewTLS(config), listen(b)
	server := grpc.NewServer(grpc.Creds(secure))
	grpc_health_v1.RegisterHealthServer(server, health{})
	go server.Serve(ln)
	b.Cleanup(server.Stop)
	channel, err := grpc.NewClient(ln.Addr().String(), grpc.WithTransportCredentials(secure))
	require.NoError(b, err)
	b.Cleanup(func() { channel.Close() })
	client := grpc_health_v1.NewHealthClient(channel)
	body := &grpc_health_v1.HealthCheckRequest{Service: request}
	return func() error {
		ctx, cancel := context.WithTimeout(context.Background(), budget)
		defer cancel()
		_, err := client.Check(ctx, body)
		return err
	}
}

func measure(b *testing.B, call func() error) {
	require.NoError(b, call())
	var made atomic.Int64
	var tasks sync.WaitGroup
	b.ReportAllocs()
	b.ResetTimer()
	before := cpuTime(b)
	for range callers {
		tasks.Go(func() {
			for made.Add(1) <= int64(b.N) {
				if err := call(); err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	tasks.Wait()
	b.ReportMetric(float64(cpuTime(b)-before)/float64(b.N), "cpu-ns/call")
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "calls/s")
}

func cpuTime(b *testing.B) time.Duration {
	var usage syscall.Rusage
	require.NoError(b, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
