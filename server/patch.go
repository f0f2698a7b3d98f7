package server

import (
	"cmp"
	"encoding/json"
	"net/http"

	"narad/engine"
	"narad/internal/broker"
)

// patchRequest is the body of PATCH /v1/topics/{topic}. Absent and null fields are nil.
type patchRequest struct {
	RetentionMs   *int64          `json:"retention_ms"`
	MaxInFlight   *int64          `json:"max_in_flight_per_partition"`
	MaxAckedAhead *int64          `json:"max_acked_ahead_per_partition"`
	Partitions    *int64          `json:"partitions"`
	Schema        json.RawMessage `json:"schema"`
	SchemaBase    *int64          `json:"schema_base_version"`
	VisibilityMs  *int64          `json:"visibility_timeout_ms"`
	retryRequest
}

var errNullSchema = badRequest("a schema cannot be removed")

// patchTopic updates retention, caps, partitions and schema, in that order. It is not atomic: if
// one step fails, the earlier ones remain applied. Because tracking cannot be undone, a request
// with retry settings makes all its changes but the schema in one step, after checking the schema.
func (s *Server) patchTopic(x *exchange) error {
	body, err := x.body(maxBody)
	if err != nil {
		return err
	}
	var req patchRequest
	if err := decodeStrict(body, &req); err != nil {
		return err
	}
	steps, err := req.steps(s)
	if err != nil {
		return err
	}
	change := broker.TopicChange{Steps: steps, Schema: req.Schema, SchemaBase: req.SchemaBase}
	t, err := x.call.AlterTopic(x.topic, change)
	if err != nil {
		return err
	}
	return x.value(http.StatusOK, x.topicBodyOf(&t))
}

// steps validates all fields and returns the patches to apply before the schema change.
func (q *patchRequest) steps(s *Server) (steps []engine.TopicPatch, err error) {
	if string(q.Schema) == "null" {
		return nil, errNullSchema
	}
	if q.RetentionMs != nil {
		var step engine.TopicPatch
		step.RetentionMs = q.RetentionMs
		steps = append(steps, step)
	}
	if q.MaxInFlight != nil || q.MaxAckedAhead != nil {
		steps = append(steps, engine.TopicPatch{
			MaxInFlight: patchCap(q.MaxInFlight, s.opts.DefaultMaxInFlight), MaxAckedAhead: patchCap(q.MaxAckedAhead, s.opts.DefaultMaxAckedAhead),
		})
	}
	if q.Partitions != nil {
		if *q.Partitions > int64(s.opts.MaxPartitions) || *q.Partitions < 1 {
			return nil, badf("partitions is %d, must be between %d and %d", *q.Partitions, minPartitions, s.opts.MaxPartitions)
		}
		n := int(*q.Partitions)
		steps = append(steps, engine.TopicPatch{Partitions: &n})
	}
	retry := q.patch()
	if q.VisibilityMs != nil {
		visibility, err := topicVisibility(*q.VisibilityMs)
		if err != nil {
			return nil, err
		}
		retry.Visibility = &visibility
	}
	if retry != (engine.TopicPatch{}) {
		for _, p := range steps {
			retry.RetentionMs, retry.Partitions = cmp.Or(retry.RetentionMs, p.RetentionMs), cmp.Or(retry.Partitions, p.Partitions)
			retry.MaxInFlight, retry.MaxAckedAhead = cmp.Or(retry.MaxInFlight, p.MaxInFlight), cmp.Or(retry.MaxAckedAhead, p.MaxAckedAhead)
		}
		steps = []engine.TopicPatch{retry}
	}
	if len(steps) == 0 && q.Schema == nil {
		return nil, badf("the request has no fields to update")
	}
	for _, step := range steps {
		if err := valid(step); err != nil {
			return nil, err
		}
	}
	return steps, nil
}

// valid rejects values that no topic may have.
func valid(p engine.TopicPatch) error {
	var spec engine.TopicSpec
	if p.RetentionMs != nil {
		spec.RetentionMs = *p.RetentionMs
	}
	if p.MaxInFlight != nil {
		spec.MaxInFlight = *p.MaxInFlight
	}
	if p.MaxAckedAhead != nil {
		spec.MaxAckedAhead = *p.MaxAckedAhead
	}
	return spec.Validate()
}

// patchCap returns the new cap, or nil to keep the old one.
func patchCap(n *int64, fallback int) *int {
	if n == nil {
		return nil
	}
	limit := capOf(n, fallback)
	return &limit
}
