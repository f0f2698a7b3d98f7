package consume_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"narad/cluster/consume"
	"narad/cluster/node"
	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/engine"
	"narad/engine/private"
	"narad/inflight"
	"narad/internal/metastore"
)

func (s *stage) alter(m *member, patch engine.TopicPatch) {
	s.NoError(m.Try(func(n *node.Node) error {
		_, err := n.AlterTopic("t", patch)
		return err
	}))
}

func (s *stage) apply(m *member, d *engine.Delivery, a private.Action) error {
	return m.Try(func(n *node.Node) error { return n.Apply(d.Topic, d.Handle, a) })
}

// RTY-04, RTY-06, RTY-09: a gateway can do all that the owner can.
func TestTrackedTopicThroughAGateway(t *testing.T) {
	runOn(t, engine.TopicSpec{Partitions: 1, Tracked: true}, func(s *stage) {
		c := s.start(s.a1, &private.ConsumeRequest{Wait: long, Visibility: 3 * time.Second}, 5).parked()
		headers := map[string]string{"trace": "abc"}
		typed := []engine.Attribute{{Name: "Big", Type: "Binary", Value: strings.Repeat("\xff", engine.MaxPayload)}}
		s.NoError(s.a2.Try(func(n *node.Node) error { // not the owner, so that the commit travels
			return n.Produce(engine.Message{Topic: "t", ID: "a", Headers: headers, Attributes: typed, Payload: []byte("p")})
		}))
		d := c.gets(1)[0]
		s.Equal([]any{"a", headers, 1}, []any{d.ID, d.Headers, d.DeliveryCount})
		s.NotZero(d.SentAt)
		replayed, err := s.replay(s.a2, 0)
		s.NoError(err)
		s.Equal([]any{"a", headers, 0, d.SentAt}, []any{replayed.ID, replayed.Headers, replayed.DeliveryCount, replayed.SentAt})

		next := func(after time.Duration) {
			took := s.Took(func() { d = s.ask(s.a1, long, 5).gets(1)[0] })
			s.InDelta(after.Seconds()+0.4, took.Seconds(), 0.8)
		}
		next(3 * time.Second) // the claim carried the visibility
		s.NoError(s.apply(s.a2, d, private.Action{Op: private.OpExtend, For: 5 * time.Second}))
		next(5 * time.Second)
		s.a2.Do(func(n *node.Node) {
			errs := n.ApplyBatch("t", []inflight.Handle{d.Handle, d.Handle}, private.Action{Op: private.OpNackAfter, For: 7 * time.Second})
			s.NoError(errs[0])
			s.ErrorIs(errs[1], engine.ErrLeaseGone)
		})
		next(7 * time.Second)
		s.ErrorIs(s.apply(s.a2, d, private.Action{Op: private.OpReject}), engine.ErrNoDeadLetterTopic)

		s.a1.Create(engine.TopicSpec{Name: "dead", Partitions: 4})
		s.alter(s.a1, engine.TopicPatch{MaxDeliveries: new(5), DeadLetterTopic: new("dead")})
		s.NoError(s.apply(s.a2, d, private.Action{Op: private.OpNack}))
		next(0)
		s.True(d.Isolated)
		s.NoError(s.apply(s.a2, d, private.Action{Op: private.OpReject}))
		s.Sleep(2 * time.Second)
		gateway := s.Others(s.b1, s.Owner("dead", 0), s.Owner("dead", 1))[0]
		letter := s.start(gateway, &private.ConsumeRequest{Topic: "dead", Wait: long}, 1).gets(1)[0]
		s.Equal(&engine.DeadLetter{Topic: "t", Reason: engine.ReasonRejected, Failures: 5}, letter.DeadLetter)
		gateway.Do(func(n *node.Node) {
			s.NoError(n.GiveBack(letter))
			result, err := n.Redrive(engine.RedriveRequest{Topic: "dead"})
			s.NoError(err)
			s.Equal(engine.RedriveResult{Moved: 1}, result)
		})
		next(0)
		s.Equal([]any{"a", headers, 1}, []any{d.ID, d.Headers, d.DeliveryCount})
		s.True(slices.Equal(typed, d.Attributes), "the attributes have changed") // SQS-20
	})
}

