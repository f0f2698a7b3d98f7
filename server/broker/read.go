package broker

import (
	"narad/cluster"
	"narad/cluster/health"
	"narad/engine"
	"narad/engine/private"
	"narad/internal/metastore"
	"narad/internal/phrase"
	"narad/server/broker/auth"
)

// ReadTopic returns a topic if the user may read it. A missing topic has no owner, so a user
// without a matching grant is denied, and does not learn whether it exists.
func (c *Call) ReadTopic(name string) (metastore.Topic, error) {
	t, err := c.b.queue.Topic(name)
	if err == nil {
		return t, c.Require(auth.Read, t.Name, t.Owner)
	}
	if denied := c.Require(auth.Read, name, ""); denied != nil {
		return t, denied
	}
	return t, err
}

// DurableTopic returns a topic that has durable leases, if the user may perform a on it. A produce
// or consume is authorized as by [Call.Authorize]. Clients give up for good on a missing topic or
// grant, so it catches up with the leader before it returns an error.
func (c *Call) DurableTopic(a auth.Action, name string) (metastore.Topic, error) {
	t, err := c.localDurableTopic(a, name)
	if err == nil || !c.b.clustered {
		return t, err
	}
	c.client.Detach()
	if err := c.b.catchUp(); err != nil {
		return metastore.Topic{}, err
	}
	return c.localDurableTopic(a, name)
}

// localDurableTopic is [Call.DurableTopic] according to this node's replica.
func (c *Call) localDurableTopic(a auth.Action, name string) (_ metastore.Topic, err error) {
	t, found := c.b.state().Topic(name)
	if a == auth.Produce || a == auth.Consume {
		err = c.Authorize(a, name)
	} else {
		err = c.Require(a, name, t.Owner)
	}
	switch {
	case err != nil:
		return metastore.Topic{}, err
	case !found:
		return t, engine.ErrTopicNotFound
	case !t.DurableLeases:
		return t, engine.ErrNotDurable
	}
	return t, nil
}

// DescribeTopic returns the statistics of one partition of a topic, or of all for
// engine.AnyPartition. It reserves memory for a response that includes the latest schema.
func (c *Call) DescribeTopic(name string, partition int32) (cluster.TopicStats, error) {
	return c.describe(name, func(topic string) (cluster.TopicStats, error) {
		return c.b.queue.TopicStats(topic, partition)
	})
}

// JudgeTopic is like [Call.DescribeTopic] for all partitions, and adds the verdict on the topic.
func (c *Call) JudgeTopic(name string) (cluster.TopicStats, health.Verdict, error) {
	stats, err := c.describe(name, c.b.queue.Examine)
	if err != nil {
		return stats, nil, err
	}
	return stats, health.TopicOf(&stats, c.b.state()).Verdict(), nil
}

func (c *Call) describe(name string, ask func(string) (cluster.TopicStats, error)) (cluster.TopicStats, error) {
	t, err := c.ReadTopic(name)
	if err != nil {
		return cluster.TopicStats{}, err
	}
	schema, _ := c.b.state().LatestSchema(t.Name)
	size := int64(t.Partitions)*PartitionReadBytes + 2*int64(len(schema.Document))
	if err := c.ReserveRead(size); err != nil {
		return cluster.TopicStats{}, err
	}
	stats, err := ask(name)
	if !c.mayIn(c.b.state(), auth.Browse, name) { // a key is part of its message
		for i := range stats.Partitions {
			stats.Partitions[i].Blockers = private.WithoutKeys(stats.Partitions[i].Blockers)
			stats.Partitions[i].WaitingKeys = private.WithoutNames(stats.Partitions[i].WaitingKeys)
		}
	}
	return stats, err
}

// ListTopics returns what the user may read among the names that sort after the given one: the
// first limit topics, and all remote children. It filters before it counts, because a page token,
// or even a gap, would reveal the other names. The topics must not be modified.
func (c *Call) ListTopics(after string, limit int) ([]*metastore.Topic, []metastore.ParentLink, error) {
	topics, err := c.FindTopics(after, limit, func(*metastore.Topic) bool { return true })
	if err != nil {
		return nil, nil, err
	}

	var remote []metastore.ParentLink
	for _, link := range c.b.state().RemoteChildren() {
		if link.Child > after && c.May(auth.Read, link.Child, "") {
			remote = append(remote, link)
		}
	}
	return topics, remote, nil
}

// FindTopics is like [Call.ListTopics] for the local topics that match.
func (c *Call) FindTopics(
	after string, limit int, match func(*metastore.Topic) bool,
) (topics []*metastore.Topic, err error) {
	if err := c.ReserveRead(LargestRead); err != nil {
		return nil, err
	}
	for t := range c.b.state().TopicsAfter(after) {
		if len(topics) == limit {
			break
		}
		if match(t) && c.May(auth.Read, t.Name, t.Owner) {
			topics = append(topics, t)
		}
	}
	return topics, nil
}

// RefuseRemoteChild returns the error for a call that took a remote child for a topic. The caller
// has checked that the user may read the child.
func (c *Call) RefuseRemoteChild(link metastore.ParentLink) error {
	if c.authorized && c.action == auth.Produce {
		c.b.countProduceRefused(link.Parent, "remote_child")
	}
	return Phrasef(CodeConflict, "%v is a remote child of %v; its messages are in another cluster",
		phrase.Topic(link.Child), phrase.Topic(link.Parent))
}
