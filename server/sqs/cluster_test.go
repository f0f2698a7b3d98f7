package sqs

import (
	"os/exec"
	"strconv"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	sdk "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testcluster"
	"narad/internal/testutil/testsize"
)

func TestMain(m *testing.M) { testcluster.Main(m) }

func clientOf(t *testing.T, n *testcluster.Node) *sdk.Client {
	_, err := n.Process().Serving() // the log has named the listeners by then
	require.NoError(t, err)
	c := newClient(n.Process().Listener("sqs"), key{"any", "any"})
	return sdk.New(c.Options(), func(o *sdk.Options) {
		o.Retryer = retry.AddWithMaxAttempts(retry.NewStandard(), 10) // an election may intervene
	})
}

// Each step goes to another node than the one before. (SQS-06)
func TestCluster(t *testing.T) {
	testsize.Require(t, testsize.Long) // builds the binary
	binary, err := testcluster.Binary()
	require.NoError(t, err)
	cluster, err := testcluster.Launch(testcluster.Config{
		Binary: binary, Dir: t.TempDir(), Nodes: 3, Env: []string{"NARAD_SQS_ADDR=127.0.0.1:0"},
	})
	require.NoError(t, err)
	defer cluster.Close()

	var clients []*sdk.Client
	for _, n := range cluster.Nodes {
		clients = append(clients, clientOf(t, n))
	}
	turn := 0
	next := func() *sdk.Client {
		turn++
		return clients[turn%len(clients)]
	}
	ctx, q, dead := t.Context(), new("q"), new("dead")

	_, err = next().CreateQueue(ctx, &sdk.CreateQueueInput{QueueName: dead})
	require.NoError(t, err)
	_, err = next().CreateQueue(ctx, &sdk.CreateQueueInput{
		QueueName: q, Attributes: map[string]string{"RedrivePolicy": policy("dead"), "VisibilityTimeout": "3600"},
	})
	require.NoError(t, err)
	const messages = 7
	for range messages {
		_, err = next().SendMessage(ctx, &sdk.SendMessageInput{QueueUrl: q, MessageBody: new("x")})
		require.NoError(t, err)
	}
	for _, m := range receiveAll(t, next(), q, messages) {
		_, err = next().ChangeMessageVisibility(ctx, &sdk.ChangeMessageVisibilityInput{QueueUrl: q, ReceiptHandle: m.ReceiptHandle})
		require.NoError(t, err)
	}
	awaitCounts := func(url *string, visible string) {
		require.Eventually(t, func() bool {
			out, err := next().GetQueueAttributes(ctx, &sdk.GetQueueAttributesInput{
				QueueUrl: url, AttributeNames: []types.QueueAttributeName{"All"},
			})
			return err == nil && out.Attributes[countNames[0]] == visible && out.Attributes[countNames[1]] == "0"
		}, testTimeout, 20*time.Millisecond)
	}
	awaitCounts(dead, "7")

	_, err = next().StartMessageMoveTask(ctx, &sdk.StartMessageMoveTaskInput{SourceArn: new(arn("dead"))})
	require.NoError(t, err)
	require.Eventually(t, func() bool {
		out, err := next().ListMessageMoveTasks(ctx, &sdk.ListMessageMoveTasksInput{SourceArn: new(arn("dead"))})
		return err == nil && out.Results[0].Status != nil && *out.Results[0].Status == "COMPLETED"
	}, testTimeout, 20*time.Millisecond)
	for _, m := range receiveAll(t, next(), q, messages) {
		_, err = next().DeleteMessage(ctx, &sdk.DeleteMessageInput{QueueUrl: q, ReceiptHandle: m.ReceiptHandle})
		require.NoError(t, err)
	}
	awaitCounts(q, "0")
	awaitCounts(dead, "0")
	for _, n := range cluster.Nodes {
		require.NoError(t, n.Stop())
	}
}

