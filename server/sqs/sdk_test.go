package sqs

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	sdk "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
	"github.com/aws/smithy-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"narad/server/broker"
)

// withSDK runs a test with the real SDK and a queue, on the event loop and on net/http.
func withSDK(t *testing.T, test func(t *testing.T, c *sdk.Client, url *string)) {
	for name, o := range map[string]Options{"loop": {}, "net/http": {NoDirect: true}} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, broker.Options{})
			addr := r.listen(o)
			c := newClient(addr, r.key)
			created, err := c.CreateQueue(t.Context(), &sdk.CreateQueueInput{
				QueueName: new("jobs"), Tags: map[string]string{"team": "a"},
				Attributes: map[string]string{"VisibilityTimeout": "3600"},
			})
			require.NoError(t, err)
			require.Equal(t, "http://"+addr+"/000000000000/jobs", *created.QueueUrl)
			test(t, c, created.QueueUrl)
		})
	}
}

// receiveAll polls until it has n messages.
func receiveAll(t *testing.T, c *sdk.Client, url *string, n int) (all []types.Message) {
	t.Helper()
	for empty := 0; len(all) < n; {
		out, err := c.ReceiveMessage(t.Context(), &sdk.ReceiveMessageInput{
			QueueUrl: url, MaxNumberOfMessages: 10, WaitTimeSeconds: 20, MessageAttributeNames: []string{"All"},
			MessageSystemAttributeNames: []types.MessageSystemAttributeName{"All"},
		})
		require.NoError(t, err)
		all = append(all, out.Messages...)
		if len(out.Messages) == 0 {
			empty++
			require.Less(t, empty, 3, "%d of %d messages arrived", len(all), n)
		}
	}
	require.Len(t, all, n)
	return all
}

func requireCode(t *testing.T, code string, err error) {
	t.Helper()
	var e smithy.APIError
	require.ErrorAs(t, err, &e)
	require.Equal(t, code, e.ErrorCode(), e.ErrorMessage())
}

// The SDK verifies the checksums of the bodies itself. (SQS-01)
func TestSDKMessage(t *testing.T) {
	withSDK(t, func(t *testing.T, c *sdk.Client, url *string) {
		ctx := t.Context()
		const body = "{\"é\": \"<&>\\\"\r\n\t😀\ufffd"
		attributes := map[string]types.MessageAttributeValue{
			"Text": {DataType: new("String.json"), StringValue: new("a\nb")},
			"n":    {DataType: new("Number"), StringValue: new("-1.5e3")},
			"raw":  {DataType: new("Binary"), BinaryValue: []byte{0, 255}},
		}
		sent, err := c.SendMessage(ctx, &sdk.SendMessageInput{
			QueueUrl: url, MessageBody: new(body), MessageAttributes: attributes, MessageGroupId: new("g"),
			MessageSystemAttributes: map[string]types.MessageSystemAttributeValue{
				"AWSTraceHeader": {DataType: new("String"), StringValue: new("Root=1")},
			},
		})
		require.NoError(t, err)

		first := receiveAll(t, c, url, 1)[0]
		require.Equal(t, body, *first.Body)
		require.Equal(t, sent.MessageId, first.MessageId)
		require.Equal(t, attributes, first.MessageAttributes)
		require.Equal(t, *sent.MD5OfMessageAttributes, *first.MD5OfMessageAttributes)
		require.Subset(t, first.Attributes, map[string]string{
			"SenderId": "root", "ApproximateReceiveCount": "1", "MessageGroupId": "g", "AWSTraceHeader": "Root=1",
		})

		nack := &sdk.ChangeMessageVisibilityInput{QueueUrl: url, ReceiptHandle: first.ReceiptHandle}
		_, err = c.ChangeMessageVisibility(ctx, nack)
		require.NoError(t, err)
		second := receiveAll(t, c, url, 1)[0]
		require.NotEqual(t, *first.ReceiptHandle, *second.ReceiptHandle)
		first.Attributes["ApproximateReceiveCount"] = "2"
		require.Equal(t, first.Attributes, second.Attributes)

		for range 2 { // an older handle works, and so does a repeat
			_, err = c.DeleteMessage(ctx, &sdk.DeleteMessageInput{QueueUrl: url, ReceiptHandle: first.ReceiptHandle})
			require.NoError(t, err)
		}
		_, err = c.ChangeMessageVisibility(ctx, nack)
		requireCode(t, "InvalidParameterValue", err)

		largest := strings.Repeat("\"", maxMessageBytes)
		_, err = c.SendMessage(ctx, &sdk.SendMessageInput{QueueUrl: url, MessageBody: &largest})
		require.NoError(t, err)
		require.True(t, largest == *receiveAll(t, c, url, 1)[0].Body)
	})
}

