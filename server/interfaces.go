package server

import (
	"context"
	"encoding/json"
	"net/http"
	"time"

	"narad/cluster"
	"narad/engine"
	"narad/inflight"
	"narad/internal/metastore"
	"narad/internal/private"
	"narad/internal/schema"
)

// Auth, Schemas and Observer connect the server to other parts of the node through Options. Leaving
// one nil disables it. Implementations must be safe for concurrent use.

// Action is an operation that a user performs on a topic or on the node.
type Action uint8

// Admins may perform every action.
const (
	ActionProduce Action = iota // store messages
	ActionConsume               // lease, settle and replay messages
	ActionCreate                // create a topic with this name
	// ActionRead describes a topic. Ownership or any grant matching the name allows it.
	ActionRead
	ActionManage // alter, delete, attach, detach; allowed by ownership
	ActionPurge  // discard all messages; allowed by ownership or a grant
	ActionAdmin  // users, cluster and remotes; takes no topic
)

// Auth authenticates and authorizes users. Without one, security is off: requests need no
// credentials and every action is allowed.
type Auth interface {
	// Authenticate returns the user who sent r. It is called first for every route except the
	// health routes. Errors are *Error with status 401 (the server adds WWW-Authenticate), 429
	// after too many failed logins, or 503. It must be fast for previously verified credentials.
	Authenticate(r *http.Request) (user string, err error)
	// May reports whether user may perform action on topic. owner is empty if the topic does not
	// exist or has no owner. May must not do I/O.
	May(user string, action Action, topic, owner string) bool
	// MayIn is like May, but takes users and topic owners from s.
	MayIn(s *metastore.State, user string, action Action, topic string) bool
}

// Schemas validates messages and schema changes. Without one, topics have no schemas and attempts
// to add one are rejected. Errors are *Error, or come from the engine or the metastore. user is
// who the work is charged to: a user name, or the client's address if security is off.
type Schemas interface {
	// Check validates a payload before it is produced to t. A batch is validated in full before any
	// of it is stored. Check runs for every message, so it must be nearly free for a topic without
	// a schema. ctx is cancelled when the client disconnects. r is the same for a whole batch.
	Check(ctx context.Context, r *schema.Request, t *metastore.Topic, payload []byte) error
	// CheckFirst validates the schema of a topic being created. It returns the document to store,
	// or nil for no schema.
	CheckFirst(ctx context.Context, user, topic string, doc json.RawMessage) (json.RawMessage, error)
	// Append makes doc the latest schema of t, unless it already is. base is the version the client
	// expects to be current, or nil.
	Append(
		ctx context.Context, user string, t *metastore.Topic, base *int64, doc json.RawMessage,
		guards ...metastore.Guard,
	) error
	// Current returns the latest schema of t and its version, or 0 and nil.
	Current(t *metastore.Topic) (version int, doc json.RawMessage)
}

// Observer receives request events for metrics. It is called on every request and must be fast.
type Observer interface {
	// Started reports the start of a request. The request is in flight until Finished.
	Started()
	// Finished reports the end of a request.
	Finished(Request)
	// Waited reports the end of a consume.
	Waited(topic string, outcome WaitOutcome, took time.Duration)
	// ProduceRefused reports a message rejected by one of its topic's rules. reason is "schema",
	// "delayed_child" or "remote_child".
	ProduceRefused(topic, reason string)
	// Refused reports that a limit refused a request or evicted one. It must not block.
	Refused(limit string)
}

// Request describes a finished request.
type Request struct {
	Route   string // route pattern such as "GET /v1/topics", or "unmatched"
	Method  string // GET, HEAD, POST, PUT, PATCH, DELETE, OPTIONS or "OTHER"
	Status  int    // 499 if the client disconnected first
	Took    time.Duration
	In, Out int64 // body sizes; In counts only the bytes the server read
}

// WaitOutcome describes how a consume ended.
type WaitOutcome uint8

const (
	WaitHit       WaitOutcome = iota // messages were delivered
	WaitTimeout                      // the wait expired
	WaitCancelled                    // the client disconnected or the server is shutting down
	WaitNone                         // nothing was available and the client did not wait
)

func (o WaitOutcome) String() string {
	return [...]string{"hit", "timeout", "cancelled", "no_wait"}[o]
}

// StatusPage serves the console, under /status.
type StatusPage func(w http.ResponseWriter, r *http.Request, may Rights)

// Rights is [Auth.May] for the user of one request.
type Rights func(action Action, topic, owner string) bool

// Error is an HTTP error response.
type Error struct {
	Status     int
	Text       string
	RetryAfter int            // seconds; 0 omits the header, except on a 503
	Plain      bool           // plain text instead of {"error":…}
	Fields     map[string]any // extra fields for the JSON body
	Cause      error          // logged if the status is 500, never sent
}

func (e *Error) Error() string { return e.Text }

// Unwrap returns the cause.
func (e *Error) Unwrap() error { return e.Cause }

// Queue is the queue that a server exposes over HTTP. It is implemented by [*cluster.Node], with or
// without peers, which documents the methods. It must be safe for concurrent use.
type Queue interface {
	Messages
	Topics

	// Ready and Degraded back /readyz; see [cluster.Node.Ready].
	Ready() error
	Degraded() []string
	Stalled() bool
	Status() cluster.Status
	CatchUp() error
	Metastore() metastore.Store
}

// Messages is the data path of a [Queue].
type Messages interface {
	Produce(m engine.Message) error
	ProduceEach(messages []engine.Message, errs []error)
	ProduceBatch(topic string, messages []engine.Message) error
	Consume(r *private.ConsumeRequest) (*engine.Delivery, error)
	ConsumeBatch(r *private.ConsumeRequest, count int, fit func(*engine.Delivery) bool) ([]*engine.Delivery, error)
	Replay(topic string, partition int32, offset int64) (*engine.Delivery, error)
	CheckAction(topic string, a private.Action) error
	ApplyFor(client cluster.Client, topic string, h inflight.Handle, a private.Action) error
	ApplyBatch(topic string, handles []inflight.Handle, a private.Action) []error
	Confirm(ds []*engine.Delivery)
	GiveBack(d *engine.Delivery) error
	Redrive(r engine.RedriveRequest) (engine.RedriveResult, error)
	NewMessageID() string
}

// Topics is the topic management part of a [Queue].
type Topics interface {
	Topic(name string) (metastore.Topic, error)
	Topics(after string, limit int) []metastore.Topic
	RefusedTopics() int
	CreateTopic(spec engine.TopicSpec, guards ...metastore.Guard) (metastore.Topic, error)
	AlterTopic(name string, patch engine.TopicPatch, guards ...metastore.Guard) (metastore.Topic, error)
	DeleteTopic(name string, guards ...metastore.Guard) error
	PurgeTopic(name string, guards ...metastore.Guard) (metastore.Topic, error)
	TopicStats(topic string, partition int32) (cluster.TopicStats, error)
}

var _ Queue = (*cluster.Node)(nil)
