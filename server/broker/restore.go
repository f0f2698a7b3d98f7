package broker

import (
	"encoding/json"

	"narad/engine"
	"narad/internal/metastore"
)

var (
	errRestoring = Errorf(CodeUnavailable, "the cluster takes no produces and no consumes until its "+
		`restore has finished; if that was interrupted, run "narad restore" again, or give it up `+
		`with "narad restore --abandon"`)
	errNotRestoring = Errorf(CodeConflict, "the restore has finished, or has been given up")
	errNotEmpty     = Errorf(CodeConflict, "the cluster is not empty, so no restore can begin")
)

// RestoredTopic is a topic as a backup has it.
type RestoredTopic struct {
	NewTopic // with BackupMs, and without Spec.Schema
	// Schemas has all versions, oldest first.
	Schemas []json.RawMessage
	// Runs is the argument of [metastore.RestoreRuns].
	Runs metastore.Runs
}

// RestoreTopic creates a topic from a backup, or completes what an earlier call has begun. It needs
// an admin, and a restore in progress. That begins with the topic [metastore.RestoreLog], which in
// turn needs an empty cluster. So no restore touches a topic that is in use, even if another run
// has finished it meanwhile.
func (c *Call) RestoreTopic(r RestoredTopic) (t metastore.Topic, err error) {
	if err := c.admitRestoring(r.Spec.Name); err != nil {
		return t, err
	}
	return c.restoreTopic(r)
}

// TryRestoreTopic is a dry run of [Call.RestoreTopic] for a topic on its own: without its owner and
// its links, which need not exist yet.
func (c *Call) TryRestoreTopic(r RestoredTopic) (t metastore.Topic, err error) {
	if err := c.RequireAdmin(); err != nil {
		return t, err
	}
	r.Owner, r.Parent, r.Spec.DeadLetterTopic, r.Spec.MaxDeliveries = "", "", "", 0
	err = c.Rehearse(func(c *Call) error {
		t, err = c.restoreTopic(r)
		return err
	})
	return t, err
}

// PurgeRestored purges a topic whose restore begins again.
func (c *Call) PurgeRestored(name string, backupMs int64) (metastore.Topic, error) {
	if err := c.admitRestoring(name); err != nil {
		return metastore.Topic{}, err
	}
	if t, _ := c.b.state().Topic(name); t.BackupMs != backupMs {
		return metastore.Topic{}, errNotRestored(name)
	}
	return c.PurgeTopic(name, true)
}

func errNotRestored(name string) error {
	return Errorf(CodeConflict, "someone else has created a topic %s during the restore; delete it", name)
}

func (c *Call) admitRestoring(topic string) error {
	if err := c.admitChange(); err != nil {
		return err
	}
	if err := c.RequireAdmin(); err != nil {
		return err
	}
	return c.requireState(func(s *metastore.State) error {
		switch {
		case s.IsRestoring():
		case topic != metastore.RestoreLog:
			return errNotRestoring
		case s.Topics() > 0:
			return errNotEmpty
		}
		return nil
	})
}

func (c *Call) restoreTopic(r RestoredTopic) (t metastore.Topic, err error) {
	name := r.Spec.Name
	t, exists := c.b.state().Topic(name)
	if exists && t.BackupMs != r.BackupMs {
		return t, errNotRestored(name)
	}
	if !exists {
		err = c.Step(func() error {
			t, err = c.CreateTopic(r.NewTopic)
			return err
		})
	}

	// Only the latest version need accept the payload of its schedule, so this is no AlterTopic.
	appendSchema := func(next *metastore.NextSchema) (err error) {
		if next != nil {
			_, err = c.Store().AppendSchema(name, t.ID, next.Base, next.Document)
		}
		return err
	}
	for v := len(c.Store().Schemas(name)); v < len(r.Schemas) && err == nil; v++ {
		change := TopicChange{Schema: r.Schemas[v], SchemaBase: new(int64(v))}
		err = c.Step(func() error { return c.withNextSchema(name, change, appendSchema) })
	}
	if err != nil || t.Schedule == "" {
		return t, err
	}
	return t, c.Store().Propose(metastore.RestoreRuns(name, r.Runs))
}

// isAccepted reports whether a message returns to its topic in a restore. Neither a schema nor a
// size limit may then refuse it, since both can be newer than the message.
func (b *Broker) isAccepted(m *engine.Message, t *metastore.Topic) (bool, error) {
	switch {
	case m.Restored == nil || m.Restored.TopicID == "":
		return false, nil
	case !b.state().IsRestoring():
		return false, errNotRestoring
	case m.Restored.TopicID != t.ID:
		return false, Errorf(CodeConflict, "%s has been purged during the restore", t.Name)
	}
	return true, nil
}
