package sqs

import (
	"encoding/json"
	"fmt"
	"maps"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/internal/metastore"
	"narad/server/broker"
)

const fifo = "q.fifo"

func (r *rig) createFIFO(queue string, attributes object) {
	r.t.Helper()
	all := object{"FifoQueue": "true"}
	maps.Copy(all, attributes)
	r.create(queue, all)
}

// inGroup returns the members of a message. An empty dedupID is left out.
func inGroup(group, dedupID, body string) object {
	m := object{"QueueUrl": fifo, "MessageGroupId": group, "MessageBody": body}
	if dedupID != "" {
		m["MessageDeduplicationId"] = dedupID
	}
	return m
}

func (r *rig) sendTo(group, dedupID, body string) sent {
	r.t.Helper()
	return r.do("SendMessage", inGroup(group, dedupID, body)).sent
}

// sendEach sends each body to the group that its first letter names.
func (r *rig) sendEach(bodies string) {
	r.t.Helper()
	for body := range strings.FieldsSeq(bodies) {
		r.sendTo(body[:1], body, body)
	}
}

func (r *rig) remove(queue string, messages ...received) {
	r.t.Helper()
	for _, m := range messages {
		r.do("DeleteMessage", object{"QueueUrl": queue, "ReceiptHandle": m.ReceiptHandle})
	}
}

// expect receives from a queue, and checks the bodies.
func (r *rig) expect(queue, want string) []received {
	r.t.Helper()
	messages := r.receive(queue)
	var bodies []string
	for _, m := range messages {
		bodies = append(bodies, m.Body)
	}
	require.Equal(r.t, want, strings.Join(bodies, " "))
	return messages
}

// SQS-40
func TestFIFOAttributes(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		r.createFIFO(fifo, nil)
		defaults := object{
			"FifoQueue": "true", "ContentBasedDeduplication": "false",
			"DeduplicationScope": "queue", "FifoThroughputLimit": "perQueue",
		}
		require.Subset(t, r.attributes(fifo), defaults)
		r.create(fifo, defaults)

		changed := object{
			"FifoQueue": "true", "ContentBasedDeduplication": "true",
			"DeduplicationScope": "messageGroup", "FifoThroughputLimit": "perMessageGroupId",
		}
		r.do("SetQueueAttributes", object{"QueueUrl": fifo, "Attributes": changed})
		require.Subset(t, r.attributes(fifo), changed)

		r.create("high.fifo", changed)
		r.do("SetQueueAttributes", object{"QueueUrl": "high.fifo", "Attributes": defaults})
		require.Subset(t, r.attributes("high.fifo"), defaults)

		r.create(strings.Repeat("a", 75)+".fifo", object{"FifoQueue": "True"})
		r.create("standard", nil)
		require.NotContains(t, r.attributes("standard"), "FifoQueue")
	})
}

