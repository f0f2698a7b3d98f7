package rpc

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster/transport/wire"
	"narad/env"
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
	*env.Env  // a's environment
	w         *sim.World
	client    *sim.Machine
	server    *sim.Machine
	a, b      *Endpoint
	ready     bool          // sessions allow direct writes; set for even seeds
	writeTime time.Duration // how long a write to such a session takes
}

// readyNet makes simulated sessions implement [env.ReadySession].
type readyNet struct {
	env.Net
	env *env.Env
	rig *rig
}

func (n readyNet) Dial(node, addr string, until env.Instant) (env.Session, error) {
	return n.wrap(n.Net.Dial(node, addr, until))
}

func (n readyNet) Accept() (env.Session, error) { return n.wrap(n.Net.Accept()) }

func (n readyNet) wrap(s env.Session, err error) (env.Session, error) {
	if err != nil {
		return nil, err
	}
	return &readySession{Session: s, net: n}, nil
}

// readySession is ready three times out of four, until it could have filled the send window.
type readySession struct {
	env.Session
	net            readyNet
	asked, written int
	writing        bool
}

func (s *readySession) Ready(n int) bool {
	s.asked++
	return s.asked%4 != 0 && s.written+n < 32<<10
}

func (s *readySession) Write(p []byte) (int, error) {
	if s.writing {
		panic("concurrent writes")
	}
	s.writing, s.written = true, s.written+len(p)
	defer func() { s.writing = false }()
	if d := s.net.rig.writeTime; d > 0 {
		s.net.env.Sleep(d)
	}
	return s.Session.Write(p)
}

func (r *rig) endpoint(e *env.Env, m *sim.Machine) *Endpoint {
	net := m.Net()
	if r.ready {
		net = readyNet{net, e, r}
	}
	ep := New(Options{Env: e, Net: net, Addr: func(node string) string { return node }})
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
	r := &rig{T: t, w: w, ready: seed%2 == 0, client: w.Machine("a", sim.MachineConfig{})}
	r.server = w.Machine("b", sim.MachineConfig{WallOffset: time.Hour})
	r.client.Boot(func(e *env.Env) {
		r.Env, r.a = e, r.endpoint(e, r.client)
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
	r.server.Boot(func(e *env.Env) { r.b = r.endpoint(e, r.server) })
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
