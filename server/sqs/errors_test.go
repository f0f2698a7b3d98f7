package sqs

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/server/broker"
	"narad/server/broker/auth/sigv4"
)

const (
	service  = "AWS.SimpleQueueService."
	badValue = "InvalidParameterValue"
)

// numbered returns a batch of n entries with the same members.
func numbered(n int, members object) (entries []object) {
	for i := range n {
		e := maps.Clone(members)
		e["Id"] = fmt.Sprint(i)
		entries = append(entries, e)
	}
	return entries
}

// SQS-02
func TestRefusals(t *testing.T) {
	r := newRig(t, broker.Options{})
	r.create("q", nil)
	r.create("small", object{"MaximumMessageSize": "1024"})
	_, err := r.node.CreateTopic(engine.TopicSpec{Name: "plain", Tracked: true})
	require.NoError(t, err)
	version := r.node.Metastore().Version()

	message := func(name string, value any) object { return object{"MessageBody": "x", name: value} }
	attribute := func(name, kind, value string) object {
		return message("MessageAttributes", object{name: object{"DataType": kind, "StringValue": value}})
	}
	set := func(name, value string) object { // the valid attribute must not be applied either
		return object{"QueueName": "new", "Attributes": object{"ReceiveMessageWaitTimeSeconds": "1", name: value}}
	}
	eleven, tags := object{}, object{}
	for i := range 51 {
		tags[fmt.Sprint(i)] = "v"
		eleven[fmt.Sprint(i%11)] = object{"DataType": "String", "StringValue": "v"}
	}
	receipt := engine.Receipt{Incarnation: "0123456789abcdef", Nonce: 1}.String()
	const send, configure = "SendMessage", "CreateQueue SetQueueAttributes"
	const batches = "SendMessageBatch DeleteMessageBatch ChangeMessageVisibilityBatch"

	for _, c := range []struct {
		actions string
		members any // an object gets the queue "q", unless it names one
		code    string
		text    string
	}{
		{"Frobnicate", object{}, "InvalidAction", ""},
		{"AddPermission RemovePermission", object{}, service + "UnsupportedOperation", "grant"},
		{send, `{"MessageBody":`, "SerializationException", ""},
		{send, `{} {}`, "SerializationException", ""},
		{send, `[]`, "SerializationException", ""},
		{send, object{"MessageBody": 1}, "SerializationException", "/MessageBody"},
		{send, `{"MessageBody":"x"}`, "MissingParameter", "QueueUrl"},
		{"SendMessage ReceiveMessage DeleteMessage GetQueueAttributes SetQueueAttributes TagQueue PurgeQueue DeleteQueue",
			object{"QueueUrl": "absent"}, service + "NonExistentQueue", ""},
		{"SendMessage ReceiveMessage PurgeQueue DeleteQueue GetQueueUrl",
			object{"QueueUrl": "plain", "QueueName": "plain"}, service + "NonExistentQueue", "--durable-leases"},

		{"CreateQueue GetQueueUrl", object{}, "MissingParameter", "QueueName"},
		{"CreateQueue", object{"QueueName": "a.fifo"}, badValue, "Can only include"},
		{"CreateQueue", object{"QueueName": "a.b"}, badValue, ""},
		{"CreateQueue", object{"QueueName": strings.Repeat("a", 81)}, badValue, ""},
		{"CreateQueue", object{"QueueName": "Q"}, "QueueAlreadyExists", "case"},
		{"CreateQueue", object{"QueueName": "plain"}, "QueueAlreadyExists", "--durable-leases"},
		{configure, set("FifoQueue", "false"), "InvalidAttributeName", "Unknown Attribute FifoQueue."},
		{configure, set("QueueArn", "x"), "InvalidAttributeName", ""},
		{configure, set("VisibilityTimeout", "43201"), "InvalidAttributeValue", ""},
		{configure, set("DelaySeconds", "1.5"), "InvalidAttributeValue", ""},
		{configure, set("MessageRetentionPeriod", "59"), "InvalidAttributeValue", ""},
		{configure, set("MaximumMessageSize", "1023"), "InvalidAttributeValue", ""},
		{configure, set("Policy", "{"), "InvalidAttributeValue", ""},
		{configure, set("RedrivePolicy", policy("absent")), badValue, "does not exist"},
		{configure, set("RedrivePolicy", `{"deadLetterTargetArn":"small","maxReceiveCount":1}`), badValue, "ARN"},
		{configure, set("RedrivePolicy", strings.Replace(policy("small"), ":1}", ":1001}", 1)), badValue, "1000"},
		{"SetQueueAttributes", set("RedrivePolicy", policy("q")), badValue, ""},
		{"GetQueueAttributes", object{"AttributeNames": []string{"All", "Colour"}}, "InvalidAttributeName", ""},
		{"ListQueues", object{"MaxResults": 0}, badValue, ""},
		{"ListQueues", object{"NextToken": "?"}, badValue, ""},
		{"CreateQueue TagQueue", object{"QueueName": "new", "Tags": tags}, badValue, "50"},
		{"CreateQueue TagQueue", object{"QueueName": "new", "Tags": object{"": "v"}}, badValue, ""},
		{"TagQueue", object{}, "MissingParameter", ""},
		{"UntagQueue", object{"TagKeys": make([]string, maxValues+1)}, badValue, "values"},

		{send, object{"MessageBody": ""}, "MissingParameter", "MessageBody"},
		{send, object{"MessageBody": "\x00"}, "InvalidMessageContents", ""},
		{send, object{"MessageBody": "\uffff"}, "InvalidMessageContents", ""},
		{send, `{"QueueUrl":"q","MessageBody":"\ud800"}`, "InvalidMessageContents", ""},
		{send, "{\"QueueUrl\":\"q\",\"MessageBody\":\"\xff\"}", "InvalidMessageContents", ""},
		{send, object{"MessageBody": strings.Repeat("x", 1<<20+1)}, badValue, "1048576"},
		{send, object{"QueueUrl": "small", "MessageBody": strings.Repeat("x", 1024),
			"MessageAttributes": attribute("a", "String", "b")["MessageAttributes"]}, badValue, "1024"},
		{send, message("DelaySeconds", 901), badValue, "DelaySeconds"},
		{send, message("DelaySeconds", 1.5), badValue, "DelaySeconds"},
		{send, message("MessageDeduplicationId", "a"), badValue, "queue type"},
		{send, message("MessageGroupId", ""), badValue, ""},
		{send, message("MessageAttributes", eleven), badValue, "[11]"},
		{send, message("MessageSystemAttributes", eleven), badValue, "AWSTraceHeader"},
		{send, attribute("aws.SenderId", "String", "v"), badValue, ""},
		{send, attribute("a..b", "String", "v"), badValue, ""},
		{send, attribute("a", "Text", "v"), badValue, ""},
		{send, attribute("a", "String", ""), badValue, ""},
		{send, attribute("a", "String", "\b"), badValue, ""},
		{send, attribute("a", "Number", "one"), badValue, ""},
		{send, attribute("a", "Number", "-1e127"), badValue, ""},
		{send, attribute("a", "Number", "1e-999"), badValue, ""},
		{send, attribute("a", "Number", strings.Repeat("1", 39)), badValue, ""},
		{send, attribute("a", "Binary", "in the wrong member"), badValue, ""},

		{batches, object{"Entries": []object{}}, service + "EmptyBatchRequest", "BatchRequestEntry"},
		{batches, object{"Entries": numbered(11, message("", 0))}, service + "TooManyEntriesInBatchRequest", ""},
		{batches, object{"Entries": []object{message("Id", "a"), message("Id", "a")}}, service + "BatchEntryIdsNotDistinct", ""},
		{batches, object{"Entries": []object{message("Id", "a"), message("Id", "a.b")}}, service + "InvalidBatchEntryId", ""},
		{"SendMessageBatch", object{"Entries": numbered(2, object{"MessageBody": strings.Repeat("x", 1<<19+1)})},
			service + "BatchRequestTooLong", ""},

		{"ReceiveMessage", object{"MaxNumberOfMessages": 0}, badValue, ""},
		{"ReceiveMessage", object{"MaxNumberOfMessages": 11}, badValue, "between 1 and 10"},
		{"ReceiveMessage", object{"WaitTimeSeconds": 21}, badValue, ""},
		{"ReceiveMessage ChangeMessageVisibility", object{"ReceiptHandle": receipt, "VisibilityTimeout": -1}, badValue, ">= 0"},
		{"ChangeMessageVisibility", object{"ReceiptHandle": receipt}, "MissingParameter", ""},
		{"DeleteMessage", object{}, "MissingParameter", ""},
		{"DeleteMessage ChangeMessageVisibility", object{"ReceiptHandle": "x", "VisibilityTimeout": 1}, "ReceiptHandleIsInvalid", ""},

		{"StartMessageMoveTask ListMessageMoveTasks", object{"SourceArn": arn("absent")}, "ResourceNotFoundException", ""},
		{"StartMessageMoveTask", object{"SourceArn": arn("q")}, badValue, "Dead Letter Queue"},
		{"StartMessageMoveTask", object{"SourceArn": arn("q"), "MaxNumberOfMessagesPerSecond": 501}, badValue, "500"},
		{"CancelMessageMoveTask", object{"TaskHandle": "x"}, badValue, ""},
	} {
		if members, ok := c.members.(object); ok && members["QueueUrl"] == nil {
			members["QueueUrl"] = "http://elsewhere/123/q"
		}
		for _, action := range strings.Fields(c.actions) {
			w := r.serve(r.key.jsonRequest(action, c.members))
			name := fmt.Sprintf("%s %.200v: %s", action, fmt.Sprint(c.members), w.Body)
			status := http.StatusBadRequest
			if c.code == "ResourceNotFoundException" {
				status = http.StatusNotFound
			}
			assert.Equal(t, status, w.Code, name)
			assert.Equal(t, c.code+";Sender", w.Header().Get("X-Amzn-Query-Error"), name)
			assert.Equal(t, "no_effect", w.Header().Get("X-Narad-Outcome"), name)
			var body map[string]string
			require.NoError(t, json.Unmarshal(w.Body.Bytes(), &body), name)
			assert.Contains(t, body["message"], c.text, name)
		}
	}

	require.Equal(t, version, r.node.Metastore().Version())
	require.Empty(t, r.receive("q"))
	require.Empty(t, r.receive("small"))
	require.Zero(t, r.broker.Producing())
}

