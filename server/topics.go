package server

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"strconv"
	"strings"
	"time"

	"narad/cluster/fanout"
	"narad/engine"
	"narad/internal/metastore"
)

// minPartitions is the minimum partition count that the HTTP API accepts. The engine allows fewer.
const minPartitions = 3

// Page sizes for listing topics.
const (
	defaultPageSize = 100
	maxPageSize     = 1000
)

// createRequest is the body of POST /v1/topics. Absent and null fields are nil.
type createRequest struct {
	Name          string          `json:"name"`
	Partitions    *int64          `json:"partitions"`
	RetentionMs   *int64          `json:"retention_ms"`
	VisibilityMs  *int64          `json:"visibility_timeout_ms"`
	MaxInFlight   *int64          `json:"max_in_flight_per_partition"`
	MaxAckedAhead *int64          `json:"max_acked_ahead_per_partition"`
	Owner         json.RawMessage `json:"owner"` // ignored
	Schema        json.RawMessage `json:"schema"`
	Parent        *string         `json:"parent"`
	FanoutDelayMs int64           `json:"fanout_delay_ms"`
	retryRequest
}

func (s *Server) createTopic(x *exchange) error {
	body, err := x.body(maxBody)
	if err != nil {
		return err
	}
	var req createRequest
	if err := decodeStrict(body, &req); err != nil {
		return err
	}
	if err := metastore.ValidateName(req.Name); err != nil {
		return badf("%s", err)
	}
	if err := x.may(ActionCreate, req.Name, ""); err != nil {
		return err
	}
	spec, err := s.spec(&req)
	if err == nil {
		err = req.checkParent()
	}
	if err == nil {
		err = x.mayDeadLetter(req.Name, &req.retryRequest)
	}
	if err != nil {
		return err
	}
	if spec.Schema, err = s.firstSchema(x, &req); err != nil {
		return err
	}
	spec.Owner = x.user
	t, err := s.create(x, &req, spec)
	if errors.Is(err, metastore.ErrUserNotFound) {
		return errUserDeleted
	}
	if err != nil {
		return err
	}
	response := x.topicBodyOf(&t)
	if !req.hasParent() {
		response.linksBody = linksBody{} // the API omits role from this response
	}
	return x.value(http.StatusCreated, response)
}

// firstSchema returns the schema of a new topic, or nil.
func (s *Server) firstSchema(x *exchange, req *createRequest) (json.RawMessage, error) {
	if req.Schema == nil || string(req.Schema) == "null" {
		return nil, nil
	}
	if s.opts.Schemas == nil {
		return nil, errNoSchemas
	}
	return s.opts.Schemas.CheckFirst(x.r.Context(), x.tenant(), req.Name, req.Schema)
}

// checkParent validates the parent and the delay.
func (q *createRequest) checkParent() error {
	switch delay := q.FanoutDelayMs; {
	case delay < 0 || delay > maxDelayMs:
		return badf("fanout_delay_ms is %d, must be between 0 and %d", delay, int64(maxDelayMs))
	case !q.hasParent() && delay != 0:
		return badf("fanout_delay_ms requires parent")
	case !q.hasParent():
		return nil
	case *q.Parent == q.Name:
		return errOwnChild
	}
	if err := metastore.ValidateName(*q.Parent); err != nil {
		return badf("parent: %s", err)
	}
	return nil
}

func (q *createRequest) hasParent() bool { return q.Parent != nil && *q.Parent != "" }