// SQS-02, SQS-40
func TestFIFORefusals(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		r.create("standard", nil)
		r.createFIFO("dead.fifo", nil)
		r.createFIFO(fifo, object{"RedrivePolicy": policy("dead.fifo")})
		_, err := r.node.CreateTopic(engine.TopicSpec{Name: "wide", Ordered: true, Partitions: 3})
		require.NoError(t, err)
		version := r.node.Metastore().Version()

		named := func(name string) object {
			return object{"QueueName": name, "Attributes": object{"FifoQueue": "true"}}
		}
		set := func(name, value string) object {
			attributes := object{"FifoQueue": "true"}
			attributes[name] = value
			return object{"QueueName": "new.fifo", "QueueUrl": fifo, "Attributes": attributes}
		}
		with := func(members object, name string, value any) object {
			members[name] = value
			return members
		}
		standard := func(name, value string) object {
			return object{"QueueName": "new", "QueueUrl": "standard", "Attributes": object{name: value}}
		}
		batch := func(second object) object {
			first := with(inGroup("g", "1", "x"), "Id", "a")
			return object{"QueueUrl": fifo, "Entries": []object{first, with(second, "Id", "b")}}
		}
		const send, configure = "SendMessage", "CreateQueue SetQueueAttributes"
		const badName, badAttribute = "InvalidAttributeName", "InvalidAttributeValue"
		long := strings.Repeat("a", 129)

		for _, c := range []struct {
			actions    string
			members    object
			code, text string
		}{
			{"CreateQueue", named("new"), badValue, "must end with .fifo suffix"},
			{"CreateQueue", named(".fifo"), badValue, "FIFO"},
			{"CreateQueue", named("a.b.fifo"), badValue, "FIFO"},
			{"CreateQueue", named(long[:76] + ".fifo"), badValue, "FIFO"},
			{"CreateQueue", set("FifoQueue", "false"), badValue, "Can only include"},
			{"CreateQueue", with(set("ContentBasedDeduplication", "true"), "QueueName", fifo),
				"QueueAlreadyExists", "ContentBasedDeduplication"},
			{"SetQueueAttributes", set("FifoQueue", "false"), badAttribute, "Modifying queue type"},
			{"SetQueueAttributes", standard("FifoQueue", "true"), badName, "FifoQueue"},
			{"SetQueueAttributes", with(set("DeduplicationScope", "queue"), "QueueUrl", "wide"),
				badAttribute, "several partitions"},
			{configure, standard("ContentBasedDeduplication", "false"), badName, "ContentBased"},
			{configure, set("ContentBasedDeduplication", "yes"), badAttribute, "true or false"},
			{configure, set("DeduplicationScope", ""), badAttribute, "DeduplicationScope"},
			{configure, set("FifoThroughputLimit", "perMessageGroupId"), badAttribute, "must be messageGroup"},
			{configure, set("RedrivePolicy", policy("standard")), badValue, "same type"},
			{configure, standard("RedrivePolicy", policy("dead.fifo")), badValue, "same type"},
			{configure, set("RedrivePolicy", policy("absent.fifo")), badValue, "does not exist"},
			{"GetQueueAttributes", object{"QueueUrl": "standard", "AttributeNames": []string{"FifoQueue"}}, badName, ""},

			{send, object{"QueueUrl": fifo, "MessageBody": "x"}, "MissingParameter", "MessageGroupId"},
			{send, inGroup("g", "", "x"), badValue, "should either have ContentBasedDeduplication"},
			{send, inGroup("a b", "1", "x"), badValue, "MessageGroupId can only include"},
			{send, inGroup("g", long, "x"), badValue, "MessageDeduplicationId can only include"},
			{send, with(inGroup("g", "", "x"), "MessageDeduplicationId", ""), badValue, "1 to 128"},
			{send, with(inGroup("g", "1", "x"), "DelaySeconds", 2), badValue, "not valid for this queue type"},
			{"SendMessageBatch", batch(object{"MessageBody": "x"}), badValue, "MessageGroupId"},
			{"SendMessageBatch", batch(inGroup("g", "", "x")), badValue, "should either have"},
			{"ReceiveMessage", object{"QueueUrl": fifo, "ReceiveRequestAttemptId": long}, badValue, "1 to 128"},
			{"StartMessageMoveTask", object{"SourceArn": arn("dead.fifo"), "DestinationArn": arn("standard")},
				badValue, "same type"},
		} {
			for action := range strings.FieldsSeq(c.actions) {
				w := r.serve(r.key.jsonRequest(action, c.members))
				name := fmt.Sprintf("%s %v: %s", action, c.members, w.Body)
				assert.Equal(t, c.code, errorOf(w), name)
				assert.Contains(t, w.Body.String(), c.text, name)
			}
		}
		require.Equal(t, version, r.node.Metastore().Version())
		r.expect(fifo, "")
	})
}

