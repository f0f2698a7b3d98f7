package partition_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"path"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/committer"
	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/engine/internal/entry"
	"narad/engine/internal/partition"
	"narad/engine/ledger"
	"narad/engine/private"
	"narad/engine/routing"
	"narad/engine/topicdir"
	"narad/env"
	"narad/env/vfs"
	"narad/inflight"
	"narad/internal/metastore"
	"narad/internal/testutil/testsize"
	"narad/segment"
	"narad/sim"
	"narad/sim/enginetest"
)

func numberedPayloads(from, to int) (payloads []string) {
	for i := from; i < to; i++ {
		payloads = append(payloads, fmt.Sprint("message ", i))
	}
	return payloads
}

// delayedMessages returns messages that are all due after d.
func delayedMessages(n int, d time.Duration) (messages []engine.Message) {
	for _, p := range numberedPayloads(0, n) {
		messages = append(messages, engine.Message{Payload: []byte(p), Delay: d})
	}
	return messages
}

func TestReplicasAgreeAcrossLeadersAndPowerLosses(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		for round := range 6 {
			leader := c.Elect(2 - round%3) // mostly to a node whose clock is behind
			other := c.Nodes[round%2]
			other.Produce("t", numberedPayloads(10*round, 10*round+10)...)
			if other != leader {
				refuses(other, "t")
				other.Machine.PowerLoss()
				other.Up()
			}
			require.Equal(t, numberedPayloads(10*round, 10*round+10), drain(c, "t"))
		}
		files := agree(c, "t")
		require.EqualValues(t, 59, files.acks.Committed)
		for i, r := range files.records[1:] {
			require.GreaterOrEqual(t, r.CommittedMs, files.records[i].CommittedMs)
			require.False(t, r.Origin.IsZero())
			require.NotEqual(t, r.Attributes().ID, files.records[i].Attributes().ID)
		}
		for _, n := range c.Nodes {
			require.Zero(t, n.Repairs)
		}
	})
}

// One node catches up from the log and one from a fill, with several partitions in each group.
func TestEveryPartitionOfAGroupIsReplicated(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		const partitions = 2 * metastore.Groups
		spec := engine.TopicSpec{Name: "t", Partitions: partitions, Tracked: true}
		spec.Replicas = 3
		c.Leader.CreateTopic(spec)
		c.Leader.CreateTopic(engine.TopicSpec{Name: "plain"})
		c.Sleep(time.Second)
		c.Nodes[1].Cut, c.Nodes[2].Cut = true, true
		var batch []engine.Message
		for i, p := range numberedPayloads(0, partitions) {
			batch = append(batch, engine.Message{Partition: engine.Pin(int32(i)), Payload: []byte(p)})
		}
		send(c.Leader, batch...)
		for range 2 { // each goes to the partition that knows its ID
			send(c.Leader, engine.Message{ID: "once", Payload: []byte("once")})
		}
		c.Nodes[1].OnFetch = func() { t.Error("it has skipped entries") }
		c.Nodes[1].Cut = false
		compact(c)
		c.Nodes[2].Cut = false
		c.Await("the fill", func() bool { return c.Nodes[2].Synced >= c.Base })

		for _, i := range []int{1, 2} {
			c.Elect(i).Call(func(e *engine.Core) {
				for p := range int32(partitions) {
					d, err := e.Replay("t", p, 0)
					require.NoError(t, err)
					require.Equal(t, batch[p].Payload, d.Payload)
				}
			})
		}
		require.Len(t, drain(c, "t"), partitions+1)
	})
}

// The trio refuses a longer entry.
func TestLargeBatchTakesSeveralEntries(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		send(c.Leader, slices.Repeat([]engine.Message{{Payload: make([]byte, entry.TargetBytes/8)}}, 11)...)
		require.Len(t, drain(c, "t"), 11)
	})
}

// A node that may have missed a change must not act on what it takes a group's partitions to be.
func TestReplicaBehindItsMetastoreIsNotReady(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		n := c.Nodes[1]
		notReady := func(e *engine.Core) {
			r := e.Replica(1)
			for _, err := range []error{r.Verify(), r.SetAside()} {
				require.ErrorIs(t, err, routing.ErrNotReady)
			}
		}
		n.Cut = true
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		require.ErrorIs(t, fillWith(n, func(entry.Entry, []byte) {}), routing.ErrNotReady)

		n.Machine.SetFaults(sim.FaultPlan{MetaEIO: 1_000_000, Only: enginetest.Contains("topics/t")})
		n.Call(func(e *engine.Core) {
			n.Store.Publish(c.Meta)
			notReady(e) // the follower has yet to run
			e.Env().Sleep(time.Second)
			notReady(e) // it has failed
		})
		n.Machine.ClearFaults()
		require.NoError(t, verify(n))

		n.Machine.CrashProcess()
		c.MetaErr = metastore.ErrNoLeader
		n.Up()
		n.Call(func(e *engine.Core) {
			require.Error(t, e.DeleteTopic("t"))
			e.Env().Sleep(time.Second)
			notReady(e)
		})
	})
}

func TestRecordsAreSequencedOnlyByTheirLeader(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		x := firstPartition(c.Leader.Lab).Replica().Entry(entry.Records, 0)
		sequence := func(n *enginetest.Peer) (err error) {
			b := x.EncodeRecords(make([]segment.Record, 1))
			n.Call(func(e *engine.Core) { err = e.Replica(1).Sequence(b) })
			return err
		}
		require.ErrorIs(t, sequence(c.Nodes[1]), routing.ErrNotReady)
		c.Leader.PurgeTopic("t")
		require.ErrorIs(t, sequence(c.Leader), engine.ErrTopicChanged)
		x.Version = math.MaxUint64
		require.ErrorIs(t, sequence(c.Leader), routing.ErrNotReady)

		c.Nodes[1].Call(func(e *engine.Core) {
			e.AttachGroups(nil) // as before the groups have started
			require.ErrorContains(t, e.ProduceBatch("t", delayedMessages(1, 0)), "replication has not started")
		})
		c.Leader.Lapsed = true
		c.Leader.Call(func(e *engine.Core) {
			require.ErrorContains(t, e.ProduceBatch("t", delayedMessages(1, 0)), "membership lease has expired")
		})
	})
}

func TestGroupIsAwaitedByConsumers(t *testing.T) {
	for _, durable := range []bool{false, true} {
		enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
			c.CreateTopic(engine.TopicSpec{Name: "t", DurableLeases: durable})
			c.Leader.Call(func(e *engine.Core) { require.Equal(t, durable, e.Replica(1).Awaited()) })
			c.Leader.StartConsume(engine.AnyPartition, 20*time.Second)
			c.Sleep(time.Second)
			c.Leader.Call(func(e *engine.Core) { require.True(t, e.Replica(1).Awaited()) })
			passes := enginetest.Count[event.PumpPass](c.Leader.Lab)
			c.Sleep(time.Second)
			require.Equal(t, passes, enginetest.Count[event.PumpPass](c.Leader.Lab), "a tick wakes nobody")
			c.Leader.DeleteTopic("t")
			c.Leader.Call(func(e *engine.Core) { require.False(t, e.Replica(1).Awaited()) })
		})
	}
}

func TestFlushWaitsForProposedRecords(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		flush := func(n *enginetest.Peer) (ok bool) {
			n.Call(func(e *engine.Core) { ok = e.AwaitDispatched(e.Env().Now().Add(time.Second)) })
			return ok
		}
		c.Leader.Cut = true
		c.Leader.Produce("t", "a")
		c.Leader.RequireEmpty("t", 0)
		require.Positive(t, c.Leader.Hurries, "a consumer wants the record")
		require.False(t, flush(c.Leader))
		require.True(t, flush(c.Nodes[1]))
		c.Leader.Cut = false
		require.True(t, flush(c.Leader))
	})
}

func TestDeposedLeaderLeavesNoTrace(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t", Tracked: true, Backoff: []time.Duration{time.Hour}})
		old := c.Leader
		old.Produce("t", "a", "b", "c")
		agree(c, "t")
		old.Cut = true
		c.Elect(1)

		require.NoError(t, old.Ack(old.MustConsume("t")))
		failed, held := old.MustConsume("t"), old.MustConsume("t")
		old.Call(func(e *engine.Core) { require.NoError(t, e.Nack("t", failed.Handle)) })
		c.Sleep(3 * time.Second)
		old.Cut = false
		agree(c, "t")
		require.ErrorIs(t, old.Ack(held), private.ErrElsewhere)

		c.Elect(0)
		require.ErrorIs(t, old.Ack(held), engine.ErrLeaseGone)
		require.Equal(t, []string{"a", "b", "c"}, drain(c, "t"))
	})
}

func TestFullQuorumRefusesRecordsButNotAcks(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		c.Leader.Produce("t", "accepted")
		c.QuorumFull = true
		c.Leader.Call(func(e *engine.Core) {
			require.ErrorIs(t, e.ProduceBatch("t", []engine.Message{{Payload: []byte("refused")}}), engine.ErrDiskFull)
		})
		require.Equal(t, []string{"accepted"}, drain(c, "t"))
		require.Zero(t, agree(c, "t").acks.Committed)
	})
}

func TestHandoverUndoesNoAck(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		old := c.Leader
		old.Produce("t", "a", "b", "c")
		a, b := old.MustConsume("t"), old.MustConsume("t")
		old.Call(func(e *engine.Core) {
			require.NoError(t, e.Ack("t", b.Handle))
			old.EachReplica(routing.Replica.PrepareHandover)
			require.ErrorIs(t, e.Ack("t", a.Handle), private.ErrFrozen)
		})
		c.Elect(1)
		require.Equal(t, []string{"a", "c"}, drain(c, "t"))
	})
}

// The ledger changes while its checkpoint waits for a run.
func TestHandoverShipsWhatFollowsAWaitingCheckpoint(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{LedgerEntries: 1}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t", Tracked: true})
		old := c.Leader
		old.FailReads(".run")
		send(old, append(delayedMessages(10, time.Hour), engine.Message{Payload: []byte("acked")})...)
		d, led := old.MustConsume("t"), firstPartition(old.Lab).Replica().Tenure().Load()
		c.Await("a checkpoint waits", func() bool { return led.Waiting() != nil })
		require.True(t, led.Names(led.Waiting().Unsent()[0].ID))
		require.False(t, led.Names(math.MaxUint64))
		old.Call(func(e *engine.Core) {
			require.NoError(t, e.Ack("t", d.Handle))
			old.Machine.ClearFaults()
			firstPartition(old.Lab).Replica().Ship(led, 0, partition.FullBatch)
			require.NotNil(t, led.Waiting(), "it has exceeded its number of chunks")
			old.EachReplica(routing.Replica.PrepareHandover)
		})
		c.Elect(1)
		require.Empty(t, drain(c, "t"))
	})
}

func TestFollowerHasNothingToHandOverOrCount(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		c.Nodes[1].Call(func(e *engine.Core) {
			e.WatchHandovers(func(dispatch.Address, uint64, env.Instant) (topicdir.Cursors, bool) {
				return topicdir.Cursors{}, true
			})
			e.Replica(1).PrepareHandover()
			require.Empty(t, c.Log)
			p := firstPartition(c.Nodes[1].Lab)
			require.True(t, p.Halted() && !p.InDoubt())
			_, err := p.Replica().CommitOnce(routing.Commit{Records: make([]segment.Record, 1)})
			require.ErrorIs(t, err, private.ErrElsewhere)
			require.ErrorIs(t, p.Replica().SaveCursors(1, topicdir.Cursors{}, nil), private.ErrElsewhere)

			for _, phase := range []event.Phase{event.Awaited, event.Elsewhere} {
				p.State().Store(uint32(phase))
				stats, err := e.Stats("t")
				require.NoError(t, err)
				require.Empty(t, stats)
			}
		})
	})
}

// An idle leader that closed the partition would reopen it from files that lack the ack.
func TestAckSurvivesALateProposal(t *testing.T) {
	testsize.Require(t, testsize.Medium) // it simulates ten clusters
	pause := func(c *enginetest.Trio) { c.Leader.Engine.Env().Sleep(10 * time.Second) }
	for name, obstruct := range map[string]func(c *enginetest.Trio){
		"no tick": func(c *enginetest.Trio) { c.Leader.Jobs = append(c.Leader.Jobs, func() { pause(c) }) },
		"slow":    func(c *enginetest.Trio) { c.OnPropose = func() error { pause(c); return nil } },
		"refused": func(c *enginetest.Trio) { c.OnPropose = func() error { return engine.ErrUnavailable } },
		"pending": func(c *enginetest.Trio) { c.Leader.Cut = true },
		"unsaved": func(c *enginetest.Trio) { c.Leader.Unsynced = true },
	} {
		for _, tracked := range []bool{false, true} {
			enginetest.RunTrio(t, engine.Options{IdleAfter: time.Second}, func(c *enginetest.Trio) {
				c.CreateTopic(engine.TopicSpec{Name: "t", Tracked: tracked})
				n := c.Leader
				if tracked { // so that only the ledger has the ack
					send(n, delayedMessages(1, time.Hour)...)
				}
				n.Produce("t", "a")
				d := n.MustConsume("t")
				agree(c, "t")
				obstruct(c)
				c.Sleep(2 * enginetest.TrioStep)
				require.NoError(t, n.Ack(d))
				c.Sleep(5 * time.Second)
				n.RequireEmpty("t", 0)

				c.OnPropose, n.Cut = nil, false
				c.Sleep(6 * time.Second)
				c.Elect(1)
				require.Empty(t, drain(c, "t"), name)
			})
		}
	}
}

