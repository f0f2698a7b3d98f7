package server

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"

	"narad/engine"
	"narad/internal/metastore"
	"narad/internal/textfile"
	"narad/server/broker"
	"narad/server/broker/auth"
)

// Page sizes for listing topics.
const (
	defaultPageSize = 100
	maxPageSize     = 1000
)

// createRequest is the body of POST /v1/topics, apart from the settings.
type createRequest struct {
	Name          string          `json:"name"`
	Replicas      *int64          `json:"replicas"`
	Owner         json.RawMessage `json:"owner"` // ignored
	OnBehalfOf    string          `json:"on_behalf_of"`
	BackupMs      int64           `json:"backup_ms"`
	Schema        json.RawMessage `json:"schema"`
	Parent        *string         `json:"parent"`
	FanoutDelayMs int64           `json:"fanout_delay_ms"`
}

// createTopic creates a topic and, if the request names a parent, attaches it as a child.
func (s *Server) createTopic(x *exchange) error {
	body, err := x.body(maxBody)
	if err != nil {
		return err
	}
	req, settings, err := decodeWithSettings[createRequest](body)
	if err != nil {
		return err
	}
	if err := metastore.ValidateName(req.Name); err != nil {
		return badf("%s", err)
	}
	// The broker checks this too, but a 403 takes precedence over the errors below.
	if err := x.call.Require(auth.Create, req.Name, ""); err != nil {
		return err
	}
	spec, err := req.spec(settings, s.broker.TopicDefaults())
	if err != nil {
		return err
	}
	if err := req.checkParent(); err != nil {
		return err
	}
	if string(req.Schema) != "null" {
		spec.Schema = req.Schema
	}

	t, err := x.call.CreateTopic(broker.NewTopic{
		Spec:              spec,
		Parent:            orZero(req.Parent),
		DelayMs:           req.FanoutDelayMs,
		InheritPartitions: settings["partitions"] == nil,
		Owner:             req.OnBehalfOf,
		BackupMs:          req.BackupMs,
	})
	if err != nil {
		return err
	}
	response := x.topicBodyOf(&t)
	if !req.hasParent() {
		response.linksBody = linksBody{} // the API omits role from this response
	}
	return x.value(http.StatusCreated, response)
}

// checkParent validates the parent and the delay.
func (q *createRequest) checkParent() error {
	delay := q.FanoutDelayMs
	switch {
	case delay < 0 || delay > maxDelayMs:
		return badDelay("fanout_delay_ms", delay)
	case !q.hasParent() && delay != 0:
		return badf("{fanout_delay_ms} requires {parent}")
	case !q.hasParent():
		return nil
	case *q.Parent == q.Name:
		return errOwnChild
	}
	if err := metastore.ValidateName(*q.Parent); err != nil {
		return badf("{parent}: %s", err)
	}
	return nil
}

func (q *createRequest) hasParent() bool { return q.Parent != nil && *q.Parent != "" }

// decodeStrict decodes a single JSON value, rejecting unknown fields and trailing data.
func decodeStrict(body []byte, into any) error {
	// The decoder would replace what is not UTF-8, as in a password, without an error.
	body, err := textfile.Decode(body)
	if err != nil {
		return badf("invalid request body: %v", err)
	}
	d := json.NewDecoder(bytes.NewReader(body))
	d.DisallowUnknownFields()
	if err := d.Decode(into); err != nil {
		return badf("invalid request body: %.500s", decodeProblem(body, err))
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return errTrailingData
	}
	return nil
}

// decodeProblem describes a decoding error without exposing Go type names.
func decodeProblem(body []byte, err error) string {
	var kind *json.UnmarshalTypeError
	switch {
	case errors.Is(err, io.EOF):
		return "body is empty"
	case errors.Is(err, io.ErrUnexpectedEOF), errors.As(err, new(*json.SyntaxError)):
		return textfile.CheckJSON(body).Error()
	case errors.As(err, &kind) && kind.Field != "":
		field := strings.TrimPrefix(kind.Field, embeddedRequest+".")
		return fmt.Sprintf("%s: unexpected %s", field, kind.Value)
	case errors.As(err, &kind):
		return fmt.Sprintf("expected a JSON object, got %s", kind.Value)
	}
	return strings.TrimPrefix(err.Error(), "json: ")
}

