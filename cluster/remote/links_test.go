package remote_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster/fanout"
	"narad/cluster/node"
	"narad/cluster/remote"
	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/engine"
	"narad/internal/metastore"
	"narad/sim"
	"narad/sim/simcluster"
)

func TestChecksRefuseAnAttach(t *testing.T) {
	run(t, three, func(r *rig) {
		refused := func(want remote.Class) {
			t.Helper()
			var checks remote.Checks
			require.ErrorAs(t, r.tryAttach(1, ""), &checks)
			require.Equal(t, want, checks.Failure().Class)
			require.Empty(t, r.Quorum.State().RemoteChildren())
			r.topic, r.intercept = `{"id":"one"}`, nil
		}
		for class, topic := range map[remote.Class]string{
			remote.TargetMissing: "", remote.Edge: "<html>", remote.TargetIsStub: `{"id":"x","remote":{}}`,
			remote.TargetIsDelayChild: `{"id":"x","fanout_delay_ms":1}`,
			remote.SchemaMismatch:     `{"id":"x","schema":{"type":"string"}}`,
			remote.TargetHasRemotes:   `{"id":"x","children":["y"]}`,
			remote.TargetIsSource:     fmt.Sprintf(`{"id":%q}`, r.parent.ID),
		} {
			r.topic = topic
			refused(class)
		}
		for _, id := range []string{"", strings.Repeat("x", 65)} {
			r.topic = fmt.Sprintf(`{"id":%q}`, id)
			refused(remote.Edge)
		}
		r.intercept = func(q remote.Request, serve func() remote.Response) remote.Response {
			if q.Body != nil { // the topic is deleted during the check
				return respond(404, "topic not found")
			}
			return serve()
		}
		refused(remote.TargetMissing)
		for _, c := range []struct {
			class  remote.Class
			path   string
			status int
		}{
			{remote.TargetSecurityOff, "limit=1", 200}, {remote.AdminCredential, "users", 200},
			{remote.NoBatchProduce, "batch", 404}, {remote.RedirectRefused, "", 307},
			{remote.Unavailable, "", 0}, {remote.TargetDisagreement, "copy", 200},
		} {
			n := 0
			r.intercept = func(q remote.Request, serve func() remote.Response) remote.Response {
				if n++; strings.HasSuffix(q.Path, c.path) {
					return remote.Response{Status: c.status, Body: fmt.Appendf(nil, `{"id":"%d"}`, n)}
				}
				return serve()
			}
			refused(c.class)
		}
		r.Members[2].Stop()
		r.Leader()
		refused(remote.Unreachable)
	})
}

// Each of a thorough check's five requests fails in turn.
func TestEveryRequestOfACheckCounts(t *testing.T) {
	run(t, one, func(r *rig) {
		r.topic = `{"id":"one","children":["local"]}`
		testWith := func(step, status int) error {
			r.intercept = func(q remote.Request, serve func() remote.Response) remote.Response {
				if step--; step == -1 {
					return remote.Response{Status: status, Body: []byte("<html>")}
				} else if strings.HasSuffix(q.Path, "/children") {
					return remote.Response{Status: 200, Body: []byte(`{"children":[{}]}`)}
				}
				return serve()
			}
			return r.test("copy", "orders")
		}
		for step := range 5 {
			require.ErrorContains(t, testWith(step, 0), "unavailable: ", step)
			require.ErrorContains(t, testWith(step, 503), "unavailable: ", step)
			require.ErrorContains(t, testWith(step, 200), "edge: ", step)
		}
		require.ErrorContains(t, testWith(4, 405), "no_batch_produce: ")
	})
}

