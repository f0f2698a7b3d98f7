// Package brokertest checks that a front enforces the broker's grants, revocations and limits. The
// same suite runs against the broker itself and against each front, so that they cannot differ.
//
// This package is not a stable API.
package brokertest

import (
	"context"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/bcrypt"

	"narad/cluster/node"
	"narad/engine"
	"narad/internal/metastore"
	"narad/server/broker"
	"narad/server/broker/auth"
)

// Password is the password of every user in the suite.
const Password = "pw"

// Front makes requests as a client of one protocol would, each as the given user. A refusal is a
// [*broker.Error] with the code, the outcome and the text that the client received. The suite runs
// in virtual time, so a front must not use real sockets.
type Front interface {
	// Enroll gives an existing user the credential that the front sends, unless that is Password.
	Enroll(user string)
	// ReplaceCredential replaces that credential in the metastore. The front keeps sending the old
	// one.
	ReplaceCredential(user string)

	// Produce reads body only once the request has been admitted; but see [BodyFirst].
	Produce(user, topic string, body io.Reader) error
	// Receive returns the receipt handle of one message, or "" if there is none. The client
	// disconnects when ctx is cancelled.
	Receive(ctx context.Context, user, topic string, wait time.Duration) (handle string, err error)
	Ack(user, topic, handle string) error
	// AckBatch acks a batch of one handle. It calls sending once the request has been authorized,
	// and before its body arrives.
	AckBatch(user, topic, handle string, sending func()) error

	// Create creates a topic. Its dead-letter topic may be empty.
	Create(user, topic string, partitions int, deadLetterTopic string) error
	// Alter gives an existing topic a dead-letter topic.
	Alter(user, topic, deadLetterTopic string) error
	// Describe returns the name of a topic's dead-letter topic, as far as the user is told.
	Describe(user, topic string) (deadLetterTopic string, err error)
	List(user string) (topics []string, err error)
	Purge(user, topic string) error
	Delete(user, topic string) error
}

// BodyFirst marks a [Front] that cannot admit a produce before it has the body, because the body
// names the topic.
type BodyFirst interface{ ReadsBodyFirst() }

// NewFront returns a front for b.
type NewFront func(t *testing.T, b *broker.Broker) Front

// rig is a secured broker behind a front. It has the topic "orders" and the admin "root".
type rig struct {
	Front
	t      *testing.T
	node   *node.Node
	broker *broker.Broker
	users  *auth.Authenticator
	// beforeDelete, if set, runs between the checks of a deletion and its proposal.
	beforeDelete func()
	// beforeStore, if set, runs once, between the admission of a produce and its append.
	beforeStore func()
}

// hookedQueue runs a rig's hooks.
type hookedQueue struct {
	broker.Queue
	r *rig
}

func (q hookedQueue) DeleteTopic(name string, guards ...metastore.Guard) error {
	if q.r.beforeDelete != nil {
		q.r.beforeDelete()
	}
	return q.Queue.DeleteTopic(name, guards...)
}

func (q hookedQueue) Produce(m engine.Message) error {
	q.r.storing()
	return q.Queue.Produce(m)
}

func (q hookedQueue) ProduceBatch(topic string, messages []engine.Message) error {
	q.r.storing()
	return q.Queue.ProduceBatch(topic, messages)
}

func (r *rig) storing() {
	if hook := r.beforeStore; hook != nil {
		r.beforeStore = nil
		hook()
	}
}

func newRig(t *testing.T, o broker.Options, newFront NewFront) *rig {
	n, err := node.Open(t.TempDir(), node.Options{})
	require.NoError(t, err)
	o.Users, err = auth.New(n.Metastore(), auth.Options{Cost: bcrypt.MinCost})
	require.NoError(t, err)
	o.Keys = auth.NewKeys(auth.KeyOptions{Secret: "a secret that is long enough for keys"})

	r := &rig{t: t, node: n, users: o.Users}
	r.broker = broker.New(hookedQueue{n, r}, o)
	t.Cleanup(func() {
		r.broker.Stop()
		synctest.Wait()
		require.NoError(t, n.Close())
	})
	r.Front = newFront(t, r.broker)
	r.addUser("root", metastore.Grant{Action: metastore.ActionAdmin})
	require.NoError(t, r.Create("root", "orders", 3, ""))
	return r
}

func grant(action string, patterns ...string) metastore.Grant {
	return metastore.Grant{Action: action, Patterns: patterns}
}

func (r *rig) addUser(name string, grants ...metastore.Grant) {
	hash, err := r.users.Hash(r.t.Context(), name, Password)
	require.NoError(r.t, err)
	u := metastore.User{Name: name, PasswordHash: hash, Grants: grants, CreatedAtMs: 1, UpdatedAtMs: 1}
	require.NoError(r.t, r.node.Metastore().CreateUser(u))
	r.Enroll(name)
}

func (r *rig) produce(user, topic string) error {
	return r.Produce(user, topic, strings.NewReader("1"))
}

// receive returns a handle, or "" if no message comes within a second.
func (r *rig) receive(user, topic string) string {
	r.t.Helper()
	handle, err := r.Receive(r.t.Context(), user, topic, time.Second)
	require.NoError(r.t, err)
	return handle
}

// received is the result of [Front.Receive].
type received struct {
	handle string
	err    error
}

// pollWait is the wait of a long poll. It is within the default cap of the HTTP front.
const pollWait = 10 * time.Second

// park starts a long poll on "orders", and returns once it is waiting.
func (r *rig) park(ctx context.Context, user string) <-chan received {
	result := make(chan received, 1)
	go func() {
		handle, err := r.Receive(ctx, user, "orders", pollWait)
		result <- received{handle, err}
	}()
	synctest.Wait()
	require.Empty(r.t, result, "the poll did not wait")
	return result
}

// ended returns the result of a long poll that must end without any time passing.
func (r *rig) ended(poll <-chan received) received {
	r.t.Helper()
	synctest.Wait()
	require.Len(r.t, poll, 1, "the poll is still waiting")
	return <-poll
}

// refused checks that err has a code, and tells the client that nothing happened.
func (r *rig) refused(err error, code broker.Code) *broker.Error {
	r.t.Helper()
	var e *broker.Error
	require.ErrorAs(r.t, err, &e)
	require.Equal(r.t, code, e.Code, e.Text)
	require.Equal(r.t, broker.NoEffect, e.Outcome, e.Text)
	return e
}

func (r *rig) exists(topic string) bool {
	_, err := r.node.Topic(topic)
	if err != nil {
		require.ErrorIs(r.t, err, engine.ErrTopicNotFound)
	}
	return err == nil
}

// lateBody is a one-byte request body that calls a function before it arrives.
type lateBody func()

func (before lateBody) Read(p []byte) (int, error) {
	before()
	return copy(p, "1"), io.EOF
}
