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
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t"})
		for round := range 6 {
			leader := c.elect(2 - round%3) // mostly to a node whose clock is behind
			other := c.nodes[round%2]
			other.produce("t", numberedPayloads(10*round, 10*round+10)...)
			if other != leader {
				other.refuses("t")
				other.m.PowerLoss()
				other.up()
			}
			require.Equal(t, numberedPayloads(10*round, 10*round+10), c.drain("t"))
		}
		files := c.agree("t")
		require.EqualValues(t, 59, files.acks.Committed)
		for i, r := range files.records[1:] {
			require.GreaterOrEqual(t, r.CommittedMs, files.records[i].CommittedMs)
			require.False(t, r.Origin.IsZero())
			require.NotEqual(t, r.Attributes().ID, files.records[i].Attributes().ID)
		}
		for _, n := range c.nodes {
			require.Zero(t, n.repairs)
		}
	})
}

// One node catches up from the log and one from a fill, with several partitions in each group.
func TestEveryPartitionOfAGroupIsReplicated(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		const partitions = 2 * metastore.Groups
		spec := engine.TopicSpec{Name: "t", Partitions: partitions, Tracked: true}
		spec.Replicas = 3
		c.leader.topic(spec)
		c.leader.topic(engine.TopicSpec{Name: "plain"})
		c.sleep(time.Second)
		c.nodes[1].cut, c.nodes[2].cut = true, true
		var batch []engine.Message
		for i, p := range numberedPayloads(0, partitions) {
			batch = append(batch, engine.Message{Partition: engine.Pin(int32(i)), Payload: []byte(p)})
		}
		c.leader.send(batch...)
		for range 2 { // each goes to the partition that knows its ID
			c.leader.send(engine.Message{ID: "once", Payload: []byte("once")})
		}
		c.nodes[1].onFetch = func() { t.Error("it has skipped entries") }
		c.nodes[1].cut = false
		c.compact()
		c.nodes[2].cut = false
		c.await("the fill", func() bool { return c.nodes[2].synced >= c.base })

		for _, i := range []int{1, 2} {
			c.elect(i).call(func(e *core) {
				for p := range int32(partitions) {
					d, err := e.Replay("t", p, 0)
					require.NoError(t, err)
					require.Equal(t, batch[p].Payload, d.Payload)
				}
			})
		}
		require.Len(t, c.drain("t"), partitions+1)
	})
}

// The trio refuses a longer entry.
func TestLargeBatchTakesSeveralEntries(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t"})
		c.leader.send(slices.Repeat([]engine.Message{{Payload: make([]byte, entry.TargetBytes/8)}}, 11)...)
		require.Len(t, c.drain("t"), 11)
	})
}

// A node that may have missed a change must not act on what it takes a group's partitions to be.
func TestReplicaBehindItsMetastoreIsNotReady(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		n := c.nodes[1]
		notReady := func(e *core) {
			r := e.Replica(1)
			for _, err := range []error{r.Verify(), r.SetAside()} {
				require.ErrorIs(t, err, routing.ErrNotReady)
			}
		}
		n.cut = true
		c.topic(engine.TopicSpec{Name: "t"})
		require.ErrorIs(t, n.fillWith(func(entry.Entry, []byte) {}), routing.ErrNotReady)

		n.m.SetFaults(sim.FaultPlan{MetaEIO: 1_000_000, Only: contains("topics/t")})
		n.call(func(e *core) {
			n.store.Publish(c.meta)
			notReady(e) // the follower has yet to run
			envOf(e).Sleep(time.Second)
			notReady(e) // it has failed
		})
		n.m.ClearFaults()
		require.NoError(t, n.verify())

		n.m.CrashProcess()
		c.metaErr = metastore.ErrNoLeader
		n.up()
		n.call(func(e *core) {
			require.Error(t, e.DeleteTopic("t"))
			envOf(e).Sleep(time.Second)
			notReady(e)
		})
	})
}

func TestRecordsAreSequencedOnlyByTheirLeader(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t"})
		x := c.leader.partition().Replica().Entry(entry.Records, 0)
		sequence := func(n *peer) (err error) {
			b := x.EncodeRecords(make([]segment.Record, 1))
			n.call(func(e *core) { err = e.Replica(1).Sequence(b) })
			return err
		}
		require.ErrorIs(t, sequence(c.nodes[1]), routing.ErrNotReady)
		c.leader.purge("t")
		require.ErrorIs(t, sequence(c.leader), engine.ErrTopicChanged)
		x.Version = math.MaxUint64
		require.ErrorIs(t, sequence(c.leader), routing.ErrNotReady)

		c.nodes[1].call(func(e *core) {
			e.AttachGroups(nil) // as before the groups have started
			require.ErrorContains(t, e.ProduceBatch("t", delayedMessages(1, 0)), "replication has not started")
		})
		c.leader.lapsed = true
		c.leader.call(func(e *core) {
			require.ErrorContains(t, e.ProduceBatch("t", delayedMessages(1, 0)), "membership lease has expired")
		})
	})
}

func TestGroupIsAwaitedByConsumers(t *testing.T) {
	for _, durable := range []bool{false, true} {
		inTrio(t, engine.Options{}, func(c *trio) {
			c.topic(engine.TopicSpec{Name: "t", DurableLeases: durable})
			c.leader.call(func(e *core) { require.Equal(t, durable, e.Replica(1).Awaited()) })
			c.leader.waiting(engine.AnyPartition, 20*time.Second)
			c.sleep(time.Second)
			c.leader.call(func(e *core) { require.True(t, e.Replica(1).Awaited()) })
			passes := count[event.PumpPass](c.leader.lab)
			c.sleep(time.Second)
			require.Equal(t, passes, count[event.PumpPass](c.leader.lab), "a tick wakes nobody")
			c.leader.delete("t")
			c.leader.call(func(e *core) { require.False(t, e.Replica(1).Awaited()) })
		})
	}
}

func TestFlushWaitsForProposedRecords(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t"})
		flush := func(n *peer) (ok bool) {
			n.call(func(e *core) { ok = e.AwaitDispatched(envOf(e).Now().Add(time.Second)) })
			return ok
		}
		c.leader.cut = true
		c.leader.produce("t", "a")
		c.leader.requireEmpty("t", 0)
		require.Positive(t, c.leader.hurries, "a consumer wants the record")
		require.False(t, flush(c.leader))
		require.True(t, flush(c.nodes[1]))
		c.leader.cut = false
		require.True(t, flush(c.leader))
	})
}

func TestDeposedLeaderLeavesNoTrace(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t", Tracked: true, Backoff: []time.Duration{time.Hour}})
		old := c.leader
		old.produce("t", "a", "b", "c")
		c.agree("t")
		old.cut = true
		c.elect(1)

		require.NoError(t, old.ack(old.mustConsume("t")))
		failed, held := old.mustConsume("t"), old.mustConsume("t")
		old.call(func(e *core) { require.NoError(t, e.Nack("t", failed.Handle)) })
		c.sleep(3 * time.Second)
		old.cut = false
		c.agree("t")
		require.ErrorIs(t, old.ack(held), private.ErrElsewhere)

		c.elect(0)
		require.ErrorIs(t, old.ack(held), engine.ErrLeaseGone)
		require.Equal(t, []string{"a", "b", "c"}, c.drain("t"))
	})
}

func TestFullQuorumRefusesRecordsButNotAcks(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t"})
		c.leader.produce("t", "accepted")
		c.quorumFull = true
		c.leader.call(func(e *core) {
			require.ErrorIs(t, e.ProduceBatch("t", []engine.Message{{Payload: []byte("refused")}}), engine.ErrDiskFull)
		})
		require.Equal(t, []string{"accepted"}, c.drain("t"))
		require.Zero(t, c.agree("t").acks.Committed)
	})
}

func TestHandoverUndoesNoAck(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t"})
		old := c.leader
		old.produce("t", "a", "b", "c")
		a, b := old.mustConsume("t"), old.mustConsume("t")
		old.call(func(e *core) {
			require.NoError(t, e.Ack("t", b.Handle))
			old.always(routing.Replica.PrepareHandover)
			require.ErrorIs(t, e.Ack("t", a.Handle), private.ErrFrozen)
		})
		c.elect(1)
		require.Equal(t, []string{"a", "c"}, c.drain("t"))
	})
}

// The ledger changes while its checkpoint waits for a run.
func TestHandoverShipsWhatFollowsAWaitingCheckpoint(t *testing.T) {
	inTrio(t, engine.Options{LedgerEntries: 1}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t", Tracked: true})
		old := c.leader
		old.failReads(".run")
		old.send(append(delayedMessages(10, time.Hour), engine.Message{Payload: []byte("acked")})...)
		d, led := old.mustConsume("t"), old.partition().Replica().Tenure().Load()
		c.await("a checkpoint waits", func() bool { return led.Waiting() != nil })
		require.True(t, led.Names(led.Waiting().Unsent()[0].ID))
		require.False(t, led.Names(math.MaxUint64))
		old.call(func(e *core) {
			require.NoError(t, e.Ack("t", d.Handle))
			old.m.ClearFaults()
			old.partition().Replica().Ship(led, 0, partition.FullBatch)
			require.NotNil(t, led.Waiting(), "it has exceeded its number of chunks")
			old.always(routing.Replica.PrepareHandover)
		})
		c.elect(1)
		require.Empty(t, c.drain("t"))
	})
}

func TestFollowerHasNothingToHandOverOrCount(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t"})
		c.nodes[1].call(func(e *core) {
			e.WatchHandovers(func(dispatch.Address, uint64, env.Instant) (topicdir.Cursors, bool) {
				return topicdir.Cursors{}, true
			})
			e.Replica(1).PrepareHandover()
			require.Empty(t, c.log)
			p := c.nodes[1].partition()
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
	pause := func(c *trio) { envOf(c.leader.engine).Sleep(10 * time.Second) }
	for name, obstruct := range map[string]func(c *trio){
		"no tick": func(c *trio) { c.leader.jobs = append(c.leader.jobs, func() { pause(c) }) },
		"slow":    func(c *trio) { c.onPropose = func() error { pause(c); return nil } },
		"refused": func(c *trio) { c.onPropose = func() error { return engine.ErrUnavailable } },
		"pending": func(c *trio) { c.leader.cut = true },
		"unsaved": func(c *trio) { c.leader.unsynced = true },
	} {
		for _, tracked := range []bool{false, true} {
			inTrio(t, engine.Options{IdleAfter: time.Second}, func(c *trio) {
				c.topic(engine.TopicSpec{Name: "t", Tracked: tracked})
				n := c.leader
				if tracked { // so that only the ledger has the ack
					n.send(delayedMessages(1, time.Hour)...)
				}
				n.produce("t", "a")
				d := n.mustConsume("t")
				c.agree("t")
				obstruct(c)
				c.sleep(2 * trioStep)
				require.NoError(t, n.ack(d))
				c.sleep(5 * time.Second)
				n.requireEmpty("t", 0)

				c.onPropose, n.cut = nil, false
				c.sleep(6 * time.Second)
				c.elect(1)
				require.Empty(t, c.drain("t"), name)
			})
		}
	}
}

// A partition may begin its tenure on arrival, while Lead is still at work on the others.
func TestLeadKeepsATenureThatHasBegun(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t"})
		n := c.leader
		n.cut = true
		n.produce("t", "a")
		n.call(func(e *core) { require.NoError(t, e.Replica(1).Lead(peerTerm{n, 1})) })
		n.produce("t", "b")
		n.cut = false
		require.Equal(t, []string{"a", "b"}, c.drain("t"))
	})
}

