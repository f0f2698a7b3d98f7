//go:build integration

package systemtest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"narad/client"
	"narad/engine"
)

const (
	sqsPort = ":9324"
	// emptyQueue never has a message.
	emptyQueue = "empty-queue"
	// sqsTimeout is that of the other clients, and longer than any poll.
	sqsTimeout = 20 * time.Second
)

// sdk returns AWS's client for a process. It signs every request, and verifies the checksums.
func (p *process) sdk(key client.AccessKey) *sqs.Client {
	credentials := func(context.Context) (aws.Credentials, error) {
		return aws.Credentials{AccessKeyID: key.ID, SecretAccessKey: key.Secret}, nil
	}
	return sqs.New(sqs.Options{
		Region: "local", BaseEndpoint: new("http://" + p.host.ip + sqsPort),
		Credentials: aws.CredentialsProviderFunc(credentials), Retryer: aws.NopRetryer{},
		HTTPClient: &http.Client{Transport: p.http.Transport, Timeout: sqsTimeout},
	})
}

func queueURL(name string) *string { return new("http://narad/000000000000/" + name) }

// setUpSQS creates the root user's access key and the queues.
func (r *run) setUpSQS() {
	if !r.plan.has("sqs") {
		return
	}
	ctx, key := context.Background(), client.AccessKey{ID: "any", Secret: "any"}
	if r.plan.has("users") {
		var err error
		if key, err = r.any().client.CreateAccessKey(ctx, "admin"); err != nil {
			r.violation("cannot create an access key before any fault: %v", err)
		}
	}
	r.accessKey.Store(&key)
	r.publish()
	for _, name := range []string{queueTopic, emptyQueue} {
		_, err := r.any().sdk(key).CreateQueue(ctx, &sqs.CreateQueueInput{
			QueueName:  &name,
			Attributes: map[string]string{"VisibilityTimeout": fmt.Sprint(visibility.Seconds())},
		})
		if err != nil {
			r.violation("cannot create %s before any fault: %v", name, err)
		}
	}
}

// queue implements [traffic.Queue] for one process.
type queue struct {
	r   *run
	p   *process
	sdk *sqs.Client
}

func (q queue) Send(ctx context.Context, batch []client.Outgoing) error {
	var entries []types.SendMessageBatchRequestEntry
	for i, m := range batch {
		e := types.SendMessageBatchRequestEntry{
			Id: new(strconv.Itoa(i)), MessageBody: new(string(m.Payload)),
			DelaySeconds: int32(m.Delay / time.Second), MessageAttributes: map[string]types.MessageAttributeValue{},
		}
		for name, value := range m.Headers {
			e.MessageAttributes[name] = types.MessageAttributeValue{DataType: new("String"), StringValue: &value}
		}
		entries = append(entries, e)
	}
	url := queueURL(queueTopic)
	if e := entries[0]; len(entries) == 1 {
		_, err := q.sdk.SendMessage(ctx, &sqs.SendMessageInput{
			QueueUrl: url, MessageBody: e.MessageBody, DelaySeconds: e.DelaySeconds,
			MessageAttributes: e.MessageAttributes,
		})
		return q.translate(err)
	}
	out, err := q.sdk.SendMessageBatch(ctx, &sqs.SendMessageBatchInput{QueueUrl: url, Entries: entries})
	if err == nil && len(out.Successful) != len(entries) {
		q.r.violation("%s has refused %d valid entries of a batch", q.p.name, len(out.Failed))
	}
	return q.translate(err)
}

func (q queue) Receive(ctx context.Context, limit int, wait time.Duration) ([]client.Message, error) {
	out, err := q.sdk.ReceiveMessage(ctx, &sqs.ReceiveMessageInput{
		QueueUrl: queueURL(queueTopic), MaxNumberOfMessages: int32(limit),
		WaitTimeSeconds: int32((wait + time.Second - 1) / time.Second), MessageAttributeNames: []string{"All"},
		MessageSystemAttributeNames: []types.MessageSystemAttributeName{"ApproximateReceiveCount"},
	})
	if err != nil {
		return nil, q.translate(err)
	}
	if len(out.Messages) == 0 {
		return nil, client.ErrEmpty
	}
	var batch []client.Message
	for _, m := range out.Messages {
		receipt := must(engine.ParseReceipt(*m.ReceiptHandle)) // the checkers need the position
		headers := map[string]string{}
		for name, a := range m.MessageAttributes {
			headers[name] = aws.ToString(a.StringValue)
		}
		batch = append(batch, client.Message{
			Topic: queueTopic, Partition: int(receipt.Partition), Offset: receipt.Offset,
			ID: *m.MessageId, Payload: []byte(*m.Body), Headers: headers, Handle: *m.ReceiptHandle,
			DeliveryCount: must(strconv.Atoi(m.Attributes["ApproximateReceiveCount"])),
		})
	}
	return batch, nil
}