// RTY-01, RTY-08: a message that reaches nobody is released, with a nack only in a plain topic.
func TestGivingBackIsNoFailure(t *testing.T) {
	for _, tracked := range []bool{false, true} {
		runOn(t, engine.TopicSpec{Partitions: 1, Tracked: tracked}, func(s *stage) {
			s.store(0, 3)
			noRoom := func(*engine.Delivery) bool { return false }
			d := s.startFitting(s.a1, &private.ConsumeRequest{}, 10, noRoom).gets(1)[0]
			s.Equal(2, atHome(s.a1, consume.GivenBack))
			s.NoError(s.a1.Try(func(n *node.Node) error { return n.GiveBack(d) }))
			s.Equal(tracked, s.calls[wire.OpNack] == 0)
			s.Equal(tracked, s.calls[wire.OpApply] > 0)

			c := s.ask(s.a1, 0, 10) // the owner undoes this one
			s.Sleep(hop / 2)
			s.a1.Do(func(*node.Node) { c.Cancel() })
			c.fails(private.ErrCancelled)
			s.Sleep(time.Second)
			for _, d := range s.ask(s.b1, 0, 10).gets(3) {
				s.LessOrEqual(d.DeliveryCount, 1)
			}
		})
	}
}

// RTY-09: an owner that has missed the switch takes no tracked message, because it would deliver it
// without the topic's limit and backoff.
func TestLaggingOwnerTakesNoTrackedMessage(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.Quorum.Stall(s.b1.Machine, 5*time.Second)
		defer s.a1.Go(func(n *node.Node) {
			_, err := n.AlterTopic("t", engine.TopicPatch{Tracked: new(true)})
			s.NoError(err)
		})()
		s.Sleep(10 * hop)
		s.NoError(s.a1.Try(func(n *node.Node) error {
			return n.Produce(engine.Message{Topic: "t", ID: "a", Payload: []byte("p")})
		}))
		s.ask(s.b1, 20*time.Second, 1).gets(1)
		s.b1.Do(func(n *node.Node) { s.True(n.Engine.IsTracked("t")) })
	})
}

// RTY-09: an owner holds back a gateway's consume only if it has missed the switch.
func TestLaggingOwnerBehindAGateway(t *testing.T) {
	for _, tracked := range []bool{false, true} {
		runOn(t, engine.TopicSpec{Partitions: 1, Tracked: tracked}, func(s *stage) {
			s.store(0, 1)
			s.Quorum.Stall(s.b1.Machine, 3*time.Second)
			defer s.a1.Go(func(n *node.Node) {
				_, err := n.AlterTopic("t", engine.TopicPatch{Tracked: new(true), MaxInFlight: new(7)})
				s.NoError(err)
			})()
			s.Sleep(10 * hop)
			c := s.ask(s.a1, long, 1)
			s.Equal(1, c.gets(1)[0].DeliveryCount)
			s.Equal(tracked, atHome(s.a1, consume.Registered) == 0, "the first probe was served")
		})
	}
}

// A node whose replica has missed the switch does not call the topic plain.
func TestLaggingReplicaWaits(t *testing.T) {
	nack := private.Action{Op: private.OpNackAfter, For: time.Minute}
	for name, request := range map[string]func(*stage, *engine.Delivery) error{
		"consume": func(s *stage, _ *engine.Delivery) error {
			c := s.start(s.a1, &private.ConsumeRequest{Visibility: time.Minute}, 1)
			c.wait()
			return c.err
		},
		"ack": func(s *stage, d *engine.Delivery) error { return s.apply(s.a1, d, nack) },
		"batch": func(s *stage, d *engine.Delivery) error {
			return s.a1.Try(func(n *node.Node) error { return n.ApplyBatch("t", []inflight.Handle{d.Handle, {}}, nack)[0] })
		},
	} {
		for _, owner := range []bool{true, false} {
			t.Run(name, func(t *testing.T) {
				run(t, 1, func(s *stage) {
					s.store(0, 2)
					d := s.ask(s.a1, 0, 1).gets(1)[0]
					s.ErrorIs(request(s, d), engine.ErrNotTracked)
					slow, fast := s.b1, s.a1
					if !owner {
						slow, fast = fast, slow
					}
					s.Quorum.Stall(slow.Machine, 20*hop)
					defer fast.Go(func(n *node.Node) {
						_, err := n.AlterTopic("t", engine.TopicPatch{Tracked: new(true)})
						s.NoError(err)
					})()
					s.Sleep(10 * hop)
					fast.Do(func(n *node.Node) { s.True(n.Engine.IsTracked("t")) })
					slow.Do(func(n *node.Node) { s.False(n.Engine.IsTracked("t")) })
					s.NoError(request(s, d))
				})
			})
		}
	}
}

