//go:build integration

package test

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/server/broker/auth/sigv4"
)

func TestChartSQS(t *testing.T) {
	needs(t, "helm")
	off, err := template("narad", minimal)
	require.NoError(t, err)
	require.NotContains(t, off, "9324")
	replicated, err := template("narad", minimal+",sqs.enabled=true,sqs.encryptedVolumes=true")
	require.NoError(t, err)
	require.Contains(t, replicated, `{name: NARAD_SQS_REPLICAS, value: "3"}`)
	require.Contains(t, replicated, `{name: NARAD_SQS_ENCRYPTED_VOLUMES, value: "true"}`)

	r := render(t, "narad", minimal+",sqs.enabled=true,sqs.publicURL=https://sqs.example")
	target := r["Service/narad"].at("spec.ports").find(object{"sqs"}).at("targetPort")
	main := r["StatefulSet/narad"].at("spec.template.spec.containers").list()[0]
	port := main.at("ports").find(target).at("containerPort")
	require.Equal(t, ":"+port.String(), main.at("env").find(object{"NARAD_SQS_ADDR"}).at("value").value)
	open := r["NetworkPolicy/narad"].at("spec.ingress").list()[0]
	require.Nil(t, open.at("from").value)
	require.Contains(t, open.at("ports").value, map[string]any{"port": port.value})

	require.Contains(t, checkSQS(t, boot(t, r.pods(t, "narad"))), "https://sqs.example/")
}

func TestComposeSQS(t *testing.T) {
	needs(t)
	checkSQS(t, boot(t, composeNodes(t, "compose.sqs.yaml")))
}

// checkSQS passes a message through a queue, using each node once. It returns the response to
// CreateQueue.
func checkSQS(t *testing.T, c *cluster) string {
	key, err := c.nodes[0].admin().CreateAccessKey(t.Context(), "admin")
	require.NoError(t, err)
	call := func(n *node, action, body string) string {
		r, err := http.NewRequest("POST", "http://"+n.sqs, strings.NewReader(body))
		require.NoError(t, err)
		r.Header.Set("X-Amz-Target", "AmazonSQS."+action)
		sigv4.Sign(r, []byte(body), key.ID, key.Secret, "local", "sqs", time.Now())
		resp, err := web.Do(r)
		require.NoError(t, err)
		defer resp.Body.Close()
		text, err := io.ReadAll(resp.Body)
		require.NoError(t, err)
		require.Equal(t, http.StatusOK, resp.StatusCode, "%s", text)
		return string(text)
	}
	created := call(c.nodes[0], "CreateQueue", `{"QueueName":"jobs"}`)
	call(c.nodes[1], "SendMessage", `{"QueueUrl":"jobs","MessageBody":"hello"}`)
	require.Contains(t, call(c.nodes[2], "ReceiveMessage", `{"QueueUrl":"jobs","WaitTimeSeconds":20}`), "hello")
	return created
}