// SQS-41
func TestFIFOGroups(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		r.createFIFO(fifo, nil)
		r.sendEach("a1 b1 a2 a3 b2")
		require.Equal(t, "5", r.visible(fifo))
		run := r.expect(fifo, "a1 a2 a3 b1 b2")

		// A group is locked only while its first message is out.
		r.sendEach("a4 c1")
		r.remove(fifo, run[0])
		r.do("ChangeMessageVisibility", object{
			"QueueUrl": fifo, "ReceiptHandle": run[1].ReceiptHandle, "VisibilityTimeout": 0,
		})
		r.remove(fifo, r.expect(fifo, "a2 c1")...)
		r.close()
		r.open()
		r.expect(fifo, "")
		r.remove(fifo, run[2], run[2])
		r.remove(fifo, r.expect(fifo, "a4")...)

		time.Sleep(31 * time.Second)
		require.Equal(t, "2", r.expect(fifo, "b1 b2")[1].Attributes["ApproximateReceiveCount"])
	})
}

// A late request must not take the group from the consumer that has it now. (SQS-41)
func TestFIFOReceiptExpires(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		r.createFIFO(fifo, nil)
		r.sendEach("a1")
		late := object{"QueueUrl": fifo, "ReceiptHandle": r.expect(fifo, "a1")[0].ReceiptHandle, "VisibilityTimeout": 0}
		requireExpired := func() {
			for _, action := range []string{"DeleteMessage", "ChangeMessageVisibility"} {
				w := r.serve(r.key.jsonRequest(action, late))
				require.Equal(t, badValue, errorOf(w))
				require.Contains(t, w.Body.String(), "Reason: The receipt handle has expired.")
				failed := r.do(action+"Batch", object{"QueueUrl": fifo, "Entries": numbered(1, late)}).Failed
				require.Equal(t, "ReceiptHandleIsInvalid", failed[0].Code)
			}
		}
		time.Sleep(31 * time.Second)
		requireExpired()
		current := r.expect(fifo, "a1")
		r.sendEach("a2")
		requireExpired()
		r.expect(fifo, "")
		r.remove(fifo, current...)
		r.expect(fifo, "a2")
	})
}

// SQS-42
func TestFIFODeduplication(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		r.createFIFO(fifo, nil)
		first := r.sendTo("a", "id", "first")
		require.Equal(t, first, r.sendTo("b", "id", "in another group"))
		other := r.addUser("other", metastore.Grant{Action: metastore.ActionAdmin})
		require.Equal(t, first, r.doAs(other, "SendMessage", inGroup("a", "id", "of another user")).sent)

		m := r.expect(fifo, "first")[0]
		require.Equal(t, first.MessageID, m.MessageID)
		require.Subset(t, m.Attributes, object{
			"MessageGroupId": "a", "MessageDeduplicationId": "id", "SequenceNumber": first.SequenceNumber,
		})
		require.Empty(t, m.MessageAttributes)
		r.remove(fifo, m)

		time.Sleep(299 * time.Second)
		r.close()
		r.open()
		require.Equal(t, first, r.sendTo("c", "id", "after the deletion"))
		r.expect(fifo, "")
		time.Sleep(2 * time.Second)
		second := r.sendTo("a", "id", "second")
		require.NotEqual(t, first.MessageID, second.MessageID)
		require.Greater(t, second.SequenceNumber, first.SequenceNumber)
		r.expect(fifo, "second")

		r.do("PurgeQueue", object{"QueueUrl": fifo})
		r.sendTo("a", "id", "third")
		r.expect(fifo, "third")
	})
}

