package workload

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/klauspost/compress/zstd"

	"narad/cluster/fanout"
	"narad/cluster/remote"
	"narad/engine"
	"narad/env"
	"narad/internal/base"
	"narad/internal/dispatch"
	"narad/internal/metastore"
	"narad/internal/record"
	"narad/sim/check"
)

// remoteCluster models the HTTP API of another cluster, to which a remote child copies the first
// topic from its earliest offset. It must receive every record that the parent still has, and a
// record twice only for a cause (INV-33).
type remoteCluster struct {
	*clusterRun
	parent   string
	batchMax int // 100 for an older release, which also lacks compression
	failures int // percentage of requests that fail from the attach until the traffic ends

	owed     []*check.Copy
	received map[int]*arrival      // by message
	records  map[int][]*check.Copy // in the parent, by message
	sources  map[dispatch.Address]*remoteSource
	failedAt env.Instant // when a request last failed
}

// remoteSource is what has happened to one partition of the parent.
type remoteSource struct {
	cursor     int64           // the offset after the last batch that was reported as copied
	takeoverAt env.Instant     // when it was last taken over
	deposed    map[string]bool // the nodes that lost it in a takeover and have not regained it
}

func (c *remoteCluster) source(id base.Incarnation, partition int32) *remoteSource {
	at := dispatch.Address{Topic: c.parent, Incarnation: id, Partition: partition}
	if c.sources[at] == nil {
		c.sources[at] = &remoteSource{deposed: map[string]bool{}}
	}
	return c.sources[at]
}

// arrival records when the remote cluster stored a message.
type arrival struct {
	count int
	first env.Instant
	lost  int // responses to it that were lost, each of which excuses one repeat
	from  []*check.Node
}

type remoteMessage struct {
	Key, Payload []byte // simulated payloads travel as base64
	ID           string
	Headers      map[string]string
	Attributes   []struct {
		Name, Type string
		Value      []byte
	}
}

func (m remoteMessage) attributes() record.Attributes {
	a := record.Attributes{ID: m.ID, Headers: m.Headers}
	for _, t := range m.Attributes {
		a.Typed = append(a.Typed, record.Attribute{Name: t.Name, Type: t.Type, Value: string(t.Value)})
	}
	return a
}

const remoteName, remotePassword = "far", "a password of enough length"

// withRemoteChild adds a remote cluster to the runs that have that feature.
func withRemoteChild(f *clusterRun) part {
	if !f.has(remoteChild) {
		return part{}
	}
	c := &remoteCluster{
		clusterRun: f,
		parent:     f.plan.Topics[0].Name,
		batchMax:   pick(f.w, 100, 100, 1000),
		failures:   pick(f.w, 0, 5, 30),
		received:   map[int]*arrival{},
		records:    map[int][]*check.Copy{},
		sources:    map[dispatch.Address]*remoteSource{},
	}
	f.far = c
	f.w.Logf("remote cluster: batches of %d, %d%% of requests fail", c.batchMax, c.failures)
	stored := func(k *check.Copy) {
		if k.Key.Topic == c.parent && !k.Redriven {
			c.owed = append(c.owed, k)
			c.records[k.Message] = append(c.records[k.Message], k)
		}
	}
	see := func(_ *check.Node, e any) {
		if v, ok := e.(fanout.Copied); ok && v.Child == remoteName {
			c.source(v.Parent.Incarnation, v.Parent.Partition).cursor = v.Below
		}
	}
	committed := func(before, after *metastore.State) {
		_, wasAttached := before.Link(c.parent, remoteName)
		if _, attached := after.Link(c.parent, remoteName); attached && !wasAttached {
			c.owed = slices.DeleteFunc(c.owed, c.check.Reclaimable)
		}
		was, is := before.Placement(c.parent), after.Placement(c.parent)
		parent, _ := before.Topic(c.parent)
		for i := range int32(min(was.Len(), is.Len())) {
			s := c.source(parent.ID, i)
			if was.Of(i).Lineage != is.Of(i).Lineage {
				s.takeoverAt = c.e.Now()
				s.deposed[was.Of(i).Owner] = true
			}
			delete(s.deposed, is.Of(i).Owner)
		}
	}
	return part{
		Observer: check.Observer{Event: see, Stored: stored, Committed: committed},
		traffic:  c.keepAttached,
		pending:  c.pending,
	}
}

