package fanout_test

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster/fanout"
	"narad/cluster/node"
	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/engine"
	"narad/engine/dispatch"
	"narad/env"
	"narad/internal/metastore"
	"narad/segment"
	"narad/sim"
	"narad/sim/simcluster"
)

// farChild stands in for a remote child. It stores a batch at once, and answers later.
type farChild struct {
	answersIn time.Duration
	refusal   error
	sinks     int
	calls     int
	offsets   []int64
	fields    []segment.Fields
}

type farSink struct {
	*farChild
	env    *env.Env
	closed *env.Event
}

func (s farSink) Send(b fanout.Batch) (int, error) {
	if s.calls++; s.refusal != nil {
		return 0, s.refusal
	}
	for i := range b.Records {
		s.offsets = append(s.offsets, b.First+int64(i))
		s.fields = append(s.fields, b.Records[i].Fields)
	}
	if s.closed.WaitUntil(s.env.Now().Add(s.answersIn)) {
		return 0, errors.New("cancelled")
	}
	return len(b.Records), nil
}

func (farSink) Holds(_, _ int64) (int64, error) { return 0, nil }
func (farSink) Detail() []byte                  { return nil }
func (s farSink) Close()                        { s.closed.Set() }

// run runs a script in which the parent has this child. Requests go to a node other than the
// owner of partition 0.
func (c *farChild) run(t *testing.T, replicas int, script func(*rig, *simcluster.Member)) {
	config := simcluster.Config{Options: func(_ *simcluster.Member, o *node.Options) {
		e := o.Engine.Env
		o.Fanout.BatchRecords = 1 // so that a backlog builds up
		o.Fanout.Remote = func(dispatch.Address, metastore.Link) fanout.Sink {
			c.sinks++
			return farSink{c, e, e.NewEvent()}
		}
	}}
	simcluster.Run(t, config, func(cluster *simcluster.Cluster) {
		f := &rig{Cluster: cluster, at: cluster.Members[0]}
		spec := engine.TopicSpec{Name: "parent", Partitions: 1}
		spec.Replicas = replicas
		f.parent = f.at.Create(spec)
		f.change(metastore.PutRemote(metastore.Remote{
			Name: "far", ID: "1", URL: "x", Username: "u", Limits: metastore.DefaultRemoteLimits,
			Password: metastore.Sealed{Box: []byte{1}},
		}))
		f.attachFar()
		f.Sleep(5 * time.Second)
		owner := f.Owner("parent", 0)
		f.at = f.Others(owner)[0]
		script(f, owner)
	})
}

func (f *rig) change(c metastore.Change) {
	f.must(func(n *node.Node) error {
		return n.Fanout.Change(func(*metastore.State) (metastore.Change, error) { return c, nil })
	})
}

func (f *rig) attachFar() {
	var tie metastore.ParentLink
	f.at.Do(func(n *node.Node) { tie = n.Fanout.NewLink(f.parent, "child", 0) })
	tie.Remote = &metastore.RemoteLink{Name: "far", Topic: "t", Lanes: 1}
	f.change(metastore.AttachRemote(tie))
}

func (f *rig) replayReasons() (all []string) {
	for _, m := range f.Members {
		for _, v := range simcluster.EventsOf[fanout.Replaying](m) {
			all = append(all, v.Reason)
		}
	}
	return all
}