func (q queue) Delete(ctx context.Context, handle string) error {
	_, err := q.sdk.DeleteMessage(ctx,
		&sqs.DeleteMessageInput{QueueUrl: queueURL(queueTopic), ReceiptHandle: &handle})
	return q.translate(err)
}

func (q queue) ChangeVisibility(ctx context.Context, handle string, to time.Duration) error {
	_, err := q.sdk.ChangeMessageVisibility(ctx, &sqs.ChangeMessageVisibilityInput{
		QueueUrl: queueURL(queueTopic), ReceiptHandle: &handle, VisibilityTimeout: int32(to / time.Second),
	})
	return q.translate(err)
}

// translate gives an error the form that [traffic.Queue] asks for. It also checks that no fault
// makes a valid request fail with a 4xx status, at which some workers exit.
func (q queue) translate(err error) error {
	if err == nil {
		return nil
	}
	e := &client.Error{Cause: err}
	failed, _ := errors.AsType[*awshttp.ResponseError](err)
	if failed == nil {
		q.r.violation("the SDK rejects a response of %s: %v", q.p.name, err)
		return e
	}
	switch status, header := failed.HTTPStatusCode(), failed.Response.Header; {
	case status == 0:
		op, _ := errors.AsType[*net.OpError](err)
		e.Unsent = op != nil && op.Op == "dial"
	case header.Get("X-Narad-Error-Code") == "lease_gone":
		e.Status = http.StatusGone
	case status/100 == 4:
		q.r.violation("%s refuses a valid SQS request: %v", q.p.name, err)
	default:
		e.Unsent = header.Get("X-Narad-Outcome") == "no_effect"
	}
	return e
}

// revokeKeyDuringPoll removes an access key or its user, and checks that the key's long poll ends
// soon after its node has learned of that. The key is new, so that node may not know it at first.
func (r *run) revokeKeyDuringPoll(i int) {
	if !r.plan.has("users") {
		return
	}
	ctx, name, began := context.Background(), fmt.Sprint("signer-", i), r.now()
	grants := []client.Grant{{Action: "consume", Patterns: []string{emptyQueue}}}
	if _, err := r.any().client.CreateUser(ctx, name, "password", grants); err != nil {
		return
	}
	key, err := r.any().client.CreateAccessKey(ctx, name)
	if err != nil {
		return
	}

	p := r.any()
	var clients sync.WaitGroup
	defer clients.Wait()
	var ended, revoking atomic.Bool
	clients.Go(func() {
		defer ended.Store(true)
		_, err := p.sdk(key).ReceiveMessage(ctx, &sqs.ReceiveMessageInput{
			QueueUrl: queueURL(emptyQueue), WaitTimeSeconds: int32(revokedPollWait / time.Second),
		})
		if mentions(err, "StatusCode: 4") && !revoking.Load() &&
			!r.waive("key rolled back", causeAmong(r.during(began, r.now()), "", []string{"recover"})) {
			r.violation("%s refuses the new access key of %s: %v", p.name, name, err)
		}
	})
	clients.Go(func() {
		time.Sleep(rand.N(time.Second))
		revoking.Store(true)
		if i%2 == 0 {
			r.any().client.DeleteAccessKey(ctx, name, key.ID)
		} else {
			r.any().client.DeleteUser(ctx, name)
		}
	})
	known := false // before that, the poll may be waiting for its node to catch up
	r.checkPollEnds(p, name, &ended, func() bool {
		n := p.broker.Load()
		exists := n != nil && n.State().AccessKey(name, key.ID) != nil
		known = known || exists
		return known && !exists
	})
}
