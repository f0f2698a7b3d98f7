package sqs

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"narad/engine"
	"narad/internal/metastore"
	"narad/server/broker"
	"narad/server/broker/auth"
	"narad/server/internal/sqsqueue"
)

// Any ordered topic is a FIFO queue, and its keys are the message groups. The errors in this file
// have SQS's wording, because applications match it.

const (
	fifoName       = "FifoQueue"
	throughputName = "FifoThroughputLimit" // is stored, and limits nothing

	perQueue = "perQueue"
	perGroup = "perMessageGroupId"
)

// fifoValues has the attributes that only a FIFO queue has, with their possible values.
var fifoValues = map[string][]string{
	fifoName:                           {"true", "false"},
	sqsqueue.ContentBasedDeduplication: {"true", "false"},
	sqsqueue.DeduplicationScope:        {sqsqueue.ScopeQueue, sqsqueue.ScopeGroup},
	throughputName:                     {perQueue, perGroup},
}

// fifoAttributesOf returns the attributes that t has as a FIFO queue.
func fifoAttributesOf(t *metastore.Topic) map[string]string {
	limit, _ := t.Properties.Get(throughputName)
	return map[string]string{
		fifoName:                           "true",
		sqsqueue.ContentBasedDeduplication: strconv.FormatBool(sqsqueue.DeduplicatesContent(t)),
		sqsqueue.DeduplicationScope:        sqsqueue.Scope(t),
		throughputName:                     cmp.Or(limit, perQueue),
	}
}

// checkName validates the name of a new queue, which must agree with its attribute FifoQueue.
func checkName(name string, attributes map[string]string) error {
	switch fifo := strings.EqualFold(attributes[fifoName], "true"); {
	case fifo && !sqsqueue.IsFIFOName(name):
		return invalidParameter.errorf("The name of a FIFO queue can only include alphanumeric " +
			"characters, hyphens, or underscores, must end with .fifo suffix and be 1 to 80 in length.")
	case !fifo && !sqsqueue.IsName(name):
		return invalidParameter.errorf("Can only include alphanumeric characters, hyphens, " +
			"or underscores. 1 to 80 in length")
	}
	return nil
}

// checkFIFO returns an error unless the FIFO queue t can be given these normalized attributes.
func checkFIFO(t *metastore.Topic, attributes map[string]string) error {
	invalid := func(name, reason string) error {
		return invalidAttributeValue.errorf("Invalid value for the parameter %s. Reason: %s", name, reason)
	}
	after := fifoAttributesOf(t)
	maps.Copy(after, attributes)
	queueWide := after[sqsqueue.DeduplicationScope] == sqsqueue.ScopeQueue
	switch {
	case after[fifoName] != "true":
		return invalid(fifoName, "Modifying queue type is not supported.")
	case queueWide && after[throughputName] == perGroup:
		return invalid(throughputName, "To set FifoThroughputLimit to perMessageGroupId, "+
			"the DeduplicationScope must be messageGroup.")
	case queueWide && t.Partitions > 1:
		return invalid(sqsqueue.DeduplicationScope,
			"A queue with several partitions can only deduplicate within a message group.")
	}
	return nil
}

// checkDeadLetterType refuses a redrive policy that links a FIFO queue and a standard one.
func (x *exchange) checkDeadLetterType(fifo bool, attributes map[string]string) error {
	text := attributes[redrivePolicyName]
	p, _ := parseRedrivePolicy(text)
	if p.target == "" {
		return nil
	}
	target, err := x.call.DurableTopic(auth.Read, p.target)
	if err != nil && !errors.Is(err, engine.ErrNotDurable) {
		explainedByChange := []broker.Code{broker.CodeTopicNotFound, broker.CodePermissionDenied}
		if slices.Contains(explainedByChange, broker.Classify(err).Code) {
			return nil
		}
		return err
	}
	if target.Ordered != fifo {
		return invalidValue(redrivePolicyName, text, "Dead-letter queue must be same type of queue as the source.")
	}
	return nil
}

var errNoDedupID = invalidParameter.errorf("The queue should either have ContentBasedDeduplication " +
	"enabled or MessageDeduplicationId provided explicitly")

// checkRequired returns an error if e lacks a member that t requires. That fails a whole batch.
func (e *entry) checkRequired(t *metastore.Topic) error {
	switch {
	case !t.Ordered:
		return nil
	case e.groupID == nil || *e.groupID == "":
		return missing("MessageGroupId")
	case e.dedupID == nil && !sqsqueue.DeduplicatesContent(t):
		return errNoDedupID
	}
	return nil
}

// checkForType validates the members of e whose meaning depends on the type of its queue.
func (e *entry) checkForType(t *metastore.Topic) error {
	const otherType = "The request include parameter that is not valid for this queue type."
	switch {
	case t.Ordered && e.delay.value != 0:
		return invalidValue("DelaySeconds", strconv.Itoa(e.delay.value), otherType)
	case !t.Ordered && e.dedupID != nil:
		return invalidValue("MessageDeduplicationId", *e.dedupID, otherType)
	}
	return cmp.Or(checkToken("MessageGroupId", e.groupID), checkToken("MessageDeduplicationId", e.dedupID))
}

// checkToken validates an optional member that identifies a group, a message or a receive.
func checkToken(name string, value *string) error {
	invisible := func(r rune) bool { return r < '!' || r > '~' }
	if value == nil || (*value != "" && len(*value) <= maxTokenBytes && !strings.ContainsFunc(*value, invisible)) {
		return nil
	}
	return invalidValue(name, *value,
		"%s can only include alphanumeric and punctuation characters. 1 to %d in length.", name, maxTokenBytes)
}

// addToGroup makes m, the message of the valid entry e, one of the FIFO queue t.
func (e *entry) addToGroup(m *engine.Message, t *metastore.Topic) {
	var id string
	if e.dedupID != nil {
		id = *e.dedupID
	} else {
		sum := sha256.Sum256(e.body)
		id = hex.EncodeToString(sum[:])
	}
	m.Attributes = append(m.Attributes, engine.Attribute{Name: dedupAttribute, Type: "String", Value: id})
	m.Key = []byte(*e.groupID)
	m.DedupID = id
	if sqsqueue.Scope(t) == sqsqueue.ScopeGroup {
		m.DedupID = *e.groupID + " " + id // neither has a space
	}
	m.Delay = seconds(sqsqueue.DelaySeconds.Of(t)) // even if e has an explicit 0
	m.TopicDelay = true
}

// sequenceNumber returns the SequenceNumber of the message at an offset. Like those of SQS it has
// 20 digits, so that applications can compare them as text too.
func sequenceNumber(offset int64) string { return fmt.Sprintf("1%019d", offset) }
