package metastore

import (
	"bytes"
	"encoding/json"
	"fmt"

	"narad/internal/base"
)

// Schema limits.
const (
	MaxSchemaBytes      = 256 << 10 // per document, without insignificant whitespace
	MaxSchemaVersions   = 1000      // per topic
	MaxTopicSchemaBytes = 4 << 20   // all versions of a topic
	MaxTotalSchemaBytes = 256 << 20 // all topics
)

// Schema is one version of a topic's schema.
type Schema struct {
	Version int `json:"version"`
	// Document is compact JSON. It is shared and must not be modified.
	Document json.RawMessage `json:"schema"`
}

// NextSchema is a version to append to a topic's schema.
type NextSchema struct {
	Base     int // the version that Document was checked against, or 0 for none
	Document json.RawMessage
}

// LatestSchema returns the newest version of a topic's schema, which is 0 if there is none, and the
// incarnation that it belongs to.
func (s *State) LatestSchema(topic string) (Schema, base.Incarnation) {
	e := s.entry(topic)
	if e == nil || len(e.Schemas) == 0 {
		return Schema{}, ""
	}
	return e.Schemas[len(e.Schemas)-1], e.ID
}

// SchemaBytes returns the size of all versions of a topic's schema.
func (s *State) SchemaBytes(topic string) int64 {
	if e := s.entry(topic); e != nil {
		return schemaBytes(e.Schemas)
	}
	return 0
}

// compactDocument returns a copy of document without insignificant whitespace.
func compactDocument(document json.RawMessage) (json.RawMessage, error) {
	var b bytes.Buffer
	if err := json.Compact(&b, document); err != nil {
		return nil, fmt.Errorf("%w schema: %w", ErrInvalid, err)
	}
	return b.Bytes(), nil
}

// checkDocument returns an error that wraps ErrInvalid if the document cannot be stored.
func checkDocument(document json.RawMessage) error {
	switch {
	case len(document) == 0 || len(document) > MaxSchemaBytes:
		return fmt.Errorf("%w schema: %d bytes, must be 1 to %d", ErrInvalid, len(document), MaxSchemaBytes)
	case !json.Valid(document):
		return fmt.Errorf("%w schema: not a single JSON value", ErrInvalid)
	}
	return nil
}

func schemaBytes(schemas []Schema) (n int64) {
	for _, s := range schemas {
		n += int64(len(s.Document))
	}
	return n
}

// checkHistory returns an error that wraps ErrInvalid unless schemas are valid versions of one
// topic.
func checkHistory(schemas []Schema) error {
	for i, s := range schemas {
		if s.Version != i+1 {
			return fmt.Errorf("%w schema: version %d, expected %d", ErrInvalid, s.Version, i+1)
		}
		if err := checkDocument(s.Document); err != nil {
			return err
		}
	}
	return nil
}
