//go:build unix

package docs

import (
	"bufio"
	"bytes"
	"context"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"encoding/xml"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"narad/client"
	"narad/internal/testutil/testcluster"
	"narad/internal/testutil/testsize"
)

// DEL-17: whichever shipped client or front produces a payload, every other gets the same bytes.
func TestPayloadsArriveUnchanged(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	s := startServer(t)
	producers := map[string]func(topic string, payload []byte) (sent bool){
		"Produce": s.produce, "ProduceBatch": s.produceBatch, "narad pub": s.pub,
		"SQS JSON": s.sendJSON, "SQS Query": s.sendQuery,
	}
	payloads := [][]byte{
		[]byte(`"text"`), []byte(`text`), []byte(`""`), []byte(`"{\"a\":\"\u00e9\\n\"}"`), []byte(`null`),
		[]byte(" {\"a\":1.50, \"a\":1e400}\r\n"), []byte(`"AP8="`), []byte("\x00\xff"), []byte("\ufeff<&>\r"),
	}
	for i := range testsize.Pick(0, 2, 6, 1000) {
		payloads = append(payloads, anyPayload.Example(int(testsize.Seed())+i))
	}

	for name, start := range map[string]func(t *testing.T, topic string) (next func() []byte){
		"Consume": s.consume, "ConsumeBatch": s.consumeBatch, "Work": s.work, "narad sub": s.sub,
		"SQS JSON": s.receiveJSON, "SQS Query": s.receiveQuery,
		"narad work": s.workCommand, "narad work --url": s.workURL,
	} {
		t.Run(name, func(t *testing.T) {
			topic := regexp.MustCompile(`\W`).ReplaceAllString(name, "-")
			s.callJSON("CreateQueue", map[string]any{"QueueName": topic}, nil)
			next := start(t, topic)
			for producer, produce := range producers {
				for _, payload := range payloads {
					if produce(topic, payload) {
						require.Equal(t, string(payload), string(next()), "from %s", producer)
					}
				}
			}
		})
	}
}

// anyPayload draws bytes, text, and JSON values of every kind, with or without space around them.
var anyPayload = rapid.Custom(func(t *rapid.T) []byte {
	switch rapid.IntRange(0, 3).Draw(t, "kind") {
	case 0:
		return rapid.SliceOfN(rapid.Byte(), 1, 300).Draw(t, "bytes")
	case 1:
		return []byte(rapid.StringN(1, 50, -1).Draw(t, "text"))
	}
	value, _ := json.Marshal(anyValue(t, 2))
	space := rapid.SampledFrom([]string{"", "", " ", "\r\n"})
	return []byte(space.Draw(t, "before") + string(value) + space.Draw(t, "after"))
})

func anyValue(t *rapid.T, depth int) any {
	values := []any{
		nil, rapid.Bool().Draw(t, "bool"), rapid.Int64().Draw(t, "int"), rapid.Float64().Draw(t, "float"),
		rapid.String().Draw(t, "string"), rapid.SliceOf(rapid.Byte()).Draw(t, "bytes"), time.Unix(0, 0).UTC(),
	}
	if depth > 0 {
		values = append(values, []any{anyValue(t, depth-1)}, map[string]any{"payload": anyValue(t, depth-1)})
	}
	return values[rapid.IntRange(0, len(values)-1).Draw(t, "value")]
}

// server is a real node, and each way to use it. Subtests run one at a time, and share its t.
type server struct {
	t        *testing.T
	node     *testcluster.Node
	client   *client.Client
	sqs, env string
}

func startServer(t *testing.T) *server {
	binary, err := testcluster.Binary()
	require.NoError(t, err)
	c, err := testcluster.Launch(testcluster.Config{
		Binary: binary, Dir: t.TempDir(), Nodes: 1, Env: []string{"NARAD_SQS_ADDR=127.0.0.1:0"},
	})
	require.NoError(t, err)
	t.Cleanup(c.Close)
	n := c.Nodes[0]
	s := &server{t: t, node: n, sqs: "http://" + n.Process().Listener("sqs"), env: "NARAD_ADDR=" + n.URL()}
	s.client, err = client.New(n.URL(), client.Options{})
	require.NoError(t, err)
	return s
}

func (s *server) produce(topic string, payload []byte) bool {
	require.NoError(s.t, s.client.Produce(s.t.Context(), client.Outgoing{Topic: topic, Payload: payload}))
	return true
}

func (s *server) produceBatch(topic string, payload []byte) bool {
	require.NoError(s.t, s.client.ProduceBatch(s.t.Context(), topic, []client.Outgoing{{Payload: payload}}))
	return true
}

func (s *server) consume(t *testing.T, topic string) func() []byte {
	return func() []byte {
		m, err := s.client.Consume(t.Context(), topic, client.ConsumeOptions{Wait: hangTimeout, Visibility: time.Hour})
		require.NoError(t, err)
		replayed, err := s.client.Replay(t.Context(), topic, m.Partition, m.Offset)
		require.NoError(t, err)
		require.Equal(t, m.Payload, replayed.Payload)
		return m.Payload
	}
}

func (s *server) consumeBatch(t *testing.T, topic string) func() []byte {
	return func() []byte {
		ms, err := s.client.ConsumeBatch(t.Context(), topic, client.ConsumeOptions{Wait: hangTimeout, Visibility: time.Hour})
		require.NoError(t, err)
		return ms[0].Payload
	}
}

func (s *server) work(t *testing.T, topic string) func() []byte {
	got := make(chan []byte, 1)
	go s.client.Work(t.Context(), topic, client.WorkOptions{}, func(_ context.Context, m *client.Message) error {
		got <- m.Payload
		return nil
	})
	return func() []byte { return <-got }
}

