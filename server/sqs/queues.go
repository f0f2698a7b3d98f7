package sqs

import (
	"cmp"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"narad/engine"
	"narad/internal/metastore"
	"narad/server/broker"
	"narad/server/broker/auth"
	"narad/server/internal/sqsqueue"
)

// createQueue succeeds for an existing queue too, unless an attribute of the request differs.
func createQueue(x *exchange) error {
	x.queue = x.q.queueName
	if x.queue == "" {
		return missing("QueueName")
	}
	if err := checkName(x.queue, x.q.attributes); err != nil {
		return err
	}
	attributes, err := x.s.normalize(x.q.attributes, sqsqueue.IsFIFOName(x.queue))
	if err != nil {
		return err
	}
	if err := checkTags(x.q.tags); err != nil {
		return err
	}

	// Many clients create their queues at every start, which should need no quorum.
	t, err := x.call.DurableTopic(auth.Create, x.queue)
	if errors.Is(err, engine.ErrTopicNotFound) {
		t, err = x.create(attributes)
	}
	if errors.Is(err, engine.ErrNotDurable) {
		return queueExists.errorf("%s", notAQueue)
	}
	if err != nil {
		return err
	}

	current := x.attributesOf(&t)
	for _, name := range slices.Sorted(maps.Keys(attributes)) {
		value := attributes[name]
		if !sameAttribute(name, value, current[name]) && !isUnsetDefault(&t, name, value) {
			return queueExists.errorf("A queue already exists with the same name and a different "+
				"value for attribute %s", name)
		}
	}
	x.out.text("QueueUrl", x.urlOf(x.queue))
	return nil
}

// create creates the request's queue. If another request is faster, it returns that one's.
func (x *exchange) create(attributes map[string]string) (t metastore.Topic, err error) {
	spec := sqsqueue.Spec(x.queue).With(patchFor(attributes))
	if spec.Ordered {
		if err := checkFIFO(new(metastore.Topic), attributes); err != nil {
			return t, err
		}
	}
	if err := x.checkDeadLetterType(spec.Ordered, attributes); err != nil {
		return t, err
	}
	spec.Partitions = cmp.Or(spec.Partitions, x.s.partitions)
	spec.Tags = x.q.tags
	spec.Replicas = x.s.opts.Replicas
	spec.MaxSizeBytes = x.s.broker.TopicDefaults().MaxSizeBytes
	err = x.change(func() error {
		t, err = x.call.CreateTopic(broker.NewTopic{Spec: spec})
		return err
	})
	switch {
	case err == nil:
		x.warnOfClaims(attributes)
	case broker.Classify(err).Code == broker.CodeTopicExists:
		return x.call.DurableTopic(auth.Read, x.queue)
	}
	return t, err
}

func getQueueURL(x *exchange) error {
	x.queue = x.q.queueName
	if x.queue == "" {
		return missing("QueueName")
	}
	if _, err := x.call.DurableTopic(auth.Read, x.queue); err != nil {
		return err
	}
	x.out.text("QueueUrl", x.urlOf(x.queue))
	return nil
}

func listQueues(x *exchange) error {
	return x.list(queueURLs, func(t *metastore.Topic) bool { return strings.HasPrefix(t.Name, x.q.prefix) })
}

func listDeadLetterSources(x *exchange) error {
	if _, err := x.open(auth.Read); err != nil {
		return err
	}
	return x.list(sourceQueueURLs, func(t *metastore.Topic) bool { return t.DeadLetterTopic == x.queue })
}

const maxPage = 1000

// list writes a page of the matching queues. The token is the last name on the previous page. As in
// SQS, only a request with MaxResults gets one.
func (x *exchange) list(c *collection, match func(*metastore.Topic) bool) error {
	if err := x.q.maxResults.check("MaxResults", 1, maxPage); err != nil {
		return err
	}
	after, err := base64.StdEncoding.DecodeString(x.q.nextToken)
	if err != nil || (len(after) > 0 && metastore.ValidateName(string(after)) != nil) {
		return invalidParameter.errorf("Invalid NextToken value.")
	}
	limit := x.q.maxResults.or(maxPage)
	topics, err := x.call.FindTopics(string(after), limit+1, func(t *metastore.Topic) bool {
		return t.DurableLeases && match(t)
	})
	if err != nil {
		return err
	}

	x.out.open(c)
	for _, t := range topics[:min(limit, len(topics))] {
		x.out.textItem(c, "", x.urlOf(t.Name))
	}
	x.out.close(c)
	if len(topics) > limit && x.q.maxResults.given {
		x.out.text("NextToken", base64.StdEncoding.EncodeToString([]byte(topics[limit-1].Name)))
	}
	x.call.ShrinkRead(int64(x.out.size()))
	return nil
}

var countNames = []string{
	"ApproximateNumberOfMessages", "ApproximateNumberOfMessagesNotVisible", "ApproximateNumberOfMessagesDelayed",
}

