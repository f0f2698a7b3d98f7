package broker

import (
	"narad/env"
	"narad/internal/metastore"
)

// ClearMarks clears Unconsumed and Spare in all topics; see [metastore.Marks]. An owner that is not
// upgraded yet removes open messages by them, and this node does not tell it of its consumers.
// ClearMarks returns once no member can set them again, or when the broker stops. Several nodes may
// run it at once.
func (b *Broker) ClearMarks() {
	wake := b.Env().NewWaiter()
	defer b.queue.Metastore().Watch(wake.Unpark)()
	defer b.Env().OnDone(b.stopping, wake.Unpark)()

	for !b.Stopping() {
		s := b.state()
		isLast := !b.clustered || (len(s.Members()) > 0 && s.Knows(metastore.LevelFanoutOnly) == nil)
		switch err := b.clearMarks(); {
		case err != nil:
			b.opts.Logger.Debug("cannot yet clear the marks of a topic", "error", err)
			wake.ParkUntil(b.Env().Now().Add(migrationRetry))
		case isLast:
			return
		default:
			wake.ParkUntil(env.Forever)
		}
	}
}

// clearMarks takes three steps, so that no state in between lets an older owner remove more than
// before. It empties a spare child whose parent is not Unconsumed, and an Unconsumed parent whose
// child is not.
func (b *Broker) clearMarks() error {
	for _, step := range []func(m *metastore.Marks, isChild bool){
		func(m *metastore.Marks, _ bool) { m.Spare = false },
		func(m *metastore.Marks, isChild bool) { m.Unconsumed = m.Unconsumed && isChild },
		func(m *metastore.Marks, _ bool) { m.Unconsumed = false },
	} {
		s := b.state()
		for t := range s.AllTopics() {
			isChild, marks := s.Parent(t.Name) != "", t.Marks
			if step(&marks, isChild); marks == t.Marks || b.Stopping() {
				continue
			}
			b.queue.MakeRoom() // a write that finds the disk full would fail the store
			_, err := b.queue.Metastore().Update(t.Name, t.ID, func(t *metastore.Topic) error {
				step(&t.Marks, isChild)
				return nil
			})
			if err != nil {
				return err
			}
		}
	}
	return nil
}