// Concurrent sends share a round of the event loop, and each gets its own result. (SQS-01, SQS-02)
func TestSDKBatches(t *testing.T) {
	withSDK(t, func(t *testing.T, c *sdk.Client, url *string) {
		ctx := t.Context()
		const senders = 8
		var bodies sync.Map // by message ID
		var sending sync.WaitGroup
		for sender := range senders {
			sending.Go(func() {
				in := &sdk.SendMessageBatchInput{QueueUrl: url}
				for i := range 10 {
					id := new(fmt.Sprint(sender, "-", i))
					in.Entries = append(in.Entries, types.SendMessageBatchRequestEntry{Id: id, MessageBody: id})
				}
				in.Entries[sender].MessageBody = new("\x00")
				out, err := c.SendMessageBatch(ctx, in)
				if !assert.NoError(t, err) || !assert.Len(t, out.Failed, 1) {
					return
				}
				assert.Equal(t, in.Entries[sender].Id, out.Failed[0].Id)
				assert.Equal(t, "InvalidMessageContents", *out.Failed[0].Code)
				assert.True(t, out.Failed[0].SenderFault)
				for _, entry := range out.Successful {
					bodies.Store(*entry.MessageId, *entry.Id)
				}
			})
		}
		sending.Wait()

		messages := receiveAll(t, c, url, 9*senders)
		for _, m := range messages {
			body, _ := bodies.LoadAndDelete(*m.MessageId)
			require.Equal(t, body, *m.Body)
		}

		deleted, err := c.DeleteMessageBatch(ctx, &sdk.DeleteMessageBatchInput{
			QueueUrl: url, Entries: []types.DeleteMessageBatchRequestEntry{
				{Id: new("bad"), ReceiptHandle: new("garbage")},
				{Id: new("good"), ReceiptHandle: messages[0].ReceiptHandle},
			},
		})
		require.NoError(t, err)
		require.Equal(t, "good", *deleted.Successful[0].Id)
		require.Equal(t, "ReceiptHandleIsInvalid", *deleted.Failed[0].Code)

		changed, err := c.ChangeMessageVisibilityBatch(ctx, &sdk.ChangeMessageVisibilityBatchInput{
			QueueUrl: url, Entries: []types.ChangeMessageVisibilityBatchRequestEntry{
				{Id: new("deleted"), ReceiptHandle: messages[0].ReceiptHandle},
				{Id: new("nacked"), ReceiptHandle: messages[1].ReceiptHandle},
			},
		})
		require.NoError(t, err)
		require.Len(t, changed.Successful, 1)
		require.Equal(t, "ReceiptHandleIsInvalid", *changed.Failed[0].Code, "unlike a single request's")
		require.Equal(t, messages[1].Body, receiveAll(t, c, url, 1)[0].Body)
	})
}

// SQS-01, SQS-02
func TestSDKQueues(t *testing.T) {
	withSDK(t, func(t *testing.T, c *sdk.Client, url *string) {
		ctx := t.Context()
		_, err := c.CreateQueue(ctx, &sdk.CreateQueueInput{QueueName: new("jobs")})
		require.NoError(t, err, "only given attributes are compared")
		_, err = c.CreateQueue(ctx, &sdk.CreateQueueInput{
			QueueName: new("jobs"), Attributes: map[string]string{"VisibilityTimeout": "30"},
		})
		require.ErrorAs(t, err, new(*types.QueueNameExists))
		for _, name := range []string{"jobs-2", "other"} {
			_, err = c.CreateQueue(ctx, &sdk.CreateQueueInput{QueueName: &name})
			require.NoError(t, err)
		}

		var pages [][]string
		in := &sdk.ListQueuesInput{QueueNamePrefix: new("jobs"), MaxResults: aws.Int32(1)}
		for p := sdk.NewListQueuesPaginator(c, in); p.HasMorePages(); {
			page, err := p.NextPage(ctx)
			require.NoError(t, err)
			pages = append(pages, page.QueueUrls)
		}
		require.Equal(t, [][]string{{*url}, {*url + "-2"}}, pages)

		_, err = c.TagQueue(ctx, &sdk.TagQueueInput{QueueUrl: url, Tags: map[string]string{"b": "", "c": "3"}})
		require.NoError(t, err)
		_, err = c.UntagQueue(ctx, &sdk.UntagQueueInput{QueueUrl: url, TagKeys: []string{"c", "absent"}})
		require.NoError(t, err)
		tags, err := c.ListQueueTags(ctx, &sdk.ListQueueTagsInput{QueueUrl: url})
		require.NoError(t, err)
		require.Equal(t, map[string]string{"team": "a", "b": ""}, tags.Tags)

		_, err = c.SendMessage(ctx, &sdk.SendMessageInput{QueueUrl: url, MessageBody: new("x")})
		require.NoError(t, err)
		_, err = c.PurgeQueue(ctx, &sdk.PurgeQueueInput{QueueUrl: url})
		require.NoError(t, err)
		got, err := c.GetQueueAttributes(ctx, &sdk.GetQueueAttributesInput{
			QueueUrl: url, AttributeNames: []types.QueueAttributeName{"QueueArn", "ApproximateNumberOfMessages"},
		})
		require.NoError(t, err)
		require.Equal(t, map[string]string{
			"QueueArn": "arn:aws:sqs:eu-west-3:000000000000:jobs", "ApproximateNumberOfMessages": "0",
		}, got.Attributes)

		_, err = c.DeleteQueue(ctx, &sdk.DeleteQueueInput{QueueUrl: url})
		require.NoError(t, err)
		_, err = c.GetQueueUrl(ctx, &sdk.GetQueueUrlInput{QueueName: new("jobs")})
		require.ErrorAs(t, err, new(*types.QueueDoesNotExist))
		requireCode(t, "AWS.SimpleQueueService.NonExistentQueue", err)
	})
}