func TestEachNodeHasItsOwnVerdict(t *testing.T) {
	run(t, three, func(r *rig) {
		for failing := range 3 {
			r.intercept = func(q remote.Request, serve func() remote.Response) remote.Response {
				if strings.HasSuffix(q.Path, "copy") {
					if failing--; failing == -1 {
						return respond(503, "away")
					}
					r.env.Sleep(3 * time.Second) // longer than a plain report may take
				}
				return serve()
			}
			var checks remote.Checks
			require.ErrorAs(t, r.test("copy", ""), &checks)
			require.Equal(t, remote.Unavailable, checks.Failure().Class)
			var results []string
			for _, v := range checks {
				results = append(results, v.Result)
			}
			require.ElementsMatch(t, []string{"pass", "pass", "fail"}, results)
		}
		r.intercept, r.first = nil, r.Leader()
		late := r.Others(r.first)[0]
		r.Quorum.Stall(late.Machine, 30*time.Second)
		r.must(func(m *remote.Remotes) error { return m.Update("far", remote.Edit{}, "") })
		require.ErrorContains(t, r.test("", ""), "stale: ")

		late.Kill()
		r.Sleep(time.Minute)
		require.NoError(t, r.test("copy", ""), "a dead node has no say")
		require.NoError(t, r.update(remote.Edit{Password: new(password)}))
	})
}

// A link must not start, or end, at a point that some node has not confirmed (M6).
func TestLinkChangesNeedEveryPartition(t *testing.T) {
	run(t, three, func(r *rig) {
		r.attach(1)
		local := r.first.Create(engine.TopicSpec{Name: "local"})
		r.first.Do(func(n *node.Node) { require.NoError(t, n.Fanout.Attach(r.parent, local, 0)) })
		for _, m := range r.Others(r.first) {
			m.Node.Calls().Handle(wire.OpCursors, rpc.Inline, func(*rpc.Request) (wire.Message, error) {
				return nil, errors.New("broken")
			})
		}
		err := r.try(func(m *remote.Remotes) error { return m.Detach(r.tie, false) })
		require.ErrorAs(t, err, new(*remote.UnshippedError))
		r.must(func(m *remote.Remotes) error { return m.Shipped("orders", "local") })
		r.must(func(m *remote.Remotes) error { return m.Detach(r.tie, true) })
		require.ErrorIs(t, r.tryAttach(1, ""), fanout.ErrNoAttachPoint)
	})
}

func TestInvalidRemoteRequestsChangeNothing(t *testing.T) {
	run(t, one, func(r *rig) {
		url, user, valid := new("https://far"), new("u"), new(password)
		create := func(e remote.Edit) error {
			return r.try(func(m *remote.Remotes) error { return m.Create("new", e, "") })
		}
		for _, e := range []remote.Edit{
			{Username: user, Password: valid}, {URL: url, Password: valid}, {URL: url, Username: user},
		} {
			require.ErrorContains(t, create(e), "are required")
		}
		for i, e := range []remote.Edit{
			{URL: url, Username: user, Password: new(strings.Repeat("x", 23))},
			{URL: url, Username: user, Password: new(strings.Repeat("x", 73))},
			{URL: url, Username: user, Password: valid, Limits: []byte(`{"unknown":1}`)},
		} {
			require.ErrorIs(t, create(e), metastore.ErrInvalid, i)
		}
		r.refusal = errors.New("not allowed")
		require.ErrorIs(t, r.update(remote.Edit{Password: valid}), metastore.ErrInvalid)
		r.refusal = nil
		require.ErrorIs(t, r.tryAttach(1, "nowhere"), metastore.ErrInvalid)
		require.ErrorIs(t, r.tryAttach(1000, ""), metastore.ErrInvalid)
		require.Zero(t, r.requests)
		require.NoError(t, r.update(remote.Edit{}))
		require.Len(t, simcluster.EventsOf[remote.Sealed](r.first), 1, "only when far was created")

		r.attach(1)
		r.must(func(m *remote.Remotes) error { return m.Delete("far", true) })
		require.Len(t, simcluster.EventsOf[remote.Removed](r.first), 1)
		require.ErrorIs(t, r.update(remote.Edit{}), metastore.ErrRemoteNotFound)
		require.ErrorIs(t, r.test("", ""), metastore.ErrRemoteNotFound)
		err := r.try(func(m *remote.Remotes) error { return m.Resume(r.tie, true) })
		require.ErrorContains(t, err, "remote_missing: ")
	})
}

