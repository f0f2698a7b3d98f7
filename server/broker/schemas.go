package broker

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"sync/atomic"

	"narad/internal/metastore"
	"narad/server/broker/schema"
)

// schemas validates messages and schema changes against the versions in a metastore. In its
// methods, tenant is who the work is charged to.
type schemas struct {
	store   metastore.Store
	checker *schema.Checker
	seen    atomic.Pointer[metastore.State] // by the last releaseUnused
}

// releaseUnused drops the compiled schemas that were deleted or superseded.
func (s *schemas) releaseUnused() {
	state := s.store.State()
	before := s.seen.Swap(state)
	superseded := func(topic string) bool {
		was, wasID := before.LatestSchema(topic)
		now, id := state.LatestSchema(topic)
		return was.Version > 0 && (now.Version != was.Version || id != wasID)
	}
	if before != nil && !slices.ContainsFunc(state.ChangedTopics(before), superseded) {
		return
	}
	s.checker.Retain(func(key schema.Key) bool {
		latest, id := state.LatestSchema(key.Topic)
		return latest.Version == key.Version && string(id) == key.ID
	})
}

// check validates a payload against a topic's latest schema. It runs for every message, so it must
// be nearly free for a topic without one.
//
// The schema may belong to a later incarnation than the caller has seen. The engine then rejects
// the message, and the caller checks it again.
func (s *schemas) check(ctx context.Context, r *schema.Request, topic string, payload []byte) error {
	latest, id := s.store.State().LatestSchema(topic)
	if latest.Version == 0 {
		return nil
	}
	key := schema.Key{Topic: topic, ID: string(id), Version: latest.Version}
	return schemaError(s.checker.Check(ctx, r, key, latest.Document, payload))
}

// first validates the schema of a topic that is being created, and returns the document to store.
func (s *schemas) first(
	ctx context.Context, tenant, topic string, doc json.RawMessage,
) (json.RawMessage, error) {
	return s.next(ctx, tenant, topic, nil, nil, doc)
}

// append validates doc as the next version of a topic's schema, and passes it to commit. It passes
// nil if doc is the latest version already. base is the version that the client expects to be
// current, or nil. Without a base, append retries once if the schema changes concurrently.
func (s *schemas) append(
	ctx context.Context, tenant, topic string, base *int64, doc json.RawMessage,
	commit func(*metastore.NextSchema) error,
) error {
	for attempt := 1; ; attempt++ {
		var history [][]byte
		for _, version := range s.store.Schemas(topic) {
			history = append(history, version.Document)
		}
		next, err := s.next(ctx, tenant, topic, history, base, doc)
		if err != nil {
			return err
		}
		if next == nil {
			return commit(nil)
		}

		err = commit(&metastore.NextSchema{Base: len(history), Document: next})
		retry := errors.Is(err, metastore.ErrSchemaConflict) && base == nil && attempt == 1
		if !retry {
			return err
		}
	}
}

// next runs [schema.Next] in one of the checker's slots.
func (s *schemas) next(
	ctx context.Context, tenant, topic string, history [][]byte, base *int64, doc json.RawMessage,
) (next json.RawMessage, err error) {
	err = s.checker.Document(ctx, tenant, func() (err error) {
		next, err = schema.Next(ctx, topic, history, base, doc)
		return err
	})
	return next, schemaError(err)
}

// schemaError gives an error from package schema its code, and passes other errors through.
func schemaError(err error) error {
	rejection, rejected := errors.AsType[*schema.Error](err)
	switch {
	case err == nil:
		return nil
	case rejected && rejection.Reason == schema.ReasonBusy:
		return &Error{Code: CodeOverloaded, Text: rejection.Text}
	case rejected && rejection.Reason == schema.ReasonCanceled:
		return ErrClientLeft
	case errors.Is(err, schema.ErrVersion), errors.Is(err, schema.ErrFull):
		return &Error{Code: CodeConflict, Text: err.Error()}
	case errors.Is(err, schema.ErrIncompatible): // clients read a conflict as "already exists"
		return &Error{Code: CodeSchemaRejected, Text: err.Error()}
	case rejected:
		return &Error{Code: CodeSchemaRejected, Text: rejection.Text}
	}
	return err
}

// reserveCompiling reserves the memory to check a new document, and to compare it with the topic's
// latest, which is compiled too.
func (c *Call) reserveCompiling(topic string, doc []byte) error {
	latest, _ := c.b.state().LatestSchema(topic)
	return c.ReserveDecoding(schema.CompilingBytes(doc) + schema.CompilingBytes(latest.Document))
}

// checkSchema validates a payload against its topic's schema, and counts a rejection.
func (c *Call) checkSchema(topic string, payload []byte) error {
	latest, _ := c.b.state().LatestSchema(topic)
	if latest.Version == 0 {
		return nil
	}
	if err := c.ReserveDecoding(schema.DecodingBytes(payload)); err != nil {
		return err
	}
	defer c.ReleaseDecoding()

	c.validation.User = c.tenant().Name
	err := c.b.schemas.check(c.client.Context(), &c.validation, topic, payload)
	switch {
	case err == nil:
		return nil
	case codeOf(err) == CodeSchemaRejected:
		c.b.countProduceRefused(topic, "schema")
	case errors.Is(err, context.Canceled) && c.disconnected():
		return ErrClientLeft
	}
	return err
}
