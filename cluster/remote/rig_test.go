package remote_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"
	"github.com/stretchr/testify/require"

	"narad/cluster/fanout"
	"narad/cluster/node"
	"narad/cluster/remote"
	"narad/engine"
	"narad/env"
	"narad/internal/metastore"
	"narad/sim/simcluster"
)

const (
	password = "a password of enough length"
	secret   = "a cluster secret of enough length"
	day      = 24 * time.Hour
)

type message struct {
	Key        []byte
	Payload    json.RawMessage
	ID         string
	Headers    map[string]string
	Attributes json.RawMessage
	DelayMs    int64 `json:"delay_ms"`
}

// other models a remote cluster with one topic.
type other struct {
	topic    string // the topic's JSON description
	password string
	stored   []message
	// intercept, if set, sits between the nodes and the cluster. Status 0 means no response.
	intercept func(q remote.Request, serve func() remote.Response) remote.Response

	anyHost bool  // there is no allowlist
	refusal error // of Connect
	// broken, if set, ends a request without a response at once, instead of after a timeout.
	broken *remote.Failure

	requests, packed, inFlight, peakInFlight, open int
}

func respond(status int, text string) remote.Response {
	return remote.Response{Status: status, Body: fmt.Appendf(nil, `{"error":%q}`, text)}
}

// blame returns an error that names one message of a batch.
func blame(status, index int) remote.Response {
	return remote.Response{Status: status, Body: fmt.Appendf(nil, `{"error":"no","message_index":%d}`, index)}
}

func (o *other) serve(q remote.Request) remote.Response {
	switch {
	case q.Password != o.password:
		return respond(401, "who?")
	case q.Path == "/v1/users":
		return respond(403, "no")
	case o.topic == "":
		return respond(404, "topic not found")
	case strings.HasSuffix(q.Path, "/children"):
		return remote.Response{Status: 200, Body: []byte(`{"children":[{"remote":{}}]}`)}
	case q.Body == nil:
		return remote.Response{Status: 200, Body: []byte(o.topic)}
	}
	batch := messagesOf(q)
	if len(batch) == 0 || len(batch) > 1000 {
		return respond(400, "allowed are 1 to 1000")
	}
	for i, m := range batch {
		if strings.Contains(string(m.Payload), "poison") {
			return blame(400, i)
		}
	}
	if o.stored = append(o.stored, batch...); q.Zstd {
		o.packed++
	}
	if strings.Contains(o.topic, "tracked") && strings.HasSuffix(q.Path, "?dedup=false") {
		return remote.Response{Status: 202, Body: fmt.Appendf(nil, `{"accepted":%d,"ids":[%q]}`, len(batch), batch[0].ID)}
	}
	return remote.Response{Status: 202, Body: fmt.Appendf(nil, `{"accepted":%d}`, len(batch))}
}

var decoder, _ = zstd.NewReader(nil, zstd.WithDecoderConcurrency(1))

func messagesOf(q remote.Request) []message {
	if q.Zstd {
		q.Body, _ = decoder.DecodeAll(q.Body, nil)
	}
	var batch struct{ Messages []message }
	_ = json.Unmarshal(q.Body, &batch)
	return batch.Messages
}

// line connects one process to the other cluster.
type line struct {
	*other
	env *env.Env
}

func (l line) Connect(*metastore.Remote) (remote.Conn, error) { l.open++; return l, l.refusal }
func (l line) Restricted() bool                               { return !l.anyHost }
func (l line) Close()                                         { l.open-- }

func (l line) Prepare(q remote.Request) (func() (remote.Response, error), func()) {
	cancelled := l.env.NewEvent()
	return func() (r remote.Response, err error) {
		l.requests, l.inFlight = l.requests+1, l.inFlight+1
		l.peakInFlight = max(l.peakInFlight, l.inFlight)
		l.env.Sleep(20 * time.Millisecond)
		if l.inFlight--; l.intercept == nil {
			return l.serve(q), nil
		}
		if r = l.intercept(q, func() remote.Response { return l.serve(q) }); r.Status != 0 {
			return r, nil
		}
		if l.broken != nil {
			return r, l.broken
		}
		cancelled.WaitUntil(l.env.Now().Add(30 * time.Second))
		return r, &remote.Failure{Class: remote.Unavailable, TimedOut: true}
	}, cancelled.Set
}

// rig is a cluster with the topic orders and the remote far.
type rig struct {
	*simcluster.Cluster
	other
	first      *simcluster.Member
	settings   remote.Settings // applied when a node next starts
	insecure   bool            // likewise
	singleNode bool            // likewise
	parent     metastore.Topic
	tie        metastore.ParentLink
	produced   int
	env        *env.Env // of the node that started last
}

func run(t *testing.T, config simcluster.Config, script func(r *rig)) {
	r := &rig{other: other{topic: `{"id":"one"}`, password: password}}
	r.settings = remote.Settings{Secret: secret, HopEncrypted: true}
	config.Options = func(m *simcluster.Member, o *node.Options) {
		o.Remote, r.env = r.settings, o.Engine.Env
		if !r.insecure {
			o.Remote.Connector = line{&r.other, o.Engine.Env}
		}
		if r.singleNode {
			o.Engine.Metastore = o.Store
			o.Net, o.Store = nil, nil
			return // and without a listener, which is optional
		}
		o.Remote.Event = func(v remote.Event) { m.Events = append(m.Events, v) }
	}
	simcluster.Run(t, config, func(c *simcluster.Cluster) {
		r.Cluster, r.first = c, c.Members[0]
		r.parent = r.first.Create(engine.TopicSpec{Name: "orders", Partitions: 3, Retention: day})
		r.must(func(m *remote.Remotes) error {
			return m.Create("far", remote.Edit{URL: new("https://far"), Username: new("u"), Password: new(password)}, "")
		})
		script(r)
	})
}

