package server

import (
	"encoding/json"
	"net/http"

	"narad/engine"
	"narad/internal/metastore"
	"narad/server/broker"
)

// patchRequest is the body of PATCH /v1/topics/{topic}, apart from the settings.
type patchRequest struct {
	Schema     json.RawMessage `json:"schema"`
	SchemaBase *int64          `json:"schema_base_version"`
}

var errNullSchema = badRequest("a schema cannot be removed")

// patchTopic changes a topic's settings and schema, all at once or not at all.
func (s *Server) patchTopic(x *exchange) error {
	body, err := x.body(maxBody)
	if err != nil {
		return err
	}
	req, settings, err := decodeWithSettings[patchRequest](body)
	if err != nil {
		return err
	}
	change, err := req.change(settings, s.broker.TopicDefaults())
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
func (q *patchRequest) change(
	settings metastore.Values, d broker.TopicDefaults,
) (c broker.TopicChange, err error) {
	if string(q.Schema) == "null" {
		return c, errNullSchema
	}
	// The engine rejects a count below the topic's own, and names that.
	p, err := patchOf(settings, d)
	if err != nil {
		return c, err
	}
	if p == (engine.TopicPatch{}) && q.Schema == nil {
		return c, badf("the request has no fields to update")
	}
	return broker.TopicChange{Patch: p, Schema: q.Schema, SchemaBase: q.SchemaBase}, nil
}