func TestNumbersAtTheLimits(t *testing.T) {
	long := "00" + strings.Repeat("9", 38) + ".00"
	for _, s := range []string{"0", "-0.0e999", ".5", "1e126", "-1E-128", long} {
		assert.True(t, isNumber(s), s)
	}
}

// A delete at the wrong queue must not report success, because the message comes again. (SQS-12)
func TestReceiptOfAnotherQueue(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		r.create("q", nil)
		r.create("other", nil)
		r.send("q", "job")
		handle := r.receive("q")[0].ReceiptHandle
		members := object{"QueueUrl": "other", "ReceiptHandle": handle, "VisibilityTimeout": 0}
		for _, action := range []string{"DeleteMessage", "ChangeMessageVisibility"} {
			w := r.serve(r.key.jsonRequest(action, members))
			require.Equal(t, "ReceiptHandleIsInvalid", errorOf(w), action)
		}
		require.Equal(t, "1", r.attributes("q")[countNames[1]])

		r.do("PurgeQueue", object{"QueueUrl": "q"})
		r.do("DeleteMessage", object{"QueueUrl": "q", "ReceiptHandle": handle})
	})
}

// SQS-03
func TestOnlyLastingConditionsAreClientErrors(t *testing.T) {
	passing := []broker.Code{
		broker.CodeTooManyRequests, broker.CodeWrongNode, broker.CodeTopicChanged, broker.CodeOverloaded,
		broker.CodeUnavailable, broker.CodeShuttingDown, broker.CodeDiskFull, broker.CodeNoLeader,
		broker.CodeOwnerDown, broker.CodeOwnerSilent, broker.CodeAckNotApplied, broker.CodeChangeUncertain,
		broker.CodeTopicFull,
	}
	r := newRig(t, broker.Options{})
	x := &exchange{s: r.server, queue: "q"}
	x.call.BeginProbe(x.s.broker, x)
	for _, code := range passing {
		require.Equal(t, unavailable, x.explain(broker.Errorf(code, "")).fault, code)
	}

	// An owner may not know a queue that the node which was asked knows.
	unknown := []error{engine.ErrTopicNotFound, engine.ErrNotDurable}
	for _, err := range unknown {
		require.Equal(t, noSuchQueue, x.explain(err).fault)
	}
	r.create("q", nil)
	for _, err := range unknown {
		require.Equal(t, unavailable, x.explain(err).fault)
	}
}

