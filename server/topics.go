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

	"narad/engine"
	"narad/internal/metastore"
)

// partitionsMin is the smallest number of partitions of a topic over HTTP. The engine allows fewer.
const partitionsMin = 3

// Limits of a page of topics.
const (
	pageDefault = 100
	pageMax     = 1000
)

// createRequest is the body of POST /v1/topics. A nil pointer is an absent field or null.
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
}

func (s *Server) createTopic(x *exchange) error {
	body, err := x.body(bodyMax)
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
	if err != nil {
		return err
	}
	if spec.Schema, err = s.firstSchema(x, &req); err != nil {
		return err
	}
	spec.Owner = x.user
	t, err := s.create(x, &req, spec)
	if errors.Is(err, metastore.ErrUserNotFound) { // the user was just deleted
		return errForbidden
	}
	if err != nil {
		return err
	}
	answer := s.topicBodyOf(&t)
	if !req.hasParent() {
		answer.familyBody = familyBody{} // this answer has no role
	}
	return x.value(http.StatusCreated, answer)
}

// firstSchema returns the schema of a new topic, or nil.
func (s *Server) firstSchema(x *exchange, req *createRequest) (json.RawMessage, error) {
	if req.Schema == nil || string(req.Schema) == "null" {
		return nil, nil
	}
	if s.opts.Schemas == nil {
		return nil, errNoSchemas
	}
	return s.opts.Schemas.CheckFirst(x.r.Context(), req.Name, req.Schema)
}

// checkParent refuses an invalid parent or delay.
func (q *createRequest) checkParent() error {
	switch delay := q.FanoutDelayMs; {
	case delay < 0 || delay > delayMax:
		return badf("fanout_delay_ms is %d, allowed are 0 to %d", delay, int64(delayMax))
	case !q.hasParent() && delay != 0:
		return badf("fanout_delay_ms goes with parent")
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

// create creates the topic of a request, as a child if the request names a parent.
func (s *Server) create(x *exchange, req *createRequest, spec engine.TopicSpec) (engine.Topic, error) {
	if !req.hasParent() {
		return s.queue.CreateTopic(spec, x.guard)
	}
	parent, err := x.managed(*req.Parent)
	if err == nil {
		err = x.mayLink(parent.Name, spec.Name)
	}
	if err != nil {
		return engine.Topic{}, err
	}
	if s.opts.Children == nil {
		return engine.Topic{}, errNoFanout
	}
	if req.Partitions == nil {
		spec.Partitions = int(parent.Partitions)
	}
	return s.opts.Children.Create(parent, spec, req.FanoutDelayMs, x.guard)
}

// decodeStrict decodes one JSON value. It refuses unknown fields, and anything behind the value.
func decodeStrict(body []byte, into any) error {
	d := json.NewDecoder(bytes.NewReader(body))
	d.DisallowUnknownFields()
	if err := d.Decode(into); err != nil {
		return badf("the request body is not what this route takes: %s", decodeProblem(err))
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return badf("the request body goes on after its JSON value")
	}
	return nil
}

// decodeProblem describes an error of a body without names from this program.
func decodeProblem(err error) string {
	var kind *json.UnmarshalTypeError
	switch {
	case errors.Is(err, io.EOF):
		return "it is empty"
	case errors.Is(err, io.ErrUnexpectedEOF):
		return "it ends in the middle of its JSON value"
	case errors.As(err, &kind) && kind.Field != "":
		return fmt.Sprintf("%s: %s does not fit", kind.Field, kind.Value)
	case errors.As(err, &kind):
		return fmt.Sprintf("it is a JSON %s, not an object", kind.Value)
	}
	return strings.TrimPrefix(err.Error(), "json: ")
}

// visibilityMax is the longest lease in milliseconds: the longest [time.Duration].
const visibilityMax = math.MaxInt64 / int64(time.Millisecond)

// spec checks the limits that only the HTTP interface has, and fills in absent fields.
func (s *Server) spec(q *createRequest) (engine.TopicSpec, error) {
	o := &s.opts
	spec := engine.TopicSpec{
		Name: q.Name, Partitions: o.DefaultPartitions, RetentionMs: o.DefaultRetentionMs, Visibility: o.DefaultVisibility,
		MaxInFlight: o.DefaultMaxInFlight, MaxAckedAhead: o.DefaultMaxAckedAhead,
	}
	if spec.RetentionMs < 0 {
		spec.RetentionMs = 0
	}
	if q.Partitions != nil {
		if *q.Partitions < partitionsMin || *q.Partitions > int64(o.MaxPartitions) {
			return spec, badf("partitions is %d, allowed are %d to %d", *q.Partitions, partitionsMin, o.MaxPartitions)
		}
		spec.Partitions = int(*q.Partitions)
	}
	if q.RetentionMs != nil {
		spec.RetentionMs = *q.RetentionMs
	}
	if q.VisibilityMs != nil {
		if *q.VisibilityMs < 1 || *q.VisibilityMs > visibilityMax {
			return spec, badf("visibility_timeout_ms is %d, allowed are 1 to %d", *q.VisibilityMs, visibilityMax)
		}
		spec.Visibility = time.Duration(*q.VisibilityMs) * time.Millisecond
	}
	spec.MaxInFlight = capOf(q.MaxInFlight, spec.MaxInFlight)
	spec.MaxAckedAhead = capOf(q.MaxAckedAhead, spec.MaxAckedAhead)
	return spec, spec.Validate()
}

// capOf returns a cap of the request. An absent cap or 0 gives standard. A number that is too large
// gives a value that the engine refuses.
func capOf(n *int64, standard int) int {
	if n == nil || *n == 0 {
		return standard
	}
	return int(min(max(*n, -1), math.MaxInt32))
}

func (s *Server) listTopics(x *exchange) error {
	q, err := x.query()
	if err != nil {
		return err
	}
	limit := pageDefault
	if text, given := q.first("limit"); given {
		if limit, err = strconv.Atoi(text); err != nil || limit < 1 {
			return badf("limit is not a number from 1 on")
		}
	}
	limit = min(limit, pageMax)
	after, _ := q.first("page_token")
	topics := x.topicsAfter(after, limit+1)
	page := struct {
		Topics []topicBody `json:"topics"`
		Next   string      `json:"next_page_token"`
	}{Topics: []topicBody{}}
	// the token is the last name of the page, even if the user may not see it
	if len(topics) > limit {
		topics = topics[:limit]
		page.Next = topics[limit-1].Name
	}
	for i := range topics {
		if t := &topics[i]; x.may(ActionRead, t.Name, t.Owner) == nil {
			page.Topics = append(page.Topics, *t)
		}
	}
	return x.value(http.StatusOK, page)
}

// deleteTopic deletes a topic with all its messages. Without the parameter force, its remote
// children must have all of them.
func (s *Server) deleteTopic(x *exchange) error {
	force, err := x.flagParam("force")
	if err != nil {
		return err
	}
	if _, err := x.managed(x.topic); err != nil {
		return err
	}
	if !force && s.opts.Remotes != nil {
		if err := s.opts.Remotes.Shipped(x.topic, ""); err != nil {
			return remoteError(err)
		}
	}
	if err := s.queue.DeleteTopic(x.topic, x.guard); err != nil {
		return err
	}
	return x.noContent()
}