// A request beyond its quota is refused before the remote is contacted.
func TestQuotasOfAdministrators(t *testing.T) {
	run(t, one, func(r *rig) {
		r.attach(1)
		second := remote.Spec{Child: "second", RemoteLink: *r.tie.Remote}
		second.Topic = "second"
		dryRun := second
		dryRun.DryRun = true
		r.first.Do(func(n *node.Node) {
			m := n.Remotes
			allowed := func(_ any, err error) { require.NoError(t, err) }
			refused := func(_ any, err error) { require.ErrorAs(t, err, new(*remote.QuotaError)) }
			allowed(m.Test(remote.Probe{Remote: "far"}))
			refused(m.Test(remote.Probe{Remote: "far"}))
			refused(m.Attach(r.parent, dryRun))
			for range 9 {
				allowed(m.Reencrypt())
			}
			refused(m.Reencrypt())
			for range 59 {
				require.NoError(t, m.Pause(r.tie, metastore.Pause{Paused: true}))
			}
			n.Env().Sleep(time.Second)
			before := r.requests
			refused(m.Attach(r.parent, second))
			refused(nil, m.Resume(r.tie, true))
			refused(nil, m.Resume(r.tie, false))
			refused(nil, m.Detach(r.tie, true))
			require.Equal(t, before, r.requests)
		})
	})
}

func TestStatusHasTheWorstOfAllPartitions(t *testing.T) {
	run(t, one, func(r *rig) {
		r.attach(1)
		c, _ := r.status()
		for i, at := range []int{7, 5, 9} {
			c.Partitions[i].Detail = fmt.Appendf(nil, `{"state":"running","target_verified_at":%d}`, at)
		}
		r.first.Do(func(n *node.Node) {
			require.EqualValues(t, 5, n.Remotes.StatusOf(&c).VerifiedAt)
			c.Complete = false
			require.Equal(t, remote.Unknown, n.Remotes.StatusOf(&c).State)
			c.Complete, c.Partitions[1].Failing = true, true
			require.Equal(t, remote.Unknown, n.Remotes.StatusOf(&c).State)
		})
	})
}

func TestTopicAndSourceOfATestAreOptional(t *testing.T) {
	run(t, one, func(r *rig) {
		require.NoError(t, r.test("copy", ""))
		require.ErrorIs(t, r.test("copy", "unknown"), metastore.ErrNotFound)
		require.ErrorIs(t, r.test("../users", ""), metastore.ErrInvalid)
		r.topic = ""
		require.NoError(t, r.test("", ""))
	})
}

func TestTargetMayHaveTheSameSchema(t *testing.T) {
	run(t, one, func(r *rig) {
		r.first.Create(engine.TopicSpec{Name: "typed", Schema: []byte(`{"type": "string"}`)})
		r.topic = `{"id":"x","schema":{"type":"string"}}`
		require.NoError(t, r.test("copy", "typed"))
		require.NoError(t, r.test("copy", ""))
		r.topic = `{"id":"x"}`
		require.NoError(t, r.test("copy", "typed"), "a target without a schema accepts all records")
	})
}

func TestAttachWarnings(t *testing.T) {
	run(t, one, func(r *rig) {
		warnings := func(parent metastore.Topic) (all []string) {
			r.Sleep(5 * time.Second) // for the quota
			link := metastore.RemoteLink{Name: "far", Topic: "copy", Lanes: 1, From: "attach"}
			r.must(func(m *remote.Remotes) error {
				a, err := m.Attach(parent, remote.Spec{Child: "stub", DryRun: true, RemoteLink: link})
				all = a.Warnings
				return err
			})
			return all
		}
		require.Empty(t, warnings(r.first.Create(engine.TopicSpec{Name: "kept", Retention: 3 * day})))
		require.Empty(t, warnings(r.first.Create(engine.TopicSpec{Name: "forever"})))
		require.Nil(t, r.first.Node.Remotes.Headroom("forever", 1))
		require.Len(t, warnings(r.parent), 1)
		r.anyHost = true
		require.Len(t, warnings(r.parent), 2)
	})
}

