package sqs

import (
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws/retry"
	sdk "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
	"github.com/stretchr/testify/require"

	"narad/internal/testcluster"
	"narad/internal/testsize"
)

func TestMain(m *testing.M) { testcluster.Main(m) }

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
		_, err := n.Process().Serving() // the log has named the listeners by then
		require.NoError(t, err)
		c := newClient(n.Process().Listener("sqs"), key{"any", "any"})
		clients = append(clients, sdk.New(c.Options(), func(o *sdk.Options) {
			o.Retryer = retry.AddWithMaxAttempts(retry.NewStandard(), 10) // an election may intervene
		}))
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
