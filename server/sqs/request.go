package sqs

import (
	"cmp"
	"encoding/base64"
	"strconv"

	"narad/engine"
)

// request holds the members of all actions. A member has the same type in every action that has it.
type request struct {
	queueURL, queueName, prefix, nextToken string
	sourceARN, destinationARN, taskHandle  string
	attemptID                              *string

	maxResults, maxMessages, waitSeconds, perSecond number

	attributeNames        []string // of a queue, or a message's system attributes
	messageAttributeNames []string
	tagKeys               []string
	attributes, tags      map[string]string

	entry   // of an action on one message
	entries []entry
}

// entry holds the members that describe one message.
type entry struct {
	id, receipt        string
	body               []byte // may alias the request's body
	delay, visibility  number // in seconds
	groupID, dedupID   *string
	attributes, system []engine.Attribute

	err error // why the entry of a batch has failed
}

// number is an integer member. An explicit 0 differs from an absent member.
type number struct {
	value int
	given bool
}

// or returns the member's value, or fallback if it is absent.
func (n number) or(fallback int) int {
	if n.given {
		return n.value
	}
	return fallback
}

// rangeReasons has the members for which SQS words a range differently.
var rangeReasons = map[string]string{
	"DelaySeconds":        "DelaySeconds must be >= %d and <= %d.",
	"MaxNumberOfMessages": "Must be between %d and %d, if provided.",
	"MaxResults":          "MaxResults must be an integer between %d and %d.",
}

// check returns an error if the member is present and out of range.
func (n number) check(name string, low, high int) error {
	if n.given && (n.value < low || n.value > high) {
		reason := cmp.Or(rangeReasons[name], "Must be >= %d and <= %d, if provided.")
		return invalidValue(name, strconv.Itoa(n.value), reason, low, high)
	}
	return nil
}

// reader is a value of a request, in either protocol. The caller knows which type it should have,
// and calls exactly one method.
type reader interface {
	// members calls fn for each member of a structure, with its name in the JSON protocol.
	members(fn func(name []byte, v reader) error) error
	items(fn func(v reader) error) error
	entries(fn func(key string, v reader) error) error
	// text returns a string. One that cannot be decoded exactly comes back as invalid UTF-8.
	text() ([]byte, error)
	// digits returns the text of a number.
	digits() ([]byte, error)
	skip() error
}

// maxValues limits the list items and map entries of a request, or the nodes of a form, so
// that a small body cannot take much memory. The largest valid request has about 700.
const maxValues = 2000

var errTooManyValues = invalidParameter.errorf("The request has more than %d values.", maxValues)

// read fills q from the top-level structure of a request. It ignores unknown members.
func (q *request) read(from reader) error {
	return from.members(func(name []byte, v reader) error {
		switch string(name) {
		case "QueueUrl":
			return readString(v, &q.queueURL)
		case "QueueName":
			return readString(v, &q.queueName)
		case "QueueNamePrefix":
			return readString(v, &q.prefix)
		case "NextToken":
			return readString(v, &q.nextToken)
		case "SourceArn":
			return readString(v, &q.sourceARN)
		case "DestinationArn":
			return readString(v, &q.destinationARN)
		case "TaskHandle":
			return readString(v, &q.taskHandle)
		case "ReceiveRequestAttemptId":
			q.attemptID = new(string)
			return readString(v, q.attemptID)
		case "MaxResults":
			return readNumber(v, name, &q.maxResults)
		case "MaxNumberOfMessages":
			return readNumber(v, name, &q.maxMessages)
		case "WaitTimeSeconds":
			return readNumber(v, name, &q.waitSeconds)
		case "MaxNumberOfMessagesPerSecond":
			return readNumber(v, name, &q.perSecond)
		case "AttributeNames", "MessageSystemAttributeNames":
			return readStrings(v, &q.attributeNames)
		case "MessageAttributeNames":
			return readStrings(v, &q.messageAttributeNames)
		case "TagKeys":
			return readStrings(v, &q.tagKeys)
		case "Attributes":
			return readMap(v, &q.attributes)
		case "Tags", "tags": // CreateQueue uses lower case
			return readMap(v, &q.tags)
		case "Entries":
			return v.items(func(v reader) error {
				q.entries = append(q.entries, entry{})
				return v.members(q.entries[len(q.entries)-1].readMember)
			})
		}
		return q.entry.readMember(name, v)
	})
}

func (e *entry) readMember(name []byte, v reader) (err error) {
	switch string(name) {
	case "Id":
		return readString(v, &e.id)
	case "ReceiptHandle":
		return readString(v, &e.receipt)
	case "MessageBody":
		e.body, err = v.text()
		return err
	case "DelaySeconds":
		return readNumber(v, name, &e.delay)
	case "VisibilityTimeout":
		return readNumber(v, name, &e.visibility)
	case "MessageGroupId":
		e.groupID = new(string)
		return readString(v, e.groupID)
	case "MessageDeduplicationId":
		e.dedupID = new(string)
		return readString(v, e.dedupID)
	case "MessageAttributes":
		return readAttributes(v, &e.attributes)
	case "MessageSystemAttributes":
		return readAttributes(v, &e.system)
	}
	return v.skip()
}

func readString(v reader, into *string) error {
	text, err := v.text()
	*into = string(text)
	return err
}

func readNumber(v reader, name []byte, into *number) error {
	digits, err := v.digits()
	if err != nil {
		return err
	}
	n, err := strconv.ParseInt(string(digits), 10, 32)
	if err != nil {
		return invalidValue(string(name), string(digits), "Must be an integer.")
	}
	*into = number{value: int(n), given: true}
	return nil
}

func readStrings(v reader, into *[]string) error {
	return v.items(func(v reader) error {
		text, err := v.text()
		*into = append(*into, string(text))
		return err
	})
}

func readMap(v reader, into *map[string]string) error {
	*into = map[string]string{}
	return v.entries(func(key string, v reader) error {
		text, err := v.text()
		(*into)[key] = string(text)
		return err
	})
}

// readAttributes reads message attributes. One without a value of its type gets an empty value,
// which checkAttribute refuses.
func readAttributes(v reader, into *[]engine.Attribute) error {
	return v.entries(func(key string, v reader) error {
		a := engine.Attribute{Name: key}
		var encoded string
		err := v.members(func(name []byte, v reader) error {
			switch string(name) {
			case "DataType":
				return readString(v, &a.Type)
			case "StringValue":
				return readString(v, &a.Value)
			case "BinaryValue":
				return readString(v, &encoded)
			}
			return v.skip()
		})
		if err != nil {
			return err
		}
		if a.Binary() {
			value, err := base64.StdEncoding.DecodeString(encoded)
			if err != nil {
				return invalidParameter.errorf("The value of the message attribute %.256q is not base64.", key)
			}
			a.Value = string(value)
		}
		*into = append(*into, a)
		return nil
	})
}
