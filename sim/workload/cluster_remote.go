package workload

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/klauspost/compress/zstd"

	"narad/cluster/remote"
	"narad/engine"
	"narad/env"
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
	received map[int]*arrival // by message
	// These are when a request last failed, and when a parent partition was last taken over.
	failedAt, takeoverAt env.Instant
	// the names of the nodes that have lost a partition of the parent in a takeover
	deposed map[string]bool
}

// arrival records when the remote cluster stored a message.
type arrival struct {
	count int
	first env.Instant
	lost  bool // a response to it was lost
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
		deposed:    map[string]bool{},
	}
	f.far = c
	f.w.Logf("remote cluster: batches of %d, %d%% of requests fail", c.batchMax, c.failures)
	stored := func(k *check.Copy) {
		if k.Key.Topic == c.parent && !k.Redriven {
			c.owed = append(c.owed, k)
		}
	}
	committed := func(before, after *metastore.State) {
		_, wasAttached := before.Link(c.parent, remoteName)
		if _, attached := after.Link(c.parent, remoteName); attached && !wasAttached {
			c.owed = slices.DeleteFunc(c.owed, c.check.Reclaimable)
		}
		was, is := before.Placement(c.parent), after.Placement(c.parent)
		for i := range int32(min(was.Len(), is.Len())) {
			if was.Of(i).Lineage != is.Of(i).Lineage {
				c.takeoverAt = c.e.Now()
				c.deposed[was.Of(i).Owner] = true
			}
		}
	}
	return part{
		Observer: check.Observer{Stored: stored, Committed: committed},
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
	if a.count > copies && !c.check.Excuse("duplicate in remote child", c.duplicateCause(a, from)) {
		c.fail("INV-33", "the remote cluster got message %d %d times, although its sender had no fault",
			id, a.count)
	}
	a.lost = a.lost || responseLost
	a.from = append(a.from, from)
}

// duplicateCause returns why a message may arrive again, this time from sender, or "". A move alone
// is no cause, because it carries the cursors.
func (c *remoteCluster) duplicateCause(a *arrival, sender *check.Node) check.Cause {
	// Another lane of the same batch may have failed before the message arrived.
	const batchTime = time.Second
	switch cause := c.check.Cause(a.first, a.from...); {
	case a.lost:
		return "lost response"
	case c.takeoverAt >= a.first:
		return "parent copy promoted"
	case c.deposed[sender.Name()] && c.check.Cause(a.first, sender) == check.Down:
		// It resumes from its own cursor until it learns of the takeover.
		return "former owner returned after a promotion"
	case cause != check.Move && cause != check.Membership:
		return cause
	case c.failedAt >= a.first.Add(-batchTime):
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
