package rpc

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/env"
	"narad/internal/transport/wire"
	"narad/sim"
)

const (
	opEcho wire.Op = iota + 200
	opTest
	opOther
)

// rig is a simulation with two nodes. The test runs on a, and b serves.
type rig struct {
	*testing.T
	*env.Env // a's environment
	w        *sim.World
	client   *sim.Machine
	server   *sim.Machine
	a, b     *Endpoint
}

func endpoint(e *env.Env, m *sim.Machine) *Endpoint {
	ep := New(Options{Env: e, Net: m.Net(), Addr: func(node string) string { return node }})
	ep.Handle(opEcho, Inline, echo)
	ep.Serve()
	return ep
}

func echo(r *Request) (wire.Message, error) {
	var m wire.Raw
	return &m, r.Decode(&m)
}

// inWorld runs a test in a simulation. It fails if any task outlives the endpoints' Close.
func inWorld(t *testing.T, seed uint64, test func(r *rig)) *sim.World {
	w := sim.New(sim.Options{Seed: seed, Policy: sim.Policy{Kind: sim.Uniform}})
	r := &rig{T: t, w: w, client: w.Machine("a", sim.MachineConfig{})}
	r.server = w.Machine("b", sim.MachineConfig{WallOffset: time.Hour})
	r.client.Boot(func(e *env.Env) {
		r.Env, r.a = e, endpoint(e, r.client)
		r.bootServer()
		test(r)
		r.a.Close()
		r.server.Process().Call("close", env.Forever, r.b.Close)
	})
	require.NoError(t, w.Run(time.Hour), "seed %d", seed)
	return w
}

func inWorlds(t *testing.T, test func(r *rig)) {
	for seed := range uint64(10) {
		inWorld(t, seed, test)
	}
}

func (r *rig) bootServer() {
	r.server.Boot(func(e *env.Env) { r.b = endpoint(e, r.server) })
	r.Sleep(time.Millisecond)
}

func (r *rig) echo() error {
	var got wire.Raw
	err := r.a.Call(Call{Peer: "b", Op: opEcho, Body: &wire.Raw{7}}, &got)
	if err == nil {
		require.Equal(r, wire.Raw{7}, got)
	}
	return err
}

func (r *rig) start(op wire.Op, budget time.Duration) *Pending {
	return r.a.Start(Call{Peer: "b", Op: op, Budget: budget})
}

// slow makes b take d to handle op. It returns a counter of handler runs.
func (r *rig) slow(op wire.Op, class Class, d time.Duration) *int {
	runs := new(int)
	r.b.Handle(op, class, func(*Request) (wire.Message, error) {
		*runs++
		r.b.env.Sleep(d)
		return &wire.Raw{1}, nil
	})
	return runs
}

// undoable makes b respond to opTest with m after d. It returns the undo count.
func (r *rig) undoable(d time.Duration, m wire.Message) *int {
	undone := new(int)
	r.b.Handle(opTest, Messaging, func(q *Request) (wire.Message, error) {
		q.Undo(func() { *undone++ })
		r.b.env.Sleep(d)
		return m, nil
	})
	return undone
}

// raw opens a bare session to b, bypassing a's endpoint.
func (r *rig) raw() env.Session {
	s, err := r.client.Net().Dial("b", "b", env.Forever)
	require.NoError(r, err)
	s.Write(wire.AppendFrame(nil, wire.Header{Kind: wire.FrameHello}, nil))
	return s
}

func (r *rig) requireFailure(err, outcome, cause error) {
	r.Helper()
	require.ErrorIs(r, err, outcome)
	require.ErrorIs(r, err, cause)
}

func (r *rig) requireTook(began env.Instant, want time.Duration) {
	r.Helper()
	require.InDelta(r, want.Seconds(), r.Now().Sub(began).Seconds(), 0.02)
}

func bytesOf(n int) *wire.Raw { return new(make(wire.Raw, n)) }
