package client

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"strconv"
	"time"
)

// endWait is how long a cluster with a silent node may hold up the delete of a topic, or a create
// of the same name.
const endWait = 40 * time.Second

// TopicSpec describes a topic to create. The server chooses a value for each field that is zero.
type TopicSpec struct {
	Name          string          `json:"name"`
	Partitions    int             `json:"partitions,omitempty"`
	RetentionMs   *int64          `json:"retention_ms,omitempty"` // pointer to 0: keep for ever
	VisibilityMs  int64           `json:"visibility_timeout_ms,omitempty"`
	MaxInFlight   int             `json:"max_in_flight_per_partition,omitempty"`
	MaxAckedAhead int             `json:"max_acked_ahead_per_partition,omitempty"`
	Schema        json.RawMessage `json:"schema,omitempty"`
	Parent        string          `json:"parent,omitempty"`
	FanoutDelayMs int64           `json:"fanout_delay_ms,omitempty"`
}

// TopicPatch changes a topic. A nil field stays as it is.
type TopicPatch struct {
	// RetentionMs is how long messages are kept. 0: for ever.
	RetentionMs *int64 `json:"retention_ms,omitempty"`
	// MaxInFlight limits the leases of each partition. 0: the server's default.
	MaxInFlight *int `json:"max_in_flight_per_partition,omitempty"`
	// MaxAckedAhead limits how many messages of a partition may be acked above its first unacked
	// one. 0: the server's default.
	MaxAckedAhead *int `json:"max_acked_ahead_per_partition,omitempty"`
	// Partitions may only grow.
	Partitions *int `json:"partitions,omitempty"`
	// Schema is the new version of the topic's schema.
	Schema json.RawMessage `json:"schema,omitempty"`
	// SchemaBaseVersion is the schema version that this change is based on. If a newer one exists,
	// the server refuses the change with ErrExists.
	SchemaBaseVersion *int `json:"schema_base_version,omitempty"`
}

// Topic is a topic as the server describes it.
type Topic struct {
	Name          string          `json:"name"`
	ID            string          `json:"id"`
	Partitions    int             `json:"partitions"`
	RetentionMs   int64           `json:"retention_ms"` // 0: for ever
	VisibilityMs  int64           `json:"visibility_timeout_ms"`
	MaxInFlight   int             `json:"max_in_flight_per_partition"`
	MaxAckedAhead int             `json:"max_acked_ahead_per_partition"`
	CreatedAt     int64           `json:"created_at"` // unix seconds
	Owner         string          `json:"owner,omitempty"`
	Role          string          `json:"role,omitempty"` // standalone, parent or child
	Parent        string          `json:"parent,omitempty"`
	FanoutDelayMs int64           `json:"fanout_delay_ms,omitempty"`
	Children      []string        `json:"children,omitempty"`
	SchemaVersion int             `json:"schema_version,omitempty"` // 0: none
	Schema        json.RawMessage `json:"schema,omitempty"`
	// Consumers is the number of consume requests that wait for a message.
	Consumers      int              `json:"waiting_consumers,omitempty"`
	PartitionStats []PartitionStats `json:"partition_stats,omitempty"`
	Partial        bool             `json:"partial,omitempty"` // some partitions are unavailable
}

// PartitionStats describes one partition.
type PartitionStats struct {
	Index         int    `json:"index"`
	Segments      int    `json:"segments"`
	Oldest        int64  `json:"oldest_offset"`
	Next          int64  `json:"next_offset"`
	HighWatermark int64  `json:"high_watermark"`
	Size          int64  `json:"size_bytes"`
	Owner         string `json:"owner_node,omitempty"`
	Status        string `json:"status"` // "ok" or "owner_unavailable"
	Liveness      string `json:"owner_liveness,omitempty"`
	// Parked is the number of accepted messages that wait because the partition cannot store any.
	Parked   int64 `json:"parked_messages,omitempty"`
	*Backlog       // nil if the server does not know it
}