func (s *stage) deadLetterAfter(deliveries int) {
	s.a1.Create(engine.TopicSpec{Name: "dead", Partitions: 1})
	s.alter(s.a1, engine.TopicPatch{MaxDeliveries: &deliveries, DeadLetterTopic: new("dead")})
}

// RTY-09, SQS-13: it is the consumer that decides whether a durable lease is isolated.
func TestDurableLastDeliveries(t *testing.T) {
	for _, isolate := range []bool{true, false} {
		for _, atOwner := range []bool{true, false} {
			spec := engine.TopicSpec{Partitions: 1, Tracked: true, DurableLeases: true}
			runOn(t, spec, func(s *stage) {
				m := s.a1
				if atOwner {
					m = s.b1
				}
				s.deadLetterAfter(3)
				s.store(0, 2)
				receive := func() *consumer {
					return s.start(m, &private.ConsumeRequest{Visibility: time.Second, NoIsolation: !isolate}, 2)
				}
				for range 2 {
					receive().gets(2)
					s.Sleep(long)
				}
				if isolate {
					s.True(receive().gets(1)[0].Isolated)
				} else {
					s.False(receive().gets(2)[0].Isolated)
				}
			})
		}
	}
}

// RTY-08: the owner counts an expiry only if the gateway has passed the message on.
func TestReplyThatOutlastsItsLease(t *testing.T) {
	runOn(t, engine.TopicSpec{Partitions: 1, Tracked: true}, func(s *stage) {
		s.store(0, 1)
		request := func(tentative bool) *private.ConsumeRequest {
			return &private.ConsumeRequest{
				Wait: long, Partition: engine.Pin(0), Visibility: time.Second, Tentative: tentative,
			}
		}
		s.World.Net().Partition(s.b1.ID, s.a1.ID)
		c := s.start(s.a1, request(false), 1)
		s.Sleep(3 * time.Second)
		s.World.Net().Heal()
		c.gets(1)

		s.Equal(1, s.start(s.a1, request(true), 1).gets(1)[0].DeliveryCount)
		ds := s.start(s.a1, request(true), 1).gets(1)
		s.Equal(1, ds[0].DeliveryCount)
		s.a1.Do(func(n *node.Node) { n.Confirm(ds) })
		s.Equal(2, s.start(s.a1, request(false), 1).gets(1)[0].DeliveryCount)
		s.Equal(3, s.start(s.a1, request(false), 1).gets(1)[0].DeliveryCount)
	})
}

// offerAt leases a message of partition 0 for an hour, as a server does.
func (s *stage) offerAt(m *member) []*engine.Delivery {
	s.store(0, 1)
	return s.start(m, &private.ConsumeRequest{Visibility: time.Hour, Tentative: true}, 1).gets(1)
}

// RTY-16
func TestLeaseOfADeadGatewayEnds(t *testing.T) {
	runOn(t, engine.TopicSpec{Partitions: 1, Tracked: true}, func(s *stage) {
		s.offerAt(s.a1)
		s.a1.Kill()
		s.Equal(1, s.ask(s.b1, private.DeliveryTimeout+time.Second, 1).gets(1)[0].DeliveryCount)
	})
}

// RTY-16: the consumer would take it for a live lease.
func TestLapsedOfferIsNotPassedOn(t *testing.T) {
	runOn(t, engine.TopicSpec{Partitions: 1, Tracked: true}, func(s *stage) {
		var err error
		consumed := s.a1.Go(func(n *node.Node) {
			_, err = n.Consume(&private.ConsumeRequest{
				Topic: "t", Wait: long, Partition: engine.Pin(0), Visibility: time.Second,
			})
		})
		s.Sleep(private.DeliveryTimeout / 2)
		s.a1.Machine.Pause(2 * time.Second)
		s.store(0, 1)
		consumed()
		s.ErrorIs(err, engine.ErrUnavailable)
	})
}