// Messages go through a queue, its dead-letter queue and back. A node loses its disk at each stage,
// so none of the first copies is left. A failover may repeat a message. (SQS-15)
func TestReplicatedQueues(t *testing.T) {
	testsize.Require(t, testsize.Long) // builds the binary
	binary, err := testcluster.Binary()
	require.NoError(t, err)
	cluster, err := testcluster.Launch(testcluster.Config{
		Binary: binary, Dir: t.TempDir(), Nodes: 3,
		Env: []string{"NARAD_SQS_ADDR=127.0.0.1:0"},
	})
	require.NoError(t, err)
	defer cluster.Close()
	nodes, ctx, q, dead := cluster.Nodes, t.Context(), new("q"), new("dead")

	until := func(what string, done func() bool) {
		t.Helper()
		for end := time.Now().Add(3 * testTimeout); !done(); time.Sleep(50 * time.Millisecond) {
			require.True(t, time.Now().Before(end), "timed out waiting for %s", what)
		}
	}
	succeeds := func(args ...string) func() bool {
		return func() bool {
			return exec.Command(binary, append(args, "--server", nodes[0].URL())...).Run() == nil
		}
	}
	destroy := func(n *testcluster.Node) {
		until("three copies", succeeds("cluster", "status"))
		require.NoError(t, n.Kill())
		require.NoError(t, n.Wipe())
	}
	c := clientOf(t, nodes[0])
	create := func(name *string, target string) error {
		_, err := c.CreateQueue(ctx, &sdk.CreateQueueInput{
			QueueName: name, Attributes: map[string]string{"RedrivePolicy": target, "VisibilityTimeout": "1"},
		})
		return err
	}
	receive := func() []types.Message {
		out, err := c.ReceiveMessage(ctx, &sdk.ReceiveMessageInput{QueueUrl: q, MaxNumberOfMessages: 10})
		if err != nil {
			return nil
		}
		return out.Messages
	}

	until("a queue with one copy", func() bool {
		succeeds("topic", "add", "single", "--durable-leases")()
		return succeeds("topic", "info", "single")()
	})
	require.NoError(t, create(dead, ""))
	err = create(q, policy("single"))
	requireCode(t, "InvalidParameterValue", err)
	require.ErrorContains(t, err, "single has one copy")
	require.NoError(t, create(q, policy("dead")))
	const messages = 7
	for i := range messages {
		_, err = c.SendMessage(ctx, &sdk.SendMessageInput{QueueUrl: q, MessageBody: new(strconv.Itoa(i))})
		require.NoError(t, err)
	}

	destroy(nodes[0])
	c = clientOf(t, nodes[1])
	until("the dead letters", func() bool {
		receive()
		out, err := c.GetQueueAttributes(ctx, &sdk.GetQueueAttributesInput{
			QueueUrl: dead, AttributeNames: []types.QueueAttributeName{"All"},
		})
		if err != nil {
			return false
		}
		visible, _ := strconv.Atoi(out.Attributes[countNames[0]])
		return visible >= messages
	})
	require.NoError(t, testcluster.StartAll(nodes[0]))
	destroy(nodes[1])
	require.NoError(t, testcluster.StartAll(nodes[1]))
	destroy(nodes[2])

	c = clientOf(t, nodes[0])
	deleted := map[string]bool{}
	until("the redriven messages", func() bool {
		// This fails while a task is running. Another one is needed if a receive times out.
		_, _ = c.StartMessageMoveTask(ctx, &sdk.StartMessageMoveTaskInput{SourceArn: new(arn("dead"))})
		for _, m := range receive() {
			_, err := c.DeleteMessage(ctx, &sdk.DeleteMessageInput{QueueUrl: q, ReceiptHandle: m.ReceiptHandle})
			if err == nil {
				deleted[*m.Body] = true
			}
		}
		return len(deleted) == messages
	})
}

// Each send and each receipt goes through every node, of which one owns the queue. (SQS-06, SQS-42)
func TestFIFOInACluster(t *testing.T) {
	testsize.Require(t, testsize.Long) // builds the binary
	binary, err := testcluster.Binary()
	require.NoError(t, err)
	for _, replicas := range []string{"1", "3"} {
		t.Run("replicas="+replicas, func(t *testing.T) {
			cluster, err := testcluster.Launch(testcluster.Config{
				Binary: binary, Dir: t.TempDir(), Nodes: 3,
				Env: []string{"NARAD_SQS_ADDR=127.0.0.1:0", "NARAD_SQS_REPLICAS=" + replicas},
			})
			require.NoError(t, err)
			defer cluster.Close()
			var clients []*sdk.Client
			for _, n := range cluster.Nodes {
				clients = append(clients, clientOf(t, n))
			}
			testFIFOThrough(t, clients)
		})
	}
}

func testFIFOThrough(t *testing.T, clients []*sdk.Client) {
	ctx, q := t.Context(), new(fifo)
	_, err := clients[0].CreateQueue(ctx, &sdk.CreateQueueInput{
		QueueName: q, Attributes: map[string]string{"FifoQueue": "true", "VisibilityTimeout": "3600"},
	})
	require.NoError(t, err)

	var want []sent
	for i := range 9 {
		var results []sent
		for k := range clients {
			c := clients[(i+k)%len(clients)]
			if i > 0 { // the partition has its owner, and nothing may fail
				c = sdk.New(c.Options(), func(o *sdk.Options) { o.Retryer = aws.NopRetryer{} })
			}
			out, err := c.SendMessage(ctx, &sdk.SendMessageInput{
				QueueUrl: q, MessageBody: new("x"),
				MessageGroupId: new(strconv.Itoa(k)), MessageDeduplicationId: new(strconv.Itoa(i)),
			})
			require.NoError(t, err)
			results = append(results, sent{*out.MessageId, *out.SequenceNumber})
			require.Equal(t, results[0], results[k])
		}
		want = append(want, results[0])
	}

	var stale []*string
	for _, c := range clients {
		messages := receiveAll(t, c, q, len(want))
		for _, handle := range stale {
			_, err := c.DeleteMessage(ctx, &sdk.DeleteMessageInput{QueueUrl: q, ReceiptHandle: handle})
			require.ErrorContains(t, err, "The receipt handle has expired")
		}
		for i, m := range messages {
			require.Equal(t, want[i], sent{*m.MessageId, m.Attributes["SequenceNumber"]})
			_, err := c.ChangeMessageVisibility(ctx, &sdk.ChangeMessageVisibilityInput{
				QueueUrl: q, ReceiptHandle: m.ReceiptHandle,
			})
			require.NoError(t, err)
			stale = append(stale, m.ReceiptHandle)
		}
	}
}