// A partition arrives after Lead has checked the others, and cannot be opened.
func TestFailedLeadServesNothing(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t"})
		n := c.nodes[1]
		n.cut = true
		late := engine.TopicSpec{Name: "late", Partitions: metastore.Groups}
		late.Replicas = 3
		c.leader.topic(late)
		n.m.SetFaults(sim.FaultPlan{OpenEIO: 1_000_000, Only: func(path string) bool {
			return strings.Contains(path, "late/") && strings.HasSuffix(path, topicdir.UsedSuffix)
		}})
		n.start(func(*core) { n.holdOpenMu(5 * time.Second) })
		c.sleep(trioStep)
		led := n.start(func(e *core) {
			require.ErrorIs(t, e.Replica(1).Lead(peerTerm{n, 1}), syscall.EIO)
		})
		c.sleep(trioStep)
		n.call(func(*core) { n.store.Publish(c.meta) })
		led()
		n.refuses("t")
	})
}

// The leader's ledger reads the runs that it has proposed, so their chunks must not rewrite them.
func TestLeaderLeavesItsOwnRunsAlone(t *testing.T) {
	inTrio(t, engine.Options{LedgerEntries: 1}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t", Tracked: true})
		n := c.leader
		n.send(delayedMessages(10, time.Hour)...)
		x := n.partition().Replica().Entry(entry.Run, 0)
		x.ID, x.Body = c.agree("t").ledger.Runs[0].ID, []byte("a chunk")
		n.call(func(e *core) {
			require.NoError(t, e.Replica(1).Apply([][]byte{x.Encode(0)}, 0, routing.UnknownClock))
		})
		n.files("t") // it reads the runs
	})
}

func TestHandoverShipsTheLastCursors(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t"})
		id := c.leader.partition().Address().Incarnation
		last := topicdir.Cursors{Incarnation: id, Cursors: []topicdir.Cursor{{Child: "c"}}}
		c.leader.call(func(e *core) {
			e.WatchHandovers(func(dispatch.Address, uint64, env.Instant) (topicdir.Cursors, bool) {
				return last, true
			})
			e.Replica(1).PrepareHandover()
		})
		found, err := topicdir.ReadCursors(c.elect(1).partitionDir())
		require.NoError(t, err)
		require.Equal(t, last, found)
	})
}

// A node that has lost its seat must not go on using a directory that is about to be removed.
func TestUnseatedReplicaIsReleased(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t"})
		c.leader.produce("t", "a")
		c.agree("t")
		s := &moveSource{peer: c.nodes[2]}
		spare := metastore.Member{ID: "n3", Volume: "n3", Level: metastore.Level}
		s.decide(metastore.PutMember(spare))
		s.m.SetFaults(sim.FaultPlan{MetaEIO: 1e6, NoEffect: true, Op: sim.OpRename})
		s.decide(c.meta.Group(1).Replace(s.name, "n3"))
		s.decide(c.meta.Group(1).Converged())
		s.call(func(e *core) {
			_, err := e.Replica(1).Serve(s.partition().Replica().Entry(entry.AskState, 0).Encode(0))
			require.ErrorIs(t, err, routing.ErrNotReady)
			at := metastore.PartitionEpoch{Topic: "t", Incarnation: s.partition().Address().Incarnation}
			require.ErrorIs(t, e.InTopic(at, func(vfs.Dir) error { return nil }), engine.ErrNotPlaced)
			require.NoError(t, errors.Join(e.Replica(1).Sync(), e.Replica(1).SetAside()))
		})
		require.Zero(t, s.repairs)
	})
}

// A replica whose disk has no byte left refuses new records, and applies those that are committed.
func TestFullReplicaAppliesWhatIsCommitted(t *testing.T) {
	inTrio(t, engine.Options{SegmentBytes: 8192, WALSegmentBytes: 8192}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t"})
		n := c.nodes[1]
		n.cut = true
		n.m.CrashProcess()
		n.m.Disk().SetCapacity(16 * mib)
		n.up()
		n.call(func(e *core) { e.Replica(1) })
		c.leader.produce("t", "a")
		c.sleep(2 * time.Second) // for the reserve to grow
		n.fill()
		c.sleep(2 * time.Second)
		n.call(func(e *core) {
			require.ErrorIs(t, e.Replica(1).Sequence(c.log[0].Entry), engine.ErrDiskFull)
			require.NoError(t, n.catchUp())
			require.NoError(t, e.Replica(1).Sync())
		})
	})
}

// A task may still have a replica that a purge has retired, or whose directory has left the node.
func TestFormerReplicaTouchesNothing(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t"})
		n := c.leader
		retired := n.partition().Replica()
		led := retired.Tenure().Load()
		n.purge("t")
		n.produce("t", "a")
		n.mustConsume("t")
		n.call(func(*core) {
			_, changed := retired.TakeChanges(led, partition.FullBatch)
			require.False(t, changed, "it ships its successor's acks")
			released := n.partition().Replica()
			released.Release()
			for _, r := range []*partition.Replica{retired, released} {
				require.ErrorIs(t, r.Check(fs.ErrNotExist), routing.ErrReplicaDamaged)
				require.Zero(t, n.repairs)
			}
		})
	})
}

func TestEntryOfAnotherGroupIsRefused(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t"})
		c.leader.topic(engine.TopicSpec{Name: "plain"})
		c.leader.call(func(e *core) {
			x := c.leader.partition().Replica().Entry(entry.Oldest, 0)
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
		inTrio(t, engine.Options{}, func(c *trio) {
			c.topic(engine.TopicSpec{Name: "t"})
			if test.used {
				c.leader.produce("t", "a")
			}
			n := c.nodes[1]
			if test.founder {
				ids := slices.Repeat([]uint64{1}, metastore.Groups)
				report, err := metastore.ReportSeats(n.name, ids)(c.meta)
				require.NoError(t, err)
				c.meta, err = c.meta.Apply(report)
				require.NoError(t, err)
				c.meta, err = c.meta.Apply(c.meta.Group(1).Refound(n.name))
				require.NoError(t, err)
			}
			if test.converged {
				(&moveSource{peer: n}).decide(c.meta.Group(1).Converged())
			}
			if test.other {
				n = c.nodes[2]
			}
			c.sleep(time.Second)
			n.cut, c.metaErr = true, test.metaErr
			n.call(func(e *core) {
				b := test.entry(n.partition().Replica().Entry(entry.Oldest, 0))
				err := e.Replica(1).Apply([][]byte{b}, 0, routing.UnknownClock)
				require.ErrorIs(t, err, test.want, name)
			})
		})
	}
}

func TestReplicaWaitsForItsMetastoreAndSkipsPurgedEntries(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.nodes[1].staleMeta, c.nodes[2].cut = true, true
		c.topic(engine.TopicSpec{Name: "t"})
		c.leader.produce("t", "purged")
		c.leader.call(func(e *core) {
			_, err := e.PurgeTopic("t")
			require.NoError(t, err)
		})
		c.leader.produce("t", "kept")
		c.sleep(2 * time.Second)
		c.nodes[1].staleMeta, c.nodes[2].cut = false, false
		require.Len(t, c.agree("t").records, 1)
		c.elect(1)
		require.Equal(t, []string{"kept"}, c.drain("t"))
	})
}

func TestIdleReplicasKeepTheirState(t *testing.T) {
	inTrio(t, engine.Options{IdleAfter: time.Second}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t", Tracked: true})
		for round := range 3 {
			c.leader.produce("t", numberedPayloads(round, round+1)...)
			require.Equal(t, numberedPayloads(round, round+1), c.drain("t"))
			c.sleep(5 * time.Second)
			for _, n := range c.nodes {
				n.call(func(e *core) {
					v, err := e.Describe("t")
					require.NoError(t, err)
					require.False(t, v.Partitions[0].Open, n.name)
				})
			}
		}
		c.agree("t")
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
			inTrio(t, engine.Options{}, func(c *trio) {
				c.topic(spec)
				c.leader.produce("t", "a", "b")
				if spec.DeleteAcked {
					c.drain("t")
					c.sleep(20 * time.Second)
				} else {
					c.sleep(time.Hour + 10*time.Minute)
				}
				for _, n := range c.nodes {
					require.EqualValues(t, 2, n.files("t").oldest, n.name)
				}
				c.elect(2).produce("t", "c")
				require.Equal(t, []string{"c"}, c.drain("t"))
				require.EqualValues(t, 3, c.agree("t").end)
			})
		})
	}
}

// RET-03, RET-05: a trickle never fills a segment, and never lets a log become empty.
func TestEveryReplicaExpiresATrickle(t *testing.T) {
	testsize.Require(t, testsize.Long) // it simulates hours
	const perHour = 6
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t", Retention: time.Hour})
		for sent := 1; sent <= 3*perHour; sent++ {
			c.leader.produce("t", "m")
			c.sleep(time.Hour / perHour)
			for _, n := range c.nodes {
				kept := len(n.files("t").records)
				require.GreaterOrEqual(t, kept, min(sent, perHour-1), n.name)
				require.LessOrEqual(t, kept, 2*perHour, n.name)
			}
		}
	})
}

// RET-05: a fill, or a follower that catches up, commits the records of many periods at once.
func TestReplicaStartsASegmentWithEachPeriod(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t", Retention: time.Hour})
		n := c.nodes[1]
		var records []segment.Record
		for _, hour := range []int64{1, 1, 2, 2, 3} {
			records = append(records, segment.Record{CommittedMs: hour * time.Hour.Milliseconds()})
		}
		r := n.partition().Replica()
		apply := func(b []byte) {
			n.call(func(e *core) { require.NoError(t, e.Replica(1).Apply([][]byte{b}, 0, routing.UnknownClock)) })
		}
		for _, end := range []int{3, 5, 5} { // entries may be applied again
			apply(r.Entry(entry.Records, 0).EncodeRecords(records[:end]))
		}
		for oldest, want := range []int64{0, 0, 2, 2, 4} {
			apply(r.Entry(entry.Oldest, int64(oldest)).Encode(0))
			require.Equal(t, want, n.files("t").oldest)
		}
	})
}

// RET-05: only a leader runs the reclaimer, so the next term must complete its failed removal.
func TestFormerLeaderCompletesItsRemoval(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		n := c.leader
		hasOldSegment := func() (found bool) {
			walk(n.m.Disk(), func(name string, _ int64) {
				found = found || strings.HasSuffix(name, "/00000000000000000000.log")
			})
			return found
		}
		c.topic(engine.TopicSpec{Name: "t", DeleteAcked: true})
		n.produce("t", "a", "b")
		n.m.SetFaults(sim.FaultPlan{MetaEIO: 1e6, NoEffect: true, Op: sim.OpRemove, Only: named(".log")})
		c.drain("t")
		c.await("a follower removes it", func() bool { return c.nodes[2].files("t").oldest == 2 })
		require.True(t, hasOldSegment())

		n.m.ClearFaults()
		c.elect(2)
		c.await("the segment goes", func() bool { return !hasOldSegment() })
	})
}

// RET-05: on two followers, such a file would otherwise stop all the topics of the group.
func TestUndeletableSegmentHoldsUpNoEntry(t *testing.T) {
	inTrio(t, engine.Options{IdleAfter: partition.ReclaimBackoff / 2}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t", DeleteAcked: true})
		c.leader.produce("t", "a")
		c.agree("t")
		n, calls := c.nodes[1], 0
		old := topicdir.PartitionPath(engine.Key{Topic: "t"}) + "/" + segment.File{}.Name()
		n.m.SetFaults(sim.FaultPlan{MetaEIO: 1e6, NoEffect: true, Only: func(path string) bool {
			if strings.HasSuffix(path, old) {
				calls++
			}
			return strings.HasSuffix(path, old)
		}, Op: sim.OpRemove})
		probeFor := func(d time.Duration) {
			for range d / time.Second {
				c.sleep(time.Second)
				n.call(func(e *core) { require.NoError(t, e.Replica(1).Probe()) })
			}
		}
		c.drain("t")
		c.await("the removal fails", func() bool { return n.partition().Replica().RemoveAt().Load() != 0 })
		c.leader.produce("t", "b")
		calls = 0
		probeFor(3 * partition.ReclaimBackoff)
		require.Len(t, n.files("t").records, 1)
		require.InDelta(t, 3, calls, 1, "retries")

		n.m.ClearFaults()
		probeFor(partition.ReclaimBackoff)
		n.call(func(e *core) {
			_, err := e.Root().Stat(old)
			require.ErrorIs(t, err, fs.ErrNotExist)
		})
		require.Zero(t, n.partition().Replica().RemoveAt().Load(), "it goes on trying")
	})
}

