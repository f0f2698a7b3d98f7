package broker_test

import (
	"cmp"
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/private"
	"narad/inflight"
	"narad/internal/metastore"
	"narad/server/broker"
	"narad/server/broker/auth"
	"narad/server/broker/brokertest"
)

func TestSuiteWithPasswords(t *testing.T) {
	brokertest.Run(t, func(t *testing.T, b *broker.Broker) brokertest.Front { return &direct{t: t, b: b} })
}

// SQS-30
func TestSuiteWithAccessKeys(t *testing.T) {
	brokertest.Run(t, func(t *testing.T, b *broker.Broker) brokertest.Front {
		return &direct{t: t, b: b, keys: map[string]accessKey{}}
	})
}

// direct is the smallest possible front: it has no protocol, and calls each operation without any
// of the optional earlier steps, except where the suite needs them.
type direct struct {
	t    *testing.T
	b    *broker.Broker
	keys map[string]accessKey // by user; nil to log in with passwords
}

type accessKey struct{ id, secret string }

func (d *direct) newKey(user string) accessKey {
	id, secret, err := d.b.Keys().Create(d.b.Node().Metastore(), user, "", time.Now())
	require.NoError(d.t, err)
	return accessKey{id, secret}
}

func (d *direct) Enroll(user string) {
	if d.keys != nil {
		d.keys[user] = d.newKey(user)
	}
}

func (d *direct) ReplaceCredential(user string) {
	store := d.b.Node().Metastore()
	if d.keys == nil {
		require.NoError(d.t, store.SetPassword(user, []byte("other"), 2))
		return
	}
	d.newKey(user)
	require.NoError(d.t, store.Propose(func(*metastore.State) (metastore.Change, error) {
		return metastore.DeleteAccessKey(user, d.keys[user].id), nil
	}))
}

func (d *direct) authenticate(c *broker.Call, user string) error {
	if d.keys == nil {
		return c.Login(user, brokertest.Password)
	}
	key := d.keys[user]
	return c.LoginSigned(broker.Signed(cmp.Or(key.id, "UNKNOWN"), key.secret, "sqs", time.Now()), nil)
}

// call runs one operation as a user.
func (d *direct) call(ctx context.Context, user, topic string, operation func(*broker.Call) error) error {
	var c broker.Call
	c.Begin(d.b, broker.QuietClient{Ctx: ctx}, nil)
	defer c.End(broker.Request{})
	err := d.authenticate(&c, user)
	if err == nil {
		err = operation(&c)
	}
	if err != nil {
		return new(c.Explain(err, topic))
	}
	return nil
}

func (d *direct) Produce(user, topic string, body io.Reader) error {
	return d.call(d.t.Context(), user, topic, func(c *broker.Call) error {
		if _, inMemory := body.(*strings.Reader); !inMemory {
			if err := c.AdmitProduce(topic, -1); err != nil {
				return err
			}
		}
		payload, err := io.ReadAll(body)
		require.NoError(d.t, err)
		_, err = c.Produce(engine.Message{Topic: topic, Payload: payload})
		return err
	})
}

// handleEncoder sends only a message's receipt handle.
type handleEncoder struct {
	ctx           context.Context
	encoded, sent string
}

func (e *handleEncoder) Begin()                            { e.encoded = "" }
func (e *handleEncoder) Estimate(d *engine.Delivery) int64 { return int64(d.Size()) }
func (e *handleEncoder) Size() int                         { return len(e.encoded) }

func (e *handleEncoder) Append(d *engine.Delivery) bool {
	e.encoded = string(d.Handle.Append(nil))
	return true
}

func (e *handleEncoder) Send(bool) broker.SendResult {
	if e.ctx.Err() != nil {
		return broker.Lost
	}
	e.sent = e.encoded
	return broker.Sent
}

func (d *direct) Receive(ctx context.Context, user, topic string, wait time.Duration) (string, error) {
	enc := &handleEncoder{ctx: ctx}
	err := d.call(ctx, user, topic, func(c *broker.Call) error {
		err := c.Receive(broker.ReceiveRequest{Topic: topic, Wait: wait}, enc)
		if errors.Is(err, engine.ErrEmpty) {
			return nil
		}
		return err
	})
	return enc.sent, err
}

func (d *direct) Ack(user, topic, handle string) error {
	h, err := inflight.ParseHandle(handle)
	require.NoError(d.t, err)
	return d.call(d.t.Context(), user, topic, func(c *broker.Call) error {
		return c.Settle(topic, h, private.Action{Op: private.OpAck})
	})
}

func (d *direct) AckBatch(user, topic, handle string, sending func()) error {
	h, err := inflight.ParseHandle(handle)
	require.NoError(d.t, err)
	return d.call(d.t.Context(), user, topic, func(c *broker.Call) error {
		if err := c.Authorize(auth.Consume, topic); err != nil {
			return err
		}
		sending()
		return c.SettleBatch(topic, []broker.Lease{{Handle: h}}, private.Action{Op: private.OpAck})
	})
}

func (d *direct) Create(user, topic string, partitions int, deadLetterTopic string) error {
	spec := engine.TopicSpec{Name: topic, Partitions: partitions, DeadLetterTopic: deadLetterTopic}
	if deadLetterTopic != "" {
		spec.MaxDeliveries = 1
	}
	return d.call(d.t.Context(), user, topic, func(c *broker.Call) error {
		_, err := c.CreateTopic(broker.NewTopic{Spec: spec})
		return err
	})
}

func (d *direct) Alter(user, topic, deadLetterTopic string) error {
	patch := engine.TopicPatch{DeadLetterTopic: &deadLetterTopic, MaxDeliveries: new(1)}
	return d.call(d.t.Context(), user, topic, func(c *broker.Call) error {
		_, err := c.AlterTopic(topic, broker.TopicChange{Patch: patch})
		return err
	})
}

func (d *direct) Describe(user, topic string) (deadLetterTopic string, err error) {
	err = d.call(d.t.Context(), user, topic, func(c *broker.Call) error {
		stats, err := c.DescribeTopic(topic, engine.AnyPartition)
		deadLetterTopic = c.HideTarget(stats.Topic.Retry).DeadLetterTopic
		return err
	})
	return deadLetterTopic, err
}

func (d *direct) List(user string) (names []string, err error) {
	err = d.call(d.t.Context(), user, "", func(c *broker.Call) error {
		topics, _, err := c.ListTopics("", 100)
		for _, t := range topics {
			names = append(names, t.Name)
		}
		return err
	})
	return names, err
}

func (d *direct) Purge(user, topic string) error {
	return d.call(d.t.Context(), user, topic, func(c *broker.Call) error {
		_, err := c.PurgeTopic(topic, false)
		return err
	})
}

func (d *direct) Delete(user, topic string) error {
	return d.call(d.t.Context(), user, topic, func(c *broker.Call) error { return c.DeleteTopic(topic, false) })
}
