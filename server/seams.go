package server

import (
	"context"
	"encoding/json"
	"net/http"
	"time"

	"narad/engine"
	"narad/internal/metastore"
)

// This file has the interfaces to other parts of the node. Options connects them. Each may be nil,
// which turns it off. All methods may be called concurrently.

// Action is something that a user does with a topic, or with the node.
type Action uint8

// The actions. Administrators may do all of them.
const (
	ActionProduce Action = iota // store messages
	ActionConsume               // lease, settle and replay messages
	ActionCreate                // create a topic of this name
	// describe a topic: allowed by ownership, and by any grant that matches the name
	ActionRead
	ActionManage // change, delete, attach, detach: allowed by ownership
	ActionAdmin  // users, cluster, remotes: without a topic
)

// Auth identifies users and checks their rights. Without one, security is off: requests need no
// credentials, and everybody may do everything.
type Auth interface {
	// Authenticate returns the user who sent r. The server calls it first, for each route except
	// the health routes. Errors are *Error: 401, to which the server adds WWW-Authenticate; 429
	// after too many failed logins; or 503. It must be quick for credentials that were verified
	// before.
	Authenticate(r *http.Request) (user string, err error)
	// May reports whether the user may do this to the topic. owner is empty if the topic does not
	// exist or has no owner. May must not do I/O.
	May(user string, action Action, topic, owner string) bool
	// MayIn is May for the users and topic owners of the given state.
	MayIn(s *metastore.State, user string, action Action, topic string) bool
}

// Schemas checks messages and new schemas. Without one, topics have no schemas, and new ones are
// refused. Errors are *Error, or errors of the engine or the metastore.
type Schemas interface {
	// Check checks a payload before it is produced to t. For a batch, all payloads are checked
	// before the first one is stored. The server calls it for each message, so it must be almost
	// free for a topic without a schema. ctx ends when the client leaves.
	Check(ctx context.Context, t *engine.Topic, payload []byte) error
	// CheckFirst checks the schema of a topic that is being created. It returns the document to
	// store, or nil for a topic without a schema.
	CheckFirst(ctx context.Context, topic string, doc json.RawMessage) (json.RawMessage, error)
	// Append makes doc the newest schema of t, unless it equals the newest one. base is the version
	// that the client knows, or nil if the client named none.
	Append(
		ctx context.Context, t *engine.Topic, base *int64, doc json.RawMessage, guards ...metastore.Guard,
	) error
	// Current returns the newest schema of t and its version, or 0 and nil. The description of the
	// topic shows it.
	Current(t *engine.Topic) (version int, doc json.RawMessage)
}

// Observer counts requests for metrics. The server calls it once or twice for each request, so it
// must be quick.
type Observer interface {
	// Started reports the start of a request. The request is in flight until Finished.
	Started()
	// Finished reports the end of a request.
	Finished(Request)
	// Waited reports the end of a consume.
	Waited(topic string, outcome WaitOutcome, took time.Duration)
	// ProduceRefused reports a message that a rule of its topic refused. The reason is "schema",
	// "delayed_child" or "remote_child".
	ProduceRefused(topic, reason string)
	// BatchBodyRefused reports a batch that was refused because other bodies use all the memory.
	BatchBodyRefused()
}

// Request describes a finished request.
type Request struct {
	Route   string // pattern from the table of routes, such as "GET /v1/topics", or "unmatched"
	Method  string // GET, HEAD, POST, PUT, PATCH, DELETE, OPTIONS or "OTHER"
	Status  int    // 499 if the client left before the answer
	Took    time.Duration
	In, Out int64 // bytes of the bodies; In counts only bytes that the server read
}

// WaitOutcome is the way in which a consume ended.
type WaitOutcome uint8

// The outcomes.
const (
	WaitHit       WaitOutcome = iota // the client got messages
	WaitTimeout                      // no message came within the wait
	WaitCancelled                    // the client left, or the server stops
	WaitNone                         // no message was there, and the client did not wait
)

func (o WaitOutcome) String() string {
	return [...]string{"hit", "timeout", "cancelled", "no_wait"}[o]
}

// StatusPage serves the pages below /status. mayRead reports whether the user may read a topic.
type StatusPage func(w http.ResponseWriter, r *http.Request, mayRead func(topic, owner string) bool)

// Error is an answer that is not a success.
type Error struct {
	Status     int
	Text       string
	RetryAfter int            // seconds; 0 for none, but a 503 always has one
	Plain      bool           // plain text instead of {"error":…}
	Fields     map[string]any // further fields of the JSON body
	Cause      error          // logged if the status is 500, never sent
}

func (e *Error) Error() string { return e.Text }

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Cause }