// The node restarts with settings under which it must not contact the remote.
func TestUnusableRemote(t *testing.T) {
	for class, spoil := range map[remote.Class]func(r *rig){
		remote.NodeInsecure:         func(r *rig) { r.insecure = true },
		remote.CredentialUnreadable: func(r *rig) { r.settings.Secret += " and more" },
		remote.DestinationRefused:   func(r *rig) { r.refusal = errors.New("not allowed") },
	} {
		run(t, one, func(r *rig) {
			r.attach(1)
			spoil(r)
			r.first.Events = nil
			r.restart(r.first)
			before := r.requests
			r.produce(9, 0)
			r.awaitState(class)
			require.ErrorContains(t, r.test("", ""), string(class))
			require.Equal(t, before, r.requests)

			use, opened := useOn(r.first), simcluster.EventsOf[remote.Opened](r.first)
			require.Contains(t, use.LastError, class)
			if class == remote.DestinationRefused {
				require.EqualValues(t, "ready", use.State)
			} else {
				require.Equal(t, class, use.State)
				require.Empty(t, opened)
			}
			if r.insecure {
				require.ErrorIs(t, r.update(remote.Edit{}), remote.ErrInsecure)
				require.False(t, r.first.Node.Remotes.Restricted())
			}
		})
	}
}

func TestOlderCredentialIsStale(t *testing.T) {
	use := remote.Use{Remote: "far", Credential: remote.Credential{State: "ready", Version: 1}}
	report := remote.Report{Uses: []remote.Use{use}}
	require.Equal(t, remote.Stale, report.CredentialOf(&metastore.Remote{Name: "far", CredentialVersion: 2}).State)
	require.EqualValues(t, "missing", report.CredentialOf(&metastore.Remote{Name: "new"}).State)
	silent := remote.Report{Silent: true}
	require.Equal(t, remote.Unknown, silent.CredentialOf(&metastore.Remote{Name: "far"}).State)
}

// The metastore still has the member.
func TestLoneMemberGoesOnInSingleNodeMode(t *testing.T) {
	run(t, one, func(r *rig) {
		r.singleNode = true
		r.restart(r.first)
		r.attach(1)
		r.produce(9, 0)
		require.Zero(t, r.level())
	})
}

//
func TestFirstRecord(t *testing.T) {
	for from, want := range map[string]int{"attach": 0, "unconsumed": 8, "earliest": 9} {
		run(t, three, func(r *rig) {
			r.produce(9, 0)
			d, err := r.first.Consume("orders", 1, time.Second)
			require.NoError(t, err)
			require.NoError(t, r.first.Ack(d))
			require.NoError(t, r.tryAttach(1, from))
			r.catchUp()
			require.Len(t, r.stored, want)
			c, s := r.status()
			require.Equal(t, from != "attach", s.Drained)
			c.Complete = false
			r.first.Do(func(n *node.Node) { require.False(t, n.Remotes.StatusOf(&c).Drained) })
		})
	}
}

// M6
func TestDetachKeepsUnshippedRecords(t *testing.T) {
	run(t, three, func(r *rig) {
		detach := func(m *remote.Remotes) error { return m.Detach(r.tie, false) }
		r.attach(1)
		r.always(respond(503, "away"))
		r.produce(9, 0)
		var unshipped *remote.UnshippedError
		require.ErrorAs(t, r.try(detach), &unshipped)
		require.EqualValues(t, 9, unshipped.Lag)
		require.ErrorAs(t, r.try(detach), new(*remote.QuotaError))
		r.intercept = nil
		r.level()

		r.Members[2].Kill() // its WAL may hold messages
		r.Sleep(time.Minute)
		require.ErrorAs(t, r.try(detach), &unshipped)
		require.Equal(t, []string{"n3"}, unshipped.Silent)
		r.Members[2].Start()
		r.Sleep(time.Minute)
		r.must(detach)
		before := r.requests
		r.produce(9, 0)
		r.Sleep(2 * time.Minute)
		require.Equal(t, before, r.requests)
	})
}

// M6: a dead node's WAL may hold messages even if the node owns no partition.
func TestDeadBystanderMayHaveUnshippedRecords(t *testing.T) {
	run(t, simcluster.Config{Nodes: 4}, func(r *rig) {
		r.attach(1)
		bystander := r.Others(r.Owner("orders", 0), r.Owner("orders", 1), r.Owner("orders", 2))[0]
		r.first = r.Others(bystander)[0]
		bystander.Kill()
		r.Sleep(time.Minute)
		r.must(func(m *remote.Remotes) error { return m.Shipped("orders", "a local child") })
		err := r.try(func(m *remote.Remotes) error { return m.Shipped("orders", "") })
		require.ErrorAs(t, err, new(*remote.UnshippedError))

		r.first.Do(func(n *node.Node) {
			_, err := n.Forget(bystander.ID)
			require.NoError(t, err)
		})
		r.Sleep(time.Minute)
		r.must(func(m *remote.Remotes) error { return m.Shipped("orders", "") })
	})
}