// A partition may begin its tenure on arrival, while Lead is still at work on the others.
func TestLeadKeepsATenureThatHasBegun(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		n := c.Leader
		n.Cut = true
		n.Produce("t", "a")
		n.Call(func(e *engine.Core) { require.NoError(t, e.Replica(1).Lead(n.Term(1))) })
		n.Produce("t", "b")
		n.Cut = false
		require.Equal(t, []string{"a", "b"}, drain(c, "t"))
	})
}

// A partition arrives after Lead has checked the others, and cannot be opened.
func TestFailedLeadServesNothing(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		n := c.Nodes[1]
		n.Cut = true
		late := engine.TopicSpec{Name: "late", Partitions: metastore.Groups}
		late.Replicas = 3
		c.Leader.CreateTopic(late)
		n.Machine.SetFaults(sim.FaultPlan{OpenEIO: 1_000_000, Only: func(path string) bool {
			return strings.Contains(path, "late/") && strings.HasSuffix(path, topicdir.UsedSuffix)
		}})
		n.Start(func(*engine.Core) { holdOpenMu(n.Lab, 5*time.Second) })
		c.Sleep(enginetest.TrioStep)
		led := n.Start(func(e *engine.Core) {
			require.ErrorIs(t, e.Replica(1).Lead(n.Term(1)), syscall.EIO)
		})
		c.Sleep(enginetest.TrioStep)
		n.Call(func(*engine.Core) { n.Store.Publish(c.Meta) })
		led()
		refuses(n, "t")
	})
}

// The leader's ledger reads the runs that it has proposed, so their chunks must not rewrite them.
func TestLeaderLeavesItsOwnRunsAlone(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{LedgerEntries: 1}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t", Tracked: true})
		n := c.Leader
		send(n, delayedMessages(10, time.Hour)...)
		x := firstPartition(n.Lab).Replica().Entry(entry.Run, 0)
		x.ID, x.Body = agree(c, "t").ledger.Runs[0].ID, []byte("a chunk")
		n.Call(func(e *engine.Core) {
			require.NoError(t, e.Replica(1).Apply([][]byte{x.Encode(0)}, 0, routing.UnknownClock))
		})
		files(n, "t") // it reads the runs
	})
}

func TestHandoverShipsTheLastCursors(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		id := firstPartition(c.Leader.Lab).Address().Incarnation
		last := topicdir.Cursors{Incarnation: id, Cursors: []topicdir.Cursor{{Child: "c"}}}
		c.Leader.Call(func(e *engine.Core) {
			e.WatchHandovers(func(dispatch.Address, uint64, env.Instant) (topicdir.Cursors, bool) {
				return last, true
			})
			e.Replica(1).PrepareHandover()
		})
		found, err := topicdir.ReadCursors(c.Elect(1).PartitionDir())
		require.NoError(t, err)
		require.Equal(t, last, found)
	})
}

// A node that has lost its seat must not go on using a directory that is about to be removed.
func TestUnseatedReplicaIsReleased(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		c.Leader.Produce("t", "a")
		agree(c, "t")
		s := &enginetest.MoveSource{Peer: c.Nodes[2]}
		spare := metastore.Member{ID: "n3", Volume: "n3", Level: metastore.Level}
		s.Decide(metastore.PutMember(spare))
		s.Machine.SetFaults(sim.FaultPlan{MetaEIO: 1e6, NoEffect: true, Op: sim.OpRename})
		s.Decide(c.Meta.Group(1).Replace(s.Name, "n3"))
		s.Decide(c.Meta.Group(1).Converged())
		s.Call(func(e *engine.Core) {
			_, err := e.Replica(1).Serve(firstPartition(s.Lab).Replica().Entry(entry.AskState, 0).Encode(0))
			require.ErrorIs(t, err, routing.ErrNotReady)
			at := metastore.PartitionEpoch{Topic: "t", Incarnation: firstPartition(s.Lab).Address().Incarnation}
			require.ErrorIs(t, e.InTopic(at, func(vfs.Dir) error { return nil }), engine.ErrNotPlaced)
			require.NoError(t, errors.Join(e.Replica(1).Sync(), e.Replica(1).SetAside()))
		})
		require.Zero(t, s.Repairs)
	})
}

// A replica whose disk has no byte left refuses new records, and applies those that are committed.
func TestFullReplicaAppliesWhatIsCommitted(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{SegmentBytes: 8192, WALSegmentBytes: 8192}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		n := c.Nodes[1]
		n.Cut = true
		n.Machine.CrashProcess()
		n.Machine.Disk().SetCapacity(16 * enginetest.MiB)
		n.Up()
		n.Call(func(e *engine.Core) { e.Replica(1) })
		c.Leader.Produce("t", "a")
		c.Sleep(2 * time.Second) // for the reserve to grow
		n.FillDisk()
		c.Sleep(2 * time.Second)
		n.Call(func(e *engine.Core) {
			require.ErrorIs(t, e.Replica(1).Sequence(c.Log[0].Entry), engine.ErrDiskFull)
			require.NoError(t, n.CatchUp())
			require.NoError(t, e.Replica(1).Sync())
		})
	})
}

// A task may still have a replica that a purge has retired, or whose directory has left the node.
func TestFormerReplicaTouchesNothing(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		n := c.Leader
		retired := firstPartition(n.Lab).Replica()
		led := retired.Tenure().Load()
		n.PurgeTopic("t")
		n.Produce("t", "a")
		n.MustConsume("t")
		n.Call(func(*engine.Core) {
			_, changed := retired.TakeChanges(led, partition.FullBatch)
			require.False(t, changed, "it ships its successor's acks")
			released := firstPartition(n.Lab).Replica()
			released.Release()
			for _, r := range []*partition.Replica{retired, released} {
				require.ErrorIs(t, r.Check(fs.ErrNotExist), routing.ErrReplicaDamaged)
				require.Zero(t, n.Repairs)
			}
		})
	})
}

func TestEntryOfAnotherGroupIsRefused(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		c.Leader.CreateTopic(engine.TopicSpec{Name: "plain"})
		c.Leader.Call(func(e *engine.Core) {
			x := firstPartition(c.Leader.Lab).Replica().Entry(entry.Oldest, 0)
			plain, _ := e.Metastore().Get("plain")
			for _, x.At = range []dispatch.Address{x.At, {Topic: "plain", Incarnation: plain.ID}} {
				err := e.Replica(2).Apply([][]byte{x.Encode(0)}, 0, routing.UnknownClock)
				require.ErrorIs(t, err, routing.ErrNotReady)
			}
		})
	})
}

// After a recovery, the founder's log may have entries for what the metastore has forgotten.
func TestOnlyAFounderSkipsEntriesOfLostMetadata(t *testing.T) {
	hole := func(x entry.Entry) []byte {
		x.Offset = 5
		return x.EncodeRecords(make([]segment.Record, 1))
	}
	acks := func(x entry.Entry) []byte { return x.WithAcks(inflight.State{Committed: 5}).Encode(0) }
	unknown := func(x entry.Entry) []byte {
		x.At.Topic, x.Version = "lost", math.MaxUint64
		return x.Encode(0)
	}
	bad := func(x entry.Entry) []byte { x.Kind = entry.Cursors; return x.Encode(0) }
	for name, test := range map[string]struct {
		entry         func(entry.Entry) []byte
		founder, used bool
		other         bool // the founder is another node
		converged     bool
		metaErr, want error
	}{
		"hole":            {entry: hole, want: routing.ErrReplicaDamaged},
		"acks":            {entry: acks, want: routing.ErrReplicaDamaged},
		"topic":           {entry: unknown, want: routing.ErrNotReady},
		"founder, hole":   {entry: hole, founder: true},
		"founder, used":   {entry: hole, founder: true, used: true, want: routing.ErrReplicaDamaged},
		"founder, error":  {entry: bad, founder: true, want: entry.ErrMalformed},
		"founded":         {entry: hole, founder: true, converged: true, want: routing.ErrReplicaDamaged},
		"founder, topic":  {entry: unknown, founder: true},
		"not the founder": {entry: unknown, founder: true, other: true, want: routing.ErrNotReady},
		"no quorum":       {entry: unknown, founder: true, metaErr: engine.ErrClosed, want: routing.ErrNotReady},
	} {
		enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
			c.CreateTopic(engine.TopicSpec{Name: "t"})
			if test.used {
				c.Leader.Produce("t", "a")
			}
			n := c.Nodes[1]
			if test.founder {
				ids := slices.Repeat([]uint64{1}, metastore.Groups)
				report, err := metastore.ReportSeats(n.Name, ids)(c.Meta)
				require.NoError(t, err)
				c.Meta, err = c.Meta.Apply(report)
				require.NoError(t, err)
				c.Meta, err = c.Meta.Apply(c.Meta.Group(1).Refound(n.Name))
				require.NoError(t, err)
			}
			if test.converged {
				(&enginetest.MoveSource{Peer: n}).Decide(c.Meta.Group(1).Converged())
			}
			if test.other {
				n = c.Nodes[2]
			}
			c.Sleep(time.Second)
			n.Cut, c.MetaErr = true, test.metaErr
			n.Call(func(e *engine.Core) {
				b := test.entry(firstPartition(n.Lab).Replica().Entry(entry.Oldest, 0))
				err := e.Replica(1).Apply([][]byte{b}, 0, routing.UnknownClock)
				require.ErrorIs(t, err, test.want, name)
			})
		})
	}
}

func TestReplicaWaitsForItsMetastoreAndSkipsPurgedEntries(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.Nodes[1].StaleMeta, c.Nodes[2].Cut = true, true
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		c.Leader.Produce("t", "purged")
		c.Leader.Call(func(e *engine.Core) {
			_, err := e.PurgeTopic("t")
			require.NoError(t, err)
		})
		c.Leader.Produce("t", "kept")
		c.Sleep(2 * time.Second)
		c.Nodes[1].StaleMeta, c.Nodes[2].Cut = false, false
		require.Len(t, agree(c, "t").records, 1)
		c.Elect(1)
		require.Equal(t, []string{"kept"}, drain(c, "t"))
	})
}

func TestIdleReplicasKeepTheirState(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{IdleAfter: time.Second}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t", Tracked: true})
		for round := range 3 {
			c.Leader.Produce("t", numberedPayloads(round, round+1)...)
			require.Equal(t, numberedPayloads(round, round+1), drain(c, "t"))
			c.Sleep(5 * time.Second)
			for _, n := range c.Nodes {
				n.Call(func(e *engine.Core) {
					v, err := e.Describe("t")
					require.NoError(t, err)
					require.False(t, v.Partitions[0].Open, n.Name)
				})
			}
		}
		agree(c, "t")
	})
}

func TestFollowersRemoveWhatTheLeaderHas(t *testing.T) {
	specs := map[string]engine.TopicSpec{
		"retention":    {Name: "t", Retention: time.Hour},
		"delete acked": {Name: "t", DeleteAcked: true},
	}
	for name, spec := range specs {
		t.Run(name, func(t *testing.T) {
			if !spec.DeleteAcked {
				testsize.Require(t, testsize.Long) // it simulates an hour
			}
			enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
				c.CreateTopic(spec)
				c.Leader.Produce("t", "a", "b")
				if spec.DeleteAcked {
					drain(c, "t")
					c.Sleep(20 * time.Second)
				} else {
					c.Sleep(time.Hour + 10*time.Minute)
				}
				for _, n := range c.Nodes {
					require.EqualValues(t, 2, files(n, "t").oldest, n.Name)
				}
				c.Elect(2).Produce("t", "c")
				require.Equal(t, []string{"c"}, drain(c, "t"))
				require.EqualValues(t, 3, agree(c, "t").end)
			})
		})
	}
}

// RET-03, RET-05: a trickle never fills a segment, and never lets a log become empty.
func TestEveryReplicaExpiresATrickle(t *testing.T) {
	testsize.Require(t, testsize.Long) // it simulates hours
	const perHour = 6
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t", Retention: time.Hour})
		for sent := 1; sent <= 3*perHour; sent++ {
			c.Leader.Produce("t", "m")
			c.Sleep(time.Hour / perHour)
			for _, n := range c.Nodes {
				kept := len(files(n, "t").records)
				require.GreaterOrEqual(t, kept, min(sent, perHour-1), n.Name)
				require.LessOrEqual(t, kept, 2*perHour, n.Name)
			}
		}
	})
}

// RET-05: a fill, or a follower that catches up, commits the records of many periods at once.
func TestReplicaStartsASegmentWithEachPeriod(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t", Retention: time.Hour})
		n := c.Nodes[1]
		var records []segment.Record
		for _, hour := range []int64{1, 1, 2, 2, 3} {
			records = append(records, segment.Record{CommittedMs: hour * time.Hour.Milliseconds()})
		}
		r := firstPartition(n.Lab).Replica()
		apply := func(b []byte) {
			n.Call(func(e *engine.Core) { require.NoError(t, e.Replica(1).Apply([][]byte{b}, 0, routing.UnknownClock)) })
		}
		for _, end := range []int{3, 5, 5} { // entries may be applied again
			apply(r.Entry(entry.Records, 0).EncodeRecords(records[:end]))
		}
		for oldest, want := range []int64{0, 0, 2, 2, 4} {
			apply(r.Entry(entry.Oldest, int64(oldest)).Encode(0))
			require.Equal(t, want, files(n, "t").oldest)
		}
	})
}

// RET-05: only a leader runs the reclaimer, so the next term must complete its failed removal.
func TestFormerLeaderCompletesItsRemoval(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		n := c.Leader
		hasOldSegment := func() (found bool) {
			enginetest.Walk(n.Machine.Disk(), func(name string, _ int64) {
				found = found || strings.HasSuffix(name, "/00000000000000000000.log")
			})
			return found
		}
		c.CreateTopic(engine.TopicSpec{Name: "t", DeleteAcked: true})
		n.Produce("t", "a", "b")
		n.Machine.SetFaults(sim.FaultPlan{MetaEIO: 1e6, NoEffect: true, Op: sim.OpRemove, Only: enginetest.HasSuffix(".log")})
		drain(c, "t")
		c.Await("a follower removes it", func() bool { return files(c.Nodes[2], "t").oldest == 2 })
		require.True(t, hasOldSegment())

		n.Machine.ClearFaults()
		c.Elect(2)
		c.Await("the segment goes", func() bool { return !hasOldSegment() })
	})
}

