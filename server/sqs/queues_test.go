package sqs

import (
	"maps"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/private"
	"narad/server/broker"
)

// SQS-05
func TestAttributesReadBack(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		r.server = New(r.broker, Options{Development: true})
		r.create("dead", nil)
		defaults := map[string]string{
			"QueueArn": arn("dead"), "CreatedTimestamp": "946684800", "LastModifiedTimestamp": "946684800",
			"VisibilityTimeout": "30", "MessageRetentionPeriod": "345600", "DelaySeconds": "0",
			"MaximumMessageSize": "1048576", "ReceiveMessageWaitTimeSeconds": "0", "SqsManagedSseEnabled": "false",
		}
		for _, name := range countNames {
			defaults[name] = "0"
		}
		require.Equal(t, defaults, r.attributes("dead"))

		given := object{
			"VisibilityTimeout": "0", "MessageRetentionPeriod": "60", "DelaySeconds": "900", "Policy": `{ "a": 1 }`,
			"KmsMasterKeyId": "k", "KmsDataKeyReusePeriodSeconds": "60",
			"RedrivePolicy": `{"maxReceiveCount": "5", "deadLetterTargetArn": "arn:aws:sqs:moon-1:123:dead"}`,
		}
		r.create("q", given)
		r.create("q", given)
		require.Subset(t, r.attributes("q"), given)
		topic, err := r.node.Topic("q")
		require.NoError(t, err)
		require.True(t, topic.DurableLeases && topic.DeleteAcked)
		require.Equal(t, time.Hour.Milliseconds(), topic.RetentionMs)
		require.NotContains(t, string(topic.Properties), `:dead"`, "a reader of q may have no right to that name")

		_, err = r.node.AlterTopic("q", engine.TopicPatch{
			Visibility: new(time.Minute), Retention: new(2 * time.Hour), MaxDeliveries: new(1),
		})
		require.NoError(t, err)
		native := object{"VisibilityTimeout": "60", "MessageRetentionPeriod": "7200", "RedrivePolicy": policy("dead")}
		maps.Copy(given, native)
		require.Subset(t, r.attributes("q"), given)

		time.Sleep(time.Minute)
		r.do("SetQueueAttributes", object{"QueueUrl": "q", "Attributes": object{"RedrivePolicy": "", "Policy": ""}})
		after := r.attributes("q")
		require.NotContains(t, after, "RedrivePolicy")
		require.NotContains(t, after, "Policy")
		require.Subset(t, after, object{"DelaySeconds": "900", "LastModifiedTimestamp": "946684860"})
	})
}

// Applications that create their queues at every start may spell out SQS's defaults. (SQS-01)
func TestCreateWithDefaults(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		r.server = New(r.broker, Options{Development: true})
		const period, sse = "KmsDataKeyReusePeriodSeconds", "SqsManagedSseEnabled"
		create := func(queue, name, value string) string {
			members := object{"QueueName": queue, "Attributes": object{name: value}}
			return errorOf(r.serve(r.key.jsonRequest("CreateQueue", members)))
		}
		r.create("unset", nil)
		require.Empty(t, create("unset", period, "300"))
		require.Empty(t, create("unset", sse, "true"))
		require.Empty(t, create("unset", sse, "false"))
		require.Equal(t, queueExists.code, create("unset", period, "60"))

		defaults := object{
			"VisibilityTimeout": "30", "MessageRetentionPeriod": "345600", "DelaySeconds": "0",
			"MaximumMessageSize": "1048576", "ReceiveMessageWaitTimeSeconds": "0", period: "300", sse: "true",
			"Policy": "", "RedrivePolicy": "", "KmsMasterKeyId": "",
			"RedriveAllowPolicy": `{"redrivePermission": "allowAll"}`,
		}
		r.create("unset", defaults)
		r.create("spelled", defaults)
		r.create("spelled", defaults)
		r.create("spelled", nil)
		require.Equal(t, queueExists.code, create("unset", "RedriveAllowPolicy", `{"redrivePermission":"denyAll"}`))

		r.create("set", object{period: "60", sse: "false", "Policy": `{"a":1,"b":2}`})
		require.Empty(t, create("set", "Policy", `{"b": 2, "a": 1}`))
		require.Equal(t, queueExists.code, create("set", "Policy", ""))
		require.Equal(t, queueExists.code, create("set", period, "300"))
		require.Equal(t, queueExists.code, create("set", sse, "true"))

		r.create("keyed", object{"KmsMasterKeyId": "k"})
		require.Equal(t, "300", r.attributes("keyed")[period])
	})
}

// Every lease begins with the topic's visibility timeout, so that must outlast a slow read. (SQS-01)
func TestZeroVisibilityLeavesTimeToRead(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		r.create("q", object{"VisibilityTimeout": "0"})
		r.send("q", "job")
		slowRead := func(int) { time.Sleep(100 * time.Millisecond) }
		_, err := r.node.Consume(&private.ConsumeRequest{
			Topic: "q", Wait: time.Minute, Visibility: time.Minute, Holding: slowRead,
		})
		require.NoError(t, err)
	})
}