func getQueueAttributes(x *exchange) error {
	t, err := x.open(auth.Read)
	if err != nil {
		return err
	}
	attributes := x.attributesOf(&t)
	names := x.q.attributeNames
	for _, name := range names {
		_, present := attributes[name]
		optional := name == redrivePolicyName || slices.Contains(inertAttributes, name)
		if !present && !optional && name != "All" && !slices.Contains(countNames, name) {
			return unknownAttribute(name)
		}
	}
	wanted := func(name string) bool { return slices.Contains(names, "All") || slices.Contains(names, name) }

	if slices.ContainsFunc(countNames, wanted) { // only these need the partitions' owners
		counts, err := x.call.CountMessages(x.queue)
		if err != nil {
			return err
		}
		for i, n := range []int64{counts.Visible, counts.NotVisible, counts.Delayed} {
			attributes[countNames[i]] = strconv.FormatInt(n, 10)
		}
	}
	maps.DeleteFunc(attributes, func(name, _ string) bool { return !wanted(name) })
	return x.writeMap(attributeMap, attributes)
}

// writeMap writes queue attributes or tags, sorted by key.
func (x *exchange) writeMap(c *collection, m map[string]string) error {
	if err := x.call.ReserveRead(2 * metastore.MaxTagsBytes); err != nil {
		return err
	}
	x.out.open(c)
	for _, key := range slices.Sorted(maps.Keys(m)) {
		x.out.textItem(c, key, m[key])
	}
	x.out.close(c)
	x.call.ShrinkRead(int64(x.out.size()))
	return nil
}

func setQueueAttributes(x *exchange) error {
	t, err := x.open(auth.Read)
	if err != nil {
		return err
	}
	if len(x.q.attributes) == 0 {
		return missing("Attribute.Name")
	}
	attributes, err := x.s.normalize(x.q.attributes, t.Ordered)
	if err != nil {
		return err
	}
	if t.Ordered {
		if err := checkFIFO(&t, attributes); err != nil {
			return err
		}
	}
	if err := x.checkDeadLetterType(t.Ordered, attributes); err != nil {
		return err
	}
	if err := x.alter(patchFor(attributes)); err != nil {
		return err
	}
	x.warnOfClaims(attributes)
	return nil
}

// alter applies a patch to the request's queue, in one atomic change.
func (x *exchange) alter(patch engine.TopicPatch) error {
	_, err := x.call.AlterTopic(x.queue, broker.TopicChange{Patch: patch})
	return x.explainLoss(err, "edit", "--retention DURATION --force")
}

// explainLoss adds to a refusal the command that accepts its loss, since SQS has no way to force a
// request. It returns other errors unchanged.
func (x *exchange) explainLoss(err error, command, flags string) error {
	refusal, ok := errors.AsType[*broker.Error](err)
	if !ok || !errors.Is(err, broker.ErrLoss) {
		return err
	}
	explained := *refusal
	explained.Text += fmt.Sprintf(" (narad topic %s %s %s)", command, x.queue, flags)
	return &explained
}

// Limits of a tag, in characters. The metastore limits their number.
const (
	maxTagKey   = 128
	maxTagValue = 256
)

var errTagKey = invalidParameter.errorf("Tag keys must be between 1 and %d characters in length.", maxTagKey)

func checkTags(tags map[string]string) error {
	for _, key := range slices.Sorted(maps.Keys(tags)) {
		switch value := tags[key]; {
		case key == "" || utf8.RuneCountInString(key) > maxTagKey:
			return errTagKey
		case utf8.RuneCountInString(value) > maxTagValue:
			return invalidParameter.errorf("Tag values must be at most %d characters in length.", maxTagValue)
		case !isText([]byte(key)) || !isText([]byte(value)):
			return invalidParameter.errorf("The tag %q contains an invalid character.", key)
		}
	}
	return nil
}

func listQueueTags(x *exchange) error {
	t, err := x.open(auth.Read)
	if err != nil {
		return err
	}
	return x.writeMap(tagMap, t.Tags.Map())
}

func tagQueue(x *exchange) error {
	if _, err := x.open(auth.Read); err != nil {
		return err
	}
	if len(x.q.tags) == 0 {
		return missing("Tags")
	}
	if err := checkTags(x.q.tags); err != nil {
		return err
	}
	return x.alter(engine.TopicPatch{Tags: &engine.MapEdit{Set: x.q.tags}})
}

func untagQueue(x *exchange) error {
	if _, err := x.open(auth.Read); err != nil {
		return err
	}
	if len(x.q.tagKeys) == 0 {
		return errTagKey
	}
	return x.alter(engine.TopicPatch{Tags: &engine.MapEdit{Remove: x.q.tagKeys}})
}

func purgeQueue(x *exchange) error {
	if _, err := x.open(auth.Read); err != nil {
		return err
	}
	_, err := x.call.PurgeTopic(x.queue, false)
	return x.explainLoss(err, "purge", "--abandon")
}

func deleteQueue(x *exchange) error {
	if _, err := x.open(auth.Read); err != nil {
		return err
	}
	return x.explainLoss(x.call.DeleteTopic(x.queue, false), "rm", "--abandon")
}