// create creates the topic, as a child if the request names a parent.
func (s *Server) create(x *exchange, req *createRequest, spec engine.TopicSpec) (metastore.Topic, error) {
	requireRoom := func(cursors int32) error {
		return x.requireRoom(func(s *metastore.State) footprint {
			if _, exists := s.Topic(spec.Name); exists {
				return footprint{}
			}
			return footprint{int64(spec.Partitions), int64(cursors)}
		})
	}
	if !req.hasParent() {
		x.claimSchemaBytes(func(*metastore.State) int64 { return int64(len(spec.Schema)) })
		if err := requireRoom(0); err != nil {
			return metastore.Topic{}, err
		}
		return s.queue.CreateTopic(spec, x.guard)
	}
	parent, err := x.managed(*req.Parent)
	if err == nil {
		err = x.mayLink(parent.Name, spec.Name)
	}
	if err != nil {
		return metastore.Topic{}, err
	}
	if s.opts.Children == nil {
		return metastore.Topic{}, errNoFanout
	}
	if req.Partitions == nil {
		spec.Partitions = int(parent.Partitions)
	}
	x.claimSchemaBytes(func(s *metastore.State) int64 {
		return max(s.SchemaBytes(parent.Name), int64(len(spec.Schema)))
	})
	if err := requireRoom(parent.Partitions); err != nil {
		return metastore.Topic{}, err
	}
	return s.opts.Children.Create(parent, spec, req.FanoutDelayMs, x.guard)
}

// decodeStrict decodes a single JSON value, rejecting unknown fields and trailing data.
func decodeStrict(body []byte, into any) error {
	d := json.NewDecoder(bytes.NewReader(body))
	d.DisallowUnknownFields()
	if err := d.Decode(into); err != nil {
		return badf("invalid request body: %s", decodeProblem(err))
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return errTrailingData
	}
	return nil
}

// decodeProblem describes a decoding error without exposing Go type names.
func decodeProblem(err error) string {
	var kind *json.UnmarshalTypeError
	switch {
	case errors.Is(err, io.EOF):
		return "body is empty"
	case errors.Is(err, io.ErrUnexpectedEOF):
		return "unexpected end of JSON input"
	case errors.As(err, &kind) && kind.Field != "":
		return fmt.Sprintf("%s: unexpected %s", strings.TrimPrefix(kind.Field, "retryRequest."), kind.Value)
	case errors.As(err, &kind):
		return fmt.Sprintf("expected a JSON object, got %s", kind.Value)
	}
	return strings.TrimPrefix(err.Error(), "json: ")
}

// maxVisibilityMs is the largest visibility timeout, in milliseconds, that fits a [time.Duration].
const maxVisibilityMs = math.MaxInt64 / int64(time.Millisecond)

// spec fills in defaults and enforces the limits specific to the HTTP API.
func (s *Server) spec(q *createRequest) (engine.TopicSpec, error) {
	o := &s.opts
	spec := engine.TopicSpec{
		Name: q.Name, Partitions: o.DefaultPartitions, Visibility: o.DefaultVisibility,
		MaxInFlight: o.DefaultMaxInFlight, MaxAckedAhead: o.DefaultMaxAckedAhead,
	}
	spec.RetentionMs = max(o.DefaultRetentionMs, 0)
	if q.Partitions != nil {
		if *q.Partitions < minPartitions || *q.Partitions > int64(o.MaxPartitions) {
			return spec, badf("partitions is %d, must be between %d and %d", *q.Partitions, minPartitions, o.MaxPartitions)
		}
		spec.Partitions = int(*q.Partitions)
	}
	if q.RetentionMs != nil {
		spec.RetentionMs = *q.RetentionMs
	}
	if q.VisibilityMs != nil {
		var err error
		if spec.Visibility, err = topicVisibility(*q.VisibilityMs); err != nil {
			return spec, err
		}
	}
	spec.MaxInFlight = capOf(q.MaxInFlight, spec.MaxInFlight)
	spec.MaxAckedAhead = capOf(q.MaxAckedAhead, spec.MaxAckedAhead)
	if err := q.addTo(&spec); err != nil {
		return spec, err
	}
	return spec, spec.Validate()
}

func topicVisibility(ms int64) (time.Duration, error) {
	if ms < 1 || ms > maxVisibilityMs {
		return 0, badf("visibility_timeout_ms is %d, must be between 1 and %d", ms, maxVisibilityMs)
	}
	return time.Duration(ms) * time.Millisecond, nil
}

// capOf returns the requested cap, or fallback if it is absent or 0. Out-of-range values are
// clamped to ones that the engine rejects.
func capOf(n *int64, fallback int) int {
	if n == nil || *n == 0 {
		return fallback
	}
	return int(min(max(*n, -1), math.MaxInt32))
}

