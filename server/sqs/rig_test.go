package sqs

import (
	"context"
	"encoding/json"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	sdk "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/bcrypt"

	"narad/cluster/node"
	"narad/internal/metastore"
	"narad/server/broker"
	"narad/server/broker/auth"
	"narad/server/broker/auth/sigv4"
)

// testTimeout bounds waits for events in real time.
const testTimeout = time.Minute

// key is an access key.
type key struct{ id, secret string }

// object is a JSON object of a request.
type object = map[string]any

// rig is a secured node with an SQS front. Its requests are those of the admin "root".
type rig struct {
	t       *testing.T
	dir     string
	options broker.Options
	node    *node.Node
	broker  *broker.Broker
	server  *Server
	key     key
	running sync.WaitGroup
}

func newRig(t *testing.T, o broker.Options) *rig {
	r := &rig{t: t, dir: t.TempDir(), options: o}
	r.open()
	t.Cleanup(r.close)
	r.key = r.addUser("root", metastore.Grant{Action: metastore.ActionAdmin})
	return r
}

// inVirtualTime runs a test whose rig uses no sockets.
func inVirtualTime(t *testing.T, test func(t *testing.T, r *rig)) {
	synctest.Test(t, func(t *testing.T) { test(t, newRig(t, broker.Options{})) })
}

func (r *rig) open() {
	var err error
	r.node, err = node.Open(r.dir, node.Options{})
	require.NoError(r.t, err)
	o := r.options
	o.Users, err = auth.New(r.node.Metastore(), auth.Options{Cost: bcrypt.MinCost})
	require.NoError(r.t, err)
	o.Keys = auth.NewKeys(auth.KeyOptions{Secret: "a secret that is long enough for keys"})
	o.Children, o.Remotes = r.node.Fanout, r.node.Remotes
	r.broker = broker.New(r.node, o)
	r.server = New(r.broker, Options{})
	r.running.Go(r.broker.RunRedriveTasks)
}

func (r *rig) close() {
	r.broker.Stop()
	r.running.Wait()
	require.NoError(r.t, r.node.Close())
}

func (r *rig) addUser(name string, grants ...metastore.Grant) key {
	hash, err := bcrypt.GenerateFromPassword([]byte("pw"), bcrypt.MinCost)
	require.NoError(r.t, err)
	u := metastore.User{Name: name, PasswordHash: hash, Grants: grants, CreatedAtMs: 1, UpdatedAtMs: 1}
	require.NoError(r.t, r.node.Metastore().CreateUser(u))
	return newKey(r.t, r.broker, name)
}

func newKey(t *testing.T, b *broker.Broker, user string) key {
	id, secret, err := b.Keys().Create(b.Node().Metastore(), user, user, time.Now())
	require.NoError(t, err)
	return key{id, secret}
}

// listen serves the front on a socket, and returns its address.
func (r *rig) listen(o Options) string {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(r.t, err)
	s := New(r.broker, o)
	r.running.Go(func() {
		if err := s.Serve(context.Background(), ln); err != nil {
			r.t.Error(err)
		}
	})
	return ln.Addr().String()
}

// newClient returns a client of the real SDK, which does not retry.
func newClient(addr string, k key) *sdk.Client {
	credentials := func(context.Context) (aws.Credentials, error) {
		return aws.Credentials{AccessKeyID: k.id, SecretAccessKey: k.secret}, nil
	}
	return sdk.New(sdk.Options{
		Region: "eu-west-3", BaseEndpoint: new("http://" + addr), Retryer: aws.NopRetryer{},
		Credentials: aws.CredentialsProviderFunc(credentials),
	})
}

func (k key) sign(r *http.Request, body string) *http.Request {
	sigv4.Sign(r, []byte(body), k.id, k.secret, "us-east-1", "sqs", time.Now())
	return r
}

// jsonRequest returns a signed request. members is an object, or the text of the body.
func (k key) jsonRequest(action string, members any) *http.Request {
	body, isText := members.(string)
	if !isText {
		b, err := json.Marshal(members)
		if err != nil {
			panic(err)
		}
		body = string(b)
	}
	r := httptest.NewRequest("POST", "http://localhost/", strings.NewReader(body))
	r.Header.Set("X-Amz-Target", "AmazonSQS."+action)
	return k.sign(r, body)
}

func (r *rig) serve(request *http.Request) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	r.server.ServeHTTP(w, request)
	return w
}

// result has the members of all responses.
type result struct {
	sent
	QueueURL, TaskHandle, NextToken string
	QueueURLs                       []string
	Attributes, Tags                map[string]string
	Messages                        []received
	Successful, Failed              []struct {
		ID, Code string
		sent
	}
	Results []struct {
		Status, TaskHandle, DestinationArn, FailureReason                   string
		ApproximateNumberOfMessagesMoved, ApproximateNumberOfMessagesToMove int
	}
}

type sent struct{ MessageID, SequenceNumber string }

type received struct {
	MessageID, Body, ReceiptHandle string
	Attributes                     map[string]string
	MessageAttributes              map[string]struct{ StringValue string }
}

// do makes a JSON request that must succeed.
func (r *rig) do(action string, members object) result {
	r.t.Helper()
	return r.doAs(r.key, action, members)
}

func (r *rig) doAs(k key, action string, members object) (out result) {
	r.t.Helper()
	w := r.serve(k.jsonRequest(action, members))
	require.Equal(r.t, 200, w.Code, w.Body.String())
	require.NoError(r.t, json.Unmarshal(w.Body.Bytes(), &out), w.Body.String())
	return out
}

// errorOf returns the Query code of an error response.
func errorOf(w *httptest.ResponseRecorder) string {
	code, _, _ := strings.Cut(w.Header().Get("X-Amzn-Query-Error"), ";")
	return code
}

// form makes a request of the Query protocol.
func (r *rig) form(path, body string) *httptest.ResponseRecorder {
	request := httptest.NewRequest("POST", "http://localhost"+path, strings.NewReader(body))
	return r.serve(r.key.sign(request, body))
}

func arn(queue string) string { return "arn:aws:sqs:us-east-1:000000000000:" + queue }

func policy(target string) string {
	return `{"deadLetterTargetArn":"` + arn(target) + `","maxReceiveCount":1}`
}

func (r *rig) create(queue string, attributes object) {
	r.t.Helper()
	r.do("CreateQueue", object{"QueueName": queue, "Attributes": attributes})
}

func (r *rig) send(queue, body string) {
	r.t.Helper()
	r.do("SendMessage", object{"QueueUrl": queue, "MessageBody": body})
}

// receive returns up to ten messages with all their attributes, without waiting.
func (r *rig) receive(queue string) []received {
	r.t.Helper()
	return r.do("ReceiveMessage", object{
		"QueueUrl": queue, "MaxNumberOfMessages": 10, "WaitTimeSeconds": 0,
		"AttributeNames": []string{"All"}, "MessageAttributeNames": []string{"All"},
	}).Messages
}

func (r *rig) attributes(queue string) map[string]string {
	r.t.Helper()
	return r.do("GetQueueAttributes", object{"QueueUrl": queue, "AttributeNames": []string{"All"}}).Attributes
}