// A backlog covers all topics, so a refusal names it only if the parent has messages in one.
func TestRefusedDetachNamesTheBacklog(t *testing.T) {
	run(t, three, func(r *rig) {
		r.first.Create(engine.TopicSpec{Name: "other"})
		r.attach(1)
		r.always(respond(503, "away"))
		r.produce(1, 0)
		for _, topic := range []string{"other", "orders"} {
			r.Sleep(time.Second)
			for _, m := range r.Members {
				m.Machine.SetFaults(sim.FaultPlan{WriteEIO: 1e6, Only: func(path string) bool {
					return strings.Contains(path, "topics/"+topic) ||
						strings.Contains(path, "topics/other")
				}})
			}
			r.first.Produce(topic, 0, "{}")
			r.Sleep(time.Minute)
			var refusal *remote.UnshippedError
			err := r.try(func(m *remote.Remotes) error { return m.Shipped("orders", "") })
			require.ErrorAs(t, err, &refusal)
			if topic == "other" {
				require.Empty(t, refusal.Backlog)
			} else {
				require.Equal(t, map[string]int64{r.first.ID: 2}, refusal.Backlog)
			}
		}
	})
}

// A node that may have missed the creation of a remote does not deny that it exists.
func TestCutOffNodeDeniesNoRemote(t *testing.T) {
	run(t, three, func(r *rig) {
		r.first = r.Others(r.Leader())[0]
		r.World.Net().Isolate(r.first.ID)
		r.first.Do(func(n *node.Node) {
			_, err := n.Remotes.Get("new")
			require.ErrorIs(t, err, metastore.ErrNoLeader)
			require.ErrorIs(t, n.Remotes.Delete("new", false), metastore.ErrNoLeader)
		})
	})
}

func TestPasswordNeedsSecurityOnEveryNode(t *testing.T) {
	run(t, three, func(r *rig) {
		r.insecure = true
		r.restart(r.Members[2])
		r.Sleep(5 * time.Second)
		err := r.update(remote.Edit{Password: new(password)})
		require.ErrorContains(t, err, "security is off on n3")
	})
}

func TestMalformedRemoteQueriesAreRefused(t *testing.T) {
	run(t, three, func(r *rig) {
		ask := func(body wire.Message) error {
			call := rpc.Call{Peer: "n2", Op: wire.OpRemotes, Body: body}
			return r.first.Try(func(n *node.Node) error { return n.Calls().Call(call, nil) })
		}
		require.Equal(t, wire.Refused, wire.StatusOf(ask(&wire.Copied{Count: 100})))
		require.Equal(t, wire.Failed, wire.StatusOf(ask(&wire.AboutRemotes{JSON: []byte("{")})))
	})
}

func TestRemoteIsDeletedDuringAReencryption(t *testing.T) {
	run(t, one, func(r *rig) {
		e := remote.Edit{URL: new("https://far"), Username: new("u"), Password: new(password)}
		r.must(func(m *remote.Remotes) error { return m.Create("gone", e, "") })
		r.settings.Secret, r.settings.PreviousSecret = secret+" and more", secret
		r.restart(r.first)
		r.first.Do(func(n *node.Node) {
			done, err := n.Remotes.Reencrypt(func(s *metastore.State) error { // first for far
				if s.Remote("gone") == nil {
					return nil
				}
				return n.Store().Propose(metastore.DeleteRemote("gone", true))
			})
			require.NoError(t, err)
			require.Equal(t, []string{"far"}, done.Reencrypted)
			require.Len(t, done.Failed, 1)
		})
	})
}

// A node that misses the time between two remotes of one name sees the same revision twice.
func TestRemoteReplacedAtOnce(t *testing.T) {
	run(t, three, func(r *rig) {
		r.first = r.Leader()
		late := r.Others(r.first)[0]
		e := remote.Edit{URL: new("https://far"), Username: new("u"), Password: new(password)}
		for range 8 { // the node may also apply the two changes one by one
			before := useOn(late).Fingerprint
			r.Quorum.Stall(late.Machine, 20*time.Second)
			*e.Password += "2"
			r.must(func(m *remote.Remotes) error { return m.Delete("far", false) })
			r.must(func(m *remote.Remotes) error { return m.Create("far", e, "") })
			r.Sleep(time.Minute)
			require.NotEqual(t, before, useOn(late).Fingerprint)
		}
	})
}

