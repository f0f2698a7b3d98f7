//go:build integration

package clienttest

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestBoto3(t *testing.T) {
	needs(t)
	run := func(s *service, args ...string) {
		s.copy("with_boto3.py")
		s.run(append([]string{tool("python/bin/python"), "with_boto3.py"}, args...)...)
	}
	t.Run("development", func(t *testing.T) { run(development(t), "Queues") })
	t.Run("secured", func(t *testing.T) { run(secured(t, 1), "Queues", "Signatures") })
	t.Run("the retry rules of 2026", func(t *testing.T) {
		s := secured(t, 1)
		s.admin("topic add full --durable-leases --max-size 1MiB")
		s.env = append(s.env, "AWS_NEW_RETRIES_2026=true")
		run(s, "Queues", "Retries")
	})
}

func TestJavaScript(t *testing.T) {
	needsAll(t)
	s := secured(t, 1)
	s.copy("with_node.mjs")
	require.NoError(t, os.Symlink(tool("js/node_modules"), filepath.Join(s.dir, "node_modules")))
	s.run("node", "with_node.mjs")
}

// Debian 12's AWS CLI speaks the Query protocol.
func TestAWSCLI(t *testing.T) {
	needsAll(t)
	if _, err := os.Stat(tool("awscli.version")); err != nil {
		t.Skip("this AWS CLI is installed only on Debian 12")
	}
	s := secured(t, 1)
	s.env = append(s.env, "PYTHONPATH="+tool("awscli/usr/lib/python3/dist-packages"), "AWS_PAGER=")
	command := func(line string, more ...string) []string {
		words := []string{"/usr/bin/python3", tool("awscli/usr/bin/aws"), "--endpoint-url", s.url, "--output", "text", "sqs"}
		return append(append(words, strings.Fields(line)...), more...)
	}
	aws := func(line string, more ...string) string {
		t.Helper()
		return strings.TrimSpace(s.run(command(line, more...)...))
	}

	url := aws("create-queue --queue-name jobs --attributes VisibilityTimeout=600 --tags team=a")
	require.Equal(t, s.url+"/000000000000/jobs", url)
	require.Equal(t, url, aws("list-queues --queue-name-prefix j --query QueueUrls"))
	queue := " --queue-url " + url
	require.Equal(t, "a", aws("list-queue-tags --query Tags.team"+queue))
	aws("set-queue-attributes --attributes ReceiveMessageWaitTimeSeconds=20" + queue)
	require.Equal(t, "600\t20", aws("get-queue-attributes --attribute-names All "+
		"--query Attributes.[VisibilityTimeout,ReceiveMessageWaitTimeSeconds]"+queue))

	const body = "<a & b>\r\n+é=%"
	sum := aws("send-message --message-attributes a={DataType=String,StringValue=b} --query MD5OfMessageAttributes"+queue,
		"--message-body", body)
	require.Equal(t, "bef8bf215374a0a228d67533b1a488be", sum)
	got := strings.Split(aws("receive-message --message-attribute-names All --attribute-names All --query "+
		"Messages[0].[Body,MessageAttributes.a.StringValue,Attributes.ApproximateReceiveCount,ReceiptHandle]"+queue), "\t")
	require.Len(t, got, 4)
	require.Equal(t, []string{body, "b", "1"}, got[:3])
	aws("change-message-visibility --visibility-timeout 0 --receipt-handle=" + got[3] + queue)
	handle := aws("receive-message --query Messages[0].ReceiptHandle" + queue)
	require.Equal(t, "good\nbad", aws("delete-message-batch --query [Successful[].Id,Failed[].Id]"+queue,
		"--entries", "Id=good,ReceiptHandle="+handle, "Id=bad,ReceiptHandle=garbage"))
	require.Equal(t, "x\ty", aws("send-message-batch --query Successful[].Id"+queue,
		"--entries", "Id=x,MessageBody=1", "Id=y,MessageBody=2"))

	aws("purge-queue" + queue)
	aws("delete-queue" + queue)
	out, err := s.try(command("get-queue-url --queue-name jobs")...)
	require.Error(t, err)
	require.Contains(t, out, "(AWS.SimpleQueueService.NonExistentQueue)")
}

// This takes minutes, because the provider waits for each change to read back several times.
func TestOpenTofu(t *testing.T) {
	needsAll(t)
	s := secured(t, 1)
	s.copy("main.tf")
	s.env = append(s.env, "TF_IN_AUTOMATION=1", "TF_CLI_ARGS=-no-color")
	tofu := tool("tofu/bin/tofu")
	s.run(tofu, "init", "-plugin-dir", tool("tofu/plugins"))
	s.run(tofu, "apply", "-auto-approve")
	require.Contains(t, s.admin("topic ls"), "tofu-jobs")
	require.Contains(t, s.admin("topic info tofu-accounts.fifo"), "ordered")
	s.run(tofu, "plan", "-detailed-exitcode") // fails unless the plan is empty
	s.run(tofu, "destroy", "-auto-approve")
	require.NotContains(t, s.admin("topic ls"), "tofu-")
}