// RTY-16, RTY-17
func TestConfirmationReachesAnOwnerThatRestarts(t *testing.T) {
	for name, c := range map[string]struct{ confirmAfter, downFor time.Duration }{
		"the stop waits for it": {500 * time.Millisecond, 2 * private.DeliveryTimeout},
		"it is repeated":        {2 * time.Second, 3 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			runOn(t, engine.TopicSpec{Partitions: 1, Tracked: true}, func(s *stage) {
				ds := s.offerAt(s.a1)
				defer s.a1.Go(func(n *node.Node) {
					n.Env().Sleep(c.confirmAfter)
					n.Confirm(ds)
				})()
				s.b1.Stop()
				s.Sleep(c.downFor)
				s.b1.Start()
				s.Sleep(2 * private.DeliveryTimeout)
				s.NoError(s.a1.Ack(ds[0]))
			})
		})
	}
}

// RTY-08: a probe names no partition, so the gateway may get a message of one that it does not know
// to be there, as just after a move or a failover. The expiry of that lease counts too.
func TestConfirmationGoesToTheNodeThatLeased(t *testing.T) {
	runOn(t, engine.TopicSpec{Partitions: 1, Tracked: true}, func(s *stage) {
		s.Quorum.Stall(s.a1.Machine, 4*time.Second)
		defer s.b1.Go(func(n *node.Node) {
			_, err := n.AlterTopic("t", engine.TopicPatch{Partitions: new(8)})
			s.NoError(err)
		})()
		s.Sleep(time.Second)
		var added int32
		s.b1.Do(func(n *node.Node) {
			for p := range int32(8) {
				if owner, _ := n.State().Placement("t").Owner(p); owner == s.b1.ID {
					added = p
				}
			}
		})
		s.b1.Produce("t", added, "m")
		s.Sleep(time.Second)

		d := s.start(s.a1, &private.ConsumeRequest{Visibility: time.Second}, 1).gets(1)[0]
		s.a1.Do(func(n *node.Node) { s.LessOrEqual(n.State().Placement("t").Len(), int(d.Partition)) })
		s.Equal(2, s.ask(s.b1, long, 1).gets(1)[0].DeliveryCount)
	})
}

// move moves partition 0, and waits until the nodes that are not stalled know it.
func (s *stage) move(to *member) {
	topic, _ := s.Quorum.State().Topic("t")
	place := metastore.PartitionEpoch{Topic: "t", Incarnation: topic.ID, Epoch: 1}
	s.NoError(s.a2.Try(func(n *node.Node) error {
		return n.Store().Propose(func(*metastore.State) (metastore.Change, error) {
			return metastore.SetTarget(place, to.ID), nil
		})
	}))
	s.Await("the flip", 20*time.Second, func() bool { return s.Owner("t", 0) == to })
	s.Sleep(10 * hop)
}

// INV-18: so does a give-back.
func TestGiveBackGoesToTheNodeThatLeased(t *testing.T) {
	runOn(t, engine.TopicSpec{Partitions: 2, Tracked: true}, func(s *stage) {
		s.Quorum.Stall(s.a1.Machine, 4*time.Second)
		s.move(s.b2)
		s.b2.Produce("t", 0, "m")
		d := s.start(s.a1, &private.ConsumeRequest{Wait: time.Second, Tentative: true}, 1).gets(1)[0]
		s.a1.Do(func(n *node.Node) {
			owner, _ := n.State().Placement("t").Owner(0)
			s.Equal(s.b1.ID, owner)
			s.NoError(n.GiveBack(d))
		})
		s.Equal(1, s.ask(s.b2, time.Second, 1).gets(1)[0].DeliveryCount)
	})
}

// So does the ack of a redrive, which would otherwise move the message again.
func TestRedriveAcksAtTheNodeThatLeased(t *testing.T) {
	runOn(t, engine.TopicSpec{Partitions: 2, Tracked: true}, func(s *stage) {
		s.a1.Create(engine.TopicSpec{Name: "to", Partitions: 1, Tracked: true})
		s.Quorum.Stall(s.a1.Machine, 4*time.Second)
		s.move(s.b2)
		s.b2.Produce("t", 0, "m")
		s.Sleep(10 * hop)
		s.a1.Do(func(n *node.Node) {
			owner, _ := n.State().Placement("t").Owner(0)
			s.Equal(s.b1.ID, owner)
			result, err := n.Redrive(engine.RedriveRequest{Topic: "t", To: "to"})
			s.NoError(err)
			s.Equal(1, result.Moved)
		})
		s.Zero(s.leases())
	})
}