// spec returns the validated settings of the new topic.
func (q *createRequest) spec(
	settings metastore.Values, d broker.TopicDefaults,
) (spec engine.TopicSpec, err error) {
	p, err := patchOf(settings, d)
	if err != nil {
		return spec, err
	}
	spec = d.Spec(q.Name).NewWith(p)
	if n := p.Partitions; n != nil && *n < broker.MinPlainPartitions && !spec.IsTracked() {
		return spec, badPartitions(int64(*n), d)
	}
	if q.Replicas != nil {
		if n := *q.Replicas; n != 1 && n != metastore.ReplicationFactor {
			return spec, badf("{replicas} is %d, must be 1 or %d", n, metastore.ReplicationFactor)
		}
		spec.Replicas = int(*q.Replicas)
	}
	// A TopicSpec cannot tell false from an absent field, so the engine would miss these.
	if err := spec.CheckImplied(p); err != nil {
		return spec, err
	}
	if p.NeedsTracking() && !valueOr(p.Tracked, true) {
		return spec, badf("{tracked} is false, but every retry setting needs it; leave it out")
	}
	if !spec.IsTracked() && !valueOr(p.Expire, true) {
		return spec, badf("a plain topic always expires its messages; with {expire}, also set {tracked}")
	}
	if spec.Ordered && !valueOr(p.DurableLeases, true) {
		return spec, badf("{durable_leases} is false, but {ordered} needs it; leave it out")
	}
	return spec, spec.Validate()
}

// listTopics returns a page of topics. The page token is the last name on the previous page.
func (s *Server) listTopics(x *exchange) error {
	q, err := x.query()
	if err != nil {
		return err
	}
	limit := defaultPageSize
	if text, given := q.first("limit"); given {
		limit, err = strconv.Atoi(text)
		if err != nil || limit < 1 {
			return badf("limit must be a positive integer")
		}
	}
	limit = min(limit, maxPageSize)
	after, _ := q.first("page_token")
	if current, err := q.flag("current"); err != nil {
		return err
	} else if current {
		if err := x.call.CatchUp(); err != nil {
			return err
		}
	}

	var topics []topicBody // one more than the limit, which shows whether there is a next page
	if target, given := q.first("dead_letter_topic"); given {
		topics, err = x.sourcesAfter(target, after, limit+1)
	} else {
		topics, err = x.topicsAfter(after, limit+1)
	}
	if err != nil {
		return err
	}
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

// sourcesAfter is like topicsAfter for the topics whose dead letters go to target.
func (x *exchange) sourcesAfter(target, after string, limit int) (all []topicBody, err error) {
	topics, err := x.call.FindTopics(after, limit, func(t *metastore.Topic) bool {
		// The filter must not confirm a guess at a name that is hidden from the user.
		return t.DeadLetterTopic == target && x.call.HideTarget(t.Retry).DeadLetterTopic == target
	})
	for _, t := range topics {
		all = append(all, x.topicBodyOf(t))
	}
	return all, err
}

// deleteTopic deletes a topic and its messages.
func (s *Server) deleteTopic(x *exchange) error {
	force, err := x.flagParam("force")
	if err != nil {
		return err
	}
	if err := x.call.DeleteTopic(x.topic, force); err != nil {
		return err
	}
	return x.noContent()
}

// purgeTopic discards a topic's messages, and responds with its new incarnation.
func (s *Server) purgeTopic(x *exchange) error {
	if err := x.onlyParams("force"); err != nil {
		return err
	}
	if err := x.noFields(); err != nil {
		return err
	}
	force, err := x.flagParam("force")
	if err != nil {
		return err
	}
	t, err := x.call.PurgeTopic(x.topic, force)
	if err != nil {
		return err
	}
	return x.value(http.StatusOK, x.topicBodyOf(&t))
}

// setDeliveryPaused returns the handler that pauses a topic, or the one that resumes it.
func (s *Server) setDeliveryPaused(paused bool) handler {
	return func(x *exchange) error {
		if err := x.onlyParams(); err != nil {
			return err
		}
		if err := x.noFields(); err != nil {
			return err
		}
		t, err := x.call.SetDeliveryPaused(x.topic, paused)
		if err != nil {
			return err
		}
		return x.value(http.StatusOK, x.topicBodyOf(&t))
	}
}

// noFields rejects any field in the body. Ignoring a filter would affect more messages than the
// client meant to.
func (x *exchange) noFields() error {
	body, err := x.body(maxAckBody)
	if err != nil || len(body) == 0 {
		return err
	}
	return decodeStrict(body, &struct{}{})
}