// RET-05: on two followers, such a file would otherwise stop all the topics of the group.
func TestUndeletableSegmentHoldsUpNoEntry(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{IdleAfter: partition.ReclaimBackoff / 2}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t", DeleteAcked: true})
		c.Leader.Produce("t", "a")
		agree(c, "t")
		n, calls := c.Nodes[1], 0
		old := topicdir.PartitionPath(engine.Key{Topic: "t"}) + "/" + segment.File{}.Name()
		n.Machine.SetFaults(sim.FaultPlan{MetaEIO: 1e6, NoEffect: true, Only: func(path string) bool {
			if strings.HasSuffix(path, old) {
				calls++
			}
			return strings.HasSuffix(path, old)
		}, Op: sim.OpRemove})
		probeFor := func(d time.Duration) {
			for range d / time.Second {
				c.Sleep(time.Second)
				n.Call(func(e *engine.Core) { require.NoError(t, e.Replica(1).Probe()) })
			}
		}
		drain(c, "t")
		c.Await("the removal fails", func() bool { return firstPartition(n.Lab).Replica().RemoveAt().Load() != 0 })
		c.Leader.Produce("t", "b")
		calls = 0
		probeFor(3 * partition.ReclaimBackoff)
		require.Len(t, files(n, "t").records, 1)
		require.InDelta(t, 3, calls, 1, "retries")

		n.Machine.ClearFaults()
		probeFor(partition.ReclaimBackoff)
		n.Call(func(e *engine.Core) {
			_, err := e.Root().Stat(old)
			require.ErrorIs(t, err, fs.ErrNotExist)
		})
		require.Zero(t, firstPartition(n.Lab).Replica().RemoveAt().Load(), "it goes on trying")
	})
}

// A refound reuses the offsets beyond the founder's end, which Trim may have been told to remove.
func TestFailedTrimRemovesNoLaterRecord(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		c.Leader.Produce("t", "old")
		agree(c, "t")
		n := c.Nodes[1]
		n.Machine.SetFaults(sim.FaultPlan{MetaEIO: 1e6, NoEffect: true, Op: sim.OpRemove, Only: enginetest.HasSuffix(".log")})
		require.NoError(t, trimBelow(n, 10))
		n.Machine.ClearFaults()
		c.Leader.Produce("t", "new")
		c.Sleep(partition.ReclaimBackoff)
		n.Call(func(e *engine.Core) { require.NoError(t, e.Replica(1).Probe()) })
		require.EqualValues(t, 1, files(n, "t").oldest)
	})
}

// trimBelow trims t as if the source had removed the records below oldest.
func trimBelow(n *enginetest.Peer, oldest int64) (err error) {
	n.Call(func(e *engine.Core) {
		err = e.Replica(1).Trim(func([]byte) ([]byte, error) {
			b := firstPartition(n.Lab).Replica().Entry(entry.Oldest, oldest).Encode(0)
			return append(binary.AppendUvarint(nil, uint64(len(b))), b...), nil
		})
	})
	return err
}

// withIdleFollower runs a script on a follower that has one record, and hears nothing more.
func withIdleFollower(t *testing.T, script func(n *enginetest.Peer, r *partition.Replica)) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		c.Leader.Produce("t", "old")
		agree(c, "t")
		n := c.Nodes[1]
		n.Cut = true
		script(n, firstPartition(n.Lab).Replica())
	})
}

// A fill ends the retries of a removal. A log that does not open only postpones them.
func TestRemovalIsRetriedAfterAChange(t *testing.T) {
	for _, change := range []string{"forgotten", "filling", "unreadable"} {
		withIdleFollower(t, func(n *enginetest.Peer, r *partition.Replica) {
			n.Machine.SetFaults(sim.FaultPlan{
				MetaEIO: 1e6, NoEffect: true, Op: sim.OpRemove, Only: enginetest.HasSuffix(".log"),
			})
			require.NoError(t, trimBelow(n, 1))
			n.Machine.ClearFaults()
			n.Call(func(*engine.Core) {
				require.NoError(t, r.Locked(func() error {
					switch change {
					case "forgotten":
						r.Forget()
					case "filling":
						return r.ReplaceExpired(0)
					case "unreadable":
						r.P().DropLog(r.P().Log())
						n.Machine.SetFaults(sim.FaultPlan{OpenEIO: 1e6, Only: enginetest.HasSuffix(".log")})
					}
					return nil
				}))
			})
			n.Sleep(partition.ReclaimBackoff)
			n.Call(func(e *engine.Core) {
				_ = e.Replica(1).Probe()
				at := env.Instant(r.RemoveAt().Load())
				if change == "unreadable" {
					require.Greater(t, at, e.Env().Now())
				} else {
					require.Zero(t, at, change)
				}
			})
		})
	}
}

// Unlike a file that cannot be deleted, a poisoned log or a lost directory fails the removal.
func TestRemovalReportsABrokenLog(t *testing.T) {
	withIdleFollower(t, func(n *enginetest.Peer, r *partition.Replica) {
		n.Machine.AimFault(sim.FailEIO, sim.OpSync, enginetest.HasSuffix(".log"))
		n.Call(func(*engine.Core) {
			require.Error(t, r.Locked(func() error {
				log, err := r.OpenLog()
				require.NoError(t, err)
				_, err = log.Commit([]segment.Record{{Payload: []byte("poison")}})
				return errors.Join(err, log.Flush())
			}))
		})
		require.ErrorIs(t, trimBelow(n, 1), syscall.EIO)
		require.False(t, r.P().View().Open, "the next use must recover the log")
	})
	withIdleFollower(t, func(n *enginetest.Peer, r *partition.Replica) {
		n.Tamper(r.P().Path(), vfs.RemoveAll)
		require.ErrorIs(t, trimBelow(n, 1), routing.ErrReplicaDamaged)
	})
}

// RTY-05: a delay restarts by the longest lag of replication, not by the sum of all so far.
func TestReplicationLagsDoNotAddUp(t *testing.T) {
	withIdleFollower(t, func(n *enginetest.Peer, r *partition.Replica) {
		n.Call(func(e *engine.Core) {
			const lagMs = 5000
			delayed := segment.Record{
				CommittedMs: e.Env().Wall().UnixMilli() - lagMs,
				Fields:      (&segment.Attributes{DelayMs: 1}).Append(nil),
			}
			for range 10 {
				r.RestartDelays([]segment.Record{delayed})
			}
			require.InDelta(t, lagMs, r.P().View().Shift.LagMs, 100)
		})
	})
}

// RTY-05: only a delayed record has a delay to restart. The lag of another would make all late.
func TestPlainRecordRestartsNoDelay(t *testing.T) {
	withIdleFollower(t, func(n *enginetest.Peer, r *partition.Replica) {
		before := r.P().View().Shift
		n.Call(func(*engine.Core) { r.RestartDelays([]segment.Record{{CommittedMs: 1}}) })
		require.Equal(t, before, r.P().View().Shift)
	})
}

func TestTrimRemovesOnlyWhatTheSourceHas(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		n := c.Nodes[2]
		trim := func() {
			n.Call(func(*engine.Core) {
				require.NoError(t, n.EachGroup(func(group int, r routing.Replica) error {
					return r.Trim(func(request []byte) (reply []byte, err error) {
						n.On(c.Leader, func() { reply, err = c.Leader.Engine.Replica(group).Serve(request) })
						return reply, err
					})
				}))
			})
		}
		c.CreateTopic(engine.TopicSpec{Name: "t", DeleteAcked: true})
		c.Leader.Produce("t", "a", "b")
		agree(c, "t")
		n.Cut = true
		trim()
		require.Len(t, files(n, "t").records, 2)

		c.Leader.Produce("t", "c") // so that the source's oldest offset passes the end of the log
		drain(c, "t")
		c.Sleep(20 * time.Second)
		c.Leader.Produce("t", "d")
		trim()
		require.Empty(t, files(n, "t").records)

		n.Cut = false
		agree(c, "t")
		c.Elect(2)
		require.Equal(t, []string{"d"}, drain(c, "t"))
	})
}

// The source reclaims, spills and takes messages between any two requests of the fill.
func TestFillWhileTheSourceChanges(t *testing.T) {
	testsize.Require(t, testsize.Long) // it copies megabytes
	enginetest.RunTrio(t, engine.Options{SegmentBytes: 64 << 10, LedgerEntries: 1}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "big", DeleteAcked: true})
		c.CreateTopic(engine.TopicSpec{Name: "t", Tracked: true})
		c.CreateTopic(engine.TopicSpec{Name: "purged"})
		source, n := c.Leader, c.Nodes[2]
		source.Produce("purged", "old")
		for range 8 {
			source.Produce("big", string(bytes.Repeat([]byte("x"), 600<<10)))
		}
		for range 10 {
			send(source, delayedMessages(1000, time.Hour)...)
		}
		c.Sleep(10 * time.Second) // until the runs are merged
		compact(c)
		require.NotEmpty(t, files(source, "t").ledger.Runs)

		fetches, served := 0, 0
		n.OnFetch = func() {
			for fetches++; served < min(fetches, 20); {
				n.Engine.Env().Sleep(enginetest.TrioStep)
			}
		}
		wipe(n)
		sent := 10_000
		for ; served < 20; served++ {
			c.Await("the next request", func() bool { return fetches > served })
			switch served {
			case 3: // one response with records has arrived
				require.Len(t, drain(c, "big"), 8)
				c.Sleep(20 * time.Second)
				require.EqualValues(t, 8, files(source, "big").oldest)
				source.Produce("big", "after")
			case 9:
				source.Call(func(e *engine.Core) {
					_, err := e.PurgeTopic("purged")
					require.NoError(t, err)
				})
				source.Produce("purged", "new")
			default:
				send(source, delayedMessages(1000, time.Hour)...)
				sent += 1000
			}
			c.Sleep(300 * time.Millisecond)
		}
		agree(c, "big")
		agree(c, "purged")
		require.NotEmpty(t, agree(c, "t").ledger.Runs)

		c.Elect(2)
		require.Equal(t, []string{"after"}, drain(c, "big"))
		require.Equal(t, []string{"new"}, drain(c, "purged"))
		n.Call(func(e *engine.Core) {
			stats, err := e.Stats("t")
			require.NoError(t, err)
			require.EqualValues(t, sent, stats[0].Delayed)
		})
	})
}

// A founder whose fill was cut short still has entries from before the state that it has copied.
func TestOldRecordsLeaveAFilledLedgerAlone(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{LedgerEntries: 1}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t", Tracked: true})
		from := 0
		for i := range 6 {
			if i == 2 {
				from = len(c.Log) // the ledger has runs by now
			}
			send(c.Leader, delayedMessages(1000, time.Hour)...)
			c.Sleep(time.Second)
		}
		c.Sleep(10 * time.Second) // until the runs are merged
		want := agree(c, "t")

		later := c.Log[from:]
		old := later[slices.IndexFunc(later, func(p routing.Proposal) bool {
			x, _ := entry.Parse(p.Entry)
			return x.Kind == entry.Checkpoint
		})]
		n := c.Nodes[2]
		n.Cut = true
		n.Call(func(e *engine.Core) {
			r := e.Replica(old.Group)
			require.ErrorIs(t, r.ApplyRecords([][]byte{nil}, 0, routing.UnknownClock), entry.ErrMalformed)
			next := firstPartition(n.Lab).Replica().Entry(entry.Records, want.end).EncodeRecords(want.records[:1])
			require.NoError(t, r.ApplyRecords([][]byte{old.Entry, next}, 0, routing.UnknownClock))
			require.NoError(t, r.Sync())
		})
		require.Equal(t, want.end+1, files(n, "t").end)
		require.Equal(t, want.ledger.Runs, files(n, "t").ledger.Runs)
	})
}

// A ledger can outgrow any message: in the log, in a replay of its chunks, and in a fill.
func TestLongJournalIsReplicated(t *testing.T) {
	testsize.Require(t, testsize.Long) // it leases 300,000 messages
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		const messages = 300_000
		c.CreateTopic(engine.TopicSpec{Name: "t", Tracked: true, MaxInFlight: engine.MaxCap, Visibility: time.Hour})
		batch := delayedMessages(1000, 0)
		for range messages / len(batch) {
			send(c.Leader, batch...)
		}
		for leased := 0; leased < messages; { // a leased message is never spilled
			got, err := c.Leader.ConsumeBatch(&private.ConsumeRequest{Wait: time.Second}, 100)
			require.NoError(t, err)
			leased += len(got)
		}
		want := agree(c, "t").ledger
		require.Equal(t, messages, len(want.Entries))

		long := slices.IndexFunc(c.Log, func(p routing.Proposal) bool {
			x, _ := entry.Parse(p.Entry)
			return x.Kind == entry.Checkpoint && len(x.Body) == 0
		})
		require.Positive(t, long)
		n := c.Nodes[2]
		n.OnFetch = func() { t.Error("a replay needs no fill") }
		for _, from := range []int{long - 1, long} {
			n.Machine.CrashProcess() // a power loss would bring the removed chunks back
			n.Synced = from
			n.Up()
			c.Await("the replay", func() bool { return n.Synced == len(c.Log) })
			require.Equal(t, want, files(n, "t").ledger)
		}

		n.OnFetch = nil
		compact(c)
		wipe(n)
		c.Await("the fill", func() bool { return n.Synced == len(c.Log) })
		require.Equal(t, want, files(n, "t").ledger)
	})
}

