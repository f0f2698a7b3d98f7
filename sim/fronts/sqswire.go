package fronts

import (
	"bytes"
	"crypto/md5"
	"encoding/binary"
	"encoding/json"
	"encoding/xml"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"narad/engine"
	"narad/internal/metastore"
)

// members is a structure in an SQS request.
type members map[string]any

// sqsValue is the value of a message attribute.
type sqsValue struct {
	DataType    string
	StringValue string `json:",omitempty"`
	BinaryValue string `json:",omitempty"`
}

// sqsMap is a map in either protocol.
type sqsMap[V any] map[string]V

// UnmarshalXML adds one entry.
func (m *sqsMap[V]) UnmarshalXML(d *xml.Decoder, start xml.StartElement) error {
	var entry struct {
		Name  string
		Value V
	}
	err := d.DecodeElement(&entry, &start)
	m.put(entry.Name, entry.Value)
	return err
}

func (m *sqsMap[V]) put(name string, value V) {
	if *m == nil {
		*m = sqsMap[V]{}
	}
	(*m)[name] = value
}

// sqsResult is the result for one message of a send, a delete or a change of visibility.
type sqsResult struct {
	ID        string `xml:"Id"`
	MessageID string `xml:"MessageId"`

	SequenceNumber, MD5OfMessageBody, MD5OfMessageAttributes string
	SenderFault                                              bool
}

type sqsMessage struct {
	MessageID         string           `xml:"MessageId"`
	Attributes        sqsMap[string]   `xml:"Attribute"`
	MessageAttributes sqsMap[sqsValue] `xml:"MessageAttribute"`

	ReceiptHandle, Body, MD5OfBody, MD5OfMessageAttributes string
}

type sqsResponse struct {
	sqsResult
	Messages   []sqsMessage `xml:"Message"`
	Failed     []sqsResult  `xml:"BatchResultErrorEntry"`
	Successful []sqsResult  `xml:",any"`

	MD5OfMessageSystemAttributes string
}

// doSQS makes a request in the JSON or the Query protocol.
func (c *call) doSQS(t *metastore.Topic, action string, request members) sqsResponse {
	c.name = "SQS " + action
	if t.Ordered {
		c.name += ", FIFO"
	}
	request["QueueUrl"] = "http://narad/000000000000/" + c.topic
	h := http.Header{"Authorization": {"unchecked"}}
	var body []byte
	query := c.w.Chance(1, 4)
	if query {
		form := url.Values{"Action": {action}}
		flatten(form, "", request)
		body = []byte(form.Encode())
	} else {
		h.Set("X-Amz-Target", "AmazonSQS."+action)
		body = marshal(request)
	}
	c.do(c.sqs, "POST", &url.URL{Path: "/"}, h, body)

	var response struct {
		ResponseMetadata struct{}
		Result           sqsResponse `xml:",any"`
	}
	switch {
	case c.status != http.StatusOK:
	case query:
		c.parsed(xml.Unmarshal(c.Bytes(), &response))
	default:
		c.parsed(json.Unmarshal(c.Bytes(), &response.Result))
	}
	return response.Result
}

// flatten adds a structure to a form of the Query protocol.
func flatten(form url.Values, prefix string, request members) {
	for name, value := range request {
		item := func(i int) string { return fmt.Sprint(prefix, strings.TrimSuffix(name, "s"), ".", i+1) }
		switch value := value.(type) {
		case []members:
			for i, entry := range value {
				flatten(form, fmt.Sprint(form.Get("Action"), "RequestEntry.", i+1, "."), entry)
			}
		case []string:
			for i, text := range value {
				form.Set(item(i), text)
			}
		case sqsMap[sqsValue]:
			for i, key := range slices.Sorted(maps.Keys(value)) {
				set(form, item(i)+".Name", key)
				set(form, item(i)+".Value.DataType", value[key].DataType)
				set(form, item(i)+".Value.StringValue", value[key].StringValue)
				set(form, item(i)+".Value.BinaryValue", value[key].BinaryValue)
			}
		default:
			form.Set(prefix+name, fmt.Sprint(value))
		}
	}
}

// sqsAttributes returns the message attributes among a message's, and their checksum.
func sqsAttributes(attributes []engine.Attribute) (values sqsMap[sqsValue], sum string) {
	var b []byte
	add := func(s string) { b = append(binary.BigEndian.AppendUint32(b, uint32(len(s))), s...) }
	for _, a := range slices.SortedFunc(slices.Values(attributes), byName) {
		if strings.HasPrefix(a.Name, "AWS.") || a.Value == "" {
			continue
		}
		value, transport := sqsValue{DataType: a.Type, StringValue: a.Value}, byte(1)
		if a.Binary() {
			encoded, _ := encode([]byte(a.Value), true)
			value, transport = sqsValue{DataType: a.Type, BinaryValue: encoded}, 2
		}
		values.put(a.Name, value)
		add(a.Name)
		add(a.Type)
		b = append(b, transport)
		add(a.Value)
	}
	if values == nil {
		return nil, ""
	}
	return values, checksum(string(b))
}

// sqsBody returns a payload as text that SQS allows.
func sqsBody(payload []byte) (body, encoding string) {
	forbidden := func(r rune) bool {
		return (r < ' ' && !strings.ContainsRune("\t\n\r", r)) || r == 0xfffe || r == 0xffff
	}
	return encode(payload, !utf8.Valid(payload) || bytes.ContainsFunc(payload, forbidden))
}

func checksum(s string) string { return fmt.Sprintf("%x", md5.Sum([]byte(s))) }

func sequenceNumber(offset int64) string { return fmt.Sprintf("1%019d", offset) }

// setSeconds adds a duration to a request, rounded up, and returns what it has become.
func (m members) setSeconds(name string, d time.Duration) time.Duration {
	n := (d + time.Second - 1) / time.Second
	m[name] = int(n)
	return n * time.Second
}
