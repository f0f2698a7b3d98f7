package tcp

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/env"
)

const opTest wire.Op = 200

// caller returns the endpoint of a node whose peer "b" serves opTest.
func caller(t testing.TB, class rpc.Class, h rpc.Handler) *rpc.Endpoint {
	a, b := open(t, "a", member), open(t, "b", member)
	addr := func(string) string { return b.addr() }
	server := rpc.New(rpc.Options{Env: env.OS(), Net: b.Net()})
	server.Handle(opTest, class, h)
	server.Serve()
	t.Cleanup(server.Close)
	client := rpc.New(rpc.Options{Env: env.OS(), Net: a.Net(), Addr: addr})
	t.Cleanup(client.Close)
	require.Eventually(t, func() bool {
		return wire.StatusOf(client.Call(rpc.Call{Peer: "b"}, nil)) == wire.Refused
	}, time.Minute, time.Millisecond)
	return client
}

// This test covers what the simulator does not: truly parallel tasks and reused call objects.
func TestParallelCallersGetTheirOwnReplies(t *testing.T) {
	for _, class := range []rpc.Class{rpc.Inline, rpc.Transfers} {
		client := caller(t, class, func(r *rpc.Request) (wire.Message, error) {
			var m wire.Raw
			r.Undo(func() {})
			return &m, r.Decode(&m)
		})
		var callers sync.WaitGroup
		for i := range 16 {
			callers.Go(func() {
				for k := range 20 {
					var got wire.Raw
					want := wire.Raw(fmt.Sprintf("%d %*d", i, k*k*50, k))
					call := rpc.Call{Peer: "b", Op: opTest, Body: &want, Budget: time.Minute}
					client.Start(call).Cancel()
					assert.NoError(t, client.Call(call, &got))
					assert.Equal(t, string(want), string(got))
				}
			})
		}
		callers.Wait()
	}
}
