package engine

import (
	"cmp"
	"encoding/json"
	"fmt"
	"time"

	"narad/internal/metastore"
)

// TopicSpec describes a topic to create. The zero value of a field means its default.
type TopicSpec struct {
	Name       string        // 1 to 200 characters of [A-Za-z0-9._-], not "." or ".."
	Partitions int           // default 3, at most MaxPartitions
	Visibility time.Duration // how long a lease lasts; default 30 s, in whole milliseconds
	// RetentionMs is the time for which a message is kept at least, acked or not: 0 for ever,
	// otherwise at least an hour. The message is gone after about twice that time.
	RetentionMs int64
	MaxInFlight int // leases per partition; default 1024
	// acks above an unacked message, per partition, before only that message is handed out; default
	// 1024
	MaxAckedAhead int
	// the user that creates it, which must exist in the metastore; empty for none
	Owner string
	// first version of its schema, checked by the caller; nil for none
	Schema json.RawMessage
	// Tie makes the topic a child in the same step. Package fanout sets it.
	Tie *metastore.Tie
}

func (s TopicSpec) withDefaults() TopicSpec {
	s.Partitions = cmp.Or(s.Partitions, 3)
	s.Visibility = cmp.Or(s.Visibility, 30*time.Second)
	s.MaxInFlight = cmp.Or(s.MaxInFlight, 1024)
	s.MaxAckedAhead = cmp.Or(s.MaxAckedAhead, 1024)
	return s
}

// Validate returns an error that wraps ErrInvalid if CreateTopic would refuse these settings for
// any topic. It does not check the name.
func (s TopicSpec) Validate() error { return s.withDefaults().validate() }

func (s TopicSpec) validate() error {
	switch {
	case s.Partitions < 1 || s.Partitions > MaxPartitions:
		return outOfRange("partitions", s.Partitions, fmt.Sprintf("1 to %d", MaxPartitions))
	case s.Visibility < time.Millisecond || s.Visibility%time.Millisecond != 0:
		return outOfRange("visibility timeout", s.Visibility, "whole milliseconds, at least one")
	case s.RetentionMs != 0 && s.RetentionMs < 3_600_000:
		// RET-01
		return outOfRange("retention_ms", s.RetentionMs, "0 (for ever) or at least 3600000")
	case s.MaxInFlight < 1 || s.MaxInFlight > MaxCap:
		return outOfRange("max_in_flight_per_partition", s.MaxInFlight, fmt.Sprintf("1 to %d", MaxCap))
	case s.MaxAckedAhead < 1 || s.MaxAckedAhead > MaxCap:
		return outOfRange("max_acked_ahead_per_partition", s.MaxAckedAhead, fmt.Sprintf("1 to %d", MaxCap))
	}
	return nil
}

// Record checks the name and the settings, and returns the record for the metastore. The caller
// adds the incarnation and the time.
func (s TopicSpec) Record() (metastore.Topic, error) {
	if err := metastore.ValidateName(s.Name); err != nil {
		return metastore.Topic{}, fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	s = s.withDefaults()
	return metastore.Topic{
		Name: s.Name, Partitions: int32(s.Partitions), RetentionMs: s.RetentionMs,
		VisibilityMs: s.Visibility.Milliseconds(), MaxInFlight: int32(s.MaxInFlight),
		MaxAckedAhead: int32(s.MaxAckedAhead), Owner: s.Owner,
	}, s.validate()
}

// TopicPatch holds new settings for a topic. A nil field leaves a setting as it is.
type TopicPatch struct {
	RetentionMs   *int64 // 0 means for ever
	MaxInFlight   *int   // 0 means the default
	MaxAckedAhead *int   // 0 means the default
	Partitions    *int   // may only grow
}

// Edit applies the patch to the metastore's present record, so that settings outside the patch keep
// their value.
func (patch TopicPatch) Edit(now *metastore.Topic) (err error) {
	*now, err = patch.Apply(*now)
	return err
}

// Apply returns the settings after the patch, or an error that wraps ErrInvalid.
func (patch TopicPatch) Apply(t metastore.Topic) (metastore.Topic, error) {
	if patch == (TopicPatch{}) {
		return t, fmt.Errorf("%w: the patch is empty", ErrInvalid)
	}
	spec := TopicSpec{Partitions: int(t.Partitions), RetentionMs: t.RetentionMs, MaxInFlight: int(t.MaxInFlight), MaxAckedAhead: int(t.MaxAckedAhead)}
	if patch.RetentionMs != nil {
		spec.RetentionMs = *patch.RetentionMs
	}
	if patch.MaxInFlight != nil {
		spec.MaxInFlight = *patch.MaxInFlight
	}
	if patch.MaxAckedAhead != nil {
		spec.MaxAckedAhead = *patch.MaxAckedAhead
	}
	if patch.Partitions != nil {
		if spec.Partitions = *patch.Partitions; spec.Partitions < int(t.Partitions) {
			return t, fmt.Errorf("%w: %d partitions, the topic has %d and cannot shrink", ErrInvalid, spec.Partitions, t.Partitions)
		}
	}
	spec = spec.withDefaults()
	if err := spec.validate(); err != nil {
		return t, err
	}
	t.RetentionMs, t.Partitions = spec.RetentionMs, int32(spec.Partitions)
	t.MaxInFlight, t.MaxAckedAhead = int32(spec.MaxInFlight), int32(spec.MaxAckedAhead)
	return t, nil
}
