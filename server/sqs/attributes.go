package sqs

import (
	"bytes"
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"

	"narad/engine"
	"narad/internal/metastore"
	"narad/server/broker/schema"
	"narad/server/internal/sqsqueue"
)

// Package sqsqueue has the numeric queue attributes. The others are properties of the topic.
//
// This package is not a stable API.

const (
	policyName        = "Policy"
	redrivePolicyName = "RedrivePolicy"
	allowPolicyName   = "RedriveAllowPolicy"
	managedSSEName    = "SqsManagedSseEnabled"
	kmsKeyName        = "KmsMasterKeyId"
)

// inertAttributes are only stored, for tools such as Terraform to read back. [Server.checkClaim]
// limits their values.
var inertAttributes = []string{
	policyName, allowPolicyName, managedSSEName, kmsKeyName, sqsqueue.KeyReusePeriod.Name,
}

// normalize validates the queue attributes of a request, and returns them in the form in which they
// are read back. An empty value removes its attribute.
func (s *Server) normalize(given map[string]string, fifo bool) (map[string]string, error) {
	attributes := map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(given)) {
		if fifoValues[name] != nil && !fifo {
			return nil, unknownAttribute(name)
		}
		value, err := normalizeOne(name, given[name])
		if err == nil {
			err = s.checkClaim(name, value)
		}
		if err != nil {
			return nil, err
		}
		attributes[name] = value
	}
	if attributes[managedSSEName] == "true" && attributes[kmsKeyName] != "" {
		return nil, invalidAttributeName.errorf("A queue cannot have both %s and %s.", managedSSEName, kmsKeyName)
	}
	return attributes, nil
}

func normalizeOne(name, value string) (string, error) {
	invalid := func(rule string) (string, error) {
		return "", invalidAttributeValue.errorf("Invalid value for the parameter %.256s. It must be %s.", name, rule)
	}
	if len(value) > metastore.MaxPropertiesBytes { // it could not be stored, so do not decode it
		return invalid("at most " + strconv.Itoa(metastore.MaxPropertiesBytes) + " bytes")
	}
	if a, numeric := numericAttribute(name); numeric {
		n, ok := a.Parse(value)
		if !ok {
			return invalid("an integer from " + strconv.Itoa(a.Low) + " to " + strconv.Itoa(a.High))
		}
		return strconv.Itoa(n), nil
	}
	if values := fifoValues[name]; values != nil {
		i := slices.IndexFunc(values, func(v string) bool { return strings.EqualFold(v, value) })
		if i < 0 {
			return invalid(strings.Join(values, " or "))
		}
		return values[i], nil
	}

	switch name {
	case redrivePolicyName:
		_, err := parseRedrivePolicy(value)
		return value, err
	case policyName, allowPolicyName:
		if value != "" && !isJSONObject(value) {
			return invalid("a JSON object")
		}
		return value, nil
	case managedSSEName:
		value = strings.ToLower(value)
		if value != "true" && value != "false" {
			return invalid("true or false")
		}
		return value, nil
	case kmsKeyName:
		if !isText([]byte(value)) {
			return invalid("text")
		}
		return value, nil
	}
	return "", unknownAttribute(name)
}

func numericAttribute(name string) (sqsqueue.Attribute, bool) {
	for _, a := range sqsqueue.Attributes {
		if a.Name == name {
			return a, true
		}
	}
	return sqsqueue.Attribute{}, false
}

func unknownAttribute(name string) error {
	return invalidAttributeName.errorf("Unknown Attribute %.256s.", name)
}

func isJSONObject(text string) bool {
	b := []byte(strings.TrimSpace(text))
	return json.Valid(b) && b[0] == '{' && isText(b)
}

// redrivePolicy is a queue's link to its dead-letter queue. The zero value means none.
type redrivePolicy struct {
	target      string
	maxReceives int
}

// wirePolicy is a redrive policy in JSON. Its count may be a number or a string.
type wirePolicy struct {
	ARN         string      `json:"deadLetterTargetArn"`
	MaxReceives json.Number `json:"maxReceiveCount"`
}

func parseRedrivePolicy(text string) (p redrivePolicy, err error) {
	if text == "" {
		return p, nil
	}
	var wire wirePolicy
	if !isJSONObject(text) || json.Unmarshal([]byte(text), &wire) != nil {
		return p, invalidValue(redrivePolicyName, text,
			"Must be a JSON object with deadLetterTargetArn and maxReceiveCount.")
	}
	target, ok := queueOfARN(wire.ARN)
	if !ok {
		return p, invalidValue(redrivePolicyName, text, "deadLetterTargetArn must be the ARN of a queue.")
	}
	count, err := strconv.Atoi(wire.MaxReceives.String())
	if err != nil || count < 1 || count > metastore.MaxMaxDeliveries {
		return p, invalidValue(redrivePolicyName, text, "maxReceiveCount must be from 1 to %d.",
			metastore.MaxMaxDeliveries)
	}
	return redrivePolicy{target, count}, nil
}