func (s *Server) listTopics(x *exchange) error {
	q, err := x.query()
	if err != nil {
		return err
	}
	limit := defaultPageSize
	if text, given := q.first("limit"); given {
		if limit, err = strconv.Atoi(text); err != nil || limit < 1 {
			return badf("limit must be a positive integer")
		}
	}
	limit = min(limit, maxPageSize)
	after, _ := q.first("page_token")
	if err := x.reserveRead(largestRead); err != nil {
		return err
	}
	topics := x.topicsAfter(after, limit+1)
	page := struct {
		Topics []topicBody `json:"topics"`
		Next   string      `json:"next_page_token"`
	}{Topics: []topicBody{}}
	if len(topics) > limit {
		topics = topics[:limit]
		page.Next = topics[limit-1].Name
	}
	page.Topics = append(page.Topics, topics...)
	return x.value(http.StatusOK, page)
}

// deleteTopic deletes a topic and its messages.
func (s *Server) deleteTopic(x *exchange) error {
	if _, err := x.mayDiscard(ActionManage); err != nil {
		return err
	}
	if err := s.queue.DeleteTopic(x.topic, x.guard); err != nil {
		return err
	}
	return x.noContent()
}

// purgeTopic discards a topic's messages, and responds with its new incarnation.
func (s *Server) purgeTopic(x *exchange) error {
	if err := x.onlyParams("force"); err != nil {
		return err
	}
	body, err := x.body(maxAckBody)
	if err == nil && len(body) > 0 {
		err = decodeStrict(body, &struct{}{})
	}
	if err != nil {
		return err
	}
	force, err := x.mayDiscard(ActionPurge)
	if err == nil && !force {
		err = x.requireCopied()
	}
	if err != nil {
		return err
	}
	t, err := s.queue.PurgeTopic(x.topic, x.guard)
	if err != nil {
		return err
	}
	s.opts.Logger.Info("topic purged on request", "topic", t.Name, "id", t.ID, "user", x.user)
	return x.value(http.StatusOK, x.topicBodyOf(&t))
}

// mayDiscard checks a request that discards the messages of the topic in the path. Unless force is
// set, the topic's remote children must have received all of them.
func (x *exchange) mayDiscard(a Action) (force bool, err error) {
	if force, err = x.flagParam("force"); err != nil {
		return false, err
	}
	if _, err := x.topicFor(a, x.topic); err != nil {
		return false, err
	}
	if force || x.s.opts.Remotes == nil {
		return force, nil
	}
	return false, remoteError(x.s.opts.Remotes.Shipped(x.topic, ""))
}

// requireCopied returns a 409 unless the local children of the topic in the path have all of its
// messages. A purge keeps the links, so nothing would show afterwards that a child has a gap.
func (x *exchange) requireCopied() error {
	parent, err := x.s.queue.Topic(x.topic)
	if err != nil || x.s.opts.Children == nil {
		return err
	}
	var problems []string
	lag, complete := int64(0), true
	for _, c := range x.s.opts.Children.Behind(parent) {
		lag, complete = lag+c.Lag, complete && c.Complete
		child := "a child"
		if x.maySee(x.s.users().State(), c.Child) {
			child = "child " + c.Child
		}
		problems = append(problems, child+" "+describeLag(&c))
	}
	if problems == nil {
		return nil
	}
	return &Error{
		Status: http.StatusConflict, Fields: map[string]any{"lag_messages": lag, "lag_complete": complete},
		Text: "nothing was purged: " + strings.Join(problems, ", ") + "; then retry, or use force to abandon them",
	}
}

// describeLag says what a child lacks, and how it can catch up.
func describeLag(c *fanout.Child) string {
	remedy := "wait for it to catch up"
	switch {
	case !c.Complete:
		return "may lack messages (a partition or node is unavailable; wait for it)"
	case c.Pause.Paused:
		remedy = "it is paused; resume it"
	case c.DelayMs > 0:
		remedy = "it is a delay child; wait until they are due"
	}
	return fmt.Sprintf("lacks %d of the messages (%s)", c.Lag, remedy)
}
