package server

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"sync"
	"sync/atomic"

	"narad/engine"
	"narad/internal/metastore"
	"narad/internal/schema"
)

// NewSchemas returns a [Schemas] that keeps schemas in store and validates with checker.
func NewSchemas(store metastore.Store, checker *schema.Checker) Schemas {
	return &topicSchemas{store: store, checker: checker}
}

type topicSchemas struct {
	store   metastore.Store
	checker *schema.Checker
	newest  sync.Map // incarnation ID → newestSchema
	kept    atomic.Int64
}

// maxCachedSchemas bounds the newest cache, which is cleared when it overflows.
const maxCachedSchemas = 100_000

// newestSchema is a topic's latest schema as of one store version.
type newestSchema struct {
	at       uint64
	version  int // 0 if there is no schema
	document json.RawMessage
}

// newestOf returns a topic's latest schema, rereading the store only after it changes. The cache is
// keyed by incarnation, so a recreated topic never sees its predecessor's schema.
func (s *topicSchemas) newestOf(t *engine.Topic) newestSchema {
	// Read the version first, so the cached schema may be newer than at but never older.
	at := s.store.Version()
	if found, ok := s.newest.Load(t.ID); ok {
		if n := found.(newestSchema); n.at == at {
			return n
		}
	}
	n := newestSchema{at: at}
	if all := s.store.Schemas(t.Name); len(all) > 0 {
		n.version, n.document = all[len(all)-1].Version, all[len(all)-1].Document
	}
	if now, ok := s.store.Get(t.Name); !ok || now.ID != t.ID {
		return n // may belong to another incarnation, so do not cache it
	}
	if s.kept.Add(1) > maxCachedSchemas {
		s.newest.Clear()
		s.kept.Store(0)
	}
	s.newest.Store(t.ID, n)
	return n
}

// Check implements [Schemas].
func (s *topicSchemas) Check(ctx context.Context, t *engine.Topic, payload []byte) error {
	n := s.newestOf(t)
	if n.version == 0 {
		return nil
	}
	return schemaError(s.checker.Check(ctx, schema.Key{ID: string(t.ID), Version: n.version}, t.Name, n.document, payload))
}

// CheckFirst implements [Schemas].
func (s *topicSchemas) CheckFirst(ctx context.Context, topic string, doc json.RawMessage) (json.RawMessage, error) {
	return s.next(ctx, topic, nil, nil, doc)
}

// Append implements [Schemas]. If the schema changes concurrently it retries once against the new
// version, unless the client specified a base version.
func (s *topicSchemas) Append(
	ctx context.Context, t *engine.Topic, base *int64, doc json.RawMessage, guards ...metastore.Guard,
) error {
	for tries := 1; ; tries++ {
		var history [][]byte
		for _, version := range s.store.Schemas(t.Name) {
			history = append(history, version.Document)
		}
		next, err := s.next(ctx, t.Name, history, base, doc)
		if err != nil || next == nil {
			return err
		}
		_, err = metastore.Guarded(s.store, guards...).AppendSchema(t.Name, t.ID, len(history), next)
		if !errors.Is(err, metastore.ErrSchemaConflict) || base != nil || tries == 2 {
			return err
		}
	}
}

func (s *topicSchemas) next(ctx context.Context, topic string, history [][]byte, base *int64, doc json.RawMessage) (next json.RawMessage, err error) {
	err = s.checker.Document(ctx, func() (err error) {
		next, err = schema.Next(topic, history, base, doc)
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
func (s *topicSchemas) Current(t *engine.Topic) (version int, doc json.RawMessage) {
	n := s.newestOf(t)
	return n.version, n.document
}

func (s *Server) schemaRoutes() []route {
	return []route{{"GET /v1/topics/{topic}/schema", s.getSchema}}
}

// getSchema returns all versions of a topic's schema.
func (s *Server) getSchema(x *exchange) error {
	t, err := x.pathTopic(ActionRead)
	if err != nil {
		return err
	}
	body := struct {
		Topic    string             `json:"topic"`
		Version  int                `json:"version"`
		Versions []metastore.Schema `json:"versions"`
	}{t.Name, 0, s.queue.Metastore().Schemas(t.Name)}
	if body.Versions == nil {
		body.Versions = []metastore.Schema{}
	}
	body.Version = len(body.Versions)
	return x.value(http.StatusOK, body)
}
