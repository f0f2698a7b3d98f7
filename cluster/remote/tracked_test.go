package remote_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster/node"
	"narad/cluster/remote"
	"narad/engine"
	"narad/internal/metastore"
	"narad/segment"
)

const trackedTopic = `{"id":"one","tracked":true}`

func (r *rig) track() {
	require.NoError(r.T, r.first.Try(func(n *node.Node) error {
		_, err := n.AlterTopic("orders", engine.TopicPatch{Tracked: new(true)})
		return err
	}))
}

func (r *rig) send(messages ...engine.Message) {
	for i := range messages {
		messages[i].Partition, messages[i].Payload = engine.Pin(0), []byte("{}")
	}
	require.NoError(r.T, r.first.Try(func(n *node.Node) error { return n.ProduceBatch("orders", messages) }))
}

// FAN-17: a remote child has a message once its target has stored it. One that it skips stays open.
func TestFanoutOnlyParentWaitsForTheTarget(t *testing.T) {
	run(t, one, func(r *rig) {
		requireOpen := func(open, stranded int64) {
			t.Helper()
			r.Sleep(time.Minute)
			require.NoError(t, r.first.Try(func(n *node.Node) error {
				stats, err := n.TopicStats("orders", 0)
				p := stats.Partitions[0]
				require.Equal(t, []int64{open, stranded}, []int64{p.Unsettled(), p.Stranded})
				return err
			}))
		}
		r.topic = trackedTopic
		require.NoError(t, r.first.Try(func(n *node.Node) error {
			_, err := n.AlterTopic("orders", engine.TopicPatch{FanoutOnly: new(true)})
			return err
		}))
		r.attach(1)

		r.onRecords(func(remote.Request, func() remote.Response) remote.Response {
			return blame(400, 0)
		})
		r.send(engine.Message{})
		r.awaitState(remote.RejectedRecord)
		requireOpen(1, 0)
		r.must(func(m *remote.Remotes) error { return m.Skip(r.tie, metastore.Skip{}) })
		requireOpen(1, 1)

		r.always(respond(503, "away"))
		r.send(engine.Message{}, engine.Message{})
		requireOpen(3, 1)
		r.intercept = nil
		requireOpen(1, 1)
		require.Len(t, r.stored, 2)
	})
}

// RTY-04, RTY-10: a link whose parent becomes tracked sends nothing until its target is tracked too.
func TestLinkHaltsAtAPlainTarget(t *testing.T) {
	run(t, one, func(r *rig) {
		r.attach(1)
		r.track()
		headers := map[string]string{"a": `"<b>"`}
		typed := []engine.Attribute{{Name: "N", Type: "Binary", Value: "\xff"}}
		const typedJSON = `[{"name":"N","type":"Binary","value":"/w==","value_encoding":"base64"}]`
		var redriven engine.Message
		redriven.Fields = (&segment.Attributes{ID: "redriven", Redriven: true}).Append(nil)
		r.send(redriven, engine.Message{ID: "x", Headers: headers, Attributes: typed, Delay: time.Hour}, redriven)
		r.awaitState(remote.TargetNotTracked)
		r.Sleep(2 * time.Minute)
		require.Empty(t, r.stored)

		r.topic = trackedTopic
		r.catchUp()
		r.send(redriven)
		r.catchUp()
		require.Len(t, r.stored, 1)
		left := r.stored[0].DelayMs // RTY-05: the halt counts towards the delay
		require.InDelta(t, 56*60_000, left, 2*60_000)
		require.Equal(t, []message{{Payload: []byte("{}"), ID: "x", Headers: headers, Attributes: []byte(typedJSON), DelayMs: left}}, r.stored)

		r.topic = `{"id":"one"}` // a server that ignores the fields responds between two checks
		r.send(engine.Message{ID: "y"})
		r.Sleep(time.Second)
		child, status := r.status()
		require.Equal(t, remote.TargetNotTracked, status.State)
		require.EqualValues(t, 1, child.Lag)
	})
}

func TestTrackedParentNeedsATrackedTarget(t *testing.T) {
	run(t, one, func(r *rig) {
		r.send(engine.Message{})
		r.Sleep(time.Second)
		r.track()
		require.ErrorContains(t, r.tryAttach(1, ""), "set tracked on it")
		r.topic = trackedTopic
		require.NoError(t, r.tryAttach(1, remote.FromUnconsumed))
		r.catchUp()
		d, err := r.first.Consume("orders", 0, time.Second)
		require.NoError(t, err)
		require.Equal(t, d.ID, r.stored[0].ID, "a record from before the switch")
	})
}

// RTY-10: a remote child gets a duplicate only if it was not sent the original.
func TestDuplicatesAreNotSent(t *testing.T) {
	run(t, one, func(r *rig) {
		r.track()
		r.topic = trackedTopic
		r.send(engine.Message{ID: "before"})
		r.Sleep(time.Second)
		r.attach(1)
		r.send(engine.Message{ID: "before"}, engine.Message{ID: "after"}, engine.Message{ID: "after"})
		r.catchUp()
		require.Equal(t, []message{{Payload: []byte("{}"), ID: "before"}, {Payload: []byte("{}"), ID: "after"}}, r.stored)
	})
}

// A duplicate stands in for an original that the remote rejected and the operator skipped.
func TestDuplicateOfASkippedRecordIsSent(t *testing.T) {
	run(t, one, func(r *rig) {
		r.track()
		r.topic = trackedTopic
		r.attach(1)
		poison := engine.Message{ID: "x", Partition: engine.Pin(0), Payload: []byte(`{"poison":1}`)}
		require.NoError(t, r.first.Try(func(n *node.Node) error {
			return n.ProduceBatch("orders", []engine.Message{poison})
		}))
		r.send(engine.Message{ID: "x"})
		r.awaitState(remote.RejectedRecord)
		r.must(func(m *remote.Remotes) error { return m.Skip(r.tie, metastore.Skip{}) })
		r.catchUp()
		require.Equal(t, []message{{Payload: []byte("{}"), ID: "x"}}, r.stored)
	})
}

// RCL-08: a duplicate stands in for an original that was compacted before the link could send it.
func TestDuplicateOfATombstoneIsSent(t *testing.T) {
	run(t, one, func(r *rig) {
		r.track()
		r.topic = trackedTopic
		require.NoError(t, r.first.Try(func(n *node.Node) error {
			_, err := n.AlterTopic("orders", engine.TopicPatch{DeleteAcked: new(true)})
			require.NoError(t, err)
			large := engine.Message{ID: "x", Partition: engine.Pin(0), Payload: make([]byte, 64<<10)}
			return n.ProduceBatch("orders", []engine.Message{large})
		}))
		d, err := r.first.Consume("orders", 0, time.Second)
		require.NoError(t, err)
		require.NoError(t, r.first.Ack(d))
		r.Sleep(15 * time.Second)

		require.NoError(t, r.tryAttach(1, remote.FromEarliest))
		r.send(engine.Message{ID: "x"})
		r.catchUp()
		require.Equal(t, []message{{Payload: []byte("{}"), ID: "x"}}, r.stored)
	})
}