// Backlog counts the messages of a partition that are not settled yet.
type Backlog struct {
	Waiting int64 `json:"waiting_messages"` // neither settled nor leased
	Leased  int   `json:"leased_messages"`  // leased to a consumer
	// AckedAhead is the number of acked messages above FirstUnconsumed.
	AckedAhead int `json:"acked_ahead_messages"`
	// FirstUnconsumed is the lowest offset that is not settled.
	FirstUnconsumed int64 `json:"first_unconsumed_offset"`
	// OldestAgeMs is the age of the message at FirstUnconsumed; 0 if there is none or the age is
	// unknown.
	OldestAgeMs int64 `json:"oldest_unconsumed_age_ms,omitempty"`
}

// Schemas is the history of a topic's schema.
type Schemas struct {
	Topic    string          `json:"topic"`
	Version  int             `json:"version"` // newest version, 0 if there is none
	Versions []SchemaVersion `json:"versions"`
}

// SchemaVersion is one version of a topic's schema.
type SchemaVersion struct {
	Version int             `json:"version"`
	Schema  json.RawMessage `json:"schema"`
}

// CreateTopic creates a topic. If a try has an unknown outcome and the topic exists at the next
// try, CreateTopic returns [ErrExists] although it may have created the topic itself.
func (c *Client) CreateTopic(ctx context.Context, spec TopicSpec) (t Topic, err error) {
	op := call{method: http.MethodPost, path: "/v1/topics", want: http.StatusCreated, wait: endWait}
	return t, c.change(ctx, op, spec, &t)
}

// PatchTopic changes a topic in this order: retention, limits, partitions, schema. If the server
// refuses one of these changes, the earlier ones remain in effect and the later ones are not made.
func (c *Client) PatchTopic(ctx context.Context, name string, patch TopicPatch) (t Topic, err error) {
	op := call{method: http.MethodPatch, path: topicPath(name, ""), want: http.StatusOK}
	return t, c.change(ctx, op, patch, &t)
}

// DeleteTopic deletes a topic and its messages.
func (c *Client) DeleteTopic(ctx context.Context, name string) error {
	return c.delete(ctx, topicPath(name, ""), endWait)
}

// Topic returns the description of a topic, including its partitions.
func (c *Client) Topic(ctx context.Context, name string) (t Topic, err error) {
	return t, c.get(ctx, topicPath(name, ""), "", &t)
}

// Schemas returns the history of a topic's schema.
func (c *Client) Schemas(ctx context.Context, name string) (s Schemas, err error) {
	return s, c.get(ctx, topicPath(name, "/schema"), "", &s)
}

// Topics returns the descriptions of all topics, ordered by name. PartitionStats is empty.
func (c *Client) Topics(ctx context.Context) ([]Topic, error) {
	var all []Topic
	for token := ""; ; {
		var q params
		q.add("limit", strconv.Itoa(1000))
		if token != "" {
			q.add("page_token", token)
		}
		var page struct {
			Topics []Topic `json:"topics"`
			Next   string  `json:"next_page_token"`
		}
		if err := c.get(ctx, "/v1/topics", q.String(), &page); err != nil {
			return nil, err
		}
		all = append(all, page.Topics...)
		if token = page.Next; token == "" {
			return all, nil
		}
	}
}

// get sends a GET request and decodes the answer.
func (c *Client) get(ctx context.Context, path, query string, into any) error {
	a, err := c.do(ctx, call{method: http.MethodGet, path: path, query: query, want: http.StatusOK})
	if err != nil {
		return err
	}
	return a.decode(into)
}

// delete sends a DELETE request. If the object is absent after a try with an unknown outcome, the
// try has deleted it.
func (c *Client) delete(ctx context.Context, path string, wait time.Duration) error {
	return c.change(ctx, call{
		method: http.MethodDelete, path: path, want: http.StatusNoContent, wait: wait,
		mayBeDone: mayBeDone, provesDone: isAbsent,
	}, nil, nil)
}

// change sends a body as JSON and decodes the answer. Both body and into may be nil.
func (c *Client) change(ctx context.Context, op call, body, into any) (err error) {
	if body != nil {
		if op.body, err = json.Marshal(body); err != nil {
			return err
		}
		op.kind = jsonBody
	}
	a, err := c.do(ctx, op)
	if err != nil || into == nil {
		return err
	}
	return a.decode(into)
}

func topicPath(name, verb string) string { return "/v1/topics/" + url.PathEscape(name) + verb }