// settings returns the settings for a node's process. c may be nil.
func (c *remoteCluster) settings(n *node, e *env.Env) remote.Settings {
	if c == nil {
		return remote.Settings{}
	}
	return remote.Settings{
		Secret:       "a cluster secret of enough length",
		HopEncrypted: true,
		Connector:    remoteConn{c, n.check, e},
	}
}

func (c *remoteCluster) attached() bool {
	_, found := c.quorum.State().Link(c.parent, remoteName)
	return found
}

// keepAttached creates the link, and recreates it if the parent is deleted. Any attempt may fail.
func (c *remoteCluster) keepAttached() {
	for c.during(c.pause(c.plan.Traffic / 2)); !c.stopping; c.during(2 * time.Second) {
		if c.attached() {
			continue
		}
		n := c.anyNode()
		lanes := pick(c.w, 1, 1, 3)
		n.call("attach", changeTimeout, func(*engine.Internals) { c.attach(n, lanes) })
	}
}

// attach creates the remote and the link, inside n's process.
func (c *remoteCluster) attach(n *node, lanes int) {
	edit := remote.Edit{URL: new("https://far"), Username: new("u"), Password: new(remotePassword)}
	_ = n.member.Remotes.Create(remoteName, edit, "") // it may exist from an earlier attempt
	parent, err := n.member.Topic(c.parent)
	if err != nil {
		return
	}
	link := metastore.RemoteLink{Name: remoteName, Topic: "copy", Lanes: lanes, From: remote.FromEarliest}
	_, err = n.member.Remotes.Attach(parent, remote.Spec{Child: remoteName, RemoteLink: link})
	c.w.Logf("attach remote child: %v", err)
}

// pending names a record that the remote cluster must still get, or returns "".
func (c *remoteCluster) pending() string {
	if !c.attached() {
		return ""
	}
	parent, _ := c.quorum.State().Topic(c.parent)
	c.owed = slices.DeleteFunc(c.owed, func(k *check.Copy) bool {
		return c.received[k.Message] != nil || k.Incarnation != parent.ID || !c.check.Exists(k)
	})
	if len(c.owed) > 0 {
		return fmt.Sprintf("the remote child is missing %v (INV-33)", c.owed[0])
	}
	return ""
}

// decoder starts no goroutines, and DecodeAll is safe for concurrent use.
var decoder, _ = zstd.NewReader(nil, zstd.WithDecoderConcurrency(1))

// serve responds to one request as a Narad server would.
func (c *remoteCluster) serve(from *check.Node, q remote.Request, responseLost bool) remote.Response {
	reject := func(status int, text string) remote.Response {
		return remote.Response{Status: status, Body: fmt.Appendf(nil, `{"error":%q}`, text)}
	}
	switch {
	case q.Password != remotePassword:
		return reject(401, "unauthorized")
	case strings.HasPrefix(q.Path, "/v1/users"):
		return reject(403, "forbidden")
	case q.Body == nil:
		return remote.Response{
			Status: 200,
			Body:   fmt.Appendf(nil, `{"id":"one","tracked":%t}`, c.plan.Tracked.Entries > 0),
		}
	case q.Zstd && c.batchMax == 100:
		return reject(415, "unsupported encoding")
	case q.Zstd:
		q.Body, _ = decoder.DecodeAll(q.Body, nil)
	}
	var batch struct {
		Messages []remoteMessage
	}
	if err := json.Unmarshal(q.Body, &batch); err != nil || len(batch.Messages) > c.batchMax {
		c.fail("INV-33", "the remote cluster got an invalid batch of %d messages: %v",
			len(batch.Messages), err)
	}
	if len(batch.Messages) == 0 {
		return reject(400, "the batch is empty")
	}
	for _, m := range batch.Messages {
		c.store(from, m, responseLost)
	}
	return remote.Response{
		Status: 202,
		Body:   fmt.Appendf(nil, `{"accepted":%d,"ids":["any"]}`, len(batch.Messages)),
	}
}