// A receiver never gets a run's earlier chunks from the log, so its source must not forget them.
func TestFillHasRunsThatArrivedBeforeARestart(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t", Tracked: true})
		replicaOf := func(e *engine.Core) *partition.Replica {
			topic, err := e.Shared().Host().Topic("t")
			require.NoError(t, err)
			return topic.Partitions()[0].Replica()
		}
		const id = 42
		c.Leader.Call(func(e *engine.Core) {
			r := replicaOf(e)
			x := r.Entry(entry.Run, 0)
			x.ID, x.Body = id, []byte("the first chunk")
			require.NoError(t, r.ProposeAndApply(r.Tenure().Load(), x.Encode(0)))
		})
		compact(c)

		source := c.Nodes[1]
		source.Machine.PowerLoss()
		empty := ledger.Run{ID: id + 1} // its receiver would list it, and have no file
		source.Tamper("topics/t/p00000/"+empty.Name(), enginetest.ReplaceBy(nil))
		source.Up()
		source.Call(func(e *engine.Core) {
			r := replicaOf(e)
			reply, err := r.Serve(r.Entry(entry.AskState, 0))
			require.NoError(t, err)
			state, err := entry.ParseAll(reply)
			require.NoError(t, err)
			runs := slices.DeleteFunc(state, func(x entry.Entry) bool { return x.Kind != entry.ReplyRunSize })
			require.Len(t, runs, 1)
			require.EqualValues(t, id, runs[0].ID)

			reply, err = r.Serve(entry.Entry{Kind: entry.AskRun, ID: id})
			require.NoError(t, err)
			require.Contains(t, string(reply), "the first chunk")
		})
	})
}

// A source that took the missing file for damage would need a fill itself.
func TestFillOmitsARunWhoseFirstChunkFailed(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t", Tracked: true})
		agree(c, "t")
		source := c.Nodes[1]
		source.Cut = true
		source.Call(func(e *engine.Core) {
			topic, err := e.Shared().Host().Topic("t")
			require.NoError(t, err)
			r := topic.Partitions()[0].Replica()
			x := r.Entry(entry.Run, 0)
			x.ID, x.Body = 42, []byte("the first chunk")
			isRun := func(path string) bool { return strings.HasSuffix(path, ".run") }
			source.Machine.AimFault(sim.FailEIO, sim.OpCreate, isRun)
			require.Error(t, r.Locked(func() error { return r.Apply([]entry.Entry{x}, routing.UnknownClock) }))

			_, err = r.Serve(r.Entry(entry.AskState, 0))
			require.NoError(t, err)
		})
		require.Zero(t, source.Repairs)
	})
}

// A removal that failed may have taken effect (vfs D6). The retry then has nothing left to remove,
// but must still sync.
func TestRepeatedSetAsideIsDurable(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		c.Leader.Produce("t", "discarded")
		agree(c, "t")
		n := c.Nodes[1]
		n.Cut = true
		n.Call(func(e *engine.Core) {
			path := topicdir.PartitionPath(engine.Key{Topic: "t"})
			dir, err := e.Root().OpenDir(path)
			require.NoError(t, err)
			defer dir.Close()
			r := firstPartition(n.Lab).Replica()
			require.NoError(t, r.Locked(func() error { r.Forget(); return nil }))
			files, err := dir.List()
			require.NoError(t, err)
			for _, f := range files {
				require.NoError(t, dir.Remove(f.Name))
			}
			require.NoError(t, e.Root().Remove(path+topicdir.UsedSuffix))
			require.NoError(t, e.Replica(1).SetAside())

			image := n.Machine.Disk().Clone()
			image.PowerLoss(nil)
			_, _, err = image.Lookup(image.Root(), "data/"+path)
			require.NoError(t, err)
			for _, name := range []string{topicdir.UsedSuffix, "/" + segment.File{}.Name()} {
				_, _, err = image.Lookup(image.Root(), "data/"+path+name)
				require.ErrorIs(t, err, fs.ErrNotExist, name)
			}
		})
	})
}

// REP-04: the group's log may drop the acks that Sync has covered, even if an earlier Sync failed.
func TestFailedSaveOfAcksIsRepeated(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		c.Leader.Produce("t", "acked", "left")
		agree(c, "t")
		n := c.Nodes[1]
		n.Cut = true
		before := len(c.Log)
		require.NoError(t, c.Leader.Ack(c.Leader.MustConsume("t")))
		c.Await("the ack is in the log", func() bool { return len(c.Log) > before })
		n.Machine.AimFault(sim.FailEIO, sim.OpWrite, enginetest.Contains(committer.AheadFile))
		n.Call(func(e *engine.Core) {
			require.ErrorIs(t, errors.Join(n.CatchUp(), e.Replica(1).Sync()), syscall.EIO)
			require.NoError(t, e.Replica(1).Sync())
		})
		n.Cut = false
		agree(c, "t")
	})
}

// R5: the group's log may drop what Sync has covered, so the replica must notice if it loses that.
func TestSyncRecordsTheEndOfAReplica(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		c.Leader.Produce("t", "a")
		agree(c, "t")
		n := c.Nodes[1]
		n.Cut = true
		c.Leader.Produce("t", "b")
		n.Call(func(e *engine.Core) { require.NoError(t, errors.Join(n.CatchUp(), e.Replica(1).Sync())) })
		n.Machine.PowerLoss()
		name := segment.File{}.Name()
		b, err := vfs.ReadFile(n.PartitionDir(), name, enginetest.MiB)
		require.NoError(t, err)
		b = bytes.TrimRight(b, "\x00") // the padding
		n.Tamper("topics/t/p00000/"+name, enginetest.ReplaceBy(b[:len(b)-1]))
		n.Up()
		require.ErrorIs(t, verify(n), routing.ErrReplicaDamaged)
	})
}

// R7
func TestSetAsideKeepsEveryRecord(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		c.Leader.Produce("t", "precious")
		agree(c, "t")
		n := c.Nodes[1]
		n.Cut = true
		for range 2 { // the second time there is nothing to keep
			n.Call(func(e *engine.Core) { require.NoError(t, e.Replica(1).SetAside()) })
		}
		n.Machine.PowerLoss()
		n.Up()
		n.Cut, n.NeedsFill = false, true
		agree(c, "t")

		kept := quarantined(n)
		require.Len(t, kept, 1)
		require.Contains(t, kept[0], "precious")
		n.Call(func(e *engine.Core) { require.NoError(t, e.Replica(1).RemoveAside()) })
		require.Empty(t, quarantined(n))
		agree(c, "t")
	})
}

// quarantined returns the first segments of a node's quarantined copies of the topic t.
func quarantined(n *enginetest.Peer) (all []string) {
	n.Call(func(e *engine.Core) {
		for path := topicdir.PartitionPath(engine.Key{Topic: "t"}) + ".aside-0"; ; path += "+" {
			b, err := vfs.ReadFile(e.Root(), path+"/"+segment.File{}.Name(), 1<<20)
			if errors.Is(err, fs.ErrNotExist) {
				return
			}
			require.NoError(n.T, err)
			all = append(all, string(b))
		}
	})
	return all
}

// corrupt flips a byte in the first record of a node's copy, and restarts the node.
func corrupt(n *enginetest.Peer, topic string) {
	n.Call(func(e *engine.Core) {
		f, err := e.Root().Open(topicdir.PartitionPath(engine.Key{Topic: topic}) + "/" + segment.File{}.Name())
		require.NoError(n.T, err)
		_, err = f.WriteAt([]byte{0xff}, 40)
		require.NoError(n.T, err)
		require.NoError(n.T, f.Sync())
	})
	n.Machine.PowerLoss()
	n.Up()
}

// Otherwise a recovery could choose the corrupt copy as the founder, and discard the intact ones.
func TestVerifyFindsCorruptionInASealedSegment(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{SegmentBytes: 4096}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		for _, p := range []string{strings.Repeat("a", 4096), "b", "c"} {
			c.Leader.Produce("t", p)
			agree(c, "t")
		}
		n := c.Nodes[1]
		require.NoError(t, verify(n))
		n.Cut = true // so that nothing repairs it first
		corrupt(n, "t")
		require.ErrorIs(t, verify(n), routing.ErrReplicaDamaged)
	})
}

func verify(n *enginetest.Peer) (err error) {
	n.Trio.Await("the replica to be ready", func() bool {
		n.Call(func(e *engine.Core) { err = e.Replica(1).Verify() })
		return !errors.Is(err, routing.ErrNotReady)
	})
	return err
}

// withRuns gives all replicas 1,000 delayed messages, and returns the path of a run that has some.
func withRuns(c *enginetest.Trio, delay time.Duration) string {
	c.CreateTopic(engine.TopicSpec{Name: "t", Tracked: true})
	send(c.Leader, delayedMessages(1000, delay)...)
	c.Sleep(5 * time.Second)
	return topicdir.PartitionPath(engine.Key{Topic: "t"}) + "/" + agree(c, "t").ledger.Runs[0].Name()
}

// runHarms spoil the last entry but one of a run, or more.
var runHarms = map[string]func(f vfs.File, size int64) error{
	"short": func(f vfs.File, size int64) error { return f.Truncate(size - 64) },
	"corrupt": func(f vfs.File, size int64) error {
		_, err := f.WriteAt([]byte("rot"), size-40)
		return err
	},
}

func harmFile(n *enginetest.Peer, path string, harm func(vfs.File, int64) error) {
	f, err := n.Engine.Root().Open(path)
	require.NoError(n.T, err)
	size, err := f.Size()
	require.NoError(n.T, errors.Join(err, harm(f, size), f.Sync(), f.Close()))
}

// The source finds its own damage, so that it is filled in turn.
func TestDamagedRunIsNotCopied(t *testing.T) {
	for name, harm := range runHarms {
		t.Run(name, func(t *testing.T) {
			enginetest.RunTrio(t, engine.Options{LedgerEntries: 1}, func(c *enginetest.Trio) {
				run := withRuns(c, time.Minute)
				source := c.Nodes[1]
				source.Cut = true
				source.Call(func(*engine.Core) { harmFile(source, run, harm) })
				n := c.Nodes[2]
				n.Call(func(e *engine.Core) {
					err := e.Replica(1).Fill(func(request []byte) (reply []byte, err error) {
						n.On(source, func() { reply, err = source.Engine.Replica(1).Serve(request) })
						return reply, err
					})
					require.ErrorIs(t, err, routing.ErrReplicaDamaged)
				})
				require.True(t, source.NeedsFill)
				files(n, "t") // which reads its runs
			})
		})
	}
}

func TestReadErrorIsNeitherDamageNorData(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{LedgerEntries: 1}, func(c *enginetest.Trio) {
		withRuns(c, time.Hour)
		n := c.Nodes[1]
		run := files(n, "t").ledger.Runs[0]
		n.Cut = true
		n.Call(func(*engine.Core) {
			r := firstPartition(n.Lab).Replica()
			n.FailReads(".run")
			_, err := r.Serve(entry.Entry{Kind: entry.AskRun, ID: run.ID})
			require.ErrorIs(t, err, syscall.EIO)

			r.SetState(nil)
			n.Machine.AimFault(sim.FailEIO, sim.OpOpen, enginetest.HasSuffix(partition.FillMark))
			_, err = r.Serve(entry.Entry{Kind: entry.AskRecords})
			require.ErrorIs(t, err, syscall.EIO)
		})
		require.Zero(t, n.Repairs)
	})
}

// R5: half a copy is no source and no founder. The next fill goes on with it, however much later.
func TestUnfinishedFillIsKeptButNotUsed(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{LedgerEntries: 1, IdleAfter: time.Second}, func(c *enginetest.Trio) {
		withRuns(c, time.Hour)
		n := c.Nodes[1]
		n.Cut = true
		n.Call(func(*engine.Core) { _ = firstPartition(n.Lab).Replica().Check(fs.ErrNotExist) })
		require.ErrorContains(t, fillWith(n, func(request entry.Entry, reply []byte) {
			if request.Kind == entry.AskRun {
				reply[len(reply)-1] ^= 1
			}
		}), "a copied run")
		require.ErrorContains(t, verify(n), partition.ErrPartial.Error())

		for range 2 { // the first one saves, which counts as a use
			c.Sleep(2 * time.Second)
			n.Call(func(e *engine.Core) { require.NoError(t, e.Replica(1).Sync()) })
		}
		require.NoError(t, fillWith(n, func(request entry.Entry, _ []byte) {
			copies := request.Kind == entry.AskRecords && request.ID != 1 // one is only compared
			require.False(t, copies)
		}))
	})
}

// The next fill does not ask for those chunks again.
func TestCheckpointRemovesNoRunThatAFillHasCopied(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{LedgerEntries: 1}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t", Tracked: true})
		n, run := c.Nodes[1], ledger.Run{ID: 42}
		n.Call(func(*engine.Core) {
			chunk := entry.Entry{Kind: entry.Run, ID: run.ID, Body: []byte("four")}
			source := func(entry.Entry) ([]entry.Entry, error) { return []entry.Entry{chunk}, nil }
			require.NoError(t, firstPartition(n.Lab).Replica().FillChunk(source, entry.Entry{ID: run.ID, Offset: 4}, 0))
		})
		c.Leader.Produce("t", "a")
		c.Sleep(3 * time.Second)
		require.Subset(t, n.PartitionFiles(), []string{ledger.JournalName, run.Name()})
	})
}

func TestFillLeavesOutADeletedTopic(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		n, source := c.Nodes[1], c.Leader
		require.NoError(t, fillWith(n, func(request entry.Entry, _ []byte) {
			if request.Kind == entry.AskState {
				n.On(source, func() { require.NoError(t, source.Engine.DeleteTopic("t")) })
				n.Engine.Env().Sleep(time.Second)
			}
		}))
	})
}