// SQS-02, SQS-04
func TestAuthentication(t *testing.T) {
	r := newRig(t, broker.Options{})
	for code, change := range map[string]func(*http.Request){
		"MissingAuthenticationToken": func(q *http.Request) { q.Header.Del("Authorization") },
		"IncompleteSignature":        func(q *http.Request) { q.SetBasicAuth("root", "pw") },
		"InvalidClientTokenId":       func(q *http.Request) { key{"UNKNOWN", "s"}.sign(q, "{}") },
		"SignatureDoesNotMatch":      func(q *http.Request) { q.Header.Set("X-Amz-Target", "AmazonSQS.DeleteQueue") },
		"AccessDenied":               func(q *http.Request) { r.addUser("eve").sign(q, `{"QueueName":"q"}`) },
	} {
		request := r.key.jsonRequest("CreateQueue", `{"QueueName":"q"}`)
		change(request)
		require.Equal(t, code, errorOf(r.serve(request)))
	}

	late := r.key.jsonRequest("ListQueues", "{}")
	sigv4.Sign(late, []byte("{}"), r.key.id, r.key.secret, "us-east-1", "sqs", time.Now().Add(-time.Hour))
	require.Equal(t, "SignatureDoesNotMatch", errorOf(r.serve(late)))
}

// Without security, a web page must still be unable to make its visitor's browser use the port.
func TestBrowsersWithoutSecurity(t *testing.T) {
	open := broker.New(newRig(t, broker.Options{}).node, broker.Options{})
	defer open.Stop()
	s := New(open, Options{AllowedHosts: []string{"sqs.example.com"}, PublicURL: "https://front.example/"})
	create := func(host, authorization string) *httptest.ResponseRecorder {
		request := httptest.NewRequest("GET", "http://"+host+"/?Action=CreateQueue&QueueName=q", nil)
		if authorization != "" {
			request.Header.Set("Authorization", authorization)
		}
		w := httptest.NewRecorder()
		s.ServeHTTP(w, request)
		return w
	}
	require.Equal(t, "MissingAuthenticationToken", errorOf(create("localhost", "")))
	require.Equal(t, "AccessDenied", errorOf(create("rebound.example.com", "any")))
	require.Contains(t, create("sqs.example.com", "any").Body.String(), ">https://front.example/000000000000/q<")
}