// RTY-08, INV-18: a lease may move before its response has been sent.
func TestLeaseIsFollowedToItsNewOwner(t *testing.T) {
	for _, at := range []string{"the old owner", "the new owner", "a gateway"} {
		t.Run(at, func(t *testing.T) {
			runOn(t, engine.TopicSpec{Partitions: 1, Tracked: true}, func(s *stage) {
				m := map[string]*member{"the old owner": s.b1, "the new owner": s.a2, "a gateway": s.a1}[at]
				s.store(0, 2)
				ds := s.start(m, &private.ConsumeRequest{Visibility: 20 * time.Second, Tentative: true}, 2).gets(2)
				s.move(s.a2)
				m.Do(func(n *node.Node) {
					n.Confirm(ds[:1])
					s.NoError(n.GiveBack(ds[1]))
				})
				s.Equal(1, s.ask(s.a2, 0, 2).gets(1)[0].DeliveryCount)
				s.Sleep(15 * time.Second) // an offer that was not confirmed would have ended
				s.ask(s.a2, 0, 1).fails(engine.ErrEmpty)
				s.Equal(1, s.ask(s.a2, long, 1).gets(1)[0].DeliveryCount, "it has been through a move")
			})
		})
	}
}

// RTY-08: a gateway that has missed the switch gives messages back with nacks.
func TestGiveBackDuringTheSwitch(t *testing.T) {
	run(t, 1, func(s *stage) {
		s.store(0, 2)
		ds := s.ask(s.a1, 0, 2).gets(2)
		s.Quorum.Stall(s.a1.Machine, 40*hop)
		switched := s.b1.Go(func(n *node.Node) {
			_, err := n.AlterTopic("t", engine.TopicPatch{Tracked: new(true)})
			s.NoError(err)
		})
		s.Sleep(10 * hop)
		s.a1.Do(func(n *node.Node) {
			s.False(n.Engine.IsTracked("t"))
			s.NoError(n.GiveBack(ds[0]))
		})
		switched()
		s.Sleep(40 * hop)
		s.NoError(s.apply(s.a1, ds[1], private.Action{Op: private.OpNack}))
		for _, d := range s.ask(s.b1, 0, 2).gets(2) {
			s.EqualValues(1+d.Offset, d.DeliveryCount, "only the consumer's nack counts")
		}
	})
}

// RTY-08, RTY-09
func TestReleaseAndErrorTextThroughAGateway(t *testing.T) {
	runOn(t, engine.TopicSpec{Partitions: 1, Tracked: true}, func(s *stage) {
		s.deadLetterAfter(1)
		s.store(0, 3)
		ds := s.ask(s.a1, 0, 3).gets(3)
		s.NoError(s.apply(s.a2, ds[0], private.Action{Op: private.OpRelease}))
		s.NoError(s.apply(s.a2, s.ask(s.a1, 0, 1).gets(1)[0], private.Action{Op: private.OpReleaseAfter, For: time.Second}))
		s.ask(s.a1, 0, 1).fails(engine.ErrEmpty)
		d := s.ask(s.a1, long, 1).gets(1)[0]
		s.Equal(1, d.DeliveryCount)

		s.NoError(s.apply(s.a2, d, private.Action{Op: private.OpNack, Error: "no"}))
		s.a2.Do(func(n *node.Node) {
			handles := []inflight.Handle{ds[1].Handle, ds[2].Handle}
			s.Equal([]error{nil, nil}, n.ApplyBatch("t", handles, private.Action{Op: private.OpReject, Error: "no"}))
		})
		s.Sleep(2 * time.Second)
		gateway := s.Others(s.Owner("dead", 0))[0]
		for _, letter := range s.start(gateway, &private.ConsumeRequest{Topic: "dead", Wait: long}, 3).gets(3) {
			s.Equal("no", letter.DeadLetter.Error)
		}
	})
}