// A source of an older release does not check what it sends.
func TestFillChecksTheRunsThatItHasCopied(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{LedgerEntries: 1}, func(c *enginetest.Trio) {
		run, n := withRuns(c, time.Hour), c.Nodes[1]
		n.Cut = true
		n.Call(func(e *engine.Core) { require.NoError(t, e.Replica(1).SetAside()) })
		harmed := false
		n.OnFetch = func() {
			if _, err := n.Engine.Root().Stat(run); err == nil && !harmed {
				harmFile(n, run, runHarms["corrupt"])
				harmed = true
			}
		}
		n.Cut, n.NeedsFill = false, true
		agree(c, "t")
		require.True(t, harmed)
	})
}

func TestCorruptRecordIsMendedNotSkipped(t *testing.T) {
	points := []string{
		"", "engine: copy set aside, directory not created", "engine: records filled, consumer state not",
	}
	for _, point := range points {
		t.Run(point, func(t *testing.T) {
			// Recovery reads only the newest segment, so a read is the first to find the damage.
			enginetest.RunTrio(t, engine.Options{SegmentBytes: 4096}, func(c *enginetest.Trio) {
				c.CreateTopic(engine.TopicSpec{Name: "t"})
				payloads := []string{strings.Repeat("a", 4096), "b", "c"}
				for _, p := range payloads {
					c.Leader.Produce("t", p)
					agree(c, "t")
				}
				n := c.Nodes[1]
				corrupt(n, "t")
				c.Elect(1)
				_, err := n.Consume("t", 0)
				require.ErrorIs(t, err, routing.ErrReplicaDamaged)
				require.True(t, n.NeedsFill)

				if point != "" {
					n.Machine.ArmCrashAt(sim.PowerFailure, point, 1)
					c.Elect(0)
					c.Await("the crash", func() bool { return !n.Process.Alive() })
					c.Term++
					c.Leader = n
					n.Up()
					c.Sleep(time.Second)
					require.Zero(t, n.Leads, "it leads with half a copy")
				}
				c.Elect(0)
				agree(c, "t")
				c.Elect(1)
				require.Equal(t, payloads, drain(c, "t"))
				require.Len(t, quarantined(n), 1, "the corrupt copy is kept, and no partial one")
			})
		})
	}
}

// A follower's records are never read, so it would count as a copy for as long as it follows.
func TestCorruptionThatRecoveryFindsIsMended(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		for _, p := range numberedPayloads(0, 3) {
			c.Leader.Produce("t", p)
			agree(c, "t")
		}
		n, filled := c.Nodes[1], false
		n.OnFetch = func() { filled = true }
		corrupt(n, "t")
		c.Leader.Produce("t", "more")
		c.Await("it is filled", func() bool { return filled })
		require.Len(t, agree(c, "t").records, 4)
	})
}

// Recovery must not take a corrupt last frame for a torn one, once the group's log has dropped it.
func TestCorruptLastRecordIsMended(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{OpenFiles: 15}, func(c *enginetest.Trio) { // too few to write bounds with each commit
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		for _, p := range []string{"first", "last"} {
			c.Leader.Produce("t", p)
			agree(c, "t")
		}
		n := c.Nodes[1]
		n.Call(func(e *engine.Core) {
			path := topicdir.PartitionPath(engine.Key{Topic: "t"}) + "/" + segment.File{}.Name()
			data, err := vfs.ReadFile(e.Root(), path, 1<<20)
			require.NoError(t, err)
			f, err := e.Root().Open(path)
			require.NoError(t, err)
			_, err = f.WriteAt([]byte{0xff}, int64(bytes.LastIndex(data, data[:2]))) // the frame's magic
			require.NoError(t, errors.Join(err, f.Sync(), f.Close()))
		})
		n.Machine.CrashProcess()
		n.Up()
		c.Term, c.Leader = c.Term+1, n
		c.Sleep(time.Second)
		require.True(t, n.NeedsFill, "it leads without the record")
		c.Elect(0)
		require.Len(t, agree(c, "t").records, 2)
	})
}

func TestReplicaWithoutItsDirectoryIsFilled(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		c.Leader.Produce("t", "a")
		agree(c, "t")
		n := c.Nodes[1]
		n.Call(func(e *engine.Core) {
			require.NoError(t, vfs.RemoveAll(e.Root(), topicdir.PartitionPath(engine.Key{Topic: "t"})))
		})
		n.Machine.CrashProcess()
		n.Machine.AimCrash(sim.ProcessCrash, sim.OpCreate, enginetest.Contains("."+partition.FillMark+"/"))
		n.Up()
		c.Leader.Produce("t", "b")
		c.Await("a crash in the first attempt", func() bool { return !n.Process.Alive() })
		n.Up()
		require.Len(t, agree(c, "t").records, 2)

		n.Cut = true // so that no second fill completes it
		n.Machine.PowerLoss()
		n.Up()
		require.NoError(t, verify(n))
	})
}

// No entry makes a follower open an idle partition, so its lost log would count as a copy.
func TestProbeFindsTheLostLogOfAnIdleFollower(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t", Tracked: true})
		c.Leader.Produce("t", "a")
		agree(c, "t")
		compact(c)
		intact, emptied := c.Nodes[1], c.Nodes[2]
		for _, n := range c.Nodes[1:] {
			n.Machine.CrashProcess()
			if n == emptied {
				dir := topicdir.PartitionPath(engine.Key{Topic: "t"})
				n.Tamper(dir+"/00000000000000000000.log", vfs.Dir.Remove)
			}
			n.Up()
			c.Await("it has caught up", n.Engine.Shared().Host().CaughtUp)
		}
		probe := func(n *enginetest.Peer) (err error) {
			n.Call(func(*engine.Core) {
				p := firstPartition(n.Lab)
				err = p.Replica().Group().Load().Probe()
				require.Nil(t, p.Log(), "the log stays open")
			})
			return err
		}

		intact.FailReads("")
		for range 2 {
			require.ErrorIs(t, probe(intact), syscall.EIO)
		}
		intact.Machine.SetFaults(sim.FaultPlan{})
		require.NoError(t, probe(intact))
		require.True(t, firstPartition(intact.Lab).Replica().Probed().Load())
		require.Zero(t, intact.Repairs)

		require.Zero(t, emptied.Repairs)
		require.ErrorIs(t, probe(emptied), routing.ErrReplicaDamaged)
		require.Len(t, agree(c, "t").records, 1)
	})
}

func TestProbeFindsALostRun(t *testing.T) {
	for _, busy := range []bool{false, true} {
		enginetest.RunTrio(t, engine.Options{LedgerEntries: 1}, func(c *enginetest.Trio) {
			run := withRuns(c, time.Hour)
			compact(c)
			n := c.Nodes[1]
			n.Machine.CrashProcess()
			n.Tamper(run, vfs.Dir.Remove)
			n.Up()
			c.Await("it has caught up", n.Engine.Shared().Host().CaughtUp)
			if busy {
				c.Leader.Produce("t", "opens the partition")
				c.Sleep(time.Second)
			}
			require.Equal(t, busy, firstPartition(n.Lab).Replica().State() != nil)
			n.Call(func(e *engine.Core) { require.ErrorIs(t, e.Replica(1).Probe(), routing.ErrReplicaDamaged) })
			agree(c, "t")
		})
	}
}

// A probe closes only what it has opened.
func TestProbeLeavesAPartitionOpen(t *testing.T) {
	withIdleFollower(t, func(n *enginetest.Peer, r *partition.Replica) {
		n.Call(func(e *engine.Core) { require.NoError(t, e.Replica(1).Probe()) })
		require.True(t, r.Probed().Load())
		require.True(t, r.P().View().Open)
	})
}

// The loss would otherwise show only when the run's messages are due.
func TestReplicaWithoutARunDoesNotLead(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{LedgerEntries: 1}, func(c *enginetest.Trio) {
		files := []string{path.Base(withRuns(c, time.Hour))}
		remove(c.Nodes[1], files)
		requireFilled(c.Nodes[1], files)
	})
}

// An empty directory looks like a new partition. Its node would lead, and assign offset 0 again.
func TestEmptiedReplicaDoesNotLead(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		c.Leader.Produce("t", "a")
		agree(c, "t")
		compact(c)
		n := c.Nodes[1]
		n.Call(func(e *engine.Core) {
			path := topicdir.PartitionPath(engine.Key{Topic: "t"})
			require.NoError(t, vfs.RemoveAll(e.Root(), path))
			require.NoError(t, e.Root().Mkdir(path))
		})
		n.Machine.CrashProcess()
		c.Term++
		c.Leader = n
		n.Up()
		c.Sleep(time.Second)
		require.Zero(t, n.Leads, "it leads with an empty copy")

		c.Elect(0).Produce("t", "b")
		require.Len(t, agree(c, "t").records, 2)
		c.Elect(1)
		require.Equal(t, []string{"a", "b"}, drain(c, "t"))
	})
}

// REP-04, REP-07: a replica that has lost its acks or cursors would repeat messages.
func TestReplicaWithoutItsAcksDoesNotLead(t *testing.T) {
	for name, harm := range map[string]func(dir vfs.Dir) error{
		"missing": func(dir vfs.Dir) error { return dir.Remove(committer.AheadFile) },
		"empty":   func(dir vfs.Dir) error { return vfs.ReplaceFile(dir, committer.AheadFile, nil) },
		"foreign": func(dir vfs.Dir) error { return committer.Seed(dir, 1, committer.State{}) },
		"cursors": func(dir vfs.Dir) error { return vfs.ReplaceFile(dir, topicdir.CursorsName, nil) },
		"ahead":   cursorPastTheEnd,
		"clocks":  func(dir vfs.Dir) error { return vfs.ReplaceFile(dir, topicdir.LeaderClockName, nil) },
	} {
		t.Run(name, func(t *testing.T) {
			enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
				c.CreateTopic(engine.TopicSpec{Name: "t"})
				c.Leader.Produce("t", "acked", "left")
				require.NoError(t, c.Leader.Ack(c.Leader.MustConsume("t")))
				agree(c, "t")
				compact(c)
				n := c.Nodes[1]
				n.Call(func(e *engine.Core) {
					dir, err := e.Root().OpenDir(topicdir.PartitionPath(engine.Key{Topic: "t"}))
					require.NoError(t, err)
					require.NoError(t, errors.Join(harm(dir), dir.Close()))
				})
				n.Machine.CrashProcess()
				c.Term, c.Leader = c.Term+1, n
				n.Up()
				c.Sleep(time.Second)
				require.Zero(t, n.Leads, "it leads without the acks")

				c.Elect(0)
				agree(c, "t")
				c.Elect(1)
				require.Equal(t, []string{"left"}, drain(c, "t"))
			})
		})
	}
}

func cursorPastTheEnd(dir vfs.Dir) error {
	return topicdir.Cursors{Cursors: []topicdir.Cursor{{Child: "c", Next: 3}}}.Write(dir)
}

// progressLosses remove a file that not every partition has, so that only the mark shows its loss.
var progressLosses = map[string][]string{
	"cursors": {topicdir.CursorsName},
	"ledger":  {ledger.JournalName, ledger.EndName},
}

// withProgress gives all replicas a ledger, in which one message is acked, and later cursors.
func withProgress(c *enginetest.Trio) {
	c.CreateTopic(engine.TopicSpec{Name: "t", Tracked: true})
	c.Leader.Produce("t", "left", "acked")
	c.Leader.MustConsume("t")
	require.NoError(c.T, c.Leader.Ack(c.Leader.MustConsume("t")))
	agree(c, "t")
	info, _ := c.Meta.Topic("t")
	at := dispatch.Address{Topic: "t", Incarnation: info.ID}
	file := topicdir.Cursors{Incarnation: info.ID, Cursors: []topicdir.Cursor{{Child: "c", Next: 2}}}
	c.Leader.Call(func(e *engine.Core) {
		require.NoError(c.T, e.SaveCursors(at, uint64(c.Term), file, []uint32{1}))
	})
	agree(c, "t")
	compact(c)
}

func remove(n *enginetest.Peer, files []string) {
	n.Call(func(e *engine.Core) {
		for _, name := range files {
			require.NoError(n.T, e.Root().Remove(topicdir.PartitionPath(engine.Key{Topic: "t"})+"/"+name))
		}
	})
}

// requireFilled makes a node the leader, which it must not become until it has its files again.
func requireFilled(n *enginetest.Peer, files []string) {
	c := n.Trio
	c.Term, c.Leader = c.Term+1, n
	c.Sleep(time.Second)
	require.True(n.T, n.NeedsFill, "it leads without %v", files)
	c.Elect(0)
	agree(c, "t")
	remove(n, files) // which requires that they exist
}

// REP-04, REP-07: a partition need not have either file, so only its used mark shows their loss.
func TestReplicaWithoutItsLedgerOrCursorsDoesNotLead(t *testing.T) {
	for name, files := range progressLosses {
		t.Run(name, func(t *testing.T) {
			enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
				withProgress(c)
				n := c.Nodes[1]
				remove(n, files)
				for range 2 { // the fill must renew the mark
					n.Machine.CrashProcess()
					n.Up()
					requireFilled(n, files)
				}
			})
		})
	}
}

