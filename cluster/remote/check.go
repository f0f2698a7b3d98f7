package remote

import (
	"encoding/json"
	"reflect"

	"narad/internal/metastore"
)

// maxBatch is the most messages that a batch produce takes.
const maxBatch = 1000

// Capabilities describes a remote cluster's batch produce. All that pass a check have the same.
type Capabilities struct {
	MaxMessages int  `json:"max_messages"`
	Zstd        bool `json:"zstd"`
}

// Verdict is the result of one node's check.
type Verdict struct {
	Node     string       `json:"node"`
	Result   string       `json:"result"` // "pass" or "fail"
	TargetID string       `json:"target_id,omitempty"`
	Can      Capabilities `json:"capabilities,omitzero"`
	*Failure
}

// check queries a remote cluster about itself and one topic. It stores nothing there.
type check struct {
	peer       *peer
	scope      *scope
	topic      string
	tracked    bool // the parent is tracked
	mayProduce bool // a check has shown that the user may produce to the topic
	// found is the remote's description of the topic. describe sets it.
	found struct {
		ID       string
		Children []string
		DelayMs  int64 `json:"fanout_delay_ms"`
		Remote   any
		Schema   any
		Tracked  bool
	}
}

// firstFailure runs steps until one fails.
func firstFailure(steps ...func() *Failure) *Failure {
	for _, step := range steps {
		if f := step(); f != nil {
			return f
		}
	}
	return nil
}

// routine is the periodic check of a running link.
func (c *check) routine(targetID string) *Failure {
	sameTopic := func() *Failure {
		if c.found.ID != targetID {
			return Failf(TargetReplaced, "%s was deleted and recreated; resume with accept_target", c.topic)
		}
		return nil
	}
	return firstFailure(c.describe, sameTopic, c.keepsFields, c.noLoop, c.produces)
}

// fullCheck is the check before an attach. source names the parent, and may be empty. Without a
// topic, only the remote's security and the credentials are checked.
func (c *check) fullCheck(store metastore.Store, source string) *Failure {
	if f := firstFailure(c.requiresAuth, c.nonAdmin); f != nil {
		return f
	}
	if c.topic == "" {
		return nil
	}

	parent, _ := store.Get(source)
	c.tracked = parent.Tracked
	fits := func() *Failure { return c.fits(store, source) }
	return firstFailure(c.describe, fits, c.keepsFields, c.noLoop, c.produces)
}

// get sends a GET and decodes its 200 response. Any response updates the peer's [Contact].
func (c *check) get(path string, into any) *Failure {
	m := c.peer.m
	began := m.env.Now()
	r, f := c.peer.do(c.scope, c.peer.request(path, nil))
	if f != nil {
		return f
	}
	m.mu.Lock()
	c.peer.contact.RTTMs = m.env.Now().Sub(began).Seconds() * 1000
	c.peer.contact.CertNotAfter = r.CertNotAfter
	m.mu.Unlock()
	if r.Status != 200 || json.Unmarshal(r.Body, into) != nil {
		return r.failure()
	}
	return nil
}

// requiresAuth checks that the remote rejects unauthenticated requests.
func (c *check) requiresAuth() *Failure {
	r, f := c.peer.do(c.scope, Request{Path: "/v1/topics?limit=1"})
	switch {
	case f != nil:
		return f
	case r.Status == 401:
		return nil
	case r.Status == 200 && json.Valid(r.Body):
		return Failf(TargetSecurityOff, "the remote accepts requests without credentials")
	}
	return r.failure()
}

// nonAdmin checks that the user is valid but not an administrator, which limits the damage that a
// stolen password can do.
func (c *check) nonAdmin() *Failure {
	f := c.get("/v1/users", new(any))
	switch {
	case f == nil:
		return Failf(AdminCredential,
			"%s is an administrator on the remote; it only needs the produce grant", c.peer.Username)
	case f.Class == Forbidden:
		return nil
	}
	return f
}

// describe fetches the topic's description, and rejects a topic that cannot be produced to.
func (c *check) describe() *Failure {
	if f := c.get(topicPath(c.topic), &c.found); f != nil {
		return f
	}
	switch {
	case c.found.ID == "" || len(c.found.ID) > 64:
		return Failf(Edge, "the response does not describe a topic")
	case c.found.Remote != nil:
		return Failf(TargetIsStub, "%s is itself a remote child", c.topic)
	case c.found.DelayMs > 0:
		return Failf(TargetIsDelayChild, "%s is a delay child on the remote", c.topic)
	}
	return nil
}

// fits checks that the target is compatible with the parent. A target without a schema accepts all
// records.
func (c *check) fits(store metastore.Store, source string) *Failure {
	parent, found := store.Get(source)
	var schema any
	if all := store.Schemas(source); len(all) > 0 {
		_ = json.Unmarshal(all[len(all)-1].Document, &schema) // a stored document is valid
	}
	compareSchemas := found && c.found.Schema != nil
	switch {
	case string(parent.ID) == c.found.ID:
		return Failf(TargetIsSource, "the remote topic %s is the local topic %s", c.topic, source)
	case compareSchemas && !reflect.DeepEqual(schema, c.found.Schema):
		return Failf(SchemaMismatch,
			"the remote topic %s has a different schema from the local topic %s", c.topic, source)
	}
	return nil
}

// keepsFields checks that a tracked parent has a tracked target. A plain one refuses IDs, headers
// and delays.
func (c *check) keepsFields() *Failure {
	if c.tracked && !c.found.Tracked {
		return notTracked(c.topic)
	}
	return nil
}

func notTracked(topic string) *Failure {
	return Failf(TargetNotTracked, "the parent is tracked, so %s must be too: set tracked on it",
		topic)
}

// noLoop rejects a target that forwards its records, because they could loop forever.
func (c *check) noLoop() *Failure {
	if len(c.found.Children) == 0 {
		return nil
	}
	var list struct{ Children []struct{ Remote any } }
	if f := c.get(topicPath(c.topic)+"/children", &list); f != nil {
		return f
	}
	for _, child := range list.Children {
		if child.Remote != nil {
			return Failf(TargetHasRemotes, "%s has remote children of its own", c.topic)
		}
	}
	return nil
}

// produces checks that the user may produce to the topic. It sends an empty batch, which stores
// nothing, and which a server rejects with 400 only after checking the grant.
func (c *check) produces() *Failure {
	if c.mayProduce {
		return nil
	}

	empty, _ := encode(nil, 0)
	r, f := c.peer.do(c.scope, c.peer.request(batchPath(c.topic), empty))
	if f != nil {
		return f
	}
	// A 404 with an error message is about the topic, not the endpoint.
	unknownPath := r.Status == 404 && r.errorText() == ""
	switch {
	case r.Status == 405, unknownPath:
		return Failf(NoBatchProduce, "the remote has no batch produce endpoint")
	case r.Status != 400:
		return r.failure()
	}
	c.mayProduce = true
	return nil
}
