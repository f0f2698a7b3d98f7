package operator_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster/operator"
	"narad/engine"
	"narad/engine/private"
	"narad/internal/testutil/testsize"
	"narad/sim/simcluster"
)

// open returns the names of a topic's open messages.
func (s shop) open(topic string) (names []private.MessageName) {
	page, err := s.Operator().ListMessages(operator.ListRequest{Topic: topic, Limit: private.MaxNamed, Complete: true})
	require.NoError(s.t, err)
	for _, m := range page.Messages {
		names = append(names, m.Name)
	}
	return names
}

func (s shop) remove(topic string, force bool, names ...private.MessageName) []error {
	errs, err := s.Operator().ActOnMessages(topic, private.NamedAction{Verb: private.VerbDelete, Names: names, Force: force})
	require.NoError(s.t, err)
	return errs
}

func (s shop) search(r operator.FindRequest) operator.Findings {
	r.Interrupted = func() error { return nil }
	if r.MayRead == nil {
		r.MayRead = func(string) bool { return true }
	}
	found, err := s.Operator().FindJobs(r)
	require.NoError(s.t, err)
	return found
}

// endJobs makes a job die between two that are acked, and deletes one that has no ID of its own.
func (s shop) endJobs() {
	s.send("before")
	s.settle("t", private.OpAck)
	s.send("failed")
	s.settle("t", private.OpReject)
	s.awaitLetter()
	require.NoError(s.t, s.Produce(engine.Message{Topic: "t", Key: []byte("k"), Payload: []byte("x")}))
	require.Equal(s.t, []error{nil}, s.remove("t", false, s.open("t")...))
	s.send("after")
	s.settle("t", private.OpAck)
}

func (s shop) expectEndedJobs() {
	s.expect("before", operator.FateFinished)
	s.expect("failed", operator.FateDead)
	s.expect("after", operator.FateFinished)
	require.Equal(s.t, []operator.Fate{operator.FateDeleted}, fatesOf(s.search(operator.FindRequest{Topic: "t", Key: []byte("k")})))
}

// The lack of a dead letter does not mean that a job has finished. (MSG-10)
func TestFateOutlivesTheDeadLetter(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	link := func(s shop, name string, deliveries int) {
		_, err := s.AlterTopic("t", engine.TopicPatch{DeadLetterTopic: &name, MaxDeliveries: &deliveries})
		require.NoError(s.t, err)
	}
	create := func(s shop, name string) {
		_, err := s.CreateTopic(engine.TopicSpec{Name: name, Tracked: true})
		require.NoError(s.t, err)
	}
	for name, lose := range map[string]func(shop){
		"purged": func(s shop) {
			_, err := s.PurgeTopic("dead")
			require.NoError(s.t, err)
		},
		"deleted": func(s shop) { require.NoError(s.t, s.DeleteTopic("dead")) },
		"recreated": func(s shop) {
			require.NoError(s.t, s.DeleteTopic("dead"))
			create(s, "dead")
			link(s, "dead", 3)
		},
		"unlinked": func(s shop) { link(s, "", 0) },
		"replaced": func(s shop) {
			create(s, "other")
			link(s, "other", 3)
		},
		"removed": func(s shop) { s.remove("dead", false, s.open("dead")...) },
		"acked and expired": func(s shop) {
			s.settle("dead", private.OpAck)
			s.Env().Sleep(3 * time.Hour)
		},
	} {
		t.Run(name, func(t *testing.T) {
			simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
				inShop(t, openShop(c, engine.TopicSpec{Retention: time.Hour}), func(s shop) {
					s.endJobs()
					lose(s)
					s.expectEndedJobs()
				})
			})
		})
	}
}

func TestFateNeedsNoGrantOnTheDeadLetters(t *testing.T) {
	simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
		inShop(t, openShop(c, engine.TopicSpec{}), func(s shop) {
			s.endJobs()
			for id, want := range map[string]operator.Fate{"failed": operator.FateDead, "after": operator.FateFinished} {
				found := s.search(operator.FindRequest{Topic: "t", ID: id, MayRead: func(string) bool { return false }})
				require.Equal(t, []operator.Fate{want}, fatesOf(found))
				require.Empty(t, found.Gaps)
			}
		})
	})
}

func TestFateOutlivesItsNode(t *testing.T) { // MSG-10
	testsize.Require(t, testsize.Medium)
	for _, copies := range []int{1, 3} {
		simcluster.Run(t, simcluster.Config{Nodes: 4}, func(c *simcluster.Cluster) {
			var dead engine.TopicSpec
			dead.Replicas = copies
			front := openShop(c, dead)
			inShop(t, front, func(s shop) {
				s.endJobs()
				_, err := s.PurgeTopic("dead")
				require.NoError(t, err)
			})
			c.Sleep(5 * time.Second)

			owner := c.Owner("t", 0)
			owner.Kill()
			c.Sleep(time.Minute)
			if copies == 3 {
				inShop(t, front, shop.expectEndedJobs)
			}
			owner.Start()
			c.Sleep(time.Minute)
			inShop(t, front, shop.expectEndedJobs)

			inShop(t, front, func(s shop) { require.NoError(t, s.Decommission(owner.ID)) })
			c.Await("the move", 10*time.Minute, func() bool { return c.Owner("t", 0) != owner })
			c.Sleep(time.Minute)
			inShop(t, front, shop.expectEndedJobs)
		})
	}
}