// R5: each of these files alone shows that an older log has been restored.
func TestReplicaWithAnOlderLogIsDamaged(t *testing.T) {
	for _, witness := range []string{"acks", "ledger", "clean mark"} {
		enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
			c.CreateTopic(engine.TopicSpec{Name: "t", Tracked: witness == "ledger"})
			n, older := c.Nodes[1], map[string][]byte{}
			c.Leader.Produce("t", "a")
			agree(c, "t")
			for _, name := range []string{segment.File{}.Name(), segment.BoundsFile} {
				b, err := vfs.ReadFile(n.PartitionDir(), name, enginetest.MiB)
				require.NoError(t, err)
				older[name] = b
			}
			c.Leader.Produce("t", "b")
			if witness == "acks" {
				drain(c, "t")
			}
			agree(c, "t")
			n.Cut = true
			if witness == "clean mark" {
				n.Call(func(e *engine.Core) { require.NoError(t, e.Close()) })
			}
			n.Machine.PowerLoss()
			for _, name := range []string{segment.File{}.Name(), segment.BoundsFile} {
				n.Tamper("topics/t/p00000/"+name, enginetest.ReplaceBy(older[name]))
			}
			n.Up()
			require.ErrorIs(t, verify(n), routing.ErrReplicaDamaged, witness)
		})
	}
}

// The mark of an earlier build lists no files, but a loss may show without it.
func TestEmptyUsedMarkHidesNoOtherEvidence(t *testing.T) {
	for name, harm := range map[string]func(dir vfs.Dir) error{
		"acks": func(dir vfs.Dir) error {
			return vfs.ReplaceFile(dir, committer.AheadFile, []byte("rot"))
		},
		"ledger": func(dir vfs.Dir) error {
			return errors.Join(dir.Remove(ledger.JournalName), dir.Remove(ledger.EndName))
		},
	} {
		enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
			withProgress(c)
			n := c.Nodes[1]
			n.Cut = true
			n.Call(func(e *engine.Core) { require.NoError(t, e.Close()) })
			n.Machine.CrashProcess()
			n.Tamper("topics/t/p00000"+topicdir.UsedSuffix, enginetest.ReplaceBy(nil))
			n.EditPartition(harm)
			n.Up()
			require.ErrorIs(t, verify(n), routing.ErrReplicaDamaged, name)
		})
	}
}

// Unlike acks and the ledger, cursors are not kept in memory.
func TestRunningReplicaMissesItsCursors(t *testing.T) {
	files := progressLosses["cursors"]
	t.Run("follower", func(t *testing.T) {
		enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
			withProgress(c)
			remove(c.Nodes[1], files)
			requireFilled(c.Nodes[1], files)
		})
	})
	t.Run("source", func(t *testing.T) {
		enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
			withProgress(c)
			remove(c.Leader, files)
			c.Leader.Call(func(e *engine.Core) {
				_, err := e.Replica(1).Serve(e.Shared().Group(1).All()[0].Entry(entry.AskState, 0).Encode(0))
				require.ErrorIs(t, err, routing.ErrReplicaDamaged)
			})
		})
	})
}

// withoutBounds gives all replicas three segments of one message each. It then stops a follower,
// and removes its bounds, its indexes, and the segment that starts at an offset.
func withoutBounds(c *enginetest.Trio, offset int64) *enginetest.Peer {
	c.CreateTopic(engine.TopicSpec{Name: "t"})
	for _, p := range []string{"a", "b", "c"} {
		c.Leader.Produce("t", strings.Repeat(p, 4096))
		agree(c, "t")
	}
	compact(c)
	n := c.Nodes[1]
	n.Cut = true
	n.Call(func(e *engine.Core) {
		dir, err := e.Root().OpenDir(topicdir.PartitionPath(engine.Key{Topic: "t"}))
		require.NoError(c.T, err)
		files, err := dir.List()
		require.NoError(c.T, err)
		for _, f := range files {
			isLost := f.Name == segment.File{Base: offset}.Name()
			if isLost || f.Name == segment.BoundsFile || strings.HasSuffix(f.Name, ".idx") {
				require.NoError(c.T, dir.Remove(f.Name))
			}
		}
		require.NoError(c.T, errors.Join(dir.Sync(), dir.Close()))
	})
	n.Machine.CrashProcess()
	n.Up()
	return n
}

// As a leader it would have the others delete the oldest records, or assign the newest offsets
// again. REP-02
func TestReplicaWithoutItsBoundsDoesNotLead(t *testing.T) {
	for name, offset := range map[string]int64{"oldest": 0, "newest": 2, "none": -1} {
		t.Run(name, func(t *testing.T) {
			enginetest.RunTrio(t, engine.Options{SegmentBytes: 4096}, func(c *enginetest.Trio) {
				n := withoutBounds(c, offset)
				for range 2 { // looking must not hide the loss
					require.ErrorIs(t, verify(n), routing.ErrReplicaDamaged)
					n.Machine.CrashProcess()
					n.Up()
				}
				n.Cut = false
				requireFilled(n, nil)
				c.Elect(1)
				require.Len(t, drain(c, "t"), 3)
			})
		})
	}
}

// Earlier builds left the mark empty, and wrote no consumer state before the first ack.
func TestEmptyUsedMarkPromisesNoAcks(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		c.Leader.Produce("t", "a")
		agree(c, "t")
		compact(c)
		n, path := c.Nodes[1], topicdir.PartitionPath(engine.Key{Topic: "t"})
		n.Call(func(e *engine.Core) {
			require.NoError(t, e.Root().Remove(path+"/"+committer.AheadFile))
			require.NoError(t, e.Root().Remove(path+topicdir.UsedSuffix))
			f, err := e.Root().Create(path + topicdir.UsedSuffix)
			require.NoError(t, errors.Join(err, f.Close()))
		})
		n.Machine.CrashProcess()
		n.OnFetch = func() { t.Error("it is filled") }
		n.Up()
		c.Leader.Produce("t", "b")
		agree(c, "t")
		compact(c)
		n.Call(func(e *engine.Core) {
			mark, err := e.Root().Stat(path + topicdir.UsedSuffix)
			require.NoError(t, err)
			require.NotZero(t, mark.Size)
			_, err = e.Root().Stat(path + "/" + committer.AheadFile)
			require.NoError(t, err, "the new mark promises a file that was never written")
		})
	})
}

func TestRefusedTopicIsReportedToItsGroups(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		agree(c, "t")
		n := c.Nodes[1]
		n.Call(func(e *engine.Core) { // nothing shows that the directory is not another topic's
			dir, err := e.Root().OpenDir(topicdir.Path("t"))
			require.NoError(t, err)
			defer dir.Close()
			require.NoError(t, vfs.ReplaceFile(dir, "incarnation", []byte("0123456789abcdef")))
		})
		n.Machine.CrashProcess()
		n.Up()
		c.Await("a request for a repair", func() bool { return n.Repairs > 0 })

		// A refused topic is rechecked every few seconds.
		n.Repairs, n.Name = 0, "a volume without a seat"
		n.Sleep(10 * time.Second)
		require.Zero(t, n.Repairs)
		n.Name = "n1"
		n.Call(func(e *engine.Core) { e.AttachGroups(nil) }) // as before the groups have started
		n.Sleep(10 * time.Second)
		require.Zero(t, n.Repairs)
	})
}

// The copies of groups that have left a node are removed through InTopic. A partition that the node
// still follows is not one that has yet to be renamed.
func TestFollowerCanCleanItsTopicDirectory(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		c.Leader.Produce("t", "a")
		agree(c, "t")
		c.Nodes[1].Call(func(e *engine.Core) {
			info, _ := e.Metastore().Get("t")
			at := metastore.PartitionEpoch{Topic: "t", Incarnation: info.ID}
			require.NoError(t, e.InTopic(at, func(vfs.Dir) error { return nil }))
		})
	})
}

func TestDiscardedReplicaStartsOver(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t", Tracked: true})
		c.Leader.Produce("t", "a", "b")
		require.NoError(t, c.Leader.Ack(c.Leader.MustConsume("t")))
		agree(c, "t")
		n := c.Nodes[1]
		n.Cut = true
		n.Call(func(*engine.Core) {
			require.NoError(t, n.EachGroup(func(_ int, r routing.Replica) error { return r.SetAside() }))
		})
		require.Zero(t, files(n, "t").end)

		// The first entry that it gets leaves a hole.
		c.Leader.Produce("t", "c")
		n.Cut = false
		require.Len(t, agree(c, "t").records, 3)
		c.Elect(1)
		require.Equal(t, []string{"b", "c"}, drain(c, "t"))
	})
}

func TestFailoverCutsNoDelayShort(t *testing.T) {
	testsize.Require(t, testsize.Medium) // it simulates minutes of three nodes
	// The new leader finds the messages in the ledger, or only in the log.
	for _, after := range []time.Duration{5 * time.Second, 0} {
		enginetest.RunTrio(t, engine.Options{LedgerEntries: 1}, func(c *enginetest.Trio) {
			c.CreateTopic(engine.TopicSpec{Name: "t", Tracked: true})
			const delay = 90 * time.Second
			send(c.Leader, delayedMessages(1000, delay)...)
			due := c.World.Now().Add(delay)
			c.Sleep(after)
			c.Leader.Machine.PowerLoss()
			n := c.Elect(2) // its clock is two minutes ahead

			_, err := n.Consume("t", due.Sub(c.World.Now()))
			require.ErrorIs(t, err, engine.ErrEmpty)
			n.MustConsume("t")
			require.Len(t, drain(c, "t"), 999)
		})
	}
}

// REP-06: the new leader's clock is ahead of the old one's, and further ahead of the third, or it is
// behind. It has restarted or been filled since the last reading, and the old leader is gone.
func TestFailoverMakesNoDelayLate(t *testing.T) {
	testsize.Require(t, testsize.Long) // it simulates a quarter of an hour of three nodes
	for i, leaders := range [][2]int{{1, 2}, {2, 0}, {1, 2}} {
		enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
			c.CreateTopic(engine.TopicSpec{Name: "t", Tracked: true})
			send(c.Elect(leaders[0]), delayedMessages(1, 5*time.Minute)...)
			due := c.World.Now().Add(5 * time.Minute)
			c.Sleep(3 * time.Minute)
			c.Nodes[leaders[1]].Machine.CrashProcess()
			c.Nodes[leaders[1]].Up()
			if i == 2 {
				compact(c)
				wipe(c.Nodes[leaders[1]])
				agree(c, "t")
			}
			c.Leader.Machine.PowerLoss()
			n := c.Elect(leaders[1])

			_, err := n.Consume("t", due.Sub(c.World.Now()))
			require.ErrorIs(t, err, engine.ErrEmpty, leaders)
			_, err = n.Consume("t", time.Second)
			require.NoError(t, err, leaders)
		})
	}
}

// REP-06: behind a backlog only the commit time tells when a delay began. It is never cut short,
// and late by no more than the clocks have differed.
func TestDelayBehindABacklogSurvivesAFailover(t *testing.T) {
	testsize.Require(t, testsize.Long) // it simulates half an hour of three nodes
	const delay, backlog = 10 * time.Minute, 5000
	for _, leaders := range [][2]int{{0, 2}, {1, 2}, {2, 0}} {
		enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
			c.CreateTopic(engine.TopicSpec{Name: "t", Tracked: true})
			c.Elect(leaders[0])
			for range backlog / 1000 {
				send(c.Leader, delayedMessages(1000, 0)...)
			}
			send(c.Leader, delayedMessages(1, delay)...)
			due := c.World.Now().Add(delay)
			c.Sleep(delay / 2)
			require.Less(t, agree(c, "t").ledger.Mark, int64(backlog))
			c.Leader.Machine.PowerLoss()
			n := c.Elect(leaders[1])
			require.Len(t, drain(c, "t"), backlog)

			_, err := n.Consume("t", due.Sub(c.World.Now()))
			require.ErrorIs(t, err, engine.ErrEmpty, leaders)
			_, err = n.Consume("t", 2*time.Minute+partition.CommitMarginMs*time.Millisecond+time.Second)
			require.NoError(t, err, leaders)
		})
	}
}

// The old leader's clock was ahead, so the delay can only run from when a ledger first sees it.
func TestInheritedDelayRunsWithoutAConsumer(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t", Tracked: true})
		c.Elect(2).Cut = true // its ledger never gets the record
		send(c.Leader, delayedMessages(1, 30*time.Second)...)
		c.Leader.Machine.PowerLoss()
		c.Sleep(time.Second)
		n := c.Elect(0)
		c.Sleep(31 * time.Second)
		_, err := n.Consume("t", time.Second)
		require.NoError(t, err)
	})
}

// Time passes for a partition that is closed while idle, whichever clock its journal was written by.
func TestDelayEndsOnAnIdleLeader(t *testing.T) {
	testsize.Require(t, testsize.Medium) // it simulates minutes of three nodes
	for _, leaders := range [][2]int{{2, 2}, {0, 2}, {2, 0}} {
		enginetest.RunTrio(t, engine.Options{IdleAfter: time.Second}, func(c *enginetest.Trio) {
			c.CreateTopic(engine.TopicSpec{Name: "t", Tracked: true})
			send(c.Elect(leaders[0]), delayedMessages(1, 30*time.Second)...)
			c.Sleep(2 * time.Second)
			n := c.Leader
			if leaders[1] != leaders[0] {
				n = c.Elect(leaders[1])
			}
			c.Sleep(20 * time.Second)
			_, err := n.Consume("t", 0)
			require.ErrorIs(t, err, engine.ErrEmpty, leaders)
			c.Sleep(15 * time.Second)
			_, err = n.Consume("t", time.Second)
			require.NoError(t, err, leaders)
		})
	}
}

// A delay child counts from a record's commit time, whose clock may no longer exist (REP-06).
func TestCommitTimeOfAReplacedClockIsNotEarly(t *testing.T) {
	for _, refilled := range []bool{false, true} {
		enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
			c.CreateTopic(engine.TopicSpec{Name: "t"})
			n := c.Nodes[2]
			sentMs := n.Machine.Wall().UnixMilli()
			send(c.Leader, engine.Message{Topic: "t", Payload: []byte("by the slowest clock")})
			agree(c, "t")
			c.Nodes[0].Machine.JumpWall(2 * time.Minute)
			send(c.Elect(1), engine.Message{Topic: "t", Payload: []byte("by a better one")})
			first := agree(c, "t").records[0]
			if refilled {
				compact(c)
				wipe(n)
				agree(c, "t") // a leader has nobody to fill from
			}

			c.Elect(2).Call(func(e *engine.Core) {
				view, err := e.Describe("t")
				require.NoError(t, err)
				require.GreaterOrEqual(t, view.Partitions[0].Shift.Local(first.CommittedMs), sentMs)
			})
		})
	}
}