// A refound reuses the offsets beyond the founder's end, which Trim may have been told to remove.
func TestFailedTrimRemovesNoLaterRecord(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t"})
		c.leader.produce("t", "old")
		c.agree("t")
		n := c.nodes[1]
		n.m.SetFaults(sim.FaultPlan{MetaEIO: 1e6, NoEffect: true, Op: sim.OpRemove, Only: named(".log")})
		require.NoError(t, n.trimBelow(10))
		n.m.ClearFaults()
		c.leader.produce("t", "new")
		c.sleep(partition.ReclaimBackoff)
		n.call(func(e *core) { require.NoError(t, e.Replica(1).Probe()) })
		require.EqualValues(t, 1, n.files("t").oldest)
	})
}

// trimBelow trims t as if the source had removed the records below oldest.
func (n *peer) trimBelow(oldest int64) (err error) {
	n.call(func(e *core) {
		err = e.Replica(1).Trim(func([]byte) ([]byte, error) {
			b := n.partition().Replica().Entry(entry.Oldest, oldest).Encode(0)
			return append(binary.AppendUvarint(nil, uint64(len(b))), b...), nil
		})
	})
	return err
}

// withIdleFollower runs a script on a follower that has one record, and hears nothing more.
func withIdleFollower(t *testing.T, script func(n *peer, r *partition.Replica)) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t"})
		c.leader.produce("t", "old")
		c.agree("t")
		n := c.nodes[1]
		n.cut = true
		script(n, n.partition().Replica())
	})
}

// A fill ends the retries of a removal. A log that does not open only postpones them.
func TestRemovalIsRetriedAfterAChange(t *testing.T) {
	for _, change := range []string{"forgotten", "filling", "unreadable"} {
		withIdleFollower(t, func(n *peer, r *partition.Replica) {
			n.m.SetFaults(sim.FaultPlan{
				MetaEIO: 1e6, NoEffect: true, Op: sim.OpRemove, Only: named(".log"),
			})
			require.NoError(t, n.trimBelow(1))
			n.m.ClearFaults()
			n.call(func(*core) {
				require.NoError(t, r.Locked(func() error {
					switch change {
					case "forgotten":
						r.Forget()
					case "filling":
						return r.ReplaceExpired(0)
					case "unreadable":
						r.P().DropLog(r.P().Log())
						n.m.SetFaults(sim.FaultPlan{OpenEIO: 1e6, Only: named(".log")})
					}
					return nil
				}))
			})
			n.sleep(partition.ReclaimBackoff)
			n.call(func(e *core) {
				_ = e.Replica(1).Probe()
				at := env.Instant(r.RemoveAt().Load())
				if change == "unreadable" {
					require.Greater(t, at, envOf(e).Now())
				} else {
					require.Zero(t, at, change)
				}
			})
		})
	}
}

// Unlike a file that cannot be deleted, a poisoned log or a lost directory fails the removal.
func TestRemovalReportsABrokenLog(t *testing.T) {
	withIdleFollower(t, func(n *peer, r *partition.Replica) {
		n.m.AimFault(sim.FailEIO, sim.OpSync, named(".log"))
		n.call(func(*core) {
			require.Error(t, r.Locked(func() error {
				log, err := r.OpenLog()
				require.NoError(t, err)
				_, err = log.Commit([]segment.Record{{Payload: []byte("poison")}})
				return errors.Join(err, log.Flush())
			}))
		})
		require.ErrorIs(t, n.trimBelow(1), syscall.EIO)
		require.False(t, r.P().View().Open, "the next use must recover the log")
	})
	withIdleFollower(t, func(n *peer, r *partition.Replica) {
		n.tamper(r.P().Path(), vfs.RemoveAll)
		require.ErrorIs(t, n.trimBelow(1), routing.ErrReplicaDamaged)
	})
}

// RTY-05: a delay restarts by the longest lag of replication, not by the sum of all so far.
func TestReplicationLagsDoNotAddUp(t *testing.T) {
	withIdleFollower(t, func(n *peer, r *partition.Replica) {
		n.call(func(e *core) {
			const lagMs = 5000
			delayed := segment.Record{
				CommittedMs: envOf(e).Wall().UnixMilli() - lagMs,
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
	withIdleFollower(t, func(n *peer, r *partition.Replica) {
		before := r.P().View().Shift
		n.call(func(*core) { r.RestartDelays([]segment.Record{{CommittedMs: 1}}) })
		require.Equal(t, before, r.P().View().Shift)
	})
}

func TestTrimRemovesOnlyWhatTheSourceHas(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		n := c.nodes[2]
		trim := func() {
			n.call(func(*core) {
				require.NoError(t, n.groups(func(group int, r routing.Replica) error {
					return r.Trim(func(request []byte) (reply []byte, err error) {
						n.on(c.leader, func() { reply, err = c.leader.engine.Replica(group).Serve(request) })
						return reply, err
					})
				}))
			})
		}
		c.topic(engine.TopicSpec{Name: "t", DeleteAcked: true})
		c.leader.produce("t", "a", "b")
		c.agree("t")
		n.cut = true
		trim()
		require.Len(t, n.files("t").records, 2)

		c.leader.produce("t", "c") // so that the source's oldest offset passes the end of the log
		c.drain("t")
		c.sleep(20 * time.Second)
		c.leader.produce("t", "d")
		trim()
		require.Empty(t, n.files("t").records)

		n.cut = false
		c.agree("t")
		c.elect(2)
		require.Equal(t, []string{"d"}, c.drain("t"))
	})
}

// The source reclaims, spills and takes messages between any two requests of the fill.
func TestFillWhileTheSourceChanges(t *testing.T) {
	testsize.Require(t, testsize.Medium) // it copies megabytes
	inTrio(t, engine.Options{SegmentBytes: 64 << 10, LedgerEntries: 1}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "big", DeleteAcked: true})
		c.topic(engine.TopicSpec{Name: "t", Tracked: true})
		c.topic(engine.TopicSpec{Name: "purged"})
		source, n := c.leader, c.nodes[2]
		source.produce("purged", "old")
		for range 8 {
			source.produce("big", string(bytes.Repeat([]byte("x"), 600<<10)))
		}
		for range 10 {
			source.send(delayedMessages(1000, time.Hour)...)
		}
		c.sleep(10 * time.Second) // until the runs are merged
		c.compact()
		require.NotEmpty(t, source.files("t").ledger.Runs)

		fetches, served := 0, 0
		n.onFetch = func() {
			for fetches++; served < min(fetches, 20); {
				envOf(n.engine).Sleep(trioStep)
			}
		}
		n.wipe()
		sent := 10_000
		for ; served < 20; served++ {
			c.await("the next request", func() bool { return fetches > served })
			switch served {
			case 3: // one response with records has arrived
				require.Len(t, c.drain("big"), 8)
				c.sleep(20 * time.Second)
				require.EqualValues(t, 8, source.files("big").oldest)
				source.produce("big", "after")
			case 9:
				source.call(func(e *core) {
					_, err := e.PurgeTopic("purged")
					require.NoError(t, err)
				})
				source.produce("purged", "new")
			default:
				source.send(delayedMessages(1000, time.Hour)...)
				sent += 1000
			}
			c.sleep(300 * time.Millisecond)
		}
		c.agree("big")
		c.agree("purged")
		require.NotEmpty(t, c.agree("t").ledger.Runs)

		c.elect(2)
		require.Equal(t, []string{"after"}, c.drain("big"))
		require.Equal(t, []string{"new"}, c.drain("purged"))
		n.call(func(e *core) {
			stats, err := e.Stats("t")
			require.NoError(t, err)
			require.EqualValues(t, sent, stats[0].Delayed)
		})
	})
}

// A founder whose fill was cut short still has entries from before the state that it has copied.
func TestOldRecordsLeaveAFilledLedgerAlone(t *testing.T) {
	inTrio(t, engine.Options{LedgerEntries: 1}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t", Tracked: true})
		from := 0
		for i := range 6 {
			if i == 2 {
				from = len(c.log) // the ledger has runs by now
			}
			c.leader.send(delayedMessages(1000, time.Hour)...)
			c.sleep(time.Second)
		}
		c.sleep(10 * time.Second) // until the runs are merged
		want := c.agree("t")

		later := c.log[from:]
		old := later[slices.IndexFunc(later, func(p routing.Proposal) bool {
			x, _ := entry.Parse(p.Entry)
			return x.Kind == entry.Checkpoint
		})]
		n := c.nodes[2]
		n.cut = true
		n.call(func(e *core) {
			r := e.Replica(old.Group)
			require.ErrorIs(t, r.ApplyRecords([][]byte{nil}, 0, routing.UnknownClock), entry.ErrMalformed)
			next := n.partition().Replica().Entry(entry.Records, want.end).EncodeRecords(want.records[:1])
			require.NoError(t, r.ApplyRecords([][]byte{old.Entry, next}, 0, routing.UnknownClock))
			require.NoError(t, r.Sync())
		})
		require.Equal(t, want.end+1, n.files("t").end)
		require.Equal(t, want.ledger.Runs, n.files("t").ledger.Runs)
	})
}

// A ledger can outgrow any message: in the log, in a replay of its chunks, and in a fill.
func TestLongJournalIsReplicated(t *testing.T) {
	testsize.Require(t, testsize.Medium) // it leases 300,000 messages
	inTrio(t, engine.Options{}, func(c *trio) {
		const messages = 300_000
		c.topic(engine.TopicSpec{Name: "t", Tracked: true, MaxInFlight: engine.MaxCap, Visibility: time.Hour})
		batch := delayedMessages(1000, 0)
		for range messages / len(batch) {
			c.leader.send(batch...)
		}
		for leased := 0; leased < messages; { // a leased message is never spilled
			got, err := c.leader.batch(&private.ConsumeRequest{Wait: time.Second}, 100)
			require.NoError(t, err)
			leased += len(got)
		}
		want := c.agree("t").ledger
		require.Equal(t, messages, len(want.Entries))

		long := slices.IndexFunc(c.log, func(p routing.Proposal) bool {
			x, _ := entry.Parse(p.Entry)
			return x.Kind == entry.Checkpoint && len(x.Body) == 0
		})
		require.Positive(t, long)
		n := c.nodes[2]
		n.onFetch = func() { t.Error("a replay needs no fill") }
		for _, from := range []int{long - 1, long} {
			n.m.CrashProcess() // a power loss would bring the removed chunks back
			n.synced = from
			n.up()
			c.await("the replay", func() bool { return n.synced == len(c.log) })
			require.Equal(t, want, n.files("t").ledger)
		}

		n.onFetch = nil
		c.compact()
		n.wipe()
		c.await("the fill", func() bool { return n.synced == len(c.log) })
		require.Equal(t, want, n.files("t").ledger)
	})
}