var one, three = simcluster.Config{Nodes: 1}, simcluster.Config{}

func (r *rig) try(fn func(*remote.Remotes) error) error {
	return r.first.Try(func(n *node.Node) error { return fn(n.Remotes) })
}

func (r *rig) must(fn func(*remote.Remotes) error) {
	r.T.Helper()
	require.NoError(r.T, r.try(fn))
}

func (r *rig) update(e remote.Edit) error {
	return r.try(func(m *remote.Remotes) error { return m.Update("far", e, "") })
}

func (r *rig) tryAttach(lanes int, from string) error {
	return r.try(func(m *remote.Remotes) error {
		link := metastore.RemoteLink{Name: "far", Topic: "copy", Lanes: lanes, From: cmp.Or(from, "attach")}
		a, err := m.Attach(r.parent, remote.Spec{Child: "stub", RemoteLink: link})
		r.tie = a.ParentLink
		return err
	})
}

func (r *rig) attach(lanes int) {
	require.NoError(r.T, r.tryAttach(lanes, ""))
	r.awaitState(remote.Running)
}

// attachSecond adds another link to the same remote.
func (r *rig) attachSecond() {
	r.must(func(m *remote.Remotes) error {
		link := metastore.RemoteLink{Name: "far", Topic: "second", Lanes: 1, From: "attach"}
		_, err := m.Attach(r.parent, remote.Spec{Child: "second", RemoteLink: link})
		return err
	})
}

func (r *rig) pause(paused bool) {
	r.must(func(m *remote.Remotes) error { return m.Pause(r.tie, metastore.Pause{Paused: paused}) })
}

func (r *rig) forceDetach() {
	r.must(func(m *remote.Remotes) error { return m.Detach(r.tie, true) })
}

// test runs the thorough check, once the quota allows it.
func (r *rig) test(topic, source string) error {
	r.Sleep(5 * time.Second)
	return r.try(func(m *remote.Remotes) error {
		checks, err := m.Test(remote.Probe{Remote: "far", Topic: topic, Source: source})
		if checks.Failure() != nil {
			return checks
		}
		return err
	})
}

// useOn returns a node's view of the first remote.
func useOn(m *simcluster.Member) (u remote.Use) {
	m.Do(func(n *node.Node) { u = n.Remotes.Here().Uses[0] })
	return u
}

func (r *rig) restart(m *simcluster.Member) {
	m.Stop()
	m.Start()
	m.AwaitReady()
}

// produce produces numbered messages spread over 30 keys.
func (r *rig) produce(count, padding int) {
	batch := make([]engine.Message, count)
	for i := range batch {
		batch[i] = engine.Message{
			Key: fmt.Append(nil, r.produced%30), Partition: engine.Pin(int32(r.produced % 3)),
			Payload: fmt.Appendf(nil, `{"N":%d%*s}`, r.produced, padding, ""),
		}
		r.produced++
	}
	require.NoError(r.T, r.first.Try(func(n *node.Node) error { return n.ProduceBatch("orders", batch) }))
}

func (r *rig) status() (c fanout.Child, s remote.Status) {
	r.first.Do(func(n *node.Node) {
		c = n.Fanout.Children(r.parent)[0]
		s = n.Remotes.StatusOf(&c)
	})
	return c, s
}

func (r *rig) await(holds func(fanout.Child, remote.Status) bool) {
	r.T.Helper()
	for range 400 {
		if r.Sleep(time.Second); holds(r.status()) {
			return
		}
	}
	c, s := r.status()
	r.T.Fatalf("lag %d, %+v", c.Lag, s)
}

func (r *rig) awaitState(want remote.Class) {
	r.T.Helper()
	r.await(func(_ fanout.Child, s remote.Status) bool { return s.State == want })
}

func (r *rig) catchUp() {
	r.T.Helper()
	r.await(func(c fanout.Child, s remote.Status) bool { return c.Lag == 0 && s.State == remote.Running })
}

// level waits for the child to catch up and returns the number of duplicates. The child must have
// every message, with the first copies in order per key.
func (r *rig) level() (duplicates int) {
	r.T.Helper()
	r.catchUp()
	seen := map[int]bool{}
	for _, m := range r.stored {
		var p struct{ N int }
		require.NoError(r.T, json.Unmarshal(m.Payload, &p))
		require.Equal(r.T, fmt.Sprint(p.N%30), string(m.Key))
		require.True(r.T, p.N < 30 || seen[p.N-30], "%d came before its predecessor", p.N)
		seen[p.N] = true
	}
	require.Equal(r.T, r.produced, len(seen))
	return len(r.stored) - len(seen)
}

// always gives every request the same response.
func (r *rig) always(a remote.Response) {
	r.intercept = func(remote.Request, func() remote.Response) remote.Response { return a }
}
