package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"

	"narad/internal/admit"
	"narad/internal/metastore"
	"narad/internal/schema"
)

// NewSchemas returns a [Schemas] that keeps schemas in store and validates with checker. It watches
// store from then on, to release compiled schemas that were deleted or superseded.
func NewSchemas(store metastore.Store, checker *schema.Checker) Schemas {
	store.Watch(func() {
		state := store.State()
		checker.Retain(func(key schema.Key) bool {
			latest, id := state.LatestSchema(key.Topic)
			return latest.Version == key.Version && string(id) == key.ID
		})
	})
	return &topicSchemas{store: store, checker: checker}
}

type topicSchemas struct {
	store   metastore.Store
	checker *schema.Checker
}

// Check implements [Schemas].
func (s *topicSchemas) Check(
	ctx context.Context, r *schema.Request, t *metastore.Topic, payload []byte,
) error {
	// If id is not t.ID, the engine rejects the message and the caller checks it again.
	latest, id := s.store.State().LatestSchema(t.Name)
	if latest.Version == 0 {
		return nil
	}
	key := schema.Key{Topic: t.Name, ID: string(id), Version: latest.Version}
	return schemaError(s.checker.Check(ctx, r, key, latest.Document, payload))
}

// CheckFirst implements [Schemas].
func (s *topicSchemas) CheckFirst(
	ctx context.Context, user, topic string, doc json.RawMessage,
) (json.RawMessage, error) {
	return s.next(ctx, user, topic, nil, nil, doc)
}

// Append implements [Schemas]. If the schema changes concurrently it retries once against the new
// version, unless the client specified a base version.
func (s *topicSchemas) Append(
	ctx context.Context, user string, t *metastore.Topic, base *int64, doc json.RawMessage,
	guards ...metastore.Guard,
) error {
	for tries := 1; ; tries++ {
		var history [][]byte
		for _, version := range s.store.Schemas(t.Name) {
			history = append(history, version.Document)
		}
		next, err := s.next(ctx, user, t.Name, history, base, doc)
		if err != nil || next == nil {
			return err
		}
		_, err = metastore.Guarded(s.store, guards...).AppendSchema(t.Name, t.ID, len(history), next)
		if !errors.Is(err, metastore.ErrSchemaConflict) || base != nil || tries == 2 {
			return err
		}
	}
}

func (s *topicSchemas) next(
	ctx context.Context, user, topic string, history [][]byte, base *int64, doc json.RawMessage,
) (next json.RawMessage, err error) {
	err = s.checker.Document(ctx, user, func() (err error) {
		next, err = schema.Next(ctx, topic, history, base, doc)
		return err
	})
	return next, schemaError(err)
}

// schemaError maps a schema error to its response.
func schemaError(err error) error {
	var refused *schema.Error
	switch {
	case err == nil:
		return nil
	case errors.As(err, &refused) && refused.Reason == schema.ReasonBusy:
		return &Error{Status: http.StatusServiceUnavailable, Text: refused.Text, RetryAfter: 1}
	case errors.As(err, &refused) && refused.Reason == schema.ReasonCanceled:
		return errClientLeft
	case errors.Is(err, schema.ErrVersion), errors.Is(err, schema.ErrFull):
		return &Error{Status: http.StatusConflict, Text: err.Error()}
	case errors.Is(err, schema.ErrIncompatible): // not 409, which clients read as "already exists"
		return &Error{Status: http.StatusBadRequest, Text: err.Error()}
	case refused != nil:
		return &Error{Status: http.StatusBadRequest, Text: refused.Text}
	default:
		return err
	}
}

// Current implements [Schemas].
func (s *topicSchemas) Current(t *metastore.Topic) (version int, doc json.RawMessage) {
	latest, _ := s.store.State().LatestSchema(t.Name)
	return latest.Version, latest.Document
}

// tenant returns who the request's validation is charged to.
func (x *exchange) tenant() string { return x.inFlight.Tenant.Name }

// schemaHeadroom is the part of the schema quota that is left to admins, and to users whose topics
// hold at most a quarter of it.
const schemaHeadroom = 32 << 20

var schemaQuota = admit.Limit{
	Name: limitSchemas, Capacity: metastore.MaxTotalSchemaBytes - schemaHeadroom, Headroom: schemaHeadroom,
}

// claimSchemaBytes makes the request's change conditional on the user's share of the schema quota.
// growth returns the bytes that the change adds.
func (x *exchange) claimSchemaBytes(growth func(*metastore.State) int64) {
	x.guards = append(x.guards, func(s *metastore.State) error {
		n := growth(s)
		if n <= 0 || x.mayIn(s, ActionAdmin, "") {
			return nil
		}
		total, owned := s.SchemaUsage(x.user)
		quota := schemaQuota
		quota.Refused = x.s.limits.refused
		return refusalError(quota.Check(total, owned, n))
	})
}

func (s *Server) schemaRoutes() []route {
	return []route{{"GET /v1/topics/{topic}/schema", s.getSchema}}
}

// getSchema returns all versions of a topic's schema. It writes the stored documents without
// copying them, because a client may take its time to read several megabytes.
func (s *Server) getSchema(x *exchange) error {
	t, err := x.pathTopic(ActionRead)
	if err != nil {
		return err
	}
	versions := s.queue.Metastore().Schemas(t.Name)
	parts := [][]byte{fmt.Appendf(nil, `{"topic":%s,"version":%d,"versions":[`, encode(t.Name), len(versions))}
	for i, v := range versions {
		if i > 0 {
			parts = append(parts, []byte(","))
		}
		parts = append(parts, fmt.Appendf(nil, `{"version":%d,"schema":`, v.Version), v.Document, []byte("}"))
	}
	parts = append(parts, []byte("]}\n"))
	size := 0
	for _, part := range parts {
		size += len(part)
	}
	// The response keeps the documents alive even if the topic is deleted.
	if err := x.await(&x.read, int64(size)); err != nil {
		return err
	}
	h := x.Header()
	h["X-Content-Type-Options"], h["Content-Type"] = headerNosniff, headerJSON
	h["Content-Length"] = []string{strconv.Itoa(size)}
	for _, part := range parts {
		if _, err := x.Write(part); err != nil {
			break // the client is gone
		}
	}
	return nil
}
