package sqs

import (
	"bytes"
	"encoding/json"
	"encoding/xml"
	"net/url"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"
)

// checkDecoded validates a decoded request, and requires that both writers can quote its texts and
// any error about them (Q3).
func checkDecoded(t *testing.T, q *request, err error) {
	_, attributesErr := (&Server{opts: Options{Development: true}}).normalize(q.attributes, true)
	if attributesErr == nil {
		patchFor(q.attributes)
	}
	x := exchange{action: actions["SendMessageBatch"], q: *q}
	errs := []error{err, attributesErr, checkTags(q.tags), x.checkBatch()}
	entries := append(q.entries, q.entry)
	for _, e := range entries {
		errs = append(errs, e.checkMessage(maxMessageBytes), e.receiptItem(actionChangeVisibility).Err,
			checkToken("MessageGroupId", e.groupID))
	}

	for w, unmarshal := range map[writer]func([]byte, any) error{new(jsonWriter): json.Unmarshal, new(xmlWriter): xml.Unmarshal} {
		for _, err := range errs {
			if err != nil {
				require.IsType(t, &apiError{}, err)
				require.NoError(t, unmarshal(w.failure(nil, err.(*apiError), "id"), new(struct{})))
			}
		}
		for _, e := range entries {
			w.begin(nil, actions["DeleteQueue"]) // it has no result element around the members
			w.bytes("Body", e.body)
			if e.checkMessage(maxMessageBytes) == nil {
				writeAttributes(w, e.attributes)
			}
			var parsed struct{ Body string }
			require.NoError(t, unmarshal(w.end("id"), &parsed))
			if isText(e.body) {
				require.Equal(t, string(e.body), parsed.Body)
			}
		}
	}
}

// SQS-02
func FuzzJSON(f *testing.F) {
	for _, seed := range []string{
		`{"QueueUrl":"q","MessageBody":"a\u00e9\r\ud83d\ude00","DelaySeconds":1,"x":[{"y":null}]}`,
		`{"MessageBody":"\ud800","MessageGroupId":"\u0000"}`,
		`{"Entries":[{"Id":"a","MessageBody":"<","MessageAttributes":{"n":{"DataType":"Binary","BinaryValue":"AA=="}}}]}`,
		`{"Attributes":{"RedrivePolicy":"{\"deadLetterTargetArn\":\"arn:aws:sqs:r:0:d\",\"maxReceiveCount\":\"2\"}"},"tags":{"":""}}`,
		`{"AttributeNames":["All",null],"WaitTimeSeconds":"1"`,
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		var q request
		original := bytes.Clone(body)
		err := decodeJSON(body, &q)
		require.Equal(t, original, body, "the decoder changed its input")
		checkDecoded(t, &q, err)
		if err != nil || len(body) == 0 {
			return
		}

		var members map[string]json.RawMessage
		require.NoError(t, json.Unmarshal(body, &members))
		var want *string
		if json.Unmarshal(members["MessageBody"], &want) == nil && want != nil && utf8.Valid(q.body) {
			require.Equal(t, *want, string(q.body))
		}
	})
}

// SQS-02
func FuzzQuery(f *testing.F) {
	for _, seed := range []string{
		"Action=SendMessage&MessageBody=a+%C3%A9%0D%5D%5D%3E&DelaySeconds=1",
		"SendMessageBatchRequestEntry.1.Id=a&SendMessageBatchRequestEntry.1.MessageAttribute.1.Value.DataType=Binary",
		"Attribute.Name=Policy&Attribute.Value=%7B%7D&Tag.entry.1.Key=%00&AttributeName=&a.b.c.d.e.f.g.h.i.j=1",
		"MessageBody=%ff&MessageGroupId=%01&%zz",
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, form string) {
		var q request
		_, err := decodeQuery(&q, form)
		checkDecoded(t, &q, err)

		values, parseErr := url.ParseQuery(form)
		bodies := values["MessageBody"]
		if err == nil && parseErr == nil && len(values) == 1 && len(bodies) > 0 {
			require.Equal(t, bodies[len(bodies)-1], string(q.body))
		}
	})
}
