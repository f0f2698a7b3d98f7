package server

import (
	"narad/cluster"
	"narad/engine"
	"narad/inflight"
	"narad/internal/metastore"
)

// Queue is the queue that a server exposes over HTTP. It is implemented by [*cluster.Node], with or
// without peers, which documents the methods. It must be safe for concurrent use.
type Queue interface {
	Messages
	Topics

	// Ready and Degraded back /readyz; see [cluster.Node.Ready].
	Ready() error
	Degraded() []string
	Stalled() bool
	Status() cluster.Status
	CatchUp() error
	Metastore() metastore.Store
}

// Messages is the data path of a [Queue].
type Messages interface {
	Produce(m engine.Message) error
	ProduceBatch(topic string, messages []engine.Message) error
	Consume(r *engine.ConsumeRequest) (*engine.Delivery, error)
	ConsumeBatch(r *engine.ConsumeRequest, count int) ([]*engine.Delivery, error)
	Replay(topic string, partition int32, offset int64) (*engine.Delivery, error)
	AckFor(client cluster.Client, topic string, h inflight.Handle, op engine.AckOp) error
	Nack(topic string, h inflight.Handle) error
	AckBatch(topic string, handles []inflight.Handle, op engine.AckOp) []error
}

// Topics is the topic management part of a [Queue].
type Topics interface {
	Topic(name string) (engine.Topic, error)
	Topics(after string, limit int) []engine.Topic
	RefusedTopics() int
	CreateTopic(spec engine.TopicSpec, guards ...metastore.Guard) (engine.Topic, error)
	AlterTopic(name string, patch engine.TopicPatch, guards ...metastore.Guard) (engine.Topic, error)
	DeleteTopic(name string, guards ...metastore.Guard) error
	Survey(topic string, partition int32) (cluster.Survey, error)
}

var _ Queue = (*cluster.Node)(nil)