func (s *server) command(t *testing.T, name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(t.Context(), name, args...)
	cmd.Env = append(cleanEnv(), s.env, "HOME="+s.node.Dir)
	return cmd
}

func (s *server) pub(topic string, payload []byte) bool {
	cmd := s.command(s.t, s.node.Binary, "pub", topic, "-f", "-")
	cmd.Stdin = bytes.NewReader(payload)
	out, err := cmd.CombinedOutput()
	require.NoError(s.t, err, "%s", out)
	return true
}

func (s *server) sub(t *testing.T, topic string) func() []byte {
	return func() []byte {
		out, err := s.command(t, s.node.Binary, "sub", topic, "--count", "1", "--raw").Output()
		require.NoError(t, err)
		return bytes.TrimSuffix(out, []byte("\n"))
	}
}

func (s *server) workCommand(t *testing.T, topic string) func() []byte {
	cmd := s.command(t, s.node.Binary, "work", topic, "--", "sh", "-c", `od -An -v -tx1 | tr -d ' \n'; echo`)
	out, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	t.Cleanup(func() { cmd.Wait() })
	lines := bufio.NewScanner(out)
	return func() []byte {
		require.True(t, lines.Scan(), "the worker has exited")
		payload, err := hex.DecodeString(lines.Text())
		require.NoError(t, err)
		return payload
	}
}

func (s *server) workURL(t *testing.T, topic string) func() []byte {
	bodies := make(chan []byte, 1)
	app := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		bodies <- body
	}))
	t.Cleanup(app.Close)
	cmd := s.command(t, s.node.Binary, "work", topic, "--url", app.URL)
	require.NoError(t, cmd.Start())
	t.Cleanup(func() { cmd.Wait() })
	return func() []byte { return <-bodies }
}

// callSQS returns the body of the response, or nil if the request had a message that is not text.
func (s *server) callSQS(body string, header http.Header) []byte {
	r, err := http.NewRequest("POST", s.sqs, strings.NewReader(body))
	require.NoError(s.t, err)
	r.Header = header
	r.Header.Set("Authorization", "AWS4-HMAC-SHA256 Credential=any/20260101/us-east-1/sqs/aws4_request, SignedHeaders=host, Signature=0")
	resp, err := http.DefaultClient.Do(r)
	require.NoError(s.t, err)
	defer resp.Body.Close()
	out, err := io.ReadAll(resp.Body)
	require.NoError(s.t, err)
	if resp.StatusCode == 400 && bytes.Contains(out, []byte("InvalidMessageContents")) {
		return nil
	}
	require.Equal(s.t, 200, resp.StatusCode, "%s", out)
	return out
}

func (s *server) callJSON(action string, members map[string]any, into any) bool {
	body, err := json.Marshal(members)
	require.NoError(s.t, err)
	out := s.callSQS(string(body), http.Header{
		"X-Amz-Target": {"AmazonSQS." + action}, "Content-Type": {"application/x-amz-json-1.0"},
	})
	if into != nil {
		require.NoError(s.t, json.Unmarshal(out, into))
	}
	return out != nil
}

func (s *server) callQuery(form url.Values) []byte {
	return s.callSQS(form.Encode(), http.Header{"Content-Type": {"application/x-www-form-urlencoded"}})
}

func (s *server) queue(topic string) string { return s.sqs + "/000000000000/" + topic }

func (s *server) sendJSON(topic string, payload []byte) bool {
	return utf8.Valid(payload) && // or the test itself would change it
		s.callJSON("SendMessage", map[string]any{"QueueUrl": s.queue(topic), "MessageBody": string(payload)}, nil)
}

func (s *server) sendQuery(topic string, payload []byte) bool {
	form := url.Values{"Action": {"SendMessage"}, "QueueUrl": {s.queue(topic)}, "MessageBody": {string(payload)}}
	return s.callQuery(form) != nil
}

// sqsPayload decodes a body. SQS carries only text, so it has other payloads in base64, and marks
// them with an attribute.
func sqsPayload(t *testing.T, body string, marked bool) []byte {
	if !marked {
		return []byte(body)
	}
	payload, err := base64.StdEncoding.DecodeString(body)
	require.NoError(t, err)
	return payload
}

func (s *server) receiveJSON(t *testing.T, topic string) func() []byte {
	return func() []byte {
		var out struct {
			Messages []struct {
				Body              string
				MessageAttributes map[string]any
			}
		}
		members := map[string]any{"QueueUrl": s.queue(topic), "WaitTimeSeconds": 20, "VisibilityTimeout": 3600}
		s.callJSON("ReceiveMessage", members, &out)
		require.Len(t, out.Messages, 1)
		return sqsPayload(t, out.Messages[0].Body, out.Messages[0].MessageAttributes["Narad.BodyEncoding"] != nil)
	}
}

func (s *server) receiveQuery(t *testing.T, topic string) func() []byte {
	return func() []byte {
		var out struct {
			Body      string `xml:"ReceiveMessageResult>Message>Body"`
			Attribute string `xml:"ReceiveMessageResult>Message>MessageAttribute>Name"`
		}
		require.NoError(t, xml.Unmarshal(s.callQuery(url.Values{
			"Action": {"ReceiveMessage"}, "QueueUrl": {s.queue(topic)},
			"WaitTimeSeconds": {"20"}, "VisibilityTimeout": {"3600"},
		}), &out))
		return sqsPayload(t, out.Body, out.Attribute == "Narad.BodyEncoding")
	}
}
