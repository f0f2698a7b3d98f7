package sqsqueue

import (
	"strconv"
	"strings"

	"narad/engine"
	"narad/internal/metastore"
)

// A FIFO queue is an ordered topic, whose keys are the message groups.

// Properties of a FIFO queue, under the names of its attributes.
const (
	ContentBasedDeduplication = "ContentBasedDeduplication"
	DeduplicationScope        = "DeduplicationScope"
)

// Values of [DeduplicationScope].
const (
	ScopeQueue = "queue"
	ScopeGroup = "messageGroup"
)

// IsFIFOName reports whether s may be the name of a new FIFO queue.
func IsFIFOName(s string) bool {
	stem, found := strings.CutSuffix(s, ".fifo")
	return found && IsName(stem) && len(s) <= maxName
}

// DeduplicatesContent reports whether a message's body stands in for a missing deduplication ID.
func DeduplicatesContent(t *metastore.Topic) bool {
	value, _ := t.Properties.Get(ContentBasedDeduplication)
	return value == "true"
}

// SetDeduplicatesContent adds to patch what makes [DeduplicatesContent] return on.
func SetDeduplicatesContent(patch *engine.TopicPatch, on bool) {
	propertiesOf(patch)[ContentBasedDeduplication] = strconv.FormatBool(on)
}

// Scope returns a FIFO queue's [DeduplicationScope]. A repeat is found only within its partition,
// so ScopeQueue needs a queue with one. A new queue has one whatever its scope, because SQS lets
// the scope change, and the partitions of an ordered topic cannot.
func Scope(t *metastore.Topic) string {
	if value, _ := t.Properties.Get(DeduplicationScope); value == ScopeGroup || t.Partitions > 1 {
		return ScopeGroup
	}
	return ScopeQueue
}