// A queue's attributes are defaults, which an explicit 0 overrides. (SQS-01)
func TestQueueDefaults(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		r.create("q", object{"DelaySeconds": "15", "ReceiveMessageWaitTimeSeconds": "20", "VisibilityTimeout": "0"})
		receive := func(members object) (messages []received, took time.Duration) {
			began := time.Now()
			members["QueueUrl"] = "q"
			return r.do("ReceiveMessage", members).Messages, time.Since(began).Round(time.Second)
		}
		messages, took := receive(object{})
		require.Empty(t, messages)
		require.Equal(t, 20*time.Second, took)

		r.send("q", "delayed")
		r.do("SendMessage", object{"QueueUrl": "q", "MessageBody": "prompt", "DelaySeconds": 0})
		require.Len(t, r.receive("q"), 1)
		messages, _ = receive(object{"VisibilityTimeout": 100, "AttributeNames": []string{"ApproximateReceiveCount"}})
		require.Equal(t, map[string]string{"ApproximateReceiveCount": "2"}, messages[0].Attributes)
		require.Subset(t, r.attributes("q"), object{countNames[0]: "0", countNames[1]: "1", countNames[2]: "1"})

		messages, took = receive(object{})
		require.Equal(t, "delayed", messages[0].Body)
		require.Equal(t, 15*time.Second, took)
	})
}

func TestSelectAttributes(t *testing.T) {
	d := &engine.Delivery{Headers: map[string]string{"header": "v", "empty": ""}}
	for _, name := range []string{senderAttribute, "a", "b.c", "not valid"} {
		d.Attributes = append(d.Attributes, engine.Attribute{Name: name, Type: "String", Value: "v"})
	}
	for pattern, want := range map[string][]string{
		"All": {"a", "b.c", "header"}, ".*": {"a", "b.c", "header"}, "b.*": {"b.c"}, "a": {"a"},
		"b": nil, "A": nil, "AWS.*": nil,
	} {
		var names []string
		for _, a := range selectAttributes(d, []string{pattern}) {
			names = append(names, a.Name)
		}
		require.Equal(t, want, names, pattern)
	}
}

// SQS-05
func TestNativeProducerAndPause(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		r.create("q", nil)
		require.NoError(t, r.node.Produce(engine.Message{Topic: "q", Payload: []byte{0, 255}}))
		pause := func(paused bool) {
			_, err := r.node.AlterTopic("q", engine.TopicPatch{DeliveryPaused: &paused})
			require.NoError(t, err)
		}
		pause(true)
		require.Empty(t, r.receive("q"))
		require.Empty(t, r.do("ReceiveMessage", object{"QueueUrl": "q", "WaitTimeSeconds": 20}).Messages)

		pause(false)
		m := r.receive("q")[0]
		require.Equal(t, "AP8=", m.Body)
		require.Equal(t, "base64", m.MessageAttributes["Narad.BodyEncoding"].StringValue)
	})
}

// A purge replaces the topic's incarnation, which must not look like a deletion. (SQS-03)
func TestPurgeDuringLongPoll(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		r.create("q", nil)
		status := make(chan int)
		go func() {
			status <- r.serve(r.key.jsonRequest("ReceiveMessage", object{"QueueUrl": "q", "WaitTimeSeconds": 20})).Code
		}()
		synctest.Wait()
		r.do("PurgeQueue", object{"QueueUrl": "q"})
		require.Equal(t, 200, <-status)
	})
}

// unaware is a queue whose owners have not heard that its leases are durable.
type unaware struct{ broker.Queue }

func (q unaware) ConsumeBatch(
	r *private.ConsumeRequest, count int, fit func(*engine.Delivery) bool,
) ([]*engine.Delivery, error) {
	return q.Queue.ConsumeBatch(r, count, func(d *engine.Delivery) bool {
		d.Durable = nil
		return fit(d)
	})
}

// SQS-03
func TestMessageWithoutReceiptIsReleased(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		r.create("q", nil)
		r.send("q", "x")
		usual := r.server
		b := broker.New(unaware{r.node}, broker.Options{})
		defer b.Stop()
		r.server = New(b, Options{})
		require.Equal(t, "ServiceUnavailable", errorOf(r.serve(r.key.jsonRequest("ReceiveMessage", object{"QueueUrl": "q"}))))

		r.server = usual
		again := r.receive("q")
		require.Len(t, again, 1)
		require.Equal(t, "1", again[0].Attributes["ApproximateReceiveCount"])
	})
}

// SQS-13
func TestLastReceivesShareABatch(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		r.create("dead", nil)
		r.create("q", object{"RedrivePolicy": strings.Replace(policy("dead"), ":1}", ":3}", 1)})
		r.send("q", "a")
		r.send("q", "b")
		for _, count := range []string{"1", "2", "3"} {
			time.Sleep(time.Minute) // ends the leases
			got := r.receive("q")
			require.Len(t, got, 2)
			require.Equal(t, count, got[0].Attributes["ApproximateReceiveCount"])
		}
	})
}

func TestAttributeNames(t *testing.T) {
	for _, name := range []string{"größe", "attr.1øßä", "名前", "नाम", "a-b_٣"} {
		require.True(t, isAttributeName(name), name)
	}
	for _, name := range []string{"a§b", "a b", "a\u00a0b", "€", "ä..ö", "aws.ä", "\xff"} {
		require.False(t, isAttributeName(name), name)
	}
}

// SQS has no attribute for a size limit, so only the server's default can give a new queue one.
func TestDefaultSizeLimit(t *testing.T) { // LIM-09
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, broker.Options{Topics: broker.TopicDefaults{MaxSizeBytes: 1 << 20}})
		r.create("q", nil)
		body := strings.Repeat("x", 600<<10)
		r.send("q", body)
		r.send("q", body)
		refusal := r.serve(r.key.jsonRequest("SendMessage", object{"QueueUrl": "q", "MessageBody": "x"}))
		require.Equal(t, "ServiceUnavailable", errorOf(refusal))
		require.Contains(t, refusal.Body.String(), "--max-size")

		r.do("PurgeQueue", object{"QueueUrl": "q"})
		r.send("q", body)
	})
}
