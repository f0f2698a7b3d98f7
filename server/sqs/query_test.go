package sqs

import (
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/server/broker"
)

var (
	anyID      = regexp.MustCompile(`[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}`)
	anyReceipt = regexp.MustCompile(`<ReceiptHandle>([^<]+)<`)
)

// SQS-01, SQS-02
func TestQueryProtocol(t *testing.T) {
	r := newRig(t, broker.Options{})
	const url = "http://localhost/000000000000/q"
	var receipt string

	// exchange posts a form to the queue's path, as older clients do, and compares the whole response.
	exchange := func(action, form, result string) {
		t.Helper()
		w := r.form("/000000000000/q", "Action="+action+"&"+strings.ReplaceAll(form, "RECEIPT", receipt))
		body := anyID.ReplaceAllString(w.Body.String(), "ID")
		if found := anyReceipt.FindStringSubmatch(body); found != nil {
			receipt = found[1]
			body = strings.ReplaceAll(body, receipt, "RECEIPT")
		}
		switch result {
		case "none":
			result = ""
		case "":
			result = "<" + action + "Result/>"
		default:
			result = "<" + action + "Result>" + result + "</" + action + "Result>"
		}
		require.Equal(t, `<?xml version="1.0"?><`+action+`Response xmlns="http://queue.amazonaws.com/doc/2012-11-05/">`+
			result+"<ResponseMetadata><RequestId>ID</RequestId></ResponseMetadata></"+action+"Response>", body)
		require.Equal(t, "text/xml", w.Header().Get("Content-Type"))
	}

	exchange("CreateQueue", "QueueName=q&Attribute.1.Name=VisibilityTimeout&Attribute.1.Value=600&Tag.1.Key=k&Tag.1.Value=v",
		"<QueueUrl>"+url+"</QueueUrl>")
	exchange("ListQueues", "QueueNamePrefix=", "<QueueUrl>"+url+"</QueueUrl>")
	exchange("SetQueueAttributes", "Attribute.Name=MaximumMessageSize&Attribute.Value=2000", "none")
	exchange("GetQueueAttributes", "AttributeName.1=VisibilityTimeout&AttributeName.2=MaximumMessageSize",
		"<Attribute><Name>MaximumMessageSize</Name><Value>2000</Value></Attribute>"+
			"<Attribute><Name>VisibilityTimeout</Name><Value>600</Value></Attribute>")
	exchange("ListQueueTags", "", "<Tag><Key>k</Key><Value>v</Value></Tag>")
	exchange("UntagQueue", "TagKey.1=k", "none")
	exchange("ListQueueTags", "", "")

	// The checksum of the attribute is one that SQS has returned.
	const bodySum, attributeSum = "e91f85b89ba590d56a11c79c4f633501", "<MD5OfMessageAttributes>bef8bf215374a0a228d67533b1a488be</MD5OfMessageAttributes>"
	entry := strings.NewReplacer("A.", "SendMessageBatchRequestEntry.10.", "B.", "SendMessageBatchRequestEntry.2.")
	exchange("SendMessageBatch", entry.Replace("A.Id=bad&B.Id=good&B.MessageBody=%3C%26+%0D%0A%C3%A9&"+
		"B.MessageAttribute.1.Name=a&B.MessageAttribute.1.Value.DataType=String&B.MessageAttribute.1.Value.StringValue=b"),
		"<SendMessageBatchResultEntry><Id>good</Id><MessageId>ID</MessageId><MD5OfMessageBody>"+bodySum+"</MD5OfMessageBody>"+
			attributeSum+"</SendMessageBatchResultEntry>"+
			"<BatchResultErrorEntry><Id>bad</Id><SenderFault>true</SenderFault><Code>MissingParameter</Code>"+
			"<Message>The request must contain the parameter MessageBody.</Message></BatchResultErrorEntry>")
	exchange("ReceiveMessage", "WaitTimeSeconds=20&AttributeName.1=ApproximateReceiveCount&MessageAttributeName.1=.*",
		"<Message><MessageId>ID</MessageId><ReceiptHandle>RECEIPT</ReceiptHandle><MD5OfBody>"+bodySum+"</MD5OfBody>"+
			"<Body>&lt;&amp; &#xD;\né</Body><Attribute><Name>ApproximateReceiveCount</Name><Value>1</Value></Attribute>"+
			attributeSum+"<MessageAttribute><Name>a</Name><Value><StringValue>b</StringValue>"+
			"<DataType>String</DataType></Value></MessageAttribute></Message>")
	exchange("ChangeMessageVisibility", "ReceiptHandle=RECEIPT&VisibilityTimeout=0", "none")
	exchange("DeleteMessageBatch", "DeleteMessageBatchRequestEntry.1.Id=a&DeleteMessageBatchRequestEntry.1.ReceiptHandle=RECEIPT",
		"<DeleteMessageBatchResultEntry><Id>a</Id></DeleteMessageBatchResultEntry>")
	exchange("ReceiveMessage", "", "")
	exchange("DeleteQueue", "", "none")

	w := r.form("/", "Action=GetQueueUrl&QueueName=q")
	require.Equal(t, 400, w.Code)
	require.Equal(t, `<?xml version="1.0"?><ErrorResponse xmlns="http://queue.amazonaws.com/doc/2012-11-05/"><Error>`+
		"<Type>Sender</Type><Code>AWS.SimpleQueueService.NonExistentQueue</Code>"+
		"<Message>The specified queue does not exist for this wsdl version.</Message><Detail/></Error><RequestId>ID</RequestId></ErrorResponse>",
		anyID.ReplaceAllString(w.Body.String(), "ID"))
	require.Equal(t, "<UnknownOperationException/>", r.form("/", "").Body.String())
	for form, code := range map[string]string{
		"":                               "UnknownOperationException",
		"Action=%zz":                     "MalformedQueryString",
		"Action=ListQueues&MaxResults=x": badValue,
		strings.Repeat("&", maxValues):   badValue,
	} {
		require.Equal(t, code, errorOf(r.form("/", form)))
	}
}

// Clients check what is absent, too.
func TestJSONLeavesOutEmptyCollections(t *testing.T) {
	r := newRig(t, broker.Options{})
	body := func(action string, members object) string {
		members["QueueUrl"], members["SourceArn"] = "q", arn("q")
		return r.serve(r.key.jsonRequest(action, members)).Body.String()
	}
	require.Equal(t, "{}", body("ListQueues", object{"NextToken": nil, "Unknown": []any{object{}}}))
	r.create("q", nil)
	require.Equal(t, "{}", body("ReceiveMessage", object{}))
	require.Equal(t, "{}", body("ListQueueTags", object{}))
	require.Equal(t, `{"queueUrls":[]}`, body("ListDeadLetterSourceQueues", object{}))
	require.NotContains(t, body("SendMessageBatch", object{"Entries": numbered(1, object{"MessageBody": "x"})}), "Failed")
	require.Regexp(t, `"Body":"x"}]}$`, body("ReceiveMessage", object{"WaitTimeSeconds": 20, "MessageAttributeNames": []string{"All"}}))
	require.Contains(t, body("SendMessage", object{}), `{"__type":"com.amazonaws.sqs#MissingRequiredParameterException",`)
}
