package sqs

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"

	"narad/cluster"
	"narad/internal/metastore"
	"narad/server/broker/auth"
	"narad/server/internal/sqsqueue"
)

// action is an operation of the API.
type action struct {
	name string
	// run writes the members of the result to x.out, or returns an error.
	run      func(x *exchange) error
	kind     kind
	noResult bool
}

// kind says how an action is run.
type kind uint8

const (
	reads   kind = iota // reads metadata
	changes             // changes metadata
	moves               // moves messages; it may run on the event loop
)

var actions = map[string]*action{}

func init() {
	for _, a := range []*action{
		{name: "SendMessage", run: sendMessage, kind: moves},
		{name: "SendMessageBatch", run: sendMessageBatch, kind: moves},
		{name: "ReceiveMessage", run: receiveMessage, kind: moves},
		{name: "DeleteMessage", run: deleteMessage, kind: moves, noResult: true},
		{name: "DeleteMessageBatch", run: deleteMessageBatch, kind: moves},
		{name: "ChangeMessageVisibility", run: changeVisibility, kind: moves, noResult: true},
		{name: "ChangeMessageVisibilityBatch", run: changeVisibilityBatch, kind: moves},

		{name: "CreateQueue", run: createQueue}, // a change only if the queue is new
		{name: "GetQueueUrl", run: getQueueURL},
		{name: "ListQueues", run: listQueues},
		{name: "ListDeadLetterSourceQueues", run: listDeadLetterSources},
		{name: "GetQueueAttributes", run: getQueueAttributes},
		{name: "SetQueueAttributes", run: setQueueAttributes, kind: changes, noResult: true},
		{name: "ListQueueTags", run: listQueueTags},
		{name: "TagQueue", run: tagQueue, kind: changes, noResult: true},
		{name: "UntagQueue", run: untagQueue, kind: changes, noResult: true},
		{name: "PurgeQueue", run: purgeQueue, kind: changes, noResult: true},
		{name: "DeleteQueue", run: deleteQueue, kind: changes, noResult: true},

		{name: "StartMessageMoveTask", run: startMoveTask, kind: changes},
		{name: "CancelMessageMoveTask", run: cancelMoveTask, kind: changes},
		{name: "ListMessageMoveTasks", run: listMoveTasks},

		{name: "AddPermission", run: refusePermissions, noResult: true},
		{name: "RemovePermission", run: refusePermissions, noResult: true},
	} {
		actions[a.name] = a
	}
}

// Actions returns the names of all actions.
func Actions() []string { return slices.Sorted(maps.Keys(actions)) }

// serve runs the action for a decoded request.
func (a *action) serve(x *exchange) error {
	x.out.begin(x.Buffer(smallResponse), a)
	if a.kind == moves {
		return a.run(x)
	}
	x.Detach()
	x.call.ReleaseCPU() // the rest may wait for the leader
	if a.kind == changes {
		return x.change(func() error { return a.run(x) })
	}
	return a.run(x)
}

// change runs apply as a metadata change.
func (x *exchange) change(apply func() error) error {
	x.allowWait(cluster.EndWait) // for an unresponsive member to be declared dead
	return x.call.Change(func() error {
		if err := x.call.BodyArrived(int(x.BytesRead())); err != nil {
			return err
		}
		return apply()
	})
}

// open returns the queue that the request's URL names, if the user may perform a on it. A client of
// the Query protocol may instead send the request to that URL.
func (x *exchange) open(a auth.Action) (metastore.Topic, error) {
	url := strings.TrimRight(cmp.Or(x.q.queueURL, x.r.URL.Path), "/")
	if url == "" {
		return metastore.Topic{}, missing("QueueUrl")
	}
	x.queue = url[strings.LastIndexByte(url, '/')+1:]
	t, err := x.call.DurableTopic(a, x.queue)
	x.fifo = t.Ordered
	return t, err
}

func refusePermissions(*exchange) error {
	return unsupported.errorf("Queue policies have no effect here. Give the user a grant instead.")
}

// maxBatch is the most entries in a batch, and the most messages in a receive.
const maxBatch = 10

// checkBatch makes the checks that fail a batch as a whole.
func (x *exchange) checkBatch() error {
	entries := x.q.entries
	switch n := len(entries); {
	case n == 0:
		return emptyBatch.errorf("There should be at least one %sRequestEntry in the request.",
			x.action.name)
	case n > maxBatch:
		return tooManyEntries.errorf("Maximum number of entries per request are %d. You have sent %d.",
			maxBatch, n)
	}
	for i := range entries {
		id := entries[i].id
		if !sqsqueue.IsName(id) {
			return invalidID.errorf("A batch entry id can only contain alphanumeric characters, " +
				"hyphens and underscores. It can be at most 80 letters long.")
		}
		for j := range i {
			if entries[j].id == id {
				return repeatedID.errorf("Id %s repeated.", id)
			}
		}
	}
	return nil
}

// writeBatch writes the result of a batch. details, if set, adds members to a successful entry.
func (x *exchange) writeBatch(successful *collection, details func(e *entry)) {
	w := x.out
	w.open(successful)
	for i := range x.q.entries {
		if e := &x.q.entries[i]; e.err == nil {
			w.beginItem(successful, "")
			w.text("Id", e.id)
			if details != nil {
				details(e)
			}
			w.endItem(successful)
		}
	}
	w.close(successful)

	w.open(failedEntries)
	for i := range x.q.entries {
		if e := &x.q.entries[i]; e.err != nil {
			failure := x.explain(e.err)
			w.beginItem(failedEntries, "")
			w.text("Id", e.id)
			w.literal("SenderFault", strconv.FormatBool(failure.party() == "Sender"))
			w.text("Code", failure.code)
			w.text("Message", failure.text)
			w.endItem(failedEntries)
		}
	}
	w.close(failedEntries)
}
