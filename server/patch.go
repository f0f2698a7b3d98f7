package server

import (
	"cmp"
	"encoding/json"
	"net/http"

	"narad/engine"
	"narad/server/broker"
)

// patchRequest is the body of PATCH /v1/topics/{topic}. Absent and null fields are nil.
type patchRequest struct {
	RetentionMs   *int64          `json:"retention_ms"`
	MaxInFlight   *int64          `json:"max_in_flight_per_partition"`
	MaxAckedAhead *int64          `json:"max_acked_ahead_per_partition"`
	Partitions    *int64          `json:"partitions"`
	DeleteAcked   *bool           `json:"delete_acked"`
	Schema        json.RawMessage `json:"schema"`
	SchemaBase    *int64          `json:"schema_base_version"`
	VisibilityMs  *int64          `json:"visibility_timeout_ms"`
	retryRequest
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
	steps, err := req.steps(s.broker.TopicDefaults())
	if err != nil {
		return err
	}
	change := broker.TopicChange{Steps: steps, Schema: req.Schema, SchemaBase: req.SchemaBase}
	if change.KeepUnacked, err = x.flagParam("keep_unacked"); err != nil {
		return err
	}
	t, err := x.call.AlterTopic(x.topic, change)
	if err != nil {
		return err
	}
	return x.value(http.StatusOK, x.topicBodyOf(&t))
}

// steps validates all fields and returns the patches to apply before the schema change.
func (q *patchRequest) steps(d broker.TopicDefaults) ([]engine.TopicPatch, error) {
	if string(q.Schema) == "null" {
		return nil, errNullSchema
	}
	steps, err := q.separateSteps(d)
	if err != nil {
		return nil, err
	}

	retry := q.retryPatch()
	if q.VisibilityMs != nil {
		visibility, err := topicVisibility(*q.VisibilityMs)
		if err != nil {
			return nil, err
		}
		retry.Visibility = &visibility
	}
	if retry != (engine.TopicPatch{}) {
		steps = []engine.TopicPatch{mergeSteps(retry, steps)}
	}

	if len(steps) == 0 && q.Schema == nil {
		return nil, badf("the request has no fields to update")
	}
	for _, step := range steps {
		if err := validatePatch(step); err != nil {
			return nil, err
		}
	}
	return steps, nil
}

// separateSteps returns one patch each for the retention, the caps, the partitions and
// delete_acked, if given.
func (q *patchRequest) separateSteps(d broker.TopicDefaults) ([]engine.TopicPatch, error) {
	var steps []engine.TopicPatch
	if q.RetentionMs != nil {
		var step engine.TopicPatch
		step.RetentionMs = q.RetentionMs
		steps = append(steps, step)
	}
	if q.MaxInFlight != nil || q.MaxAckedAhead != nil {
		steps = append(steps, engine.TopicPatch{
			MaxInFlight:   patchCap(q.MaxInFlight, d.MaxInFlight),
			MaxAckedAhead: patchCap(q.MaxAckedAhead, d.MaxAckedAhead),
		})
	}
	if q.Partitions != nil {
		n := *q.Partitions
		if n < 1 || n > int64(d.MaxPartitions) {
			return nil, badPartitions(n, d)
		}
		steps = append(steps, engine.TopicPatch{Partitions: new(int(n))})
	}
	if q.DeleteAcked != nil {
		steps = append(steps, engine.TopicPatch{DeleteAcked: q.DeleteAcked})
	}
	return steps, nil
}

// mergeSteps adds the patches from [patchRequest.separateSteps] to p.
func mergeSteps(p engine.TopicPatch, steps []engine.TopicPatch) engine.TopicPatch {
	for _, step := range steps {
		p.RetentionMs = cmp.Or(p.RetentionMs, step.RetentionMs)
		p.MaxInFlight = cmp.Or(p.MaxInFlight, step.MaxInFlight)
		p.MaxAckedAhead = cmp.Or(p.MaxAckedAhead, step.MaxAckedAhead)
		p.Partitions = cmp.Or(p.Partitions, step.Partitions)
		p.DeleteAcked = cmp.Or(p.DeleteAcked, step.DeleteAcked)
	}
	return p
}

// validatePatch rejects a retention or a cap that no topic may have, so that the request fails
// before its first step is applied.
func validatePatch(p engine.TopicPatch) error {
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
	return new(capOf(n, fallback))
}