// Another cluster cannot deduplicate. A planned change of owner sends it nothing twice, and every
// other repeat is reported.
func TestRemoteChildAcrossAChangeOfOwner(t *testing.T) {
	move := func(f *rig, _ *simcluster.Member) {
		f.holdAt("move: copy complete, flip not proposed", time.Second)
		f.move("parent", f.at)
	}
	stop := func(f *rig, m *simcluster.Member) { m.Stop(); f.restart(m) }
	crash := func(f *rig, m *simcluster.Member) { f.restart(m) }
	kill := func(_ *rig, m *simcluster.Member) { m.Kill() }
	const slow, hung = 47 * time.Millisecond, time.Hour
	for name, test := range map[string]struct {
		replicas  int
		answersIn time.Duration
		change    func(*rig, *simcluster.Member)
		reason    string
	}{
		"move":           {1, slow, move, ""},
		"stop":           {1, slow, stop, ""},
		"handover":       {3, slow, stop, ""},
		"hung move":      {1, hung, move, "a batch was interrupted"},
		"hung handover":  {3, hung, stop, "a batch was interrupted"},
		"crash":          {1, slow, crash, "the node did not stop gracefully"},
		"leader is lost": {3, hung, kill, "the partition has a new leader"},
	} {
		t.Run(name, func(t *testing.T) {
			far := &farChild{answersIn: test.answersIn}
			far.run(t, test.replicas, func(f *rig, owner *simcluster.Member) {
				unknown := 0 // produces that the leader's death has interrupted
				f.at.Go(func(n *node.Node) {
					for range 200 {
						err := n.Produce(engine.Message{Topic: "parent", Payload: []byte("x")})
						if name == "leader is lost" && errors.Is(err, engine.ErrOutcomeUnknown) {
							unknown++
						} else {
							require.NoError(t, err)
						}
						n.Env().Sleep(10 * time.Millisecond)
					}
				})
				f.Sleep(500 * time.Millisecond)
				far.answersIn = slow
				test.change(f, owner)
				f.Sleep(20 * time.Second)
				require.InDelta(t, 199, far.offsets[len(far.offsets)-1], float64(unknown))
				if test.reason != "" {
					require.Contains(t, f.replayReasons(), test.reason)
					return
				}
				require.Len(t, far.offsets, 200)
				require.NotContains(t, f.replayReasons(), "a batch was interrupted")
				require.True(t, test.replicas > 1 || f.replayReasons() == nil)
			})
		})
	}
}

// Commits do not shorten the backoff, and only a lasting failure is reported.
func TestFailingSinkIsRetriedAfterABackoff(t *testing.T) {
	down := errors.New("down")
	later := &fanout.RetryError{After: 1500 * time.Millisecond, Cause: down}
	for refusal, calls := range map[error]int{down: 7, later: 2} {
		far := &farChild{refusal: refusal}
		far.run(t, 1, func(f *rig, owner *simcluster.Member) {
			for range 20 {
				f.produce(0, 1)
				f.Sleep(90 * time.Millisecond)
			}
			require.Equal(t, calls, far.calls)
			require.Empty(t, simcluster.EventsOf[fanout.Stalled](owner))
			f.Sleep(5 * time.Second)
			require.Len(t, simcluster.EventsOf[fanout.Stalled](owner), 1)
			far.refusal = nil
			f.awaitLevel()
		})
	}
}

// F4: a batch ends at either limit and where a new layout begins. Only a partial one lingers.
func TestBatchesEndAtTheirLimits(t *testing.T) {
	for _, limits := range []fanout.Settings{{BatchRecords: 2}, {BatchBytes: 1500}} {
		config := singleNode
		config.Options = func(m *simcluster.Member, o *node.Options) {
			singleNodeOptions(m, o)
			o.Fanout.BatchRecords, o.Fanout.BatchBytes = limits.BatchRecords, limits.BatchBytes
			o.Fanout.Linger = time.Minute
		}
		report(t, config, func(f *rig) {
			f.createChild(2, 0)
			f.pause(true)
			for _, partitions := range []int{4, 5} {
				for range 5 {
					f.at.Produce("parent", 0, string(make([]byte, 1000)))
				}
				f.Sleep(time.Second)
				f.grow("child", partitions)
				f.Sleep(time.Second)
			}
			f.pause(false)
			for _, want := range []int64{5, 10} {
				f.Sleep(50 * time.Second)
				require.Equal(t, want, sent(f.at))
			}
			require.Len(t, simcluster.EventsOf[fanout.Sending](f.at), 6)
		})
	}
}

// F7: a worker stops sending when its link ends, although its feed is still waiting for the disk.
func TestSlowSaveDoesNotProlongALink(t *testing.T) {
	far := &farChild{answersIn: 100 * time.Millisecond}
	far.run(t, 1, func(f *rig, owner *simcluster.Member) {
		f.produce(0, 200)
		f.Sleep(time.Second)
		const slow = 3 * time.Second
		owner.Machine.SetLatency(sim.Latency{Sync: sim.Range{Min: slow, Max: slow}})
		f.Sleep(1500 * time.Millisecond)
		f.must(f.detach)
		f.Await("the owner to learn of it", time.Minute, func() bool {
			return len(owner.Node.State().Children("parent")) == 0
		})
		calls := far.calls
		require.Less(t, calls, 200)
		f.Sleep(20 * time.Second)
		require.Equal(t, calls, far.calls)
	})
}