// store checks a message that has arrived, and that any repeat of it has a cause.
func (c *remoteCluster) store(from *check.Node, m remoteMessage, responseLost bool) {
	id, copies, err := c.messages.Produced(c.parent, m.Key, m.Payload)
	if err == nil {
		err = c.messages.Unchanged(id, m.attributes())
	}
	if err != nil {
		c.w.Fail(err)
		return
	}
	a := c.received[id]
	if a == nil {
		a = &arrival{first: c.e.Now()}
		c.received[id] = a
		c.check.Goal("INV-33 remote")
	}
	a.count++
	if a.count > copies {
		cause := c.duplicateCause(id, a.count-copies, from)
		if !c.check.Excuse("duplicate in remote child", cause) {
			c.fail("INV-33", "the remote cluster got message %d %d times, although its sender had no fault",
				id, a.count)
		}
	}
	if responseLost {
		a.lost++
	}
	a.from = append(a.from, from)
}

// duplicateCause returns why a message may have been repeated that many times, this time by sender,
// or "". A takeover counts only for the records of its partition. A move alone is no cause, because
// it carries the cursors, and even with a failed batch it repeats nothing below them.
func (c *remoteCluster) duplicateCause(id, repeats int, sender *check.Node) check.Cause {
	a := c.received[id]
	var promoted, deposed, aboveCursor bool
	for _, k := range c.records[id] {
		s := c.source(k.Incarnation, k.Key.Partition)
		promoted = promoted || s.takeoverAt >= a.first
		deposed = deposed || s.deposed[sender.Name()]
		aboveCursor = aboveCursor || k.Offset >= s.cursor
	}

	// Another lane of the same batch may have failed before the message arrived.
	const batchTime = time.Second
	switch cause := c.check.Cause(a.first, a.from...); {
	case repeats <= a.lost:
		return "lost response"
	case promoted:
		return "parent copy promoted"
	case deposed && c.check.Cause(a.first, sender) == check.Down:
		// It resumes from its own cursor until it learns of the takeover.
		return "former owner returned after a promotion"
	case cause != check.Move && cause != check.Membership:
		return cause
	case aboveCursor && c.failedAt >= a.first.Add(-batchTime):
		return "a move interrupted a failed batch"
	case !c.check.Prompt:
		return check.Delays
	}
	return ""
}

// remoteConn connects one process to the remote cluster.
type remoteConn struct {
	far  *remoteCluster
	from *check.Node
	env  *env.Env
}

func (c remoteConn) Connect(*metastore.Remote) (remote.Conn, error) { return c, nil }
func (c remoteConn) Restricted() bool                               { return true }
func (c remoteConn) Close()                                         {}

// Prepare implements [remote.Conn]. Half of the failures are refusals; in the others the request is
// served and its response is lost.
func (c remoteConn) Prepare(q remote.Request) (do func() (remote.Response, error), cancel func()) {
	w := c.far.w
	cancelled := c.env.NewEvent()
	return func() (remote.Response, error) {
		c.env.Sleep(w.Duration(time.Millisecond, 40*time.Millisecond))
		if c.far.stopping || !c.far.attached() || !percent(w, c.far.failures) {
			return c.far.serve(c.from, q, false), nil
		}
		c.far.failedAt = w.Now()
		if w.Chance(1, 2) {
			return remote.Response{Status: pick(w, 503, 429, 502)}, nil
		}
		c.far.serve(c.from, q, true)
		cancelled.WaitUntil(c.env.Now().Add(w.Duration(0, 5*time.Second)))
		return remote.Response{}, &remote.Failure{Class: remote.Unavailable, TimedOut: true}
	}, cancelled.Set
}
