// Package sqsqueue defines an SQS queue as a topic: the settings of a new one, and where its
// numeric attributes are kept. The SQS front and declared topics share it, so that CreateQueue
// finds a declared queue to be its own.
//
// An attribute is a setting of the topic, a property under the attribute's name, or both. The
// native API can change the settings, so they take precedence when an attribute is read.
package sqsqueue

import (
	"strconv"
	"strings"
	"time"

	"narad/engine"
	"narad/internal/metastore"
)

// Attribute is a queue attribute whose value is an integer: a number of seconds, or else of bytes.
type Attribute struct {
	Name               string
	Initial, Low, High int
}

// The numeric attributes, with the defaults and bounds of SQS.
var (
	VisibilityTimeout  = Attribute{"VisibilityTimeout", 30, 0, 43_200}
	RetentionPeriod    = Attribute{"MessageRetentionPeriod", 4 * 86_400, 60, 14 * 86_400}
	DelaySeconds       = Attribute{"DelaySeconds", 0, 0, 900}
	MaximumMessageSize = Attribute{"MaximumMessageSize", 1 << 20, 1024, 1 << 20}
	ReceiveWait        = Attribute{"ReceiveMessageWaitTimeSeconds", 0, 0, 20}
	KeyReusePeriod     = Attribute{"KmsDataKeyReusePeriodSeconds", 300, 60, 86_400}

	Attributes = []Attribute{
		VisibilityTimeout, RetentionPeriod, DelaySeconds, MaximumMessageSize, ReceiveWait, KeyReusePeriod,
	}
)

// ZeroVisibility is the topic's visibility timeout that stands for a queue's 0. It is the longest
// that is 0 in whole seconds, because a receive must read its messages within that time, whatever
// visibility it asks for.
const ZeroVisibility = time.Second - time.Millisecond

// maxInFlight is the cap on the leases of each partition. With three partitions, a queue has the
// 120,000 of SQS.
const maxInFlight = 40_000

// Spec returns the settings of a new queue that has no attributes. Its name says whether it is a
// FIFO queue.
func Spec(name string) engine.TopicSpec {
	spec := engine.TopicSpec{
		Name:          name,
		MaxInFlight:   maxInFlight,
		DurableLeases: true,
		DeleteAcked:   true,
		Expire:        true,
		Visibility:    seconds(VisibilityTimeout.Initial),
		Retention:     seconds(RetentionPeriod.Initial),
	}
	if IsFIFOName(name) {
		spec.Ordered = true
		spec.Partitions = 1 // see Scope
		spec.MaxInFlight = 3 * maxInFlight
		spec.DedupWindow = 5 * time.Minute
		spec.DedupRecords = metastore.MaxDedupRecords
	}
	return spec
}

const maxName = 80

// IsName reports whether s may be the name of a new standard queue, or the ID of a batch entry.
func IsName(s string) bool {
	return s != "" && len(s) <= maxName && !strings.ContainsFunc(s, notInName)
}

func notInName(r rune) bool {
	letter := ('a' <= r && r <= 'z') || ('A' <= r && r <= 'Z')
	digit := '0' <= r && r <= '9'
	return !letter && !digit && r != '-' && r != '_'
}

func seconds(n int) time.Duration { return time.Duration(n) * time.Second }

// retentionFor allows for a topic's minimum retention, which is higher than a queue's.
func retentionFor(period int) time.Duration { return max(seconds(period), time.Hour) }

// Parse returns the value in text, and whether it is valid.
func (a Attribute) Parse(text string) (n int, ok bool) {
	n, err := strconv.Atoi(text)
	return n, err == nil && a.Low <= n && n <= a.High
}

// Of returns the attribute's value in a queue.
func (a Attribute) Of(t *metastore.Topic) int {
	n := a.Initial
	if text, found := t.Properties.Get(a.Name); found {
		if stored, ok := a.Parse(text); ok {
			n = stored
		}
	}
	switch {
	case a == VisibilityTimeout:
		return int(t.VisibilityMs / 1000)
	case a == RetentionPeriod && t.RetentionMs == 0: // forever
		return a.High
	case a == RetentionPeriod && t.RetentionMs != retentionFor(n).Milliseconds():
		return int(t.RetentionMs / 1000)
	}
	return n
}

// Set adds to patch what gives the attribute a valid value n.
func (a Attribute) Set(patch *engine.TopicPatch, n int) {
	properties := propertiesOf(patch)
	switch a {
	case VisibilityTimeout:
		patch.Visibility = new(max(seconds(n), ZeroVisibility))
		return
	case RetentionPeriod:
		patch.Retention = new(retentionFor(n))
	}
	properties[a.Name] = strconv.Itoa(n)
}

// propertiesOf returns the properties that patch sets, for the caller to add to.
func propertiesOf(patch *engine.TopicPatch) map[string]string {
	if patch.Properties == nil {
		patch.Properties = &engine.MapEdit{Set: map[string]string{}}
	}
	return patch.Properties.Set
}
