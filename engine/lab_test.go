package engine

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/env"
	"narad/internal/metastore"
	"narad/internal/private"
	"narad/sim"
)

// lab is a simulated machine on which a test opens engines, in virtual time.
type lab struct {
	t      *testing.T
	w      *sim.World
	m      *sim.Machine
	events []Event
	engine *core
	proc   *sim.Process

	limitDivisor int // for the next boot; see env.Env.Limit
}

// inWorld runs scenario as a task in a simulation without random faults, and fails the test if the
// simulation fails.
func inWorld(t *testing.T, scenario func(l *lab)) {
	inWorldWith(t, sim.MachineConfig{}, scenario)
}

func inWorldWith(t *testing.T, config sim.MachineConfig, scenario func(l *lab)) {
	t.Helper()
	if config.Latency == (sim.Latency{}) {
		config.Latency = sim.DefaultLatency()
		config.Latency.Stalls = 0
	}
	w := sim.New(sim.Options{Seed: 1})
	l := &lab{t: t, w: w}
	l.m = w.Machine("n1", config)
	w.Go("script", func() {
		scenario(l)
		w.Stop()
	})
	require.NoError(t, w.Run(time.Hour))
}

// boot opens the engine in a new process.
func (l *lab) boot(o Options) error {
	var err error
	opened := l.w.Env().NewEvent()
	l.proc = l.m.Boot(func(e *env.Env) {
		o.Env = e.WithLimitDivisor(l.limitDivisor)
		o.Listener = func(v Event) { l.events = append(l.events, v) }
		l.engine, err = Private.Open("data", o)
		opened.Set()
	})
	if !opened.WaitUntil(l.w.Now().Add(time.Minute)) {
		return fmt.Errorf("the process died or hung while opening")
	}
	return err
}

func (l *lab) mustBoot() {
	l.t.Helper()
	require.NoError(l.t, l.boot(Options{}))
}

// call runs fn in the process and requires that it returns.
func (l *lab) call(fn func(e *core)) {
	l.t.Helper()
	require.Equal(l.t, sim.Done, l.proc.Call("call", env.Forever, func() { fn(l.engine) }))
}

// start runs fn in the process without waiting for it; the returned function waits.
func (l *lab) start(fn func(e *core)) (wait func()) {
	done := l.w.Env().NewEvent()
	l.w.Go("client", func() {
		l.proc.Call("call", env.Forever, func() { fn(l.engine) })
		done.Set()
	})
	return done.Wait
}

func (l *lab) topic(spec TopicSpec) {
	l.t.Helper()
	l.call(func(e *core) {
		_, err := e.CreateTopic(spec)
		require.NoError(l.t, err)
	})
}

func (l *lab) produce(topic string, payloads ...string) {
	l.t.Helper()
	l.call(func(e *core) {
		for _, p := range payloads {
			require.NoError(l.t, e.Produce(Message{Topic: topic, Payload: []byte(p)}))
		}
	})
}

func (l *lab) consume(topic string, wait time.Duration) (d *Delivery, err error) {
	l.t.Helper()
	l.call(func(e *core) {
		d, err = e.Consume(&private.ConsumeRequest{Topic: topic, Wait: wait})
	})
	return d, err
}

func (l *lab) mustConsume(topic string) *Delivery {
	l.t.Helper()
	d, err := l.consume(topic, 5*time.Second)
	require.NoError(l.t, err)
	return d
}

func (l *lab) ack(d *Delivery) (err error) {
	l.t.Helper()
	l.call(func(e *core) { err = e.Ack(d.Topic, d.Handle) })
	return err
}

func (l *lab) close() {
	l.t.Helper()
	l.call(func(e *core) { require.NoError(l.t, e.Close()) })
	l.proc.Wait()
}

func (l *lab) sleep(d time.Duration) { l.w.Env().Sleep(d) }

// first returns the first partition of topic t.
func (l *lab) first() *partition { return l.engine.topics["t"].partitions()[0] }

// attach makes child a child of parent, from the parent's first record on.
func (l *lab) attach(parent, child string, delay time.Duration) metastore.Link {
	l.t.Helper()
	link := metastore.Link{Child: child, Epoch: "0123456789abcdef", DelayMs: delay.Milliseconds()}
	l.call(func(e *core) {
		from, _ := e.meta.Get(parent)
		to, _ := e.meta.Get(child)
		link.Starts = make([]metastore.Start, from.Partitions)
		tie := metastore.ParentLink{Parent: parent, ParentID: from.ID, Link: link}
		require.NoError(l.t, e.meta.Propose(metastore.Attach(tie, to.ID)))
	})
	return link
}

// eventsOf returns the events of type T.
func eventsOf[T Event](l *lab) (all []T) {
	for _, v := range l.events {
		if v, ok := v.(T); ok {
			all = append(all, v)
		}
	}
	return all
}

// count returns the number of events of type T.
func count[T Event](l *lab) (n int) {
	for _, v := range l.events {
		if _, ok := v.(T); ok {
			n++
		}
	}
	return n
}

// one is a topic with a single partition.
func one(visibility time.Duration) TopicSpec {
	return TopicSpec{Name: "t", Partitions: 1, Visibility: visibility}
}