// SQS-42
func TestFIFODeduplicationByContentWithinGroups(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		r.createFIFO(fifo, object{"ContentBasedDeduplication": "true", "DeduplicationScope": "messageGroup"})
		const sumOfX = "2d711642b726b04401627ca9fbac32f5c8530fb1903cc4db02258717921a4881"
		first := r.sendTo("a", "", "x")
		require.Equal(t, first, r.sendTo("a", "", "x"))
		require.Equal(t, first, r.sendTo("a", sumOfX, "y"))
		r.sendTo("a", "own", "x")
		r.sendTo("b", "", "x")

		var got []string
		for _, m := range r.receive(fifo) {
			got = append(got, m.Attributes["MessageGroupId"], m.Attributes["MessageDeduplicationId"])
		}
		require.Equal(t, []string{"a", sumOfX, "a", "own", "b", sumOfX}, got)
	})
}

// SQS-42
func TestFIFORepeatIsNotCounted(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		r.createFIFO(fifo, nil)
		r.sendEach("a1 b1")
		time.Sleep(time.Second)
		r.sendEach("a1 b1 b2") // the intake has not reached these
		require.Equal(t, "3", r.visible(fifo))
	})
}

// Concurrent sends share commits, and each must still learn its own place. (SQS-42)
func TestFIFOConcurrentSends(t *testing.T) {
	r := newRig(t, broker.Options{})
	r.createFIFO(fifo, nil)
	const senders, count = 16, 10
	var told [senders][count]sent
	var sending sync.WaitGroup
	for s := range senders {
		sending.Go(func() {
			for i := range count { // two senders have each ID
				w := r.serve(r.key.jsonRequest("SendMessage", inGroup("g", fmt.Sprint(s/2, "-", i), "x")))
				assert.NoError(t, json.Unmarshal(w.Body.Bytes(), &told[s][i]))
			}
		})
	}
	sending.Wait()

	got, last := map[string]sent{}, ""
	for messages := r.receive(fifo); len(messages) > 0; messages = r.receive(fifo) {
		for _, m := range messages {
			require.Greater(t, m.Attributes["SequenceNumber"], last)
			last = m.Attributes["SequenceNumber"]
			got[m.Attributes["MessageDeduplicationId"]] = sent{m.MessageID, last}
		}
		r.remove(fifo, messages...)
	}
	require.Len(t, got, senders/2*count)
	for s := range senders {
		for i := range count {
			require.Equal(t, got[fmt.Sprint(s/2, "-", i)], told[s][i])
		}
	}
}

// A native ordered topic has several partitions, and messages without a deduplication ID. (SQS-42)
func TestFIFOBatchAcrossPartitions(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		_, err := r.node.CreateTopic(engine.TopicSpec{Name: fifo, Ordered: true, Partitions: 3})
		require.NoError(t, err)
		require.Equal(t, "messageGroup", r.attributes(fifo)["DeduplicationScope"])
		require.NoError(t, r.node.Produce(engine.Message{Topic: fifo, Key: []byte("a"), Payload: []byte("a0")}))

		var entries []object
		for i, body := range strings.Fields("a1 c1 a2 ! a1 g1 c2") {
			e := inGroup(body[:1], body[1:]+"-", body)
			e["Id"] = fmt.Sprint(i)
			entries = append(entries, e)
		}
		entries[3]["DelaySeconds"] = 1
		out := r.do("SendMessageBatch", object{"QueueUrl": fifo, "Entries": entries})
		require.Len(t, out.Failed, 1)
		require.Len(t, out.Successful, 6)
		require.Equal(t, out.Successful[0].sent, out.Successful[3].sent)

		got, order := map[string]sent{}, map[string]string{}
		for _, m := range r.receive(fifo) {
			got[m.Body] = sent{m.MessageID, m.Attributes["SequenceNumber"]}
			order[m.Attributes["MessageGroupId"]] += m.Body
			require.NotEmpty(t, m.Attributes["MessageDeduplicationId"])
		}
		require.Equal(t, map[string]string{"a": "a0a1a2", "c": "c1c2", "g": "g1"}, order)
		for i, body := range strings.Fields("a1 c1 a2 a1 g1 c2") {
			require.Equal(t, got[body], out.Successful[i].sent, body)
		}
	})
}

