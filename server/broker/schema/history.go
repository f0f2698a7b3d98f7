package schema

import (
	"context"
	"fmt"
)

// Limits on one topic's schema history.
const (
	MaxVersions     = 1000
	MaxHistoryBytes = 4 << 20 // total size of all versions
)

// Next validates a document as the next version of a topic's schema, given the history from version
// 1 onwards, and returns it in the form to store. It returns nil, meaning there is nothing to
// store, if the document differs from the latest version only in annotations.
//
// base is the version that the change is based on, or nil for any.
//
// Next returns an [*Error] for an invalid document, or an error wrapping [ErrVersion],
// [ErrIncompatible] or [ErrFull]. It stops early if ctx is cancelled.
func Next(
	ctx context.Context, topic string, history [][]byte, base *int64, document []byte,
) ([]byte, error) {
	if base != nil && *base != int64(len(history)) {
		return nil, fmt.Errorf("%w: the newest version is %d, not %d", ErrVersion, len(history), *base)
	}
	if len(document) > MaxDocumentBytes {
		return nil, reject(ReasonMalformed, "the document is larger than %d bytes", MaxDocumentBytes)
	}
	v, refused := decode(document, maxDocumentDepth, "document")
	if refused != nil {
		return nil, refused
	}
	if len(history) > 0 && isUnchanged(history[len(history)-1], v) {
		return nil, nil
	}

	// The document's own checks and the comparison each have a full budget.
	newer, refused := compile(documentMeter(ctx), topic, len(history)+1, document, true)
	if refused != nil {
		return nil, refused
	}
	if len(history) > 0 {
		older, refused := compile(unlimited(), topic, len(history), history[len(history)-1], false)
		if refused != nil {
			return nil, fmt.Errorf("%w: cannot compare with the newest version: %v",
				ErrIncompatible, refused)
		}
		if err := compatible(documentMeter(ctx), older, newer); err != nil {
			return nil, err
		}
	}

	compact, err := Compact(document)
	if err != nil {
		return nil, err
	}
	return compact, checkRoom(history, compact)
}

// isUnchanged reports whether a new document differs from a stored one in annotations only.
func isUnchanged(stored []byte, v any) bool {
	newest, err := decode(stored, maxDocumentDepth, "document")
	return err == nil && sameDocument(newest, v)
}

// checkRoom returns an error that wraps ErrFull if the history cannot take the document.
func checkRoom(history [][]byte, document []byte) error {
	size := len(document)
	for _, version := range history {
		size += len(version)
	}
	switch {
	case len(history) >= MaxVersions:
		return fmt.Errorf("%w: it has %d versions", ErrFull, MaxVersions)
	case size > MaxHistoryBytes:
		return fmt.Errorf("%w: its versions would take more than %d bytes", ErrFull, MaxHistoryBytes)
	}
	return nil
}
