package broker

import (
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/private"
	"narad/env"
	"narad/inflight"
)

// A connection that lingers after its last response must not keep its socket once it is evicted.
func TestEvictedConnectionDoesNotLinger(t *testing.T) {
	for _, evictedFirst := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			l := &listener{b: &Broker{opts: Options{Env: env.OS()}, started: env.OS().Now()}, sockets: make(chan struct{}, 1)}
			l.sockets <- struct{}{}
			raw, _ := net.Pipe()
			c := &Conn{Conn: raw, listener: l, end: func() {}}
			l.b.mark(&c.admitted)
			steps := []func(){func() { c.CloseWrite() }, func() { require.True(t, (*connHolder)(c).Evict(limitConnections)) }}
			if evictedFirst {
				slices.Reverse(steps)
			}
			for _, step := range steps {
				time.Sleep(2 * connGrace)
				require.Len(t, l.sockets, 1)
				step()
			}
			time.Sleep(2 * connGrace)
			require.Empty(t, l.sockets)
		})
	}
}

// repeatListener accepts in-memory connections as fast as it is asked to.
type repeatListener struct{ net.Listener }

func (repeatListener) Close() error { return nil }

func (repeatListener) Accept() (net.Conn, error) {
	c, _ := net.Pipe()
	return c, nil
}

func TestListenersShareTheConnectionLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, Options{MaxConnections: 1})
		first, err := r.Limit(repeatListener{}).Accept()
		require.NoError(t, err)
		accept := func(ln net.Listener) time.Duration {
			began := time.Now()
			_, err := ln.Accept()
			require.NoError(t, err)
			return time.Since(began)
		}
		time.AfterFunc(time.Second, func() { first.Close() })
		require.Zero(t, accept(r.LimitAuxiliary(repeatListener{})))
		require.Equal(t, time.Second, accept(r.Limit(repeatListener{})))
	})
}

// A request that is stuck on another node gives up its forwarding slot.
func TestForwardingSlotsAreNotHeld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, Options{})
		r.limits = newLimits(&r.opts, true)
		for range forwardSlots + 10 {
			require.NoError(t, r.begin().takeForwardSlots(1))
		}
		require.EqualValues(t, forwardSlots, r.limits.Forwarding.Held())
	})
}

// The clock is simulated, so the delays are exact.
func TestFailuresArePaced(t *testing.T) {
	// settle returns a batch ack with the given results. Those that are not nil are made up.
	settle := func(results ...error) func(*Call) {
		return func(c *Call) {
			leases := make([]Lease, len(results))
			for i, err := range results {
				leases[i].Err = err
			}
			require.NoError(t, c.SettleBatch("t", leases, private.Action{}))
		}
	}
	stale := engine.ErrLeaseGone
	for name, c := range map[string]struct {
		fail func(*Call)
		cost time.Duration
	}{
		"refusal":      {func(c *Call) { c.enter(c.b.limits.Consumes, 1) }, refusalCost},
		"stale acks":   {settle(stale, stale, nil), 2 * staleAckCost},
		"mostly valid": {settle(stale, nil, nil), 0},
		"server error": {settle(engine.ErrClosed), 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, Options{MaxConsumesPerIdentity: 1})
			r.withSchema("t", "")
			r.queue = acceptingAcks{r.queue}
			r.limits.Failures.Burst = 10 * c.cost
			require.NoError(t, r.begin().enter(r.limits.Consumes, 1))
			for range 20 {
				c.fail(r.begin())
			}
			began := time.Now()
			c.fail(r.begin())
			require.Equal(t, c.cost, time.Since(began), name)
		})
	}
}

// acceptingAcks is a queue on which every batch ack succeeds.
type acceptingAcks struct{ Queue }

func (acceptingAcks) ApplyBatch(_ string, handles []inflight.Handle, _ private.Action) []error {
	return make([]error, len(handles))
}

// fullEncoder has no room for another message.
type fullEncoder struct{ Encoder }

func (fullEncoder) Size() int                       { return 0 }
func (fullEncoder) Estimate(*engine.Delivery) int64 { return 1 }
func (fullEncoder) Append(*engine.Delivery) bool    { return false }

// Messages that do not fit go back to their owner, which may be slow to respond.
func TestFullBatchReleasesCPU(t *testing.T) {
	r := newRig(t, Options{})
	c := r.begin()
	require.True(t, c.cpu.Try(1))
	c.receive = receiveState{encoder: fullEncoder{}, appended: 1}
	require.False(t, c.fit(&engine.Delivery{Payload: []byte("1")}))
	require.Zero(t, r.limits.CPU.Held())
}

// BenchmarkReserve measures the cost of a reservation for a small request.
func BenchmarkReserve(b *testing.B) {
	c := newRig(b, Options{MemoryBytes: 1 << 30}).begin()
	for b.Loop() {
		if c.ReserveMemory(256) != nil {
			b.Fatal("there is enough")
		}
		c.memory.Release()
	}
}