// A receiver never gets a run's earlier chunks from the log, so its source must not forget them.
func TestFillHasRunsThatArrivedBeforeARestart(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t", Tracked: true})
		replicaOf := func(e *core) *partition.Replica {
			topic, err := hostOf(e).Topic("t")
			require.NoError(t, err)
			return topic.Partitions()[0].Replica()
		}
		const id = 42
		c.leader.call(func(e *core) {
			r := replicaOf(e)
			x := r.Entry(entry.Run, 0)
			x.ID, x.Body = id, []byte("the first chunk")
			require.NoError(t, r.ProposeAndApply(r.Tenure().Load(), x.Encode(0)))
		})
		c.compact()

		source := c.nodes[1]
		source.m.PowerLoss()
		empty := ledger.Run{ID: id + 1} // its receiver would list it, and have no file
		source.tamper("topics/t/p00000/"+empty.Name(), replaceBy(nil))
		source.up()
		source.call(func(e *core) {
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
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t", Tracked: true})
		c.agree("t")
		source := c.nodes[1]
		source.cut = true
		source.call(func(e *core) {
			topic, err := hostOf(e).Topic("t")
			require.NoError(t, err)
			r := topic.Partitions()[0].Replica()
			x := r.Entry(entry.Run, 0)
			x.ID, x.Body = 42, []byte("the first chunk")
			isRun := func(path string) bool { return strings.HasSuffix(path, ".run") }
			source.m.AimFault(sim.FailEIO, sim.OpCreate, isRun)
			require.Error(t, r.Locked(func() error { return r.Apply([]entry.Entry{x}, routing.UnknownClock) }))

			_, err = r.Serve(r.Entry(entry.AskState, 0))
			require.NoError(t, err)
		})
		require.Zero(t, source.repairs)
	})
}

// A removal that failed may have taken effect (vfs D6). The retry then has nothing left to remove,
// but must still sync.
func TestRepeatedSetAsideIsDurable(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t"})
		c.leader.produce("t", "discarded")
		c.agree("t")
		n := c.nodes[1]
		n.cut = true
		n.call(func(e *core) {
			path := topicdir.PartitionPath(engine.Key{Topic: "t"})
			dir, err := e.Root().OpenDir(path)
			require.NoError(t, err)
			defer dir.Close()
			r := n.partition().Replica()
			require.NoError(t, r.Locked(func() error { r.Forget(); return nil }))
			files, err := dir.List()
			require.NoError(t, err)
			for _, f := range files {
				require.NoError(t, dir.Remove(f.Name))
			}
			require.NoError(t, e.Root().Remove(path+topicdir.UsedSuffix))
			require.NoError(t, e.Replica(1).SetAside())

			image := n.m.Disk().Clone()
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
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t"})
		c.leader.produce("t", "acked", "left")
		c.agree("t")
		n := c.nodes[1]
		n.cut = true
		before := len(c.log)
		require.NoError(t, c.leader.ack(c.leader.mustConsume("t")))
		c.await("the ack is in the log", func() bool { return len(c.log) > before })
		n.m.AimFault(sim.FailEIO, sim.OpWrite, contains(committer.AheadFile))
		n.call(func(e *core) {
			require.ErrorIs(t, errors.Join(n.catchUp(), e.Replica(1).Sync()), syscall.EIO)
			require.NoError(t, e.Replica(1).Sync())
		})
		n.cut = false
		c.agree("t")
	})
}

// R5: the group's log may drop what Sync has covered, so the replica must notice if it loses that.
func TestSyncRecordsTheEndOfAReplica(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t"})
		c.leader.produce("t", "a")
		c.agree("t")
		n := c.nodes[1]
		n.cut = true
		c.leader.produce("t", "b")
		n.call(func(e *core) { require.NoError(t, errors.Join(n.catchUp(), e.Replica(1).Sync())) })
		n.m.PowerLoss()
		name := segment.File{}.Name()
		b, err := vfs.ReadFile(n.partitionDir(), name, mib)
		require.NoError(t, err)
		b = bytes.TrimRight(b, "\x00") // the padding
		n.tamper("topics/t/p00000/"+name, replaceBy(b[:len(b)-1]))
		n.up()
		require.ErrorIs(t, n.verify(), routing.ErrReplicaDamaged)
	})
}

// R7
func TestSetAsideKeepsEveryRecord(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t"})
		c.leader.produce("t", "precious")
		c.agree("t")
		n := c.nodes[1]
		n.cut = true
		for range 2 { // the second time there is nothing to keep
			n.call(func(e *core) { require.NoError(t, e.Replica(1).SetAside()) })
		}
		n.m.PowerLoss()
		n.up()
		n.cut, n.needsFill = false, true
		c.agree("t")

		kept := n.quarantined()
		require.Len(t, kept, 1)
		require.Contains(t, kept[0], "precious")
		n.call(func(e *core) { require.NoError(t, e.Replica(1).RemoveAside()) })
		require.Empty(t, n.quarantined())
		c.agree("t")
	})
}

// quarantined returns the first segments of a node's quarantined copies of the topic t.
func (n *peer) quarantined() (all []string) {
	n.call(func(e *core) {
		for path := topicdir.PartitionPath(engine.Key{Topic: "t"}) + ".aside-0"; ; path += "+" {
			b, err := vfs.ReadFile(e.Root(), path+"/"+segment.File{}.Name(), 1<<20)
			if errors.Is(err, fs.ErrNotExist) {
				return
			}
			require.NoError(n.t, err)
			all = append(all, string(b))
		}
	})
	return all
}

// corrupt flips a byte in the first record of a node's copy, and restarts the node.
func (n *peer) corrupt(topic string) {
	n.call(func(e *core) {
		f, err := e.Root().Open(topicdir.PartitionPath(engine.Key{Topic: topic}) + "/" + segment.File{}.Name())
		require.NoError(n.t, err)
		_, err = f.WriteAt([]byte{0xff}, 40)
		require.NoError(n.t, err)
		require.NoError(n.t, f.Sync())
	})
	n.m.PowerLoss()
	n.up()
}

// Otherwise a recovery could choose the corrupt copy as the founder, and discard the intact ones.
func TestVerifyFindsCorruptionInASealedSegment(t *testing.T) {
	inTrio(t, engine.Options{SegmentBytes: 4096}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t"})
		for _, p := range []string{strings.Repeat("a", 4096), "b", "c"} {
			c.leader.produce("t", p)
			c.agree("t")
		}
		n := c.nodes[1]
		require.NoError(t, n.verify())
		n.cut = true // so that nothing repairs it first
		n.corrupt("t")
		require.ErrorIs(t, n.verify(), routing.ErrReplicaDamaged)
	})
}

func (n *peer) verify() (err error) {
	n.c.await("the replica to be ready", func() bool {
		n.call(func(e *core) { err = e.Replica(1).Verify() })
		return !errors.Is(err, routing.ErrNotReady)
	})
	return err
}

// withRuns gives all replicas 1,000 delayed messages, and returns the path of a run that has some.
func (c *trio) withRuns(delay time.Duration) string {
	c.topic(engine.TopicSpec{Name: "t", Tracked: true})
	c.leader.send(delayedMessages(1000, delay)...)
	c.sleep(5 * time.Second)
	return topicdir.PartitionPath(engine.Key{Topic: "t"}) + "/" + c.agree("t").ledger.Runs[0].Name()
}

// runHarms spoil the last entry but one of a run, or more.
var runHarms = map[string]func(f vfs.File, size int64) error{
	"short": func(f vfs.File, size int64) error { return f.Truncate(size - 64) },
	"corrupt": func(f vfs.File, size int64) error {
		_, err := f.WriteAt([]byte("rot"), size-40)
		return err
	},
}

func (n *peer) harm(path string, harm func(vfs.File, int64) error) {
	f, err := n.engine.Root().Open(path)
	require.NoError(n.t, err)
	size, err := f.Size()
	require.NoError(n.t, errors.Join(err, harm(f, size), f.Sync(), f.Close()))
}

// The source finds its own damage, so that it is filled in turn.
func TestDamagedRunIsNotCopied(t *testing.T) {
	for name, harm := range runHarms {
		t.Run(name, func(t *testing.T) {
			inTrio(t, engine.Options{LedgerEntries: 1}, func(c *trio) {
				run := c.withRuns(time.Minute)
				source := c.nodes[1]
				source.cut = true
				source.call(func(*core) { source.harm(run, harm) })
				n := c.nodes[2]
				n.call(func(e *core) {
					err := e.Replica(1).Fill(func(request []byte) (reply []byte, err error) {
						n.on(source, func() { reply, err = source.engine.Replica(1).Serve(request) })
						return reply, err
					})
					require.ErrorIs(t, err, routing.ErrReplicaDamaged)
				})
				require.True(t, source.needsFill)
				n.files("t") // which reads its runs
			})
		})
	}
}

func TestReadErrorIsNeitherDamageNorData(t *testing.T) {
	inTrio(t, engine.Options{LedgerEntries: 1}, func(c *trio) {
		c.withRuns(time.Hour)
		n := c.nodes[1]
		run := n.files("t").ledger.Runs[0]
		n.cut = true
		n.call(func(*core) {
			r := n.partition().Replica()
			n.failReads(".run")
			_, err := r.Serve(entry.Entry{Kind: entry.AskRun, ID: run.ID})
			require.ErrorIs(t, err, syscall.EIO)

			r.SetState(nil)
			n.m.AimFault(sim.FailEIO, sim.OpOpen, named(partition.FillMark))
			_, err = r.Serve(entry.Entry{Kind: entry.AskRecords})
			require.ErrorIs(t, err, syscall.EIO)
		})
		require.Zero(t, n.repairs)
	})
}

// R5: half a copy is no source and no founder. The next fill goes on with it, however much later.
func TestUnfinishedFillIsKeptButNotUsed(t *testing.T) {
	inTrio(t, engine.Options{LedgerEntries: 1, IdleAfter: time.Second}, func(c *trio) {
		c.withRuns(time.Hour)
		n := c.nodes[1]
		n.cut = true
		n.call(func(*core) { _ = n.partition().Replica().Check(fs.ErrNotExist) })
		require.ErrorContains(t, n.fillWith(func(request entry.Entry, reply []byte) {
			if request.Kind == entry.AskRun {
				reply[len(reply)-1] ^= 1
			}
		}), "a copied run")
		require.ErrorContains(t, n.verify(), partition.ErrPartial.Error())

		for range 2 { // the first one saves, which counts as a use
			c.sleep(2 * time.Second)
			n.call(func(e *core) { require.NoError(t, e.Replica(1).Sync()) })
		}
		require.NoError(t, n.fillWith(func(request entry.Entry, _ []byte) {
			copies := request.Kind == entry.AskRecords && request.ID != 1 // one is only compared
			require.False(t, copies)
		}))
	})
}

// The next fill does not ask for those chunks again.
func TestCheckpointRemovesNoRunThatAFillHasCopied(t *testing.T) {
	inTrio(t, engine.Options{LedgerEntries: 1}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t", Tracked: true})
		n, run := c.nodes[1], ledger.Run{ID: 42}
		n.call(func(*core) {
			chunk := entry.Entry{Kind: entry.Run, ID: run.ID, Body: []byte("four")}
			source := func(entry.Entry) ([]entry.Entry, error) { return []entry.Entry{chunk}, nil }
			require.NoError(t, n.partition().Replica().FillChunk(source, entry.Entry{ID: run.ID, Offset: 4}, 0))
		})
		c.leader.produce("t", "a")
		c.sleep(3 * time.Second)
		require.Subset(t, n.partitionFiles(), []string{ledger.JournalName, run.Name()})
	})
}

func TestFillLeavesOutADeletedTopic(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t"})
		n, source := c.nodes[1], c.leader
		require.NoError(t, n.fillWith(func(request entry.Entry, _ []byte) {
			if request.Kind == entry.AskState {
				n.on(source, func() { require.NoError(t, source.engine.DeleteTopic("t")) })
				envOf(n.engine).Sleep(time.Second)
			}
		}))
	})
}