// A redrive policy is stored with this in place of its target's name, because every user who may
// read a topic sees its properties.
const targetPlaceholder = `:*"`

// patchFor returns the change that gives a topic normalized attributes.
func patchFor(attributes map[string]string) engine.TopicPatch {
	edit := &engine.MapEdit{Set: map[string]string{}}
	patch := engine.TopicPatch{Properties: edit}
	for name, value := range attributes { // order-free: each on its own
		if a, numeric := numericAttribute(name); numeric {
			n, _ := a.Parse(value)
			a.Set(&patch, n)
			continue
		}
		if name == fifoName { // it follows from the topic's being ordered
			continue
		}
		if name == redrivePolicyName {
			p, _ := parseRedrivePolicy(value)
			patch.DeadLetterTopic, patch.MaxDeliveries = &p.target, &p.maxReceives
			value = strings.ReplaceAll(value, ":"+p.target+`"`, targetPlaceholder)
			if stored, _ := parseRedrivePolicy(value); stored.target != "*" { // the ARN has escapes
				value = ""
			}
		}
		if value == "" {
			edit.Remove = append(edit.Remove, name)
		} else {
			edit.Set[name] = value
		}
	}
	return patch
}

// attributesOf returns the attributes of a queue, except for its counts.
func (x *exchange) attributesOf(t *metastore.Topic) map[string]string {
	attributes := map[string]string{
		"QueueArn":              x.arnOf(t.Name),
		"CreatedTimestamp":      strconv.FormatInt(t.CreatedAt, 10),
		"LastModifiedTimestamp": strconv.FormatInt(max(t.ModifiedAt, t.CreatedAt), 10),
		managedSSEName:          "false",
	}
	for _, a := range sqsqueue.Attributes {
		if a != sqsqueue.KeyReusePeriod {
			attributes[a.Name] = strconv.Itoa(a.Of(t))
		}
	}
	if t.Ordered {
		maps.Copy(attributes, fifoAttributesOf(t))
	}
	for _, name := range inertAttributes {
		// The value may come from a development server, or predate a change of the configuration.
		if value, found := t.Properties.Get(name); found && x.s.checkClaim(name, value) == nil {
			attributes[name] = value
		}
	}
	if period := sqsqueue.KeyReusePeriod; attributes[kmsKeyName] != "" {
		attributes[period.Name] = strconv.Itoa(period.Of(t))
	}
	if target := x.call.HideTarget(t.Retry).DeadLetterTopic; target != "" {
		attributes[redrivePolicyName] = x.redrivePolicyOf(t)
	}
	return attributes
}

// redrivePolicyOf returns the policy as it was set, unless the native API has changed it since.
func (x *exchange) redrivePolicyOf(t *metastore.Topic) string {
	stored, _ := t.Properties.Get(redrivePolicyName)
	// visible: the caller has checked that.
	text := strings.ReplaceAll(stored, targetPlaceholder, ":"+t.DeadLetterTopic+`"`)
	p, _ := parseRedrivePolicy(text)
	if p.target == t.DeadLetterTopic && p.maxReceives == int(t.MaxDeliveries) {
		return text
	}
	count := json.Number(strconv.Itoa(int(t.MaxDeliveries)))
	b, _ := json.Marshal(wirePolicy{x.arnOf(t.DeadLetterTopic), count}) // it cannot fail
	return string(b)
}

// unsetDefaults has the values that SQS gives by default to attributes that a queue here lacks
// until they are set.
var unsetDefaults = map[string]string{
	managedSSEName:               "true",
	sqsqueue.KeyReusePeriod.Name: strconv.Itoa(sqsqueue.KeyReusePeriod.Initial),
	allowPolicyName:              allowAll,
}

// isUnsetDefault reports whether t lacks an attribute that SQS gives this value by default.
func isUnsetDefault(t *metastore.Topic, name, value string) bool {
	_, set := t.Properties.Get(name)
	initial, found := unsetDefaults[name]
	return !set && found && sameAttribute(name, value, initial)
}

// sameAttribute reports whether two normalized values of an attribute mean the same.
func sameAttribute(name, a, b string) bool {
	switch name {
	case redrivePolicyName:
		p, _ := parseRedrivePolicy(a)
		q, _ := parseRedrivePolicy(b)
		return p == q
	case policyName, allowPolicyName: // clients differ in their spacing and their order of keys
		return bytes.Equal(schema.Normalize([]byte(a)), schema.Normalize([]byte(b)))
	}
	return a == b
}
