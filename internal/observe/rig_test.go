package observe

import (
	"bytes"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster"
	"narad/engine"
	"narad/env"
	"narad/server"
)

// rig is an engine with an observer whose loops the test runs by hand.
type rig struct {
	t   *testing.T
	dir string
	o   *Observer
	e   *engine.Engine
	log *bytes.Buffer // read only after close
	at  time.Time     // time of the next sample
}

func newRig(t *testing.T, c Config) *rig {
	r := &rig{t: t, dir: t.TempDir(), log: &bytes.Buffer{}, at: time.Now()}
	c.DataDir = r.dir
	if c.Logger == nil {
		c.Logger = slog.New(slog.NewTextHandler(r.log, nil))
	}
	var err error
	r.o, err = New(c)
	require.NoError(t, err)
	r.open(engine.Options{})
	t.Cleanup(r.close)
	return r
}

func (r *rig) open(opts engine.Options) {
	opts.Listener, opts.Coarse, opts.Counters = r.o.Listen, r.o.Coarse(), r.o.Counters()
	e, err := engine.Open(r.dir, opts)
	require.NoError(r.t, err)
	r.e = e
	r.o.engine.Store(e)
	r.sample()
}

func (r *rig) close() {
	if r.e != nil {
		require.NoError(r.t, r.e.Close())
		require.NoError(r.t, r.o.Close())
		r.e = nil
	}
}

// poll runs every loop once.
func (r *rig) poll() {
	for _, l := range r.o.newLoops(r.e) {
		l.round(nil)
	}
}

// learn polls until the figures of every partition are known. A round loads only as many as fit
// in learnBudget, and the next one shows them.
func (r *rig) learn() {
	require.Eventually(r.t, func() bool {
		r.poll()
		for _, t := range r.o.vitals.current() {
			for _, p := range t.Partitions {
				if !p.LogKnown || !p.ConsumerKnown {
					return false
				}
			}
		}
		return true
	}, time.Minute, time.Millisecond)
}

// sample advances the rates by one step.
func (r *rig) sample() {
	r.o.rates.sample(r.at)
	r.at = r.at.Add(rateStep)
}

func (r *rig) topic(name string, partitions int) {
	_, err := r.e.CreateTopic(engine.TopicSpec{Name: name, Partitions: partitions})
	require.NoError(r.t, err)
}

func (r *rig) produce(topic string, partition int32, n int) {
	messages := make([]engine.Message, n)
	for i := range messages {
		messages[i] = engine.Message{Topic: topic, Partition: engine.Pin(partition), Key: []byte("key"), Payload: fmt.Appendf(nil, "payload %d", i)}
	}
	require.NoError(r.t, r.e.ProduceBatch(topic, messages))
}

func (r *rig) consume(topic string, partition int32) *engine.Delivery {
	d, err := r.e.Consume(&engine.ConsumeRequest{Topic: topic, Partition: engine.Pin(partition), Wait: 10 * time.Second})
	require.NoError(r.t, err)
	return d
}

// dispatched waits until every produced message is committed and counted. The high watermark is no
// proof of that, because it moves before the commit's events are sent.
func (r *rig) dispatched() {
	require.True(r.t, r.e.Internals().AwaitDispatched(env.OS().Now().Add(time.Minute)))
}

// serve starts an HTTP server for the rig.
func (r *rig) serve(o server.Options) *httptest.Server {
	o.Observer, o.Metrics, o.StatusPage = r.o, r.o.Handler(), r.o.ServeStatus
	s := httptest.NewServer(http.HandlerFunc(server.New(cluster.NewSingleNode(r.e), o).ServeHTTP))
	r.t.Cleanup(s.Close)
	return s
}