// The clock that stamped a record may have been replaced while a replica was away, so the clocks of
// today's members do not bound it.
func TestCommitTimeOfAClockNeverHeardIsNotEarly(t *testing.T) {
	for _, clock := range []routing.Clock{routing.UnknownClock, {Term: 9}} {
		enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
			c.CreateTopic(engine.TopicSpec{Name: "t"})
			n := c.Nodes[2]
			n.Machine.PowerLoss()
			sentMs := n.Machine.Wall().UnixMilli()
			send(c.Leader, engine.Message{Topic: "t", Payload: []byte("by the slowest clock")})
			c.Sleep(2 * time.Second)
			c.Nodes[0].Machine.JumpWall(2 * time.Minute)
			n.Clock = clock
			n.Up()
			first := agree(c, "t").records[0]

			c.Elect(2).Call(func(e *engine.Core) {
				view, err := e.Describe("t")
				require.NoError(t, err)
				require.GreaterOrEqual(t, view.Partitions[0].Shift.Local(first.CommittedMs), sentMs)
			})
		})
	}
}

func TestDelayCountsFromTheCommit(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t", Tracked: true})
		c.Leader.Cut = true // it applies nothing, as if the entry were not committed
		send(c.Leader, delayedMessages(1, 10*time.Second)...)
		c.Sleep(4 * time.Second)
		c.Leader.Cut = false
		_, err := c.Leader.Consume("t", 10*time.Second)
		require.ErrorIs(t, err, engine.ErrEmpty)
		c.Leader.MustConsume("t")
		_, stored := agree(c, "t").records[0].Fields.DelayStartMs()
		require.False(t, stored, "the producer's clock is not the leader's")
	})
}

func TestRetriesSurviveFailovers(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "dead", Tracked: true})
		c.CreateTopic(engine.TopicSpec{Name: "t", MaxDeliveries: 3, DeadLetterTopic: "dead"})
		for i := range 3 {
			n := c.Elect(i)
			send(n, engine.Message{ID: "once", Payload: []byte("a")})
			d := n.MustConsume("t")
			require.Equal(t, i+1, d.DeliveryCount)
			n.Call(func(e *engine.Core) { require.NoError(t, e.Nack("t", d.Handle)) })
			c.Sleep(time.Second)
		}
		require.Len(t, agree(c, "dead").records, 1)
		require.Empty(t, drain(c, "t"))

		c.Elect(0).Call(func(e *engine.Core) {
			_, err := e.Redrive(engine.RedriveRequest{Topic: "dead"})
			require.NoError(t, err)
		})
		c.Sleep(time.Second)
		c.Elect(1)
		require.Empty(t, drain(c, "dead"))
		require.Equal(t, []string{"a"}, drain(c, "t"))
		agree(c, "t")
	})
}

// RTY-09: a new leader isolates the messages whose lease has expired, and no others.
func TestExpirySurvivesAFailover(t *testing.T) {
	for _, expires := range []bool{false, true} {
		enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
			c.CreateTopic(engine.TopicSpec{Name: "dead", Tracked: true})
			c.CreateTopic(engine.TopicSpec{Name: "t", MaxDeliveries: 3, DeadLetterTopic: "dead"})
			c.Leader.Produce("t", "a")
			for i := range 2 {
				n := c.Elect(i)
				if d := n.MustConsume("t"); expires && i == 0 {
					c.Sleep(31 * time.Second)
				} else {
					n.Call(func(e *engine.Core) { require.NoError(t, e.Nack("t", d.Handle)) })
				}
				c.Sleep(time.Second)
			}
			last := c.Elect(2).MustConsume("t")
			require.Equal(t, 3, last.DeliveryCount)
			require.Equal(t, expires, last.Isolated)
		})
	}
}

func TestDurableLeaseSurvivesAFailover(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t", DurableLeases: true})
		c.Leader.Produce("t", "a")
		d := c.Leader.MustConsume("t")
		c.Sleep(time.Second)
		c.Elect(2)
		require.Empty(t, drain(c, "t"))
		require.NoError(t, c.Leader.Ack(d))
		require.Empty(t, agree(c, "t").ledger.Entries)
	})
}

// SQS-16: the next leader would keep the lease of an ack that only the old one had.
func TestAckOfAStoredLeaseWaitsForItsCommit(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t", DurableLeases: true})
		c.Leader.Produce("t", "a")
		d := c.Leader.MustConsume("t")
		c.Sleep(time.Second)

		old := c.Leader
		old.Cut = true
		c.Elect(2)
		require.ErrorIs(t, old.Ack(d), private.ErrOwnerSilent)
	})
}

func TestCopiesAndCursorsAreReplicated(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		info, _ := c.Meta.Topic("t")
		at := dispatch.Address{Topic: "t", Incarnation: info.ID}
		var copies []segment.Record
		for i, p := range numberedPayloads(0, 3) {
			origin := segment.Origin{Log: 1 << 63, Seq: uint64(i)}
			copies = append(copies, segment.Record{Payload: []byte(p), Origin: origin, CommittedMs: 7})
			n := c.Elect(i)
			commit := func(e *engine.Core) {
				_, err := e.CommitHere(routing.Commit{At: at, Records: copies})
				require.NoError(t, err)
			}
			wait := n.Start(commit) // a call that was given up, and its retry
			n.Call(commit)
			wait()
		}
		cursors := topicdir.Cursors{Incarnation: info.ID, Cursors: []topicdir.Cursor{{Child: "c", Next: 2}}}
		c.Leader.Call(func(e *engine.Core) {
			require.ErrorIs(t, e.SaveCursors(at, uint64(c.Term-1), cursors, []uint32{1}), private.ErrElsewhere)
			c.OnPropose = func() error { return engine.ErrUnavailable }
			require.ErrorIs(t, e.SaveCursors(at, uint64(c.Term), cursors, []uint32{1}), private.ErrElsewhere)
			c.OnPropose = nil
			c.OnApplied = func() { c.OnApplied = nil; require.True(t, e.Replica(1).Awaited()) }
			require.NoError(t, e.SaveCursors(at, uint64(c.Term), cursors, []uint32{1}))
		})
		compact(c)
		wipe(c.Nodes[0])
		agree(c, "t")

		c.Elect(0).Call(func(e *engine.Core) {
			receipt, err := e.CommitHere(routing.Commit{At: at, Records: copies})
			require.NoError(t, err)
			require.Len(t, receipt.Had, 3)
			require.NoError(t, e.InDirectory(at, func(dir vfs.Dir) error {
				found, err := topicdir.ReadCursors(dir)
				require.Equal(t, cursors, found)
				return err
			}))
		})
		require.Equal(t, numberedPayloads(0, 3), drain(c, "t"))
	})
}

func TestCopyIsStoredOnlyIfKnownToBeNew(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{CacheBytes: 1}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		commit := func(seq uint64, find bool) (err error) {
			records := []segment.Record{{Origin: segment.Origin{Log: 1 << 63, Seq: seq}}}
			at := firstPartition(c.Leader.Lab).Address()
			c.Leader.Call(func(e *engine.Core) {
				_, err = e.CommitHere(routing.Commit{At: at, Records: records, Find: find})
			})
			return err
		}
		require.NoError(t, errors.Join(commit(0, false), commit(1, false), commit(2, true)))
		c.Elect(1).FailReads(".log")
		require.ErrorIs(t, commit(0, false), syscall.EIO)
		c.Leader.Call(func(*engine.Core) { firstPartition(c.Leader.Lab).DropLog(firstPartition(c.Leader.Lab).Log()) })
		require.ErrorIs(t, commit(0, false), syscall.EIO)
		c.Leader.Machine.ClearFaults()

		for _, refusal := range []error{engine.ErrDiskFull, engine.ErrTopicChanged} { // no other node would do better
			c.OnPropose = func() error { return refusal }
			require.Equal(t, refusal, commit(3, false))
			require.NoError(t, commit(0, false), "a repetition needs no entry")
		}
		require.EqualValues(t, 2, agree(c, "t").end)
	})
}

// RTY-09: while one group fails, the retries of a forward or a redrive copy nothing to the others.
func TestPartlyStoredBatchIsPassedOnOnce(t *testing.T) {
	testsize.Require(t, testsize.Medium) // it simulates minutes of three nodes
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		n := c.Leader
		for _, name := range []string{"dead", "to"} {
			spec := engine.TopicSpec{Name: name, Partitions: 2, Tracked: true}
			spec.Replicas = 3
			n.CreateTopic(spec)
		}
		c.CreateTopic(engine.TopicSpec{Name: "t", MaxDeliveries: 1, DeadLetterTopic: "dead", Visibility: time.Second})
		fail := func(topic string) {
			t, _ := n.Engine.Shared().Host().Topic(topic)
			c.Failing = t.Partitions()[0].Replica().Group().Load().Number()
		}
		want := numberedPayloads(0, 8)
		for _, payload := range want {
			send(n, engine.Message{Key: []byte(payload), Payload: []byte(payload)})
		}
		c.Sleep(time.Second)
		_, err := n.ConsumeBatch(&private.ConsumeRequest{Topic: "t"}, len(want))
		require.NoError(t, err)

		fail("dead")
		c.Sleep(time.Minute)
		c.Failing = 0
		c.Sleep(time.Minute)

		redrive := func() (err error) {
			n.Call(func(e *engine.Core) { _, err = e.Redrive(engine.RedriveRequest{Topic: "dead", To: "to"}) })
			c.Sleep(time.Second)
			return err
		}
		fail("to")
		require.ErrorIs(t, redrive(), engine.ErrOutcomeUnknown)
		c.Failing = 0
		require.NoError(t, redrive())
		require.ElementsMatch(t, want, drain(c, "to"))
	})
}

// FuzzServeFill sends a replica any request about a partition that it has.
func FuzzServeFill(f *testing.F) {
	for kind := entry.Records; kind <= entry.LastKind; kind++ {
		f.Add(byte(kind), int64(kind)-int64(entry.AskRecords), uint64(1), uint64(0))
	}
	f.Fuzz(func(t *testing.T, kind byte, offset int64, id, version uint64) {
		enginetest.RunTrio(t, engine.Options{LedgerEntries: 1}, func(c *enginetest.Trio) {
			c.CreateTopic(engine.TopicSpec{Name: "t", Tracked: true})
			send(c.Leader, delayedMessages(200, time.Hour)...)
			c.Sleep(500 * time.Millisecond)
			c.Leader.Call(func(e *engine.Core) {
				topic, _ := e.Shared().Host().Topic("t")
				r := topic.Partitions()[0].Replica()
				x := r.Entry(entry.Kind(kind), offset)
				x.ID, x.Version = id, version
				if reply, err := r.Group().Load().Serve(x.Encode(0)); err == nil {
					_, err = entry.ParseAll(reply)
					require.NoError(t, err)
				}
			})
			require.Zero(t, c.Leader.Repairs)
		})
	})
}

// A leader that was frozen has requests waiting, and its timers are due. It must act on none of
// them, because a successor may have gone on meanwhile.
func TestLeaderInDoubtServesNothing(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "dead", Tracked: true})
		c.CreateTopic(engine.TopicSpec{Name: "t", Tracked: true, MaxDeliveries: 1, DeadLetterTopic: "dead"})
		old := c.Leader
		send(old, engine.Message{Payload: []byte("leased")}, engine.Message{Payload: []byte("waiting")})
		d, err := old.Consume("t", time.Second)
		require.NoError(t, err)

		old.InDoubt = true
		_, err = old.Consume("t", time.Second)
		require.ErrorIs(t, err, engine.ErrEmpty)
		require.ErrorIs(t, old.Ack(d), private.ErrElsewhere)
		c.Sleep(time.Minute) // the lease expires
		require.Empty(t, agree(c, "dead").records)
	})
}

func TestEndOfDoubtWakesConsumers(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		n := c.Leader
		send(n, engine.Message{Payload: []byte("waiting")})
		c.Sleep(time.Second)

		n.InDoubt = true
		c.World.Env().Go("proof", func() {
			c.Sleep(100 * time.Millisecond)
			n.InDoubt = false
		})
		began := c.World.Now()
		_, err := n.Consume("t", 10*time.Second)
		require.NoError(t, err)
		require.Less(t, c.World.Now().Sub(began), 400*time.Millisecond)
	})
}

func TestChangeOfLeaderWakesConsumersAndChildren(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		n, began := c.Leader, c.World.Now()
		_, pinned := n.StartConsume(0, 20*time.Second)
		_, unpinned := n.StartConsume(engine.AnyPartition, 20*time.Second)
		c.Elect(1)
		_, err := pinned()
		require.ErrorIs(t, err, private.ErrElsewhere)

		c.Leader.Produce("t", "a")
		agree(c, "t")
		told := false
		n.Engine.WatchLogs(func(engine.Key) { told = true })
		c.Elect(0)
		require.True(t, told, "the children of a new leader have a record to copy")
		_, err = unpinned()
		require.NoError(t, err)
		require.Less(t, c.World.Now().Sub(began), 10*time.Second)
	})
}