func TestKeyDescribesThePasswordsUnderIt(t *testing.T) {
	run(t, one, func(r *rig) {
		r.settings.Secret += " and more" // far stays under the old one
		r.restart(r.first)
		e := remote.Edit{URL: new("https://far"), Username: new("u"), Password: new(password)}
		for _, name := range []string{"older", "newer"} {
			r.must(func(m *remote.Remotes) error { return m.Create(name, e, "") })
			r.Sleep(time.Minute)
		}
		r.first.Do(func(n *node.Node) {
			require.Equal(t, 2, n.Remotes.Key().Seals)
			require.InDelta(t, 120, n.Remotes.Key().AgeSeconds, 2)
		})
	})
}

func TestRemoteRemovedAndReadded(t *testing.T) {
	run(t, one, func(r *rig) {
		r.attach(1)
		require.ErrorIs(t, r.try(func(m *remote.Remotes) error { return m.Delete("far", false) }), metastore.ErrRemoteConflict)
		r.must(func(m *remote.Remotes) error { return m.Delete("far", true) })
		r.produce(9, 0)
		r.awaitState(remote.RemoteMissing)
		e := remote.Edit{URL: new("https://far"), Username: new("u"), Password: new(password)}
		r.must(func(m *remote.Remotes) error { return m.Create("far", e, "") })
		require.Zero(t, r.level())
		for range 7 {
			require.NoError(t, r.update(e))
		}
		require.ErrorAs(t, r.update(e), new(*remote.QuotaError))
	})
}

// M5
func TestPasswordIsBoundToItsRemote(t *testing.T) {
	run(t, one, func(r *rig) {
		r.attach(1)
		sealed := *r.Quorum.State().Remote("far")
		require.NotContains(t, fmt.Sprint(sealed, string(sealed.Password.Box)), password)
		require.ErrorContains(t, r.update(remote.Edit{URL: new("https://thief")}), "requires the password")
		forged := sealed
		for _, field := range []*string{&forged.URL, &forged.Username, &forged.CAPEM} {
			forged = sealed
			*field += "x"
			require.NoError(t, r.first.Try(func(n *node.Node) error {
				return n.Store().Propose(func(*metastore.State) (metastore.Change, error) {
					return metastore.PutRemote(forged), nil
				})
			}))
			r.awaitState(remote.CredentialUnreadable)
			require.Contains(t, useOn(r.first).LastError, "does not match its record")
		}
		for _, s := range []remote.Settings{{Secret: secret}, {Secret: "weak", HopEncrypted: true}} {
			r.settings = s
			r.restart(r.first)
			require.ErrorIs(t, r.update(remote.Edit{Password: new(password)}), remote.ErrPrecondition)
		}
	})
}

//
func TestNewClusterSecret(t *testing.T) {
	run(t, three, func(r *rig) {
		var done remote.Reencryption
		reencrypt := func(m *remote.Remotes) (err error) {
			done, err = m.Reencrypt()
			return err
		}
		roll := func(previous string) {
			r.settings.PreviousSecret = previous
			for _, m := range r.Members {
				r.restart(m)
			}
			r.Sleep(5 * time.Second)
			r.must(reencrypt)
		}
		r.attach(1)
		r.settings.Secret += " and more"
		r.restart(r.first)
		require.ErrorContains(t, r.try(reencrypt), "n2 lacks")
		roll("")
		require.Len(t, done.Failed, 1)
		veto := errors.New("veto")
		require.ErrorIs(t, r.try(func(m *remote.Remotes) error {
			_, err := m.Reencrypt(func(*metastore.State) error { return veto })
			return err
		}), veto)
		r.produce(9, 0)
		r.awaitState(remote.CredentialUnreadable)
		roll(secret)
		require.Equal(t, []string{"far"}, done.Reencrypted)
		roll("")
		require.Equal(t, []string{"far"}, done.Current)
		r.produce(9, 0)
		r.level()
	})
}