// SQS-41
func TestFIFODelay(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		r.createFIFO(fifo, object{"DelaySeconds": "10"})
		m := inGroup("a", "1", "a1")
		m["DelaySeconds"] = 0
		r.do("SendMessage", m)
		r.sendEach("a2")
		r.do("SetQueueAttributes", object{"QueueUrl": fifo, "Attributes": object{"DelaySeconds": "0"}})
		r.sendEach("a3")
		time.Sleep(9 * time.Second)
		r.expect(fifo, "")
		require.Subset(t, r.attributes(fifo), object{countNames[0]: "1", countNames[2]: "2"})
		time.Sleep(2 * time.Second)
		r.expect(fifo, "a1 a2 a3")
	})
}

// SQS-07, SQS-41
func TestFIFODeadLettersAndMoveTask(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		r.createFIFO("dead.fifo", nil)
		r.createFIFO(fifo, object{"RedrivePolicy": policy("dead.fifo")})
		r.sendEach("a1 a2 a3")
		r.expect(fifo, "a1 a2 a3")
		r.sendEach("a4")
		time.Sleep(40 * time.Second)
		r.remove(fifo, r.expect(fifo, "a4")...)

		m := r.expect("dead.fifo", "a1 a2 a3")[0]
		require.Subset(t, m.Attributes, object{
			"MessageGroupId": "a", "MessageDeduplicationId": m.MessageID, "DeadLetterQueueSourceArn": arn(fifo),
		})
		time.Sleep(31 * time.Second)

		// The originals are still within the window of deduplication.
		source := object{"SourceArn": arn("dead.fifo")}
		r.do("StartMessageMoveTask", source)
		time.Sleep(5 * time.Second)
		require.Equal(t, "COMPLETED", r.do("ListMessageMoveTasks", source).Results[0].Status)
		r.expect(fifo, "a1 a2 a3")
		r.expect("dead.fifo", "")
	})
}

// A loop that receives until the queue is empty must not stop at a dead letter.
func TestFIFOShortPollWaitsForDeadLetters(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		r.createFIFO("dead.fifo", nil)
		r.createFIFO(fifo, object{"RedrivePolicy": policy("dead.fifo")})
		r.sendEach("a1 a2")
		failed := r.expect(fifo, "a1 a2")
		r.sendEach("a3")
		for _, m := range failed {
			r.do("ChangeMessageVisibility",
				object{"QueueUrl": fifo, "ReceiptHandle": m.ReceiptHandle, "VisibilityTimeout": 0})
		}
		began := time.Now()
		r.expect(fifo, "a3")
		require.Less(t, time.Since(began), 50*time.Millisecond, "it waited for the ledger's timer")
		r.expect("dead.fifo", "a1 a2")
	})
}

// SQS-40
func TestFIFOInTheQueryProtocol(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		do := func(form string) string {
			w := r.form("/000000000000/"+fifo, form)
			require.Equal(t, 200, w.Code, w.Body.String())
			return w.Body.String()
		}
		do("Action=CreateQueue&QueueName=q.fifo&Attribute.1.Name=FifoQueue&Attribute.1.Value=true")
		require.Contains(t, do("Action=SendMessage&MessageBody=x&MessageGroupId=%3C&MessageDeduplicationId=1"),
			"<SequenceNumber>10000000000000000000</SequenceNumber>")
		require.Contains(t, do(strings.ReplaceAll("Action=SendMessageBatch&E.Id=a&E.MessageBody=y&"+
			"E.MessageGroupId=g&E.MessageDeduplicationId=2", "E.", "SendMessageBatchRequestEntry.1.")),
			"<SequenceNumber>10000000000000000001</SequenceNumber>")
		require.Contains(t, do("Action=ReceiveMessage&AttributeName.1=MessageGroupId&ReceiveRequestAttemptId=r"),
			"<Attribute><Name>MessageGroupId</Name><Value>&lt;</Value></Attribute>")
	})
}