// A source of an older release does not check what it sends.
func TestFillChecksTheRunsThatItHasCopied(t *testing.T) {
	inTrio(t, engine.Options{LedgerEntries: 1}, func(c *trio) {
		run, n := c.withRuns(time.Hour), c.nodes[1]
		n.cut = true
		n.call(func(e *core) { require.NoError(t, e.Replica(1).SetAside()) })
		harmed := false
		n.onFetch = func() {
			if _, err := n.engine.Root().Stat(run); err == nil && !harmed {
				n.harm(run, runHarms["corrupt"])
				harmed = true
			}
		}
		n.cut, n.needsFill = false, true
		c.agree("t")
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
			inTrio(t, engine.Options{SegmentBytes: 4096}, func(c *trio) {
				c.topic(engine.TopicSpec{Name: "t"})
				payloads := []string{strings.Repeat("a", 4096), "b", "c"}
				for _, p := range payloads {
					c.leader.produce("t", p)
					c.agree("t")
				}
				n := c.nodes[1]
				n.corrupt("t")
				c.elect(1)
				_, err := n.consume("t", 0)
				require.ErrorIs(t, err, routing.ErrReplicaDamaged)
				require.True(t, n.needsFill)

				if point != "" {
					n.m.ArmCrashAt(sim.PowerFailure, point, 1)
					c.elect(0)
					c.await("the crash", func() bool { return !n.proc.Alive() })
					c.term++
					c.leader = n
					n.up()
					c.sleep(time.Second)
					require.Zero(t, n.leads, "it leads with half a copy")
				}
				c.elect(0)
				c.agree("t")
				c.elect(1)
				require.Equal(t, payloads, c.drain("t"))
				require.Len(t, n.quarantined(), 1, "the corrupt copy is kept, and no partial one")
			})
		})
	}
}

// A follower's records are never read, so it would count as a copy for as long as it follows.
func TestCorruptionThatRecoveryFindsIsMended(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t"})
		for _, p := range numberedPayloads(0, 3) {
			c.leader.produce("t", p)
			c.agree("t")
		}
		n, filled := c.nodes[1], false
		n.onFetch = func() { filled = true }
		n.corrupt("t")
		c.leader.produce("t", "more")
		c.await("it is filled", func() bool { return filled })
		require.Len(t, c.agree("t").records, 4)
	})
}

// Recovery must not take a corrupt last frame for a torn one, once the group's log has dropped it.
func TestCorruptLastRecordIsMended(t *testing.T) {
	inTrio(t, engine.Options{OpenFiles: 15}, func(c *trio) { // too few to write bounds with each commit
		c.topic(engine.TopicSpec{Name: "t"})
		for _, p := range []string{"first", "last"} {
			c.leader.produce("t", p)
			c.agree("t")
		}
		n := c.nodes[1]
		n.call(func(e *core) {
			path := topicdir.PartitionPath(engine.Key{Topic: "t"}) + "/" + segment.File{}.Name()
			data, err := vfs.ReadFile(e.Root(), path, 1<<20)
			require.NoError(t, err)
			f, err := e.Root().Open(path)
			require.NoError(t, err)
			_, err = f.WriteAt([]byte{0xff}, int64(bytes.LastIndex(data, data[:2]))) // the frame's magic
			require.NoError(t, errors.Join(err, f.Sync(), f.Close()))
		})
		n.m.CrashProcess()
		n.up()
		c.term, c.leader = c.term+1, n
		c.sleep(time.Second)
		require.True(t, n.needsFill, "it leads without the record")
		c.elect(0)
		require.Len(t, c.agree("t").records, 2)
	})
}

func TestReplicaWithoutItsDirectoryIsFilled(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t"})
		c.leader.produce("t", "a")
		c.agree("t")
		n := c.nodes[1]
		n.call(func(e *core) {
			require.NoError(t, vfs.RemoveAll(e.Root(), topicdir.PartitionPath(engine.Key{Topic: "t"})))
		})
		n.m.CrashProcess()
		n.m.AimCrash(sim.ProcessCrash, sim.OpCreate, contains("."+partition.FillMark+"/"))
		n.up()
		c.leader.produce("t", "b")
		c.await("a crash in the first attempt", func() bool { return !n.proc.Alive() })
		n.up()
		require.Len(t, c.agree("t").records, 2)

		n.cut = true // so that no second fill completes it
		n.m.PowerLoss()
		n.up()
		require.NoError(t, n.verify())
	})
}

// No entry makes a follower open an idle partition, so its lost log would count as a copy.
func TestProbeFindsTheLostLogOfAnIdleFollower(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t", Tracked: true})
		c.leader.produce("t", "a")
		c.agree("t")
		c.compact()
		intact, emptied := c.nodes[1], c.nodes[2]
		for _, n := range c.nodes[1:] {
			n.m.CrashProcess()
			if n == emptied {
				dir := topicdir.PartitionPath(engine.Key{Topic: "t"})
				n.tamper(dir+"/00000000000000000000.log", vfs.Dir.Remove)
			}
			n.up()
			c.await("it has caught up", hostOf(n.engine).CaughtUp)
		}
		probe := func(n *peer) (err error) {
			n.call(func(*core) {
				p := n.partition()
				err = p.Replica().Group().Load().Probe()
				require.Nil(t, p.Log(), "the log stays open")
			})
			return err
		}

		intact.failReads("")
		for range 2 {
			require.ErrorIs(t, probe(intact), syscall.EIO)
		}
		intact.m.SetFaults(sim.FaultPlan{})
		require.NoError(t, probe(intact))
		require.True(t, intact.partition().Replica().Probed().Load())
		require.Zero(t, intact.repairs)

		require.Zero(t, emptied.repairs)
		require.ErrorIs(t, probe(emptied), routing.ErrReplicaDamaged)
		require.Len(t, c.agree("t").records, 1)
	})
}

func TestProbeFindsALostRun(t *testing.T) {
	for _, busy := range []bool{false, true} {
		inTrio(t, engine.Options{LedgerEntries: 1}, func(c *trio) {
			run := c.withRuns(time.Hour)
			c.compact()
			n := c.nodes[1]
			n.m.CrashProcess()
			n.tamper(run, vfs.Dir.Remove)
			n.up()
			c.await("it has caught up", hostOf(n.engine).CaughtUp)
			if busy {
				c.leader.produce("t", "opens the partition")
				c.sleep(time.Second)
			}
			require.Equal(t, busy, n.partition().Replica().State() != nil)
			n.call(func(e *core) { require.ErrorIs(t, e.Replica(1).Probe(), routing.ErrReplicaDamaged) })
			c.agree("t")
		})
	}
}

// A probe closes only what it has opened.
func TestProbeLeavesAPartitionOpen(t *testing.T) {
	withIdleFollower(t, func(n *peer, r *partition.Replica) {
		n.call(func(e *core) { require.NoError(t, e.Replica(1).Probe()) })
		require.True(t, r.Probed().Load())
		require.True(t, r.P().View().Open)
	})
}

// The loss would otherwise show only when the run's messages are due.
func TestReplicaWithoutARunDoesNotLead(t *testing.T) {
	inTrio(t, engine.Options{LedgerEntries: 1}, func(c *trio) {
		files := []string{path.Base(c.withRuns(time.Hour))}
		c.nodes[1].remove(files)
		c.nodes[1].requireFilled(files)
	})
}

