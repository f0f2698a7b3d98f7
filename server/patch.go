package server

import (
	"encoding/json"
	"net/http"
	"slices"

	"narad/engine"
	"narad/server/broker"
)

// patchRequest is the body of PATCH /v1/topics/{topic}. Absent and null fields are nil.
type patchRequest struct {
	Schema     json.RawMessage `json:"schema"`
	SchemaBase *int64          `json:"schema_base_version"`
	settingsRequest
}

var errNullSchema = badRequest("a schema cannot be removed")

// patchTopic updates retention, caps, partitions, delete_acked and schema, in that order. It is not
// atomic: if one step fails, the earlier ones remain applied. Because tracking cannot be undone, a
// request with retry settings makes all its changes but the schema in one step, after checking the
// schema.
func (s *Server) patchTopic(x *exchange) error {
	body, err := x.body(maxBody)
	if err != nil {
		return err
	}
	var req patchRequest
	if err := decodeStrict(body, &req); err != nil {
		return err
	}
	change, err := req.change(s.broker.TopicDefaults())
	if err != nil {
		return err
	}
	if change.Force, err = x.flagParam("force"); err != nil {
		return err
	}
	t, err := x.call.AlterTopic(x.topic, change)
	if err != nil {
		return err
	}
	return x.value(http.StatusOK, x.topicBodyOf(&t))
}

// change validates all fields, and returns what they ask for.
func (q *patchRequest) change(d broker.TopicDefaults) (c broker.TopicChange, err error) {
	if string(q.Schema) == "null" {
		return c, errNullSchema
	}
	// The engine rejects a count below the topic's own, and names that.
	p, err := q.patch(d)
	if err != nil {
		return c, err
	}
	c = broker.TopicChange{Schema: q.Schema, SchemaBase: q.SchemaBase}
	c.Steps, c.CheckSchemaFirst = splitPatch(p)
	if len(c.Steps) == 0 && q.Schema == nil {
		return c, badf("the request has no fields to update")
	}

	// A retention or a cap that no topic may have fails the request before its first step.
	limits := engine.TopicPatch{MaxInFlight: p.MaxInFlight, MaxAckedAhead: p.MaxAckedAhead}
	limits.RetentionMs = p.RetentionMs
	return c, engine.TopicSpec{}.With(limits).Validate()
}

// splitPatch returns a step each for the retention, the caps, the partitions and delete_acked, if p
// sets them. A patch with any other setting stays whole.
func splitPatch(p engine.TopicPatch) (steps []engine.TopicPatch, whole bool) {
	rest := p
	var retention, caps, partitions, deleteAcked engine.TopicPatch
	retention.RetentionMs, rest.RetentionMs = p.RetentionMs, nil
	caps.MaxInFlight, rest.MaxInFlight = p.MaxInFlight, nil
	caps.MaxAckedAhead, rest.MaxAckedAhead = p.MaxAckedAhead, nil
	partitions.Partitions, rest.Partitions = p.Partitions, nil
	deleteAcked.DeleteAcked, rest.DeleteAcked = p.DeleteAcked, nil

	isEmpty := func(step engine.TopicPatch) bool { return step == engine.TopicPatch{} }
	if !isEmpty(rest) {
		return []engine.TopicPatch{p}, true
	}
	steps = []engine.TopicPatch{retention, caps, partitions, deleteAcked}
	return slices.DeleteFunc(steps, isEmpty), false
}