// A node closes its groups before its engine, but a late call must not open any file again.
func TestClosedEngineRefusesItsGroups(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		n := c.Nodes[2]
		n.Cut = true
		n.Call(func(e *engine.Core) {
			r, held := e.Replica(1), firstPartition(n.Lab).Replica()
			require.NoError(t, e.Close())
			r.Tick()
			require.True(t, e.Shared().Gate().IsClosed())
			require.ErrorIs(t, e.Replica(2).Sync(), engine.ErrClosed, "it has no partitions")
			require.ErrorIs(t, held.Locked(held.Save), engine.ErrClosed)
			require.ErrorIs(t, r.Apply(nil, 0, routing.UnknownClock), engine.ErrClosed)
			require.ErrorIs(t, r.Sync(), engine.ErrClosed)
			require.ErrorIs(t, r.Trim(nil), engine.ErrClosed)
			require.Equal(t, engine.ErrClosed, r.Fill(nil))
			_, err := r.Serve(nil)
			require.ErrorIs(t, err, engine.ErrClosed)
		})
	})
}

// Either may take minutes, and Close waits for it.
func TestCloseEndsAFillAndAVerify(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		c.Leader.Produce("t", "a")
		agree(c, "t")
		n := c.Nodes[2]
		n.Cut = true
		openMu := firstPartition(n.Lab).Queue().OpenMu()
		n.Call(func(*engine.Core) { openMu.Lock() })
		verified := n.Start(func(e *engine.Core) {
			err := e.Replica(1).Verify()
			require.ErrorIs(t, err, engine.ErrClosed)
		})
		require.ErrorIs(t, fillWith(n, func(request entry.Entry, _ []byte) {
			require.Equal(t, entry.AskVersion, request.Kind)
			e := n.Engine
			e.Env().Sleep(time.Second)
			e.Env().Go("close", func() { _ = e.Close() })
			e.Env().Sleep(time.Second)
			openMu.Unlock()
		}), engine.ErrClosed)
		verified()
	})
}

func TestFillRejectsWrongReplies(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t", Tracked: true})
		n := c.Nodes[2]
		n.Cut = true
		n.Call(func(e *engine.Core) {
			topic, err := e.Shared().Host().Topic("t")
			require.NoError(t, err)
			r := topic.Partitions()[0].Replica()
			replying := func(x entry.Entry) partition.FillSource {
				return func(entry.Entry) ([]entry.Entry, error) { return []entry.Entry{x}, nil }
			}
			run := entry.Entry{Kind: entry.ReplyRunSize, ID: 7, Offset: 4}
			for _, x := range []entry.Entry{
				{Kind: entry.Batch, ID: 7, Body: []byte("four")},
				{Kind: entry.Run, ID: 8, Body: []byte("four")},
				{Kind: entry.Run, ID: 7, Body: []byte("four"), Offset: 1},
				{Kind: entry.Run, ID: 7, Body: []byte("two")},
			} {
				require.ErrorIs(t, r.FillChunk(replying(x), run, 0), entry.ErrMalformed)
			}
			require.ErrorIs(t, r.Fill(replying(entry.Entry{Kind: entry.Oldest})), entry.ErrMalformed)
			for _, x := range []entry.Entry{{Kind: entry.Oldest, ID: 1}, {Kind: entry.Records}} {
				_, err = r.FillRecords(replying(x), 0)
				require.ErrorIs(t, err, routing.ErrNotReady)
			}
			run.Offset = r.ChunkSize() + 4
			last := entry.Entry{Kind: entry.Run, ID: 7, Body: []byte("four"), Offset: r.ChunkSize()}
			err = r.FillRuns(replying(last), []entry.Entry{run})
			require.ErrorIs(t, err, entry.ErrMalformed, "a good chunk hides the failure of an earlier one")

			garbage := func([]byte) ([]byte, error) { return []byte{0xff}, nil }
			require.Error(t, r.Group().Load().Fill(garbage))
			_, err = r.Group().Load().Serve(nil)
			require.ErrorIs(t, err, entry.ErrMalformed)
			for _, kind := range []entry.Kind{entry.Cursors, entry.Acks, entry.Records} {
				cut := []entry.Entry{{Kind: kind, ID: 1, Body: []byte{0x80}}}
				err = r.Locked(func() error { return r.Apply(cut, routing.UnknownClock) })
				require.ErrorIs(t, err, entry.ErrMalformed)
			}
		})
	})
}

// R3: a checkpoint may wait for its runs for many ticks. Until then the files lack the ledger's
// state, and the partition must not be closed as idle.
func TestWaitingCheckpointIsNotSaved(t *testing.T) {
	enginetest.RunTrio(t, enginetest.TinyLedger, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t", Tracked: true})
		n := c.Leader
		send(n, enginetest.Delayed(1, time.Hour)...)
		c.Sleep(time.Second)
		p, chunks := firstPartition(n.Lab), 0
		c.OnPropose = func() error {
			if p.Replica().Tenure().Load().Waiting() == nil {
				return nil
			}
			chunks++
			n.EachReplica(func(r routing.Replica) { require.NoError(t, r.Sync()) })
			return p.Replica().Locked(func() error {
				p.Queue().Mu().Lock()
				defer p.Queue().Mu().Unlock()
				require.False(t, p.Replica().IsSaved())
				return nil
			})
		}
		n.Machine.SetFaults(sim.FaultPlan{ReadEIO: 1e6, Only: enginetest.Contains(ledger.JournalName + "-")})
		send(n, enginetest.Delayed(50, time.Hour)...)
		c.Sleep(2 * time.Second)
		require.Zero(t, chunks)
		n.Machine.ClearFaults()
		c.Sleep(2 * time.Second)
		require.Positive(t, chunks)
	})
}

// Nothing that a node does for a partition that it only follows waits for that partition's disk.
func TestBusyFollowerDelaysNobody(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		c.Leader.Produce("t", "a")
		c.Sleep(3 * time.Second)
		n := c.Nodes[1]
		v := firstPartition(n.Lab).View()
		require.True(t, v.Open, "it is not idle")
		require.Zero(t, v.Term)
		require.EqualValues(t, c.Term, firstPartition(c.Leader.Lab).View().Term)

		n.Start(func(*engine.Core) { holdOpenMu(n.Lab, time.Minute) })
		c.Sleep(time.Second)
		start := c.World.Now()
		n.CreateTopic(engine.TopicSpec{Name: "other"})
		n.Call(func(e *engine.Core) {
			_, err := e.LogAt(firstPartition(n.Lab).Address())
			require.ErrorIs(t, err, private.ErrElsewhere)
			_, err = e.Stats("t")
			require.NoError(t, err)
		})
		require.Less(t, n.Since(start), time.Second)
	})
}

// A purge overtakes a fill's read and an Apply. Neither is an error for the group.
func TestPurgeOvertakesAGroup(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{CacheBytes: 1, SegmentBytes: 4096}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		c.Leader.Produce("t", strings.Repeat("a", 4096)) // a sealed segment is read from the disk
		agree(c, "t")
		c.Leader.Produce("t", "b")
		compact(c)
		n := c.Nodes[1]
		n.Machine.CrashProcess()
		n.Cut = true
		n.Up()
		ask := firstPartition(n.Lab).Replica().Entry(entry.AskRecords, 0).Encode(0)
		n.Start(func(*engine.Core) { holdOpenMu(n.Lab, 3*time.Second) })
		c.Sleep(enginetest.TrioStep)
		served := n.Start(func(e *engine.Core) {
			b, err := e.Replica(1).Serve(ask)
			require.NoError(t, err)
			reply, err := entry.ParseAll(b)
			require.NoError(t, err)
			require.Equal(t, entry.ReplyVersion, reply[0].Kind)
		})
		c.Leader.PurgeTopic("t")
		n.Call(func(e *engine.Core) {
			n.Store.Publish(c.Meta)
			e.Env().Sleep(time.Second)
			require.NoError(t, e.Replica(1).Apply([][]byte{c.Log[0].Entry}, 0, routing.UnknownClock))
		})
		served()
	})
}

// A follower has no ledger, but shares out the memory for IDs too, and again once a log has closed.
func TestFollowerKeepsToTheDedupBudget(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{DedupEntries: 1024, IdleAfter: 5 * time.Second}, func(c *enginetest.Trio) {
		spec := engine.TopicSpec{Name: "t", Partitions: 2, Tracked: true}
		spec.Replicas = 3
		c.Leader.CreateTopic(spec)
		for p := range int32(2) {
			messages := pinned(enginetest.Delayed(600, time.Hour), p)
			for i := range messages {
				messages[i].ID = fmt.Sprint(i)
			}
			send(c.Leader, messages...)
		}
		c.Sleep(2 * time.Second)
		limit := c.Nodes[1].Engine.Shared().Trackers().DedupLimit()
		require.EqualValues(t, 512, limit.Load())
		for range 8 {
			send(c.Leader, pinned(enginetest.Delayed(1, 0), 0)...)
			c.Sleep(time.Second)
		}
		require.Greater(t, limit.Load(), int64(600))
	})
}

// Only the group's entries change a replica's journal, even at a shutdown that follows a crash.
func TestStopLeavesAFollowersJournalAlone(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		withProgress(c)
		n := c.Nodes[1]
		n.Machine.CrashProcess()
		n.Machine.SetFaults(sim.FaultPlan{WriteEIO: 1e6, Only: enginetest.Contains(ledger.JournalName)})
		n.Cut = true
		n.Up()
		n.Stop()
	})
}

// A replica drops the torn tail of its journal before it leads, even if it arrives during the term.
// Its ledger would otherwise report a loss, although the group's log has the rest.
func TestTornJournalOfAReplicaIsNoLoss(t *testing.T) {
	for _, late := range []bool{false, true} {
		enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
			withProgress(c)
			n := c.Nodes[1]
			n.Machine.CrashProcess()
			n.EditPartition(editJournal(func(b []byte) []byte { return append(b, "torn"...) }))
			if late {
				n.Hide(topicdir.ListDir + "/")
			}
			n.Up()
			c.Elect(1).Machine.ClearFaults()
			c.Sleep(2 * topicdir.Retry)
			require.Equal(t, []string{"left"}, drain(c, "t"))
			require.Empty(t, losses(n.Lab))
		})
	}
}

// unusedTerm fails the test if a partition begins to serve in it.
type unusedTerm struct {
	routing.Term
	t *testing.T
}

func (u unusedTerm) AheadMs() int64 { u.t.Error("a partition is served"); return 0 }

func TestLeadChecksAllPartitionsFirst(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		second := engine.TopicSpec{Name: "u", Partitions: metastore.Groups}
		second.Replicas = 3
		n := c.Nodes[1]
		n.CreateTopic(second)
		n.Hide("topics/u")
		n.Call(func(e *engine.Core) {
			require.ErrorIs(t, e.Replica(1).Lead(unusedTerm{n.Term(1), t}), syscall.EIO)
		})
	})
}

// Saved cursors outlast a failed handover, but not their term: another leader may have moved them.
func TestSavedCursorsLastForTheirTerm(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		withProgress(c)
		n := c.Leader
		saved := func() bool { _, ok := firstPartition(n.Lab).SavedCursor(metastore.Link{}); return ok }
		n.Call(func(e *engine.Core) {
			for range 2 {
				e.Replica(1).StepDown()
			}
			require.False(t, saved())
			require.NoError(t, e.Replica(1).Lead(n.Term(1)))
			require.True(t, saved())
		})
		c.Elect(1)
		c.Elect(0)
		require.False(t, saved())
	})
}

// A message that may go anywhere stays with a partition that is led here.
func TestKeylessMessagePrefersALedPartition(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		spec := engine.TopicSpec{Name: "t", Partitions: 2}
		spec.Replicas = 3
		c.Leader.CreateTopic(spec)
		c.Failing = c.Meta.Placement("t").Of(0).Group
		c.Leader.Call(func(e *engine.Core) { e.Replica(c.Failing).StepDown() })
		c.Leader.Produce("t", "a", "b")
	})
}

// A leader that reopens an idle ledger takes the time in it for its own, and not an inherited one.
func TestReopenedLedgerOfALeaderKeepsItsClock(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{IdleAfter: time.Second}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t", Tracked: true})
		c.Sleep(20 * time.Second)
		n := c.Leader
		n.Produce("t", "a")
		c.Sleep(5 * time.Second)
		require.False(t, firstPartition(n.Lab).View().Open)
		n.Stats()
		require.InDelta(t, 5000, firstPartition(n.Lab).View().OverdueMs, 1000)
	})
}

// A leader's acks and failures reach its files only through the group's log, like a follower's.
func TestLeaderWritesNoStateOfItsOwn(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t", Tracked: true, DeleteAcked: true})
		n := c.Leader
		send(n, enginetest.Delayed(1, 0)...)
		d := n.MustConsume("t")
		n.Cut = true
		require.NoError(t, n.Ack(d))
		c.Sleep(3 * partition.SweepInterval)
		n.Cut = false
		send(n, enginetest.Delayed(1, 0)...)
		n.Apply(n.MustConsume("t"), nackForHour)
		n.Cut = true
		n.Call(func(e *engine.Core) { _ = e.Close() })
		require.Empty(t, n.Reported(func(v engine.Event) bool {
			consumer, _ := v.(event.Consumer)
			_, written := consumer.Event.(committer.WindowWritten)
			return written
		}))
		require.Zero(t, enginetest.Count[event.LedgerWritten](n.Lab))
	})
}

// A leader's table of IDs counts once towards DedupEntries, like a follower's.
func TestLeaderAndFollowerRememberAsMany(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{DedupEntries: 1024}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t", Tracked: true})
		var messages []engine.Message
		for i := range 1000 {
			messages = append(messages, withID(fmt.Sprint(i), i))
		}
		send(c.Leader, messages...)
		c.Sleep(time.Second)
		require.Empty(t, dedupLimits(c.Leader.Lab))
	})
}

// R5: damage that a consume meets is repaired from another copy.
func TestConsumeAsksForARepair(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		c.Leader.Call(func(*engine.Core) { _ = firstPartition(c.Leader.Lab).NoteOutcome(segment.ErrHole) })
		require.Equal(t, 1, c.Leader.Repairs)
	})
}