// A last delivery stays alone when a limited claim is topped up, whichever node it comes from.
func TestTopUpKeepsIsolation(t *testing.T) {
	for _, isolated := range []int32{0, 1} {
		runOn(t, engine.TopicSpec{Partitions: 2, Tracked: true}, func(s *stage) {
			s.deadLetterAfter(3)
			var held []*engine.Delivery
			for p, owner := range []*member{s.b1, s.b2} {
				r := func(visibility time.Duration) *private.ConsumeRequest {
					return &private.ConsumeRequest{
						Partition: engine.Pin(int32(p)), Wait: long, Visibility: visibility,
					}
				}
				s.store(int32(p), 1)
				if int32(p) == isolated {
					s.start(owner, r(time.Second), 1).gets(1)
					s.start(owner, r(time.Second), 1).gets(1)
				}
				held = append(held, s.start(owner, r(time.Hour), 1).gets(1)[0])
				s.Equal(int32(p) == isolated, held[p].Isolated)
			}
			calls := s.b1.Node.Calls()
			class, serve := calls.Handler(wire.OpConsume)
			calls.Handle(wire.OpConsume, class, func(*rpc.Request) (wire.Message, error) {
				calls.Handle(wire.OpConsume, class, serve)
				return nil, wire.ErrTrailing // from now on, b2 asks for one message at a time
			})

			c := s.ask(s.b2, long, 10).parked()
			release := private.Action{Op: private.OpRelease}
			s.NoError(s.apply(s.b1, held[0], release))
			s.Sleep(2 * hop) // the claim is on its way
			s.NoError(s.apply(s.b2, held[1], release))
			s.Zero(c.gets(1)[0].Partition)
		})
	}
}

// An owner that still has the topic must not lease for longer or shorter than the client asked.
func TestVisibilityOutlastsADeletionAtTheGateway(t *testing.T) {
	runOn(t, engine.TopicSpec{Partitions: 1, Tracked: true}, func(s *stage) {
		var got wire.Consume
		calls := s.b1.Node.Calls()
		calls.Handle(wire.OpConsume, rpc.Inline, func(r *rpc.Request) (wire.Message, error) {
			return &wire.Deliveries{}, r.Decode(&got)
		})
		r := &private.ConsumeRequest{Partition: engine.Pin(0), Visibility: time.Minute}
		r.Waiting = func() { s.NoError(s.a1.Node.DeleteTopic("t")) } // runs just before the call
		s.start(s.a1, r, 1).wait()
		s.Equal(time.Minute, got.Visibility)
	})
}

// A loop that polls a FIFO queue until it is empty must not stop at a dead letter.
func TestProbeWaitsForDeadLetters(t *testing.T) {
	runOn(t, engine.TopicSpec{Partitions: 1, Ordered: true}, func(s *stage) {
		s.deadLetterAfter(1)
		s.World.Net().Configure(delay(time.Millisecond))
		const jobs = 5
		s.b1.Do(func(n *node.Node) {
			for range jobs {
				s.NoError(n.Produce(engine.Message{Topic: "t", Key: []byte("k"), Payload: []byte("m")}))
			}
		})
		for offset := range int64(jobs) {
			r := &private.ConsumeRequest{Successors: true, Visibility: time.Second}
			s.Equal(offset, s.start(s.a1, r, 1).gets(1)[0].Offset)
			s.Sleep(r.Visibility)
		}
	})
}

// A dead letter is in its queue by the time that a short poll has found the source empty.
func TestEmptyProbeLeavesNoDeadLetterOnItsWay(t *testing.T) {
	runOn(t, engine.TopicSpec{Partitions: 1, DurableLeases: true}, func(s *stage) {
		s.deadLetterAfter(1)
		s.World.Net().Configure(delay(time.Millisecond))
		poll := func(topic string, wait time.Duration) (err error) {
			s.a1.Do(func(n *node.Node) {
				r := &private.ConsumeRequest{Topic: topic, Wait: wait}
				if topic == "t" {
					r.NoIsolation, r.Visibility = true, time.Second
				}
				_, err = n.ConsumeBatch(r, 1, nil)
			})
			return err
		}
		for range 5 {
			s.b1.Do(func(n *node.Node) {
				s.NoError(n.Produce(engine.Message{Topic: "t", Payload: []byte("m")}))
			})
			s.NoError(poll("t", time.Second))
			s.Sleep(time.Second)
			s.ErrorIs(poll("t", 0), engine.ErrEmpty)
			s.NoError(poll("dead", 0))
		}
	})
}