// An empty directory looks like a new partition. Its node would lead, and assign offset 0 again.
func TestEmptiedReplicaDoesNotLead(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t"})
		c.leader.produce("t", "a")
		c.agree("t")
		c.compact()
		n := c.nodes[1]
		n.call(func(e *core) {
			path := topicdir.PartitionPath(engine.Key{Topic: "t"})
			require.NoError(t, vfs.RemoveAll(e.Root(), path))
			require.NoError(t, e.Root().Mkdir(path))
		})
		n.m.CrashProcess()
		c.term++
		c.leader = n
		n.up()
		c.sleep(time.Second)
		require.Zero(t, n.leads, "it leads with an empty copy")

		c.elect(0).produce("t", "b")
		require.Len(t, c.agree("t").records, 2)
		c.elect(1)
		require.Equal(t, []string{"a", "b"}, c.drain("t"))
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
			inTrio(t, engine.Options{}, func(c *trio) {
				c.topic(engine.TopicSpec{Name: "t"})
				c.leader.produce("t", "acked", "left")
				require.NoError(t, c.leader.ack(c.leader.mustConsume("t")))
				c.agree("t")
				c.compact()
				n := c.nodes[1]
				n.call(func(e *core) {
					dir, err := e.Root().OpenDir(topicdir.PartitionPath(engine.Key{Topic: "t"}))
					require.NoError(t, err)
					require.NoError(t, errors.Join(harm(dir), dir.Close()))
				})
				n.m.CrashProcess()
				c.term, c.leader = c.term+1, n
				n.up()
				c.sleep(time.Second)
				require.Zero(t, n.leads, "it leads without the acks")

				c.elect(0)
				c.agree("t")
				c.elect(1)
				require.Equal(t, []string{"left"}, c.drain("t"))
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
func (c *trio) withProgress() {
	c.topic(engine.TopicSpec{Name: "t", Tracked: true})
	c.leader.produce("t", "left", "acked")
	c.leader.mustConsume("t")
	require.NoError(c.t, c.leader.ack(c.leader.mustConsume("t")))
	c.agree("t")
	info, _ := c.meta.Topic("t")
	at := dispatch.Address{Topic: "t", Incarnation: info.ID}
	file := topicdir.Cursors{Incarnation: info.ID, Cursors: []topicdir.Cursor{{Child: "c", Next: 2}}}
	c.leader.call(func(e *core) {
		require.NoError(c.t, e.SaveCursors(at, uint64(c.term), file, []uint32{1}))
	})
	c.agree("t")
	c.compact()
}

func (n *peer) remove(files []string) {
	n.call(func(e *core) {
		for _, name := range files {
			require.NoError(n.t, e.Root().Remove(topicdir.PartitionPath(engine.Key{Topic: "t"})+"/"+name))
		}
	})
}

// requireFilled makes a node the leader, which it must not become until it has its files again.
func (n *peer) requireFilled(files []string) {
	c := n.c
	c.term, c.leader = c.term+1, n
	c.sleep(time.Second)
	require.True(n.t, n.needsFill, "it leads without %v", files)
	c.elect(0)
	c.agree("t")
	n.remove(files) // which requires that they exist
}

// REP-04, REP-07: a partition need not have either file, so only its used mark shows their loss.
func TestReplicaWithoutItsLedgerOrCursorsDoesNotLead(t *testing.T) {
	for name, files := range progressLosses {
		t.Run(name, func(t *testing.T) {
			inTrio(t, engine.Options{}, func(c *trio) {
				c.withProgress()
				n := c.nodes[1]
				n.remove(files)
				for range 2 { // the fill must renew the mark
					n.m.CrashProcess()
					n.up()
					n.requireFilled(files)
				}
			})
		})
	}
}

// R5: each of these files alone shows that an older log has been restored.
func TestReplicaWithAnOlderLogIsDamaged(t *testing.T) {
	for _, witness := range []string{"acks", "ledger", "clean mark"} {
		inTrio(t, engine.Options{}, func(c *trio) {
			c.topic(engine.TopicSpec{Name: "t", Tracked: witness == "ledger"})
			n, older := c.nodes[1], map[string][]byte{}
			c.leader.produce("t", "a")
			c.agree("t")
			for _, name := range []string{segment.File{}.Name(), segment.BoundsFile} {
				b, err := vfs.ReadFile(n.partitionDir(), name, mib)
				require.NoError(t, err)
				older[name] = b
			}
			c.leader.produce("t", "b")
			if witness == "acks" {
				c.drain("t")
			}
			c.agree("t")
			n.cut = true
			if witness == "clean mark" {
				n.call(func(e *core) { require.NoError(t, e.Close()) })
			}
			n.m.PowerLoss()
			for _, name := range []string{segment.File{}.Name(), segment.BoundsFile} {
				n.tamper("topics/t/p00000/"+name, replaceBy(older[name]))
			}
			n.up()
			require.ErrorIs(t, n.verify(), routing.ErrReplicaDamaged, witness)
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
		inTrio(t, engine.Options{}, func(c *trio) {
			c.withProgress()
			n := c.nodes[1]
			n.cut = true
			n.call(func(e *core) { require.NoError(t, e.Close()) })
			n.m.CrashProcess()
			n.tamper("topics/t/p00000"+topicdir.UsedSuffix, replaceBy(nil))
			n.editPartition(harm)
			n.up()
			require.ErrorIs(t, n.verify(), routing.ErrReplicaDamaged, name)
		})
	}
}

// Unlike acks and the ledger, cursors are not kept in memory.
func TestRunningReplicaMissesItsCursors(t *testing.T) {
	files := progressLosses["cursors"]
	t.Run("follower", func(t *testing.T) {
		inTrio(t, engine.Options{}, func(c *trio) {
			c.withProgress()
			c.nodes[1].remove(files)
			c.nodes[1].requireFilled(files)
		})
	})
	t.Run("source", func(t *testing.T) {
		inTrio(t, engine.Options{}, func(c *trio) {
			c.withProgress()
			c.leader.remove(files)
			c.leader.call(func(e *core) {
				_, err := e.Replica(1).Serve(sharedOf(e).Group(1).All()[0].Entry(entry.AskState, 0).Encode(0))
				require.ErrorIs(t, err, routing.ErrReplicaDamaged)
			})
		})
	})
}

// withoutBounds gives all replicas three segments of one message each. It then stops a follower,
// and removes its bounds, its indexes, and the segment that starts at an offset.
func (c *trio) withoutBounds(offset int64) *peer {
	c.topic(engine.TopicSpec{Name: "t"})
	for _, p := range []string{"a", "b", "c"} {
		c.leader.produce("t", strings.Repeat(p, 4096))
		c.agree("t")
	}
	c.compact()
	n := c.nodes[1]
	n.cut = true
	n.call(func(e *core) {
		dir, err := e.Root().OpenDir(topicdir.PartitionPath(engine.Key{Topic: "t"}))
		require.NoError(c.t, err)
		files, err := dir.List()
		require.NoError(c.t, err)
		for _, f := range files {
			isLost := f.Name == segment.File{Base: offset}.Name()
			if isLost || f.Name == segment.BoundsFile || strings.HasSuffix(f.Name, ".idx") {
				require.NoError(c.t, dir.Remove(f.Name))
			}
		}
		require.NoError(c.t, errors.Join(dir.Sync(), dir.Close()))
	})
	n.m.CrashProcess()
	n.up()
	return n
}

// As a leader it would have the others delete the oldest records, or assign the newest offsets
// again. REP-02
func TestReplicaWithoutItsBoundsDoesNotLead(t *testing.T) {
	for name, offset := range map[string]int64{"oldest": 0, "newest": 2, "none": -1} {
		t.Run(name, func(t *testing.T) {
			inTrio(t, engine.Options{SegmentBytes: 4096}, func(c *trio) {
				n := c.withoutBounds(offset)
				for range 2 { // looking must not hide the loss
					require.ErrorIs(t, n.verify(), routing.ErrReplicaDamaged)
					n.m.CrashProcess()
					n.up()
				}
				n.cut = false
				n.requireFilled(nil)
				c.elect(1)
				require.Len(t, c.drain("t"), 3)
			})
		})
	}
}

// Earlier builds left the mark empty, and wrote no consumer state before the first ack.
func TestEmptyUsedMarkPromisesNoAcks(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t"})
		c.leader.produce("t", "a")
		c.agree("t")
		c.compact()
		n, path := c.nodes[1], topicdir.PartitionPath(engine.Key{Topic: "t"})
		n.call(func(e *core) {
			require.NoError(t, e.Root().Remove(path+"/"+committer.AheadFile))
			require.NoError(t, e.Root().Remove(path+topicdir.UsedSuffix))
			f, err := e.Root().Create(path + topicdir.UsedSuffix)
			require.NoError(t, errors.Join(err, f.Close()))
		})
		n.m.CrashProcess()
		n.onFetch = func() { t.Error("it is filled") }
		n.up()
		c.leader.produce("t", "b")
		c.agree("t")
		c.compact()
		n.call(func(e *core) {
			mark, err := e.Root().Stat(path + topicdir.UsedSuffix)
			require.NoError(t, err)
			require.NotZero(t, mark.Size)
			_, err = e.Root().Stat(path + "/" + committer.AheadFile)
			require.NoError(t, err, "the new mark promises a file that was never written")
		})
	})
}

func TestRefusedTopicIsReportedToItsGroups(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t"})
		c.agree("t")
		n := c.nodes[1]
		n.call(func(e *core) { // nothing shows that the directory is not another topic's
			dir, err := e.Root().OpenDir(topicdir.Path("t"))
			require.NoError(t, err)
			defer dir.Close()
			require.NoError(t, vfs.ReplaceFile(dir, "incarnation", []byte("0123456789abcdef")))
		})
		n.m.CrashProcess()
		n.up()
		c.await("a request for a repair", func() bool { return n.repairs > 0 })

		// A refused topic is rechecked every few seconds.
		n.repairs, n.name = 0, "a volume without a seat"
		n.sleep(10 * time.Second)
		require.Zero(t, n.repairs)
		n.name = "n1"
		n.call(func(e *core) { e.AttachGroups(nil) }) // as before the groups have started
		n.sleep(10 * time.Second)
		require.Zero(t, n.repairs)
	})
}

// The copies of groups that have left a node are removed through InTopic. A partition that the node
// still follows is not one that has yet to be renamed.
func TestFollowerCanCleanItsTopicDirectory(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t"})
		c.leader.produce("t", "a")
		c.agree("t")
		c.nodes[1].call(func(e *core) {
			info, _ := e.Metastore().Get("t")
			at := metastore.PartitionEpoch{Topic: "t", Incarnation: info.ID}
			require.NoError(t, e.InTopic(at, func(vfs.Dir) error { return nil }))
		})
	})
}

func TestDiscardedReplicaStartsOver(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t", Tracked: true})
		c.leader.produce("t", "a", "b")
		require.NoError(t, c.leader.ack(c.leader.mustConsume("t")))
		c.agree("t")
		n := c.nodes[1]
		n.cut = true
		n.call(func(*core) {
			require.NoError(t, n.groups(func(_ int, r routing.Replica) error { return r.SetAside() }))
		})
		require.Zero(t, n.files("t").end)

		// The first entry that it gets leaves a hole.
		c.leader.produce("t", "c")
		n.cut = false
		require.Len(t, c.agree("t").records, 3)
		c.elect(1)
		require.Equal(t, []string{"b", "c"}, c.drain("t"))
	})
}

func TestFailoverCutsNoDelayShort(t *testing.T) {
	// The new leader finds the messages in the ledger, or only in the log.
	for _, after := range []time.Duration{5 * time.Second, 0} {
		inTrio(t, engine.Options{LedgerEntries: 1}, func(c *trio) {
			c.topic(engine.TopicSpec{Name: "t", Tracked: true})
			const delay = 90 * time.Second
			c.leader.send(delayedMessages(1000, delay)...)
			due := c.w.Now().Add(delay)
			c.sleep(after)
			c.leader.m.PowerLoss()
			n := c.elect(2) // its clock is two minutes ahead

			_, err := n.consume("t", due.Sub(c.w.Now()))
			require.ErrorIs(t, err, engine.ErrEmpty)
			n.mustConsume("t")
			require.Len(t, c.drain("t"), 999)
		})
	}
}

// REP-06: the new leader's clock is ahead of the old one's, and further ahead of the third, or it is
// behind. It has restarted or been filled since the last reading, and the old leader is gone.
func TestFailoverMakesNoDelayLate(t *testing.T) {
	testsize.Require(t, testsize.Medium) // it simulates a quarter of an hour of three nodes
	for i, leaders := range [][2]int{{1, 2}, {2, 0}, {1, 2}} {
		inTrio(t, engine.Options{}, func(c *trio) {
			c.topic(engine.TopicSpec{Name: "t", Tracked: true})
			c.elect(leaders[0]).send(delayedMessages(1, 5*time.Minute)...)
			due := c.w.Now().Add(5 * time.Minute)
			c.sleep(3 * time.Minute)
			c.nodes[leaders[1]].m.CrashProcess()
			c.nodes[leaders[1]].up()
			if i == 2 {
				c.compact()
				c.nodes[leaders[1]].wipe()
				c.agree("t")
			}
			c.leader.m.PowerLoss()
			n := c.elect(leaders[1])

			_, err := n.consume("t", due.Sub(c.w.Now()))
			require.ErrorIs(t, err, engine.ErrEmpty, leaders)
			_, err = n.consume("t", time.Second)
			require.NoError(t, err, leaders)
		})
	}
}

// REP-06: behind a backlog only the commit time tells when a delay began. It is never cut short,
// and late by no more than the clocks have differed.
func TestDelayBehindABacklogSurvivesAFailover(t *testing.T) {
	testsize.Require(t, testsize.Medium) // it simulates half an hour of three nodes
	const delay, backlog = 10 * time.Minute, 5000
	for _, leaders := range [][2]int{{0, 2}, {1, 2}, {2, 0}} {
		inTrio(t, engine.Options{}, func(c *trio) {
			c.topic(engine.TopicSpec{Name: "t", Tracked: true})
			c.elect(leaders[0])
			for range backlog / 1000 {
				c.leader.send(delayedMessages(1000, 0)...)
			}
			c.leader.send(delayedMessages(1, delay)...)
			due := c.w.Now().Add(delay)
			c.sleep(delay / 2)
			require.Less(t, c.agree("t").ledger.Mark, int64(backlog))
			c.leader.m.PowerLoss()
			n := c.elect(leaders[1])
			require.Len(t, c.drain("t"), backlog)

			_, err := n.consume("t", due.Sub(c.w.Now()))
			require.ErrorIs(t, err, engine.ErrEmpty, leaders)
			_, err = n.consume("t", 2*time.Minute+partition.CommitMarginMs*time.Millisecond+time.Second)
			require.NoError(t, err, leaders)
		})
	}
}

// The old leader's clock was ahead, so the delay can only run from when a ledger first sees it.
func TestInheritedDelayRunsWithoutAConsumer(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t", Tracked: true})
		c.elect(2).cut = true // its ledger never gets the record
		c.leader.send(delayedMessages(1, 30*time.Second)...)
		c.leader.m.PowerLoss()
		c.sleep(time.Second)
		n := c.elect(0)
		c.sleep(31 * time.Second)
		_, err := n.consume("t", time.Second)
		require.NoError(t, err)
	})
}

// Time passes for a partition that is closed while idle, whichever clock its journal was written by.
func TestDelayEndsOnAnIdleLeader(t *testing.T) {
	for _, leaders := range [][2]int{{2, 2}, {0, 2}, {2, 0}} {
		inTrio(t, engine.Options{IdleAfter: time.Second}, func(c *trio) {
			c.topic(engine.TopicSpec{Name: "t", Tracked: true})
			c.elect(leaders[0]).send(delayedMessages(1, 30*time.Second)...)
			c.sleep(2 * time.Second)
			n := c.leader
			if leaders[1] != leaders[0] {
				n = c.elect(leaders[1])
			}
			c.sleep(20 * time.Second)
			_, err := n.consume("t", 0)
			require.ErrorIs(t, err, engine.ErrEmpty, leaders)
			c.sleep(15 * time.Second)
			_, err = n.consume("t", time.Second)
			require.NoError(t, err, leaders)
		})
	}
}

