package private

import (
	"fmt"
	"math"

	"narad/internal/base"
	"narad/internal/metastore"
	"narad/internal/record"
)

// Restored is what a message from a backup has beyond a new one. It is immutable.
type Restored struct {
	DeadLetter *record.DeadLetter // nil unless it is a dead letter; a plain topic ignores it
	NoCopies   bool               // the topic's children have had it already, and must skip it
	SentMs     int64              // when it was first produced, or 0 for now
	// TopicID is set if it returns to its topic in a restore, as all of its batch then do. That
	// has accepted it before, so no size limit refuses it.
	TopicID base.Incarnation

	// Hash and Partition are the [record.Attributes.Hash] and [record.Dedup.Partition] that it had,
	// if it was idempotent.
	Hash      record.Hash
	Partition int64
}

// ParseDeadLetter checks the origin of a dead letter as the API shows it, and returns it as it is
// stored.
func ParseDeadLetter(topic, reason string, failures int, text string) (*record.DeadLetter, error) {
	if err := metastore.ValidateName(topic); err != nil {
		return nil, fmt.Errorf("the topic of a dead letter: %w", err)
	}
	if failures < 0 || failures > math.MaxInt32 {
		return nil, fmt.Errorf("a dead letter cannot have %d failures", failures)
	}
	letter := &record.DeadLetter{Topic: topic, Failures: failures, Error: record.ErrorText(text)}
	for letter.Reason = record.MaxDeliveries; letter.Reason <= record.Retention; letter.Reason++ {
		if letter.Reason.String() == reason {
			return letter, nil
		}
	}
	return nil, fmt.Errorf("%.64q is not the reason of a dead letter, such as rejected", reason)
}
