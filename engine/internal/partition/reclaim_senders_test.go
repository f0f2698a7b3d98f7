package partition_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/internal/partition"
	"narad/engine/private"
	"narad/engine/routing"
	"narad/engine/topicdir"
	"narad/internal/metastore"
	"narad/segment"
	"narad/sim"
	"narad/sim/enginetest"
)

// A report about something else must not pass for that of a partition which may still resend.
func TestSurveyCountsOnlyTheParentsFeeds(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "parent", Partitions: 1})
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1})
		state := l.Engine.Metastore().State()
		parent, _ := state.Topic("parent")
		child, _ := state.Topic("t")
		link := metastore.Link{Child: "t", Epoch: "0123456789abcdef"}
		tie := metastore.ParentLink{Parent: "parent", ParentID: parent.ID, Link: link}
		attach, err := metastore.Attach(tie, child.ID)(state)
		require.NoError(t, err)
		state, err = state.Apply(attach)
		require.NoError(t, err)

		for i, f := range []routing.Feed{
			{Link: link.Epoch, Parent: parent.ID},
			{Link: link.Epoch, Parent: child.ID},
			{Link: link.Epoch, Parent: parent.ID, Partition: -1},
			{Link: link.Epoch, Parent: parent.ID, Partition: 1},
			{Link: "an earlier link", Parent: parent.ID},
		} {
			s := partition.NewSurvey(state, []routing.Senders{{Feeds: []routing.Feed{f}}})
			_, complete := s.Feeds("t")
			require.Equal(t, i == 0, complete, "%+v", f)
		}
	})
}

// RCL-04: a record stays while a WAL, a spill log or a parent may send it again.
func TestEverySenderPinsItsRecords(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(enginetest.PlainSpec(0))
		l.CreateTopic(engine.TopicSpec{Name: "child", Partitions: 1})
		l.ProduceInto(0, enginetest.Texts(3)...)
		link := l.Attach("t", "child", 0)
		l.Close()
		l.MustBoot()
		l.Call(func(e *engine.Core) {
			const feed = 7
			pin := func(topic string, source uint32, next uint64) private.DiskPin {
				s, pin := e.Shared().Survey()
				require.Zero(t, pin)
				return s.Resender(topic, []segment.Ceiling{{Source: source, Next: next}})
			}
			at := firstPartition(l).Address()
			file := topicdir.Cursors{
				Incarnation: at.Incarnation,
				Cursors:     []topicdir.Cursor{{Child: "child", Epoch: link.Epoch, Next: 2}},
			}
			status, err := e.PartitionStatus(at)
			require.NoError(t, err)
			require.EqualValues(t, 3, status.HighWatermark)

			l.Machine.SetFaults(sim.FaultPlan{SyncEIO: 1e6, Only: enginetest.Contains(topicdir.CursorsName)})
			require.Error(t, e.SaveCursors(at, 0, file, []uint32{feed}))
			l.Machine.ClearFaults()
			require.Equal(t, private.PinParent, pin("child", feed, 1).By, "no cursor is durable")
			require.NoError(t, e.SaveCursors(at, 0, file, []uint32{feed}))
			require.Zero(t, pin("child", feed, 2))
			require.Equal(t, private.PinParent, pin("child", feed, 3).By)
			require.Zero(t, pin("child", feed+1, 3), "they are another sender's")

			own, err := e.Senders()
			require.NoError(t, err)
			source, next := own.WAL.Source, own.WAL.End+1
			l.Machine.SetFaults(sim.FaultPlan{WriteEIO: 1e6, Only: enginetest.SegmentsOf("p00000")})
			require.NoError(t, e.Produce(engine.Message{Topic: "t", Payload: []byte("x")}))
			require.False(t, e.AwaitDispatched(e.Now().Add(time.Millisecond)))
			require.True(t, e.Shared().Host().MayResend(segment.Ceiling{Source: source, Next: next}))
			require.False(t, e.Shared().Host().MayResend(segment.Ceiling{Source: source + 1, Next: next}))
			e.Env().Sleep(dispatch.SpillAfter + 5*time.Second)
			require.Zero(t, pin("child", source, next), "the WAL has passed it")
			require.Equal(t, private.PinIngress, pin("t", source, next).By, "it is spilled")
		})
	})
}

// RCL-03: nothing is removed on the word of a stale replica, or of only some nodes.
func TestSurveyNeedsTheWholeCluster(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		n := c.Nodes[1]
		pin := func() (pin private.DiskPin) {
			n.Call(func(e *engine.Core) { _, pin = e.Shared().Survey() })
			return pin
		}
		require.Zero(t, pin())
		n.Silent = "n2"
		require.Equal(t, private.DiskPin{By: private.PinNode, Node: "n2"}, pin())
		n.Lapsed = true
		require.Equal(t, private.PinQuorum, pin().By)
		n.Lapsed, c.MetaErr = false, metastore.ErrNoLeader
		require.Equal(t, private.PinQuorum, pin().By)
	})
}

// RCL-04: only the leader reports a cursor, since its successor may have moved it back.
func TestDeposedLeaderReportsNoCursor(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		n, link := c.Leader, metastore.Link{Epoch: "0123456789abcdef"}
		for _, deposed := range []bool{false, true} {
			n.Call(func(e *engine.Core) {
				p := firstPartition(n.Lab)
				if deposed {
					c.OnApplied = func() {
						c.OnApplied, c.Leader = nil, c.Nodes[1]
						c.Term++
						e.Env().Sleep(time.Second)
					}
				}
				file := topicdir.Cursors{
					Incarnation: p.Address().Incarnation,
					Cursors:     []topicdir.Cursor{{Child: "child", Epoch: link.Epoch}},
				}
				require.NoError(t, e.SaveCursors(p.Address(), uint64(c.Term), file, []uint32{1}))
				_, reported := p.SavedCursor(link)
				require.Equal(t, !deposed, reported)
			})
		}
	})
}

func TestSurveyOfAClosedEngineReleasesNothing(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.Call(func(e *engine.Core) {
			require.NoError(t, e.Close())
			_, pin := e.Shared().Survey()
			require.Equal(t, private.PinPending, pin.By)
		})
	})
}