// A delay child counts from a record's commit time, whose clock may no longer exist (REP-06).
func TestCommitTimeOfAReplacedClockIsNotEarly(t *testing.T) {
	for _, refilled := range []bool{false, true} {
		inTrio(t, engine.Options{}, func(c *trio) {
			c.topic(engine.TopicSpec{Name: "t"})
			n := c.nodes[2]
			sentMs := n.m.Wall().UnixMilli()
			c.leader.send(engine.Message{Topic: "t", Payload: []byte("by the slowest clock")})
			c.agree("t")
			c.nodes[0].m.JumpWall(2 * time.Minute)
			c.elect(1).send(engine.Message{Topic: "t", Payload: []byte("by a better one")})
			first := c.agree("t").records[0]
			if refilled {
				c.compact()
				n.wipe()
				c.agree("t") // a leader has nobody to fill from
			}

			c.elect(2).call(func(e *core) {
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
		inTrio(t, engine.Options{}, func(c *trio) {
			c.topic(engine.TopicSpec{Name: "t"})
			n := c.nodes[2]
			n.m.PowerLoss()
			sentMs := n.m.Wall().UnixMilli()
			c.leader.send(engine.Message{Topic: "t", Payload: []byte("by the slowest clock")})
			c.sleep(2 * time.Second)
			c.nodes[0].m.JumpWall(2 * time.Minute)
			n.clock = clock
			n.up()
			first := c.agree("t").records[0]

			c.elect(2).call(func(e *core) {
				view, err := e.Describe("t")
				require.NoError(t, err)
				require.GreaterOrEqual(t, view.Partitions[0].Shift.Local(first.CommittedMs), sentMs)
			})
		})
	}
}

func TestDelayCountsFromTheCommit(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t", Tracked: true})
		c.leader.cut = true // it applies nothing, as if the entry were not committed
		c.leader.send(delayedMessages(1, 10*time.Second)...)
		c.sleep(4 * time.Second)
		c.leader.cut = false
		_, err := c.leader.consume("t", 10*time.Second)
		require.ErrorIs(t, err, engine.ErrEmpty)
		c.leader.mustConsume("t")
		_, stored := c.agree("t").records[0].Fields.DelayStartMs()
		require.False(t, stored, "the producer's clock is not the leader's")
	})
}

func TestRetriesSurviveFailovers(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "dead", Tracked: true})
		c.topic(engine.TopicSpec{Name: "t", MaxDeliveries: 3, DeadLetterTopic: "dead"})
		for i := range 3 {
			n := c.elect(i)
			n.send(engine.Message{ID: "once", Payload: []byte("a")})
			d := n.mustConsume("t")
			require.Equal(t, i+1, d.DeliveryCount)
			n.call(func(e *core) { require.NoError(t, e.Nack("t", d.Handle)) })
			c.sleep(time.Second)
		}
		require.Len(t, c.agree("dead").records, 1)
		require.Empty(t, c.drain("t"))

		c.elect(0).call(func(e *core) {
			_, err := e.Redrive(engine.RedriveRequest{Topic: "dead"})
			require.NoError(t, err)
		})
		c.sleep(time.Second)
		c.elect(1)
		require.Empty(t, c.drain("dead"))
		require.Equal(t, []string{"a"}, c.drain("t"))
		c.agree("t")
	})
}

// RTY-09: a new leader isolates the messages whose lease has expired, and no others.
func TestExpirySurvivesAFailover(t *testing.T) {
	for _, expires := range []bool{false, true} {
		inTrio(t, engine.Options{}, func(c *trio) {
			c.topic(engine.TopicSpec{Name: "dead", Tracked: true})
			c.topic(engine.TopicSpec{Name: "t", MaxDeliveries: 3, DeadLetterTopic: "dead"})
			c.leader.produce("t", "a")
			for i := range 2 {
				n := c.elect(i)
				if d := n.mustConsume("t"); expires && i == 0 {
					c.sleep(31 * time.Second)
				} else {
					n.call(func(e *core) { require.NoError(t, e.Nack("t", d.Handle)) })
				}
				c.sleep(time.Second)
			}
			last := c.elect(2).mustConsume("t")
			require.Equal(t, 3, last.DeliveryCount)
			require.Equal(t, expires, last.Isolated)
		})
	}
}

func TestDurableLeaseSurvivesAFailover(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t", DurableLeases: true})
		c.leader.produce("t", "a")
		d := c.leader.mustConsume("t")
		c.sleep(time.Second)
		c.elect(2)
		require.Empty(t, c.drain("t"))
		require.NoError(t, c.leader.ack(d))
		require.Empty(t, c.agree("t").ledger.Entries)
	})
}

// SQS-16: the next leader would keep the lease of an ack that only the old one had.
func TestAckOfAStoredLeaseWaitsForItsCommit(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t", DurableLeases: true})
		c.leader.produce("t", "a")
		d := c.leader.mustConsume("t")
		c.sleep(time.Second)

		old := c.leader
		old.cut = true
		c.elect(2)
		require.ErrorIs(t, old.ack(d), private.ErrOwnerSilent)
	})
}

func TestCopiesAndCursorsAreReplicated(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t"})
		info, _ := c.meta.Topic("t")
		at := dispatch.Address{Topic: "t", Incarnation: info.ID}
		var copies []segment.Record
		for i, p := range numberedPayloads(0, 3) {
			origin := segment.Origin{Log: 1 << 63, Seq: uint64(i)}
			copies = append(copies, segment.Record{Payload: []byte(p), Origin: origin, CommittedMs: 7})
			n := c.elect(i)
			commit := func(e *core) {
				_, err := e.CommitHere(routing.Commit{At: at, Records: copies})
				require.NoError(t, err)
			}
			wait := n.start(commit) // a call that was given up, and its retry
			n.call(commit)
			wait()
		}
		cursors := topicdir.Cursors{Incarnation: info.ID, Cursors: []topicdir.Cursor{{Child: "c", Next: 2}}}
		c.leader.call(func(e *core) {
			require.ErrorIs(t, e.SaveCursors(at, uint64(c.term-1), cursors, []uint32{1}), private.ErrElsewhere)
			c.onPropose = func() error { return engine.ErrUnavailable }
			require.ErrorIs(t, e.SaveCursors(at, uint64(c.term), cursors, []uint32{1}), private.ErrElsewhere)
			c.onPropose = nil
			c.onApplied = func() { c.onApplied = nil; require.True(t, e.Replica(1).Awaited()) }
			require.NoError(t, e.SaveCursors(at, uint64(c.term), cursors, []uint32{1}))
		})
		c.compact()
		c.nodes[0].wipe()
		c.agree("t")

		c.elect(0).call(func(e *core) {
			receipt, err := e.CommitHere(routing.Commit{At: at, Records: copies})
			require.NoError(t, err)
			require.Len(t, receipt.Had, 3)
			require.NoError(t, e.InDirectory(at, func(dir vfs.Dir) error {
				found, err := topicdir.ReadCursors(dir)
				require.Equal(t, cursors, found)
				return err
			}))
		})
		require.Equal(t, numberedPayloads(0, 3), c.drain("t"))
	})
}

func TestCopyIsStoredOnlyIfKnownToBeNew(t *testing.T) {
	inTrio(t, engine.Options{CacheBytes: 1}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t"})
		commit := func(seq uint64, find bool) (err error) {
			records := []segment.Record{{Origin: segment.Origin{Log: 1 << 63, Seq: seq}}}
			at := c.leader.partition().Address()
			c.leader.call(func(e *core) {
				_, err = e.CommitHere(routing.Commit{At: at, Records: records, Find: find})
			})
			return err
		}
		require.NoError(t, errors.Join(commit(0, false), commit(1, false), commit(2, true)))
		c.elect(1).failReads(".log")
		require.ErrorIs(t, commit(0, false), syscall.EIO)
		c.leader.call(func(*core) { c.leader.partition().DropLog(c.leader.partition().Log()) })
		require.ErrorIs(t, commit(0, false), syscall.EIO)
		c.leader.m.ClearFaults()

		for _, refusal := range []error{engine.ErrDiskFull, engine.ErrTopicChanged} { // no other node would do better
			c.onPropose = func() error { return refusal }
			require.Equal(t, refusal, commit(3, false))
			require.NoError(t, commit(0, false), "a repetition needs no entry")
		}
		require.EqualValues(t, 2, c.agree("t").end)
	})
}

// RTY-09: while one group fails, the retries of a forward or a redrive copy nothing to the others.
func TestPartlyStoredBatchIsPassedOnOnce(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		n := c.leader
		for _, name := range []string{"dead", "to"} {
			spec := engine.TopicSpec{Name: name, Partitions: 2, Tracked: true}
			spec.Replicas = 3
			n.topic(spec)
		}
		c.topic(engine.TopicSpec{Name: "t", MaxDeliveries: 1, DeadLetterTopic: "dead", Visibility: time.Second})
		fail := func(topic string) {
			t, _ := hostOf(n.engine).Topic(topic)
			c.failing = t.Partitions()[0].Replica().Group().Load().Number()
		}
		want := numberedPayloads(0, 8)
		for _, payload := range want {
			n.send(engine.Message{Key: []byte(payload), Payload: []byte(payload)})
		}
		c.sleep(time.Second)
		_, err := n.batch(&private.ConsumeRequest{Topic: "t"}, len(want))
		require.NoError(t, err)

		fail("dead")
		c.sleep(time.Minute)
		c.failing = 0
		c.sleep(time.Minute)

		redrive := func() (err error) {
			n.call(func(e *core) { _, err = e.Redrive(engine.RedriveRequest{Topic: "dead", To: "to"}) })
			c.sleep(time.Second)
			return err
		}
		fail("to")
		require.ErrorIs(t, redrive(), engine.ErrOutcomeUnknown)
		c.failing = 0
		require.NoError(t, redrive())
		require.ElementsMatch(t, want, c.drain("to"))
	})
}

// FuzzServeFill sends a replica any request about a partition that it has.
func FuzzServeFill(f *testing.F) {
	for kind := entry.Records; kind <= entry.LastKind; kind++ {
		f.Add(byte(kind), int64(kind)-int64(entry.AskRecords), uint64(1), uint64(0))
	}
	f.Fuzz(func(t *testing.T, kind byte, offset int64, id, version uint64) {
		inTrio(t, engine.Options{LedgerEntries: 1}, func(c *trio) {
			c.topic(engine.TopicSpec{Name: "t", Tracked: true})
			c.leader.send(delayedMessages(200, time.Hour)...)
			c.sleep(500 * time.Millisecond)
			c.leader.call(func(e *core) {
				topic, _ := hostOf(e).Topic("t")
				r := topic.Partitions()[0].Replica()
				x := r.Entry(entry.Kind(kind), offset)
				x.ID, x.Version = id, version
				if reply, err := r.Group().Load().Serve(x.Encode(0)); err == nil {
					_, err = entry.ParseAll(reply)
					require.NoError(t, err)
				}
			})
			require.Zero(t, c.leader.repairs)
		})
	})
}

// A leader that was frozen has requests waiting, and its timers are due. It must act on none of
// them, because a successor may have gone on meanwhile.
func TestLeaderInDoubtServesNothing(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "dead", Tracked: true})
		c.topic(engine.TopicSpec{Name: "t", Tracked: true, MaxDeliveries: 1, DeadLetterTopic: "dead"})
		old := c.leader
		old.send(engine.Message{Payload: []byte("leased")}, engine.Message{Payload: []byte("waiting")})
		d, err := old.consume("t", time.Second)
		require.NoError(t, err)

		old.inDoubt = true
		_, err = old.consume("t", time.Second)
		require.ErrorIs(t, err, engine.ErrEmpty)
		require.ErrorIs(t, old.ack(d), private.ErrElsewhere)
		c.sleep(time.Minute) // the lease expires
		require.Empty(t, c.agree("dead").records)
	})
}

