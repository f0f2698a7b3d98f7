package engine

import (
	"cmp"
	"encoding/json"
	"fmt"
	"time"

	"narad/internal/metastore"
)

// TopicSpec describes a topic to create. Only Name is required; the zero value of every other field
// selects its default.
type TopicSpec struct {
	Name       string        // 1 to 200 characters of [A-Za-z0-9._-], not "." or ".."
	Partitions int           // default 3, at most MaxPartitions
	Visibility time.Duration // how long a lease lasts; default 30 s, in whole milliseconds
	// RetentionMs is the minimum time that a message is stored, acked or not, in milliseconds. The
	// message is removed after at most about twice that time. It must be at least an hour, or 0,
	// the default, which keeps messages forever: acking alone frees no disk space.
	RetentionMs int64
	MaxInFlight int // maximum leases per partition; default 1024, at most MaxCap
	// MaxAckedAhead is how many acks a partition may accumulate above an unacked message before it
	// delivers only that message. Default 1024, at most [MaxCap].
	MaxAckedAhead int
	// Owner optionally names the creating user, who must exist in the metastore.
	Owner string
	// Schema is the optional first version of the topic's schema. The engine only stores it; the
	// caller validates both the schema and the messages.
	Schema json.RawMessage
	// Tie atomically attaches the new topic to a fan-out parent. It is set by package
	// cluster/fanout; applications leave it nil.
	Tie *metastore.ParentLink
}

func (s TopicSpec) withDefaults() TopicSpec {
	s.Partitions = cmp.Or(s.Partitions, 3)
	s.Visibility = cmp.Or(s.Visibility, 30*time.Second)
	s.MaxInFlight = cmp.Or(s.MaxInFlight, 1024)
	s.MaxAckedAhead = cmp.Or(s.MaxAckedAhead, 1024)
	return s
}

// Validate returns an error wrapping [ErrInvalid] if a setting is out of range. It does not check
// the name.
func (s TopicSpec) Validate() error { return s.withDefaults().validate() }

func (s TopicSpec) validate() error {
	switch {
	case s.Partitions < 1 || s.Partitions > MaxPartitions:
		return outOfRange("partitions", s.Partitions, fmt.Sprintf("1 to %d", MaxPartitions))
	case s.Visibility < time.Millisecond || s.Visibility%time.Millisecond != 0:
		return outOfRange("visibility timeout", s.Visibility, "a positive whole number of milliseconds")
	case s.RetentionMs != 0 && s.RetentionMs < 3_600_000:
		// RET-01
		return outOfRange("retention_ms", s.RetentionMs, "0 (forever) or at least 3600000")
	case s.MaxInFlight < 1 || s.MaxInFlight > MaxCap:
		return outOfRange("max_in_flight_per_partition", s.MaxInFlight, fmt.Sprintf("1 to %d", MaxCap))
	case s.MaxAckedAhead < 1 || s.MaxAckedAhead > MaxCap:
		return outOfRange("max_acked_ahead_per_partition", s.MaxAckedAhead, fmt.Sprintf("1 to %d", MaxCap))
	}
	return nil
}

// record validates the name and settings, and returns the metastore record. The caller sets the
// incarnation and creation time.
func (s TopicSpec) record() (metastore.Topic, error) {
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

// TopicPatch holds new settings for [Engine.AlterTopic]; see [TopicSpec] for their meaning. A nil
// field leaves its setting unchanged, and at least one field must be set.
type TopicPatch struct {
	RetentionMs   *int64 // 0 means forever
	MaxInFlight   *int   // 0 means the default
	MaxAckedAhead *int   // 0 means the default
	Partitions    *int   // may only grow
}

// edit applies the patch in place to the metastore's current record, so that other settings keep
// their values.
func (patch TopicPatch) edit(now *metastore.Topic) (err error) {
	*now, err = patch.apply(*now)
	return err
}

// apply returns t with the patch applied, or an error wrapping [ErrInvalid].
func (patch TopicPatch) apply(t Topic) (Topic, error) {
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
			return t, fmt.Errorf("%w: %d partitions requested, but the topic has %d and cannot shrink", ErrInvalid, spec.Partitions, t.Partitions)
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
