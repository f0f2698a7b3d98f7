package sqs

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"strconv"
	"strings"

	"narad/engine"
	"narad/server/broker"
	"narad/server/broker/auth"
)

// A message move task is a redrive task of the broker.

const maxPerSecond = 500

// taskHandle identifies a task. Clients get it as base64 of its JSON.
type taskHandle struct {
	ID        string `json:"taskId"`
	SourceARN string `json:"sourceArn"`
}

func (x *exchange) handleOf(task *broker.RedriveTask) string {
	b, _ := json.Marshal(taskHandle{task.ID, x.arnOf(x.queue)}) // it cannot fail
	return base64.StdEncoding.EncodeToString(b)
}

// resolve returns the name of the queue whose ARN is the value of a parameter.
func (x *exchange) resolve(parameter, arn string) (queue string, err error) {
	queue, ok := queueOfARN(arn)
	switch {
	case arn == "":
		return "", missing(parameter)
	case !ok:
		return "", invalidValue(parameter, arn, "Must be the ARN of a queue.")
	}
	_, err = x.call.DurableTopic(auth.Read, queue)
	if errors.Is(err, engine.ErrTopicNotFound) || errors.Is(err, engine.ErrNotDurable) {
		return "", noSuchResource.errorf("The resource that you specified for the %s parameter doesn't exist.",
			parameter)
	}
	return queue, err
}

func startMoveTask(x *exchange) (err error) {
	if err := x.q.perSecond.check("MaxNumberOfMessagesPerSecond", 1, maxPerSecond); err != nil {
		return err
	}
	if x.queue, err = x.resolve("SourceArn", x.q.sourceARN); err != nil {
		return err
	}
	var to string
	if x.q.destinationARN != "" {
		if to, err = x.resolve("DestinationArn", x.q.destinationARN); err != nil {
			return err
		}
	}
	if to != "" && x.isFIFO(to) != x.isFIFO(x.queue) {
		return invalidValue("DestinationArn", x.q.destinationARN, "Must be the same type of queue as the source.")
	}
	task, err := x.call.StartRedriveTask(x.queue, to, x.q.perSecond.value)
	if err != nil {
		return err
	}
	x.out.text("TaskHandle", x.handleOf(&task))
	return nil
}

// isFIFO reports whether a queue that has been resolved is a FIFO queue.
func (x *exchange) isFIFO(queue string) bool {
	t, _ := x.s.broker.Node().Metastore().Get(queue)
	return t.Ordered
}

func cancelMoveTask(x *exchange) (err error) {
	if x.q.taskHandle == "" {
		return missing("TaskHandle")
	}
	var handle taskHandle
	b, err := base64.StdEncoding.DecodeString(x.q.taskHandle)
	if err != nil || json.Unmarshal(b, &handle) != nil || handle.SourceARN == "" {
		return invalidParameter.errorf("Value for parameter TaskHandle is invalid.")
	}
	if x.queue, err = x.resolve("SourceArn", handle.SourceARN); err != nil {
		return err
	}
	task, err := x.call.CancelRedriveTask(x.queue, handle.ID)
	if err != nil {
		return err
	}
	x.out.literal("ApproximateNumberOfMessagesMoved", strconv.FormatInt(task.Moved, 10))
	return nil
}

func listMoveTasks(x *exchange) (err error) {
	if err := x.q.maxResults.check("MaxResults", 1, broker.KeptRedriveTasks); err != nil {
		return err
	}
	if x.queue, err = x.resolve("SourceArn", x.q.sourceARN); err != nil {
		return err
	}
	tasks, err := x.call.RedriveTasks(x.queue)
	if err != nil {
		return err
	}

	w := x.out
	w.open(moveTaskList)
	for _, task := range tasks[:min(len(tasks), x.q.maxResults.or(1))] {
		w.beginItem(moveTaskList, "")
		if task.Status == broker.TaskRunning {
			w.text("TaskHandle", x.handleOf(&task))
		}
		w.text("Status", strings.ToUpper(string(task.Status)))
		w.text("SourceArn", x.arnOf(x.queue))
		if task.To != "" {
			w.text("DestinationArn", x.arnOf(task.To))
		}
		if task.PerSecond > 0 {
			w.literal("MaxNumberOfMessagesPerSecond", strconv.Itoa(task.PerSecond))
		}
		w.literal("ApproximateNumberOfMessagesMoved", strconv.FormatInt(task.Moved, 10))
		w.literal("ApproximateNumberOfMessagesToMove", strconv.FormatInt(task.Total, 10))
		if f := faults[broker.Code(task.Failure)]; f != nil {
			w.text("FailureReason", f.code)
		} else if task.Failure != "" {
			w.text("FailureReason", task.Failure)
		}
		w.literal("StartedTimestamp", strconv.FormatInt(task.StartedAtMs, 10))
		w.endItem(moveTaskList)
	}
	w.close(moveTaskList)
	return nil
}
