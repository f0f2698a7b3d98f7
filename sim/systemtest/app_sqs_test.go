//go:build integration

package systemtest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
)

const (
	fifoQueue     = "groups.fifo"
	pollsPerQueue = 5
	quietWait     = 19 // seconds; less than sqsTimeout
)

func (a *application) quietQueues() (names []string) {
	if a.plan.has("quiet-queues") {
		for i := range 24 {
			names = append(names, fmt.Sprint("quiet-", i))
		}
	}
	return names
}

func (a *application) createQueues() {
	for _, name := range append(a.quietQueues(), fifoQueue) {
		in := &sqs.CreateQueueInput{QueueName: &name}
		if name == fifoQueue {
			in.Attributes = map[string]string{"FifoQueue": "true", "ContentBasedDeduplication": "true"}
		}
		if _, err := a.any().sdk(*a.accessKey.Load()).CreateQueue(context.Background(), in); err != nil {
			a.violation("cannot create %s before any fault: %v", name, err)
		}
	}
}

// inService returns the processes to which a load balancer would send requests.
func (a *application) inService() []*process {
	return slices.DeleteFunc(a.latest(), func(p *process) bool { return !p.serving.Load() || p.ending.Load() })
}

// pollQuietQueues starts the idle workers. They all use one node, where their polls add up.
func (a *application) pollQuietQueues(ctx context.Context) {
	var waiting atomic.Int64
	polls := slices.Repeat(a.quietQueues(), pollsPerQueue)
	for _, name := range polls {
		a.tasks.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(rand.N(time.Second)) {
				if int(waiting.Add(1)) == len(polls) {
					a.reach(allPollsWaiting)
				}
				p, began := a.inService()[0], a.now()
				_, err := p.sdk(*a.accessKey.Load()).ReceiveMessage(ctx, &sqs.ReceiveMessageInput{
					QueueUrl: queueURL(name), MaxNumberOfMessages: 10, WaitTimeSeconds: quietWait,
				})
				waiting.Add(-1)
				if err != nil && ctx.Err() == nil && !p.ending.Load() && !a.waiveAfterCrash("poll failed", began, a.now()) {
					a.broken(contained, "%s refuses an idle poll of %s: %v", p.name, name, err)
					return
				}
			}
		})
	}
}

// callSQS makes up to three attempts, as AWS's SDKs do. Each goes to another node.
func callSQS[In, Out any](
	a *application, call func(*sqs.Client, context.Context, In, ...func(*sqs.Options)) (Out, error), in In,
) (out Out, err error) {
	first := rand.IntN(60)
	for i := range 3 {
		nodes := a.inService()
		sdk := nodes[(first+i)%len(nodes)].sdk(*a.accessKey.Load())
		if out, err = call(sdk, context.Background(), in); err == nil {
			break
		}
		time.Sleep(rand.N(time.Second << i))
	}
	return out, err
}

// useFIFOQueue sends one group after another through the FIFO queue. It ends at the first error,
// which leaves the queue in an unknown state.
func (a *application) useFIFOQueue() {
	for i := 0; a.loading.Load(); i++ {
		began := a.now()
		if err := a.retryFirstOfGroup(fmt.Sprint("group-", i)); err != nil {
			if !a.waiveAfterCrash("FIFO group disturbed", began, a.now()) {
				a.broken(blameless, "FIFO group %d: %v", i, err)
			}
			return
		}
		a.reach(fifoRetried)
		time.Sleep(time.Second)
	}
}

// retryFirstOfGroup receives a group in one batch and gives its first message back. That must be
// delivered again although the others are still leased.
func (a *application) retryFirstOfGroup(group string) error {
	url, bodies := queueURL(fifoQueue), []string{group + "-a", group + "-b", group + "-c"}
	send := &sqs.SendMessageBatchInput{QueueUrl: url}
	for _, body := range bodies {
		send.Entries = append(send.Entries,
			types.SendMessageBatchRequestEntry{Id: &body, MessageBody: &body, MessageGroupId: &group})
	}
	if _, err := callSQS(a, (*sqs.Client).SendMessageBatch, send); err != nil {
		return err
	}
	for len(bodies) > 0 { // a batch may hold only a part of the group
		batch, err := a.receiveInOrder(bodies)
		if err != nil {
			return err
		}
		giveBack := &sqs.ChangeMessageVisibilityInput{QueueUrl: url, ReceiptHandle: batch[0].ReceiptHandle}
		if _, err := callSQS(a, (*sqs.Client).ChangeMessageVisibility, giveBack); err != nil {
			return err
		}
		again, err := a.receiveInOrder(bodies[:1])
		if err != nil {
			return fmt.Errorf("after giving back the first of %d: %w", len(batch), err)
		}
		for _, m := range append(again, batch[1:]...) {
			in := &sqs.DeleteMessageInput{QueueUrl: url, ReceiptHandle: m.ReceiptHandle}
			if _, err := callSQS(a, (*sqs.Client).DeleteMessage, in); err != nil {
				return err
			}
		}
		bodies = bodies[len(batch):]
	}
	return nil
}

// receiveInOrder returns the next batch of the FIFO queue, which must be a prefix of bodies.
func (a *application) receiveInOrder(bodies []string) ([]types.Message, error) {
	for deadline := a.now() + unreceivedTime; a.now() < deadline; {
		out, err := callSQS(a, (*sqs.Client).ReceiveMessage, &sqs.ReceiveMessageInput{
			QueueUrl: queueURL(fifoQueue), MaxNumberOfMessages: int32(len(bodies)), WaitTimeSeconds: 2,
		})
		if err != nil {
			return nil, err
		}
		for i, m := range out.Messages {
			if *m.Body != bodies[i] {
				return nil, fmt.Errorf("received %s instead of %s", *m.Body, bodies[i])
			}
		}
		if len(out.Messages) > 0 {
			return out.Messages, nil
		}
	}
	return nil, fmt.Errorf("%s was not delivered within %v", bodies[0], unreceivedTime)
}
