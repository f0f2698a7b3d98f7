package metastore

import (
	"errors"
	"fmt"

	"narad/internal/phrase"
)

// Public returns the record without what is not a setting that clients may read. Its JSON is then
// the HTTP API's form of the topic, except that it lacks expire.
func (t *Topic) Public() Topic {
	public := *t
	public.Expiry, public.Marks, public.Annotations = "", Marks{}, Annotations{}
	public.ScheduledAt, public.RecordsEndings = 0, false
	return public
}

// check returns an error that wraps ErrInvalid if the topic is not valid.
func (t *Topic) check() error {
	if err := ValidateName(t.Name); err != nil {
		return err
	}
	switch {
	case !validID(t.ID):
		return fmt.Errorf("%w topic: id %q is not 16 lower-case hexadecimal digits", ErrInvalid, t.ID)
	case t.Partitions <= 0:
		return fmt.Errorf("%w topic: %d partitions", ErrInvalid, t.Partitions)
	case t.RetentionMs < 0:
		return fmt.Errorf("%w topic: retention of %d ms", ErrInvalid, t.RetentionMs)
	case t.VisibilityMs <= 0:
		return fmt.Errorf("%w topic: visibility timeout of %d ms", ErrInvalid, t.VisibilityMs)
	case t.MaxInFlight <= 0 || t.MaxAckedAhead <= 0:
		return fmt.Errorf("%w topic: caps %d and %d", ErrInvalid, t.MaxInFlight, t.MaxAckedAhead)
	case t.MaxSizeBytes < 0:
		return fmt.Errorf("%w topic: size limit of %d bytes", ErrInvalid, t.MaxSizeBytes)
	case t.Expiry != "" && (!t.Tracked || (t.Expiry != expiryOn && t.Expiry != expiryOff)):
		return fmt.Errorf("%w topic: expiry %q", ErrInvalid, t.Expiry)
	case t.FanoutOnly && !t.Tracked:
		return fmt.Errorf("%w topic: only a tracked one can be fanout-only", ErrInvalid)
	case t.Replicas != 0 && t.Replicas != ReplicationFactor:
		return fmt.Errorf("%w topic: %d replicas", ErrInvalid, t.Replicas)
	}
	if err := t.Retry.Validate(t.Name); err != nil {
		return err
	}
	if err := t.Limits.Validate(t.Retry); err != nil {
		return err
	}
	if err := t.Annotations.Validate(t.Tracked); err != nil {
		return err
	}
	if t.Owner == "" {
		return nil
	}
	return ValidateUserName(t.Owner)
}

// checkReplacement returns an error wrapping ErrInvalid if incarnation to cannot replace t.
func (t *Topic) checkReplacement(to *Topic) error {
	same := *to
	same.ID = t.ID
	if to.ID == t.ID || same != *t {
		return fmt.Errorf("%w topic: a replacement may differ only in its id", ErrInvalid)
	}
	return to.check()
}

// checkChange returns an error wrapping ErrInvalid if an update cannot turn t into to (M5).
func (t *Topic) checkChange(to *Topic) error {
	switch {
	case to.Name != t.Name || to.ID != t.ID || to.CreatedAt != t.CreatedAt || to.Owner != t.Owner:
		return fmt.Errorf("%w topic: name, id, creation time and owner cannot change", ErrInvalid)
	case to.Replicas != t.Replicas:
		return fmt.Errorf("%w topic: the number of replicas cannot change", ErrInvalid)
	case t.DurableLeases && !to.DurableLeases:
		return fmt.Errorf("%w topic: durable leases cannot be turned off", ErrInvalid)
	case t.Tracked && !to.Tracked:
		return fmt.Errorf("%w topic: tracked cannot be turned off; create a new topic instead", ErrInvalid)
	case to.VisibilityMs != t.VisibilityMs && !to.Tracked:
		return fmt.Errorf("%w topic: the visibility timeout cannot change unless the topic is tracked", ErrInvalid)
	case to.Partitions < t.Partitions:
		return fmt.Errorf("%w topic: partitions cannot shrink from %d to %d", ErrInvalid, t.Partitions, to.Partitions)
	case to.Ordered != t.Ordered || (t.Ordered && to.Partitions != t.Partitions):
		return fmt.Errorf("%w topic: %w", ErrInvalid, ErrOrderConflict)
	}
	return to.check()
}

// ErrOrderConflict means that a change of a topic would break the order within its keys.
var ErrOrderConflict = errors.New("the change would reorder messages")

// CheckOrder returns an error wrapping ErrOrderConflict if t cannot be given these settings because
// of its order, or its lack of one. Nil leaves a setting as it is.
func (t *Topic) CheckOrder(ordered *bool, partitions *int) error {
	switch {
	case ordered != nil && *ordered != t.Ordered:
		return fmt.Errorf("%w: %w", ErrOrderConflict, phrase.Errorf(
			"{ordered} is fixed when a topic is created; create a new topic instead"))
	case t.Ordered && partitions != nil && *partitions > int(t.Partitions):
		return fmt.Errorf("%w: %w", ErrOrderConflict, phrase.Errorf("{partitions} cannot grow in an "+
			"ordered topic, because its keys would move; create a new topic instead"))
	}
	return nil
}