func TestRefusedDeletionLeavesNoDoubt(t *testing.T) {
	for _, tracked := range []bool{false, true} {
		simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
			c.Leader().Create(engine.TopicSpec{Name: "t", Tracked: tracked})
			inShop(t, c.Leader(), func(s shop) {
				expect := func(key string, want operator.Fate) {
					found := s.search(operator.FindRequest{Topic: "t", Key: []byte(key)})
					require.Equal(t, []operator.Fate{want}, fatesOf(found), key)
				}
				for _, key := range []string{"acked", "leased", "deleted"} {
					m := engine.Message{Topic: "t", Partition: engine.Pin(0), Key: []byte(key), Payload: []byte("x")}
					require.NoError(t, s.Produce(m))
				}
				names := s.open("t")
				s.settle("t", private.OpAck)
				d, err := s.Consume(&private.ConsumeRequest{Topic: "t", Wait: time.Minute})
				require.NoError(t, err)

				for range 2 { // the second finds the last one gone
					deleting := s.Env().NewGroup()
					for range 3 {
						deleting.Go("deletion", func() { s.remove("t", false, names...) })
					}
					deleting.Wait()
				}
				require.NoError(t, s.Apply("t", d.Handle, private.Action{Op: private.OpAck}))
				expect("acked", operator.FateFinished)
				expect("leased", operator.FateFinished)
				expect("deleted", operator.FateDeleted)
			})
		})
	}
}

// A redrive acks the messages that it moves, also those that are no dead letters.
func TestJobThatIsRedrivenElsewhereIsNotFinished(t *testing.T) {
	simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
		inShop(t, openShop(c, engine.TopicSpec{}), func(s shop) {
			r := engine.RedriveRequest{Topic: "t", To: "dead"}
			s.send("named")
			errs, err := s.Operator().RedriveMessages(r, private.NamedAction{Verb: private.VerbRedrive, Names: s.open("t")})
			require.NoError(t, err)
			require.Equal(t, []error{nil}, errs)
			s.send("all")
			s.open("t")
			result, err := s.Redrive(r)
			require.NoError(t, err)
			require.Equal(t, 1, result.Moved)
			s.expect("named", operator.FateUnknown)
			s.expect("all", operator.FateUnknown)
		})
	})
}

// A job that has come back and finished can leave less of a trace than its death.
func TestJobIsNotDeadIfItsReturnMayBeGone(t *testing.T) {
	for name, lose := range map[string]func(shop){
		"deleted after its ack": func(s shop) {
			for _, deleteAcked := range []bool{true, false} {
				_, err := s.AlterTopic("t", engine.TopicPatch{DeleteAcked: &deleteAcked})
				require.NoError(s.t, err)
				s.Env().Sleep(time.Hour)
			}
		},
		"purged": func(s shop) {
			_, err := s.PurgeTopic("t")
			require.NoError(s.t, err)
			s.Env().Sleep(time.Minute)
		},
	} {
		t.Run(name, func(t *testing.T) {
			simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
				inShop(t, openShop(c, engine.TopicSpec{}), func(s shop) {
					s.send("a")
					s.settle("t", private.OpReject)
					s.awaitLetter()
					s.redrive()
					s.settle("t", private.OpAck)
					lose(s)
					s.expect("a", operator.FateUnknown)
				})
			})
		})
	}
}

func TestSearchThatRunsOutOfTimeIsContinued(t *testing.T) {
	simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
		inShop(t, openShop(c, engine.TopicSpec{}), func(s shop) {
			s.send("old")
			s.settle("t", private.OpAck)
			s.Env().Sleep(time.Minute)
			later := engine.Message{Topic: "t", Partition: engine.Pin(0), Payload: []byte("x"), Delay: time.Hour}
			require.NoError(t, s.ProduceBatch("t", slices.Repeat([]engine.Message{later}, 1000)))
			s.open("t")

			r := operator.FindRequest{Topic: "t", ID: "old", MayRead: func(string) bool { return true }}
			r.Interrupted = func() error {
				s.Env().Sleep(400 * time.Millisecond)
				return nil
			}
			var found operator.Findings
			searches := 0
			for ; len(found.Jobs) == 0; searches++ {
				require.True(t, searches == 0 || found.Next != "", "%+v", found)
				require.Less(t, searches, 30)
				var err error
				r.Token = found.Next
				found, err = s.Operator().FindJobs(r)
				require.NoError(t, err)
			}
			require.Greater(t, searches, 1)
			require.Equal(t, []operator.Fate{operator.FateFinished}, fatesOf(found))
			require.Empty(t, s.find("old", nil).Next)

			_, err := s.PurgeTopic("t")
			require.NoError(t, err)
			for _, r.Token = range []string{r.Token, "x", fmt.Sprint(r.Token, ".-1")} {
				_, err = s.Operator().FindJobs(r)
				require.ErrorIs(t, err, engine.ErrInvalid)
			}
		})
	})
}