// RTY-04, RTY-05: a remote child gets the ID of a record from before the switch, and what is left
// of a delay.
func TestFieldsForARemoteChild(t *testing.T) {
	far := &farChild{}
	far.run(t, 1, func(f *rig, _ *simcluster.Member) {
		f.pause(true)
		f.produce(0, 1)
		f.Sleep(time.Second)
		f.alter("parent", track)
		f.send(engine.Message{Delay: time.Minute})
		f.Sleep(20 * time.Second)
		f.pause(false)
		f.send(engine.Message{Delay: time.Minute})
		f.awaitLevel()
		require.NotEmpty(t, far.fields[0])
		require.InDelta(t, 40_000, far.fields[1].DelayMs(), 1000)
		require.LessOrEqual(t, far.fields[2].DelayMs(), int64(60_000))
	})
}

// A feed ends with unsaved cursors and a hung request. It neither tries to save them for a
// partition that has gone, nor reports anything in the name of a later parent or link.
func TestEndedFeedKeepsQuiet(t *testing.T) {
	for _, moves := range []bool{false, true} {
		far := &farChild{}
		far.run(t, 1, func(f *rig, owner *simcluster.Member) {
			f.produce(0, 2)
			f.Await("two copies", time.Second, func() bool { return far.calls == 2 })
			far.answersIn = time.Hour
			f.produce(0, 1)
			f.Await("the request", time.Second, func() bool { return far.calls == 3 })
			far.answersIn = 0
			if moves {
				owner.Machine.SetFaults(sim.FaultPlan{WriteEIO: 1e6, Only: isFirstCursors})
				f.move("parent", f.at)
			} else {
				f.must(func(n *node.Node) (err error) {
					f.parent, err = n.Node.PurgeTopic("parent")
					return err
				})
				c := f.child()
				require.Zero(t, c.Partitions[0].Next)
				detach := metastore.Detach("parent", c.Link) // without waiting for the child
				f.must(func(n *node.Node) error { return n.Fanout.Change(detach) })
				f.attachFar()
			}
			f.Sleep(10 * time.Second)
			require.Empty(t, simcluster.EventsOf[fanout.CursorsFailed](owner))
			require.Equal(t, moves, f.replayReasons() != nil)
		})
	}
}

// A local child drops repeats, so a stop neither waits for it nor warns about it.
func TestStopDoesNotWaitForALocalChild(t *testing.T) {
	report(t, three, func(f *rig) {
		f.createChild(3, 0)
		f.at = f.Owner("parent", 0)
		for _, m := range f.Others(f.at) {
			calls := m.Node.Calls()
			calls.Handle(wire.OpCopy, rpc.Unbounded, func(*rpc.Request) (wire.Message, error) {
				m.Node.Env().Sleep(time.Minute)
				return nil, nil
			})
		}
		f.holdAt("fanout: log found, not read", time.Second) // the call starts after the stop
		f.produce(0, 10)
		f.Sleep(500 * time.Millisecond)
		require.Less(t, f.Took(f.at.Stop), 5*time.Second)
		require.Empty(t, f.replayReasons())
	})
}

func TestFourWorkersCopyAtATime(t *testing.T) {
	report(t, singleNode, func(f *rig) {
		f.grow("parent", 8)
		f.createChild(1, 0)
		f.pause(true)
		for p := range int32(8) {
			f.produce(p, 1)
		}
		f.Sleep(time.Second)
		reads := f.countReads(time.Minute)
		f.pause(false)
		f.Await("a read", time.Second, func() bool { return *reads > 0 })
		f.Sleep(50 * time.Millisecond)
		require.Equal(t, 4, *reads)
		f.Sleep(100 * time.Millisecond)
		require.Equal(t, 8, *reads, "a stuck worker loses its turn")
	})
}

// countReads counts the workers' reads from now on, and delays each.
func (f *rig) countReads(delay time.Duration) *int {
	reads := new(int)
	for _, m := range f.Members {
		m.Machine.Hold = func(point string) time.Duration {
			if point != "fanout: log found, not read" {
				return 0
			}
			*reads++
			return delay
		}
	}
	return reads
}