func TestEndOfDoubtWakesConsumers(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t"})
		n := c.leader
		n.send(engine.Message{Payload: []byte("waiting")})
		c.sleep(time.Second)

		n.inDoubt = true
		c.w.Env().Go("proof", func() {
			c.sleep(100 * time.Millisecond)
			n.inDoubt = false
		})
		began := c.w.Now()
		_, err := n.consume("t", 10*time.Second)
		require.NoError(t, err)
		require.Less(t, c.w.Now().Sub(began), 400*time.Millisecond)
	})
}

func TestChangeOfLeaderWakesConsumersAndChildren(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t"})
		n, began := c.leader, c.w.Now()
		_, pinned := n.waiting(0, 20*time.Second)
		_, unpinned := n.waiting(engine.AnyPartition, 20*time.Second)
		c.elect(1)
		_, err := pinned()
		require.ErrorIs(t, err, private.ErrElsewhere)

		c.leader.produce("t", "a")
		c.agree("t")
		told := false
		n.engine.WatchLogs(func(engine.Key) { told = true })
		c.elect(0)
		require.True(t, told, "the children of a new leader have a record to copy")
		_, err = unpinned()
		require.NoError(t, err)
		require.Less(t, c.w.Now().Sub(began), 10*time.Second)
	})
}

// A node closes its groups before its engine, but a late call must not open any file again.
func TestClosedEngineRefusesItsGroups(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t"})
		n := c.nodes[2]
		n.cut = true
		n.call(func(e *core) {
			r, held := e.Replica(1), n.partition().Replica()
			require.NoError(t, e.Close())
			r.Tick()
			require.True(t, sharedOf(e).Gate().IsClosed())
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
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t"})
		c.leader.produce("t", "a")
		c.agree("t")
		n := c.nodes[2]
		n.cut = true
		openMu := n.partition().Queue().OpenMu()
		n.call(func(*core) { openMu.Lock() })
		verified := n.start(func(e *core) {
			err := e.Replica(1).Verify()
			require.ErrorIs(t, err, engine.ErrClosed)
		})
		require.ErrorIs(t, n.fillWith(func(request entry.Entry, _ []byte) {
			require.Equal(t, entry.AskVersion, request.Kind)
			e := n.engine
			envOf(e).Sleep(time.Second)
			envOf(e).Go("close", func() { _ = e.Close() })
			envOf(e).Sleep(time.Second)
			openMu.Unlock()
		}), engine.ErrClosed)
		verified()
	})
}

func TestFillRejectsWrongReplies(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t", Tracked: true})
		n := c.nodes[2]
		n.cut = true
		n.call(func(e *core) {
			topic, err := hostOf(e).Topic("t")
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
	inTrio(t, tiny, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t", Tracked: true})
		n := c.leader
		n.send(delayed(1, time.Hour)...)
		c.sleep(time.Second)
		p, chunks := n.first(), 0
		c.onPropose = func() error {
			if p.Replica().Tenure().Load().Waiting() == nil {
				return nil
			}
			chunks++
			n.always(func(r routing.Replica) { require.NoError(t, r.Sync()) })
			return p.Replica().Locked(func() error {
				p.Queue().Mu().Lock()
				defer p.Queue().Mu().Unlock()
				require.False(t, p.Replica().IsSaved())
				return nil
			})
		}
		n.m.SetFaults(sim.FaultPlan{ReadEIO: 1e6, Only: contains(ledger.JournalName + "-")})
		n.send(delayed(50, time.Hour)...)
		c.sleep(2 * time.Second)
		require.Zero(t, chunks)
		n.m.ClearFaults()
		c.sleep(2 * time.Second)
		require.Positive(t, chunks)
	})
}

// Nothing that a node does for a partition that it only follows waits for that partition's disk.
func TestBusyFollowerDelaysNobody(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t"})
		c.leader.produce("t", "a")
		c.sleep(3 * time.Second)
		n := c.nodes[1]
		v := n.partition().View()
		require.True(t, v.Open, "it is not idle")
		require.Zero(t, v.Term)
		require.EqualValues(t, c.term, c.leader.partition().View().Term)

		n.start(func(*core) { n.holdOpenMu(time.Minute) })
		c.sleep(time.Second)
		start := c.w.Now()
		n.topic(engine.TopicSpec{Name: "other"})
		n.call(func(e *core) {
			_, err := e.LogAt(n.partition().Address())
			require.ErrorIs(t, err, private.ErrElsewhere)
			_, err = e.Stats("t")
			require.NoError(t, err)
		})
		require.Less(t, n.since(start), time.Second)
	})
}

// A purge overtakes a fill's read and an Apply. Neither is an error for the group.
func TestPurgeOvertakesAGroup(t *testing.T) {
	inTrio(t, engine.Options{CacheBytes: 1, SegmentBytes: 4096}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t"})
		c.leader.produce("t", strings.Repeat("a", 4096)) // a sealed segment is read from the disk
		c.agree("t")
		c.leader.produce("t", "b")
		c.compact()
		n := c.nodes[1]
		n.m.CrashProcess()
		n.cut = true
		n.up()
		ask := n.partition().Replica().Entry(entry.AskRecords, 0).Encode(0)
		n.start(func(*core) { n.holdOpenMu(3 * time.Second) })
		c.sleep(trioStep)
		served := n.start(func(e *core) {
			b, err := e.Replica(1).Serve(ask)
			require.NoError(t, err)
			reply, err := entry.ParseAll(b)
			require.NoError(t, err)
			require.Equal(t, entry.ReplyVersion, reply[0].Kind)
		})
		c.leader.purge("t")
		n.call(func(e *core) {
			n.store.Publish(c.meta)
			envOf(e).Sleep(time.Second)
			require.NoError(t, e.Replica(1).Apply([][]byte{c.log[0].Entry}, 0, routing.UnknownClock))
		})
		served()
	})
}

// A follower has no ledger, but shares out the memory for IDs too, and again once a log has closed.
func TestFollowerKeepsToTheDedupBudget(t *testing.T) {
	inTrio(t, engine.Options{DedupEntries: 1024, IdleAfter: 5 * time.Second}, func(c *trio) {
		spec := engine.TopicSpec{Name: "t", Partitions: 2, Tracked: true}
		spec.Replicas = 3
		c.leader.topic(spec)
		for p := range int32(2) {
			messages := pinned(delayed(600, time.Hour), p)
			for i := range messages {
				messages[i].ID = fmt.Sprint(i)
			}
			c.leader.send(messages...)
		}
		c.sleep(2 * time.Second)
		limit := sharedOf(c.nodes[1].engine).Trackers().DedupLimit()
		require.EqualValues(t, 512, limit.Load())
		for range 8 {
			c.leader.send(pinned(delayed(1, 0), 0)...)
			c.sleep(time.Second)
		}
		require.Greater(t, limit.Load(), int64(600))
	})
}

// Only the group's entries change a replica's journal, even at a shutdown that follows a crash.
func TestStopLeavesAFollowersJournalAlone(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.withProgress()
		n := c.nodes[1]
		n.m.CrashProcess()
		n.m.SetFaults(sim.FaultPlan{WriteEIO: 1e6, Only: contains(ledger.JournalName)})
		n.cut = true
		n.up()
		n.stop()
	})
}

// A replica drops the torn tail of its journal before it leads, even if it arrives during the term.
// Its ledger would otherwise report a loss, although the group's log has the rest.
func TestTornJournalOfAReplicaIsNoLoss(t *testing.T) {
	for _, late := range []bool{false, true} {
		inTrio(t, engine.Options{}, func(c *trio) {
			c.withProgress()
			n := c.nodes[1]
			n.m.CrashProcess()
			n.editPartition(editJournal(func(b []byte) []byte { return append(b, "torn"...) }))
			if late {
				n.hide(topicdir.ListDir + "/")
			}
			n.up()
			c.elect(1).m.ClearFaults()
			c.sleep(2 * topicdir.Retry)
			require.Equal(t, []string{"left"}, c.drain("t"))
			require.Empty(t, n.losses())
		})
	}
}

// unusedTerm fails the test if a partition begins to serve in it.
type unusedTerm struct{ peerTerm }

func (t unusedTerm) AheadMs() int64 { t.n.t.Error("a partition is served"); return 0 }

func TestLeadChecksAllPartitionsFirst(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t"})
		second := engine.TopicSpec{Name: "u", Partitions: metastore.Groups}
		second.Replicas = 3
		n := c.nodes[1]
		n.topic(second)
		n.hide("topics/u")
		n.call(func(e *core) {
			require.ErrorIs(t, e.Replica(1).Lead(unusedTerm{peerTerm{n, 1}}), syscall.EIO)
		})
	})
}

// Saved cursors outlast a failed handover, but not their term: another leader may have moved them.
func TestSavedCursorsLastForTheirTerm(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.withProgress()
		n := c.leader
		saved := func() bool { _, ok := n.partition().SavedCursor(metastore.Link{}); return ok }
		n.call(func(e *core) {
			for range 2 {
				e.Replica(1).StepDown()
			}
			require.False(t, saved())
			require.NoError(t, e.Replica(1).Lead(peerTerm{n, 1}))
			require.True(t, saved())
		})
		c.elect(1)
		c.elect(0)
		require.False(t, saved())
	})
}

// A message that may go anywhere stays with a partition that is led here.
func TestKeylessMessagePrefersALedPartition(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		spec := engine.TopicSpec{Name: "t", Partitions: 2}
		spec.Replicas = 3
		c.leader.topic(spec)
		c.failing = c.meta.Placement("t").Of(0).Group
		c.leader.call(func(e *core) { e.Replica(c.failing).StepDown() })
		c.leader.produce("t", "a", "b")
	})
}

// A leader that reopens an idle ledger takes the time in it for its own, and not an inherited one.
func TestReopenedLedgerOfALeaderKeepsItsClock(t *testing.T) {
	inTrio(t, engine.Options{IdleAfter: time.Second}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t", Tracked: true})
		c.sleep(20 * time.Second)
		n := c.leader
		n.produce("t", "a")
		c.sleep(5 * time.Second)
		require.False(t, n.partition().View().Open)
		n.stats()
		require.InDelta(t, 5000, n.partition().View().OverdueMs, 1000)
	})
}

// A leader's acks and failures reach its files only through the group's log, like a follower's.
func TestLeaderWritesNoStateOfItsOwn(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t", Tracked: true, DeleteAcked: true})
		n := c.leader
		n.send(delayed(1, 0)...)
		d := n.mustConsume("t")
		n.cut = true
		require.NoError(t, n.ack(d))
		c.sleep(3 * partition.SweepInterval)
		n.cut = false
		n.send(delayed(1, 0)...)
		n.apply(n.mustConsume("t"), nackForHour)
		n.cut = true
		n.call(func(e *core) { _ = e.Close() })
		require.Empty(t, n.reported(func(v engine.Event) bool {
			consumer, _ := v.(event.Consumer)
			_, written := consumer.Event.(committer.WindowWritten)
			return written
		}))
		require.Zero(t, count[event.LedgerWritten](n.lab))
	})
}

// A leader's table of IDs counts once towards DedupEntries, like a follower's.
func TestLeaderAndFollowerRememberAsMany(t *testing.T) {
	inTrio(t, engine.Options{DedupEntries: 1024}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t", Tracked: true})
		var messages []engine.Message
		for i := range 1000 {
			messages = append(messages, withID(fmt.Sprint(i), i))
		}
		c.leader.send(messages...)
		c.sleep(time.Second)
		require.Empty(t, c.leader.dedupLimits())
	})
}

// R5: damage that a consume meets is repaired from another copy.
func TestConsumeAsksForARepair(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t"})
		c.leader.call(func(*core) { _ = c.leader.first().NoteOutcome(segment.ErrHole) })
		require.Equal(t, 1, c.leader.repairs)
	})
}
