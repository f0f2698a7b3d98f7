package remote_test

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster/node"
	"narad/cluster/remote"
	"narad/engine"
	"narad/internal/metastore"
	"narad/internal/testutil/testsize"
	"narad/sim/simcluster"
)

// Without faults each record arrives exactly once, even across graceful restarts. FAN-10, Q-154
func TestLanes(t *testing.T) {
	run(t, one, func(r *rig) {
		require.NoError(t, r.update(remote.Edit{Limits: []byte(`{"max_in_flight":5,"compression":"zstd"}`)}))
		r.attach(8)
		r.produce(900, 0)
		require.Zero(t, r.level())
		require.Equal(t, 5, r.peakInFlight)
		require.Positive(t, r.packed)
		require.Empty(t, simcluster.EventsOf[remote.Reread](r.first))

		r.settings.HeldBytes = 1
		r.restart(r.first)
		r.produce(900, 0)
		require.Zero(t, r.level())
		require.NotEmpty(t, simcluster.EventsOf[remote.Reread](r.first))
	})
}

// FAN-11, FAN-14, DEL-13: requests and responses are lost, and a proxy responds in the
// remote's place. Unless nodes crash, every duplicate is due to a lost response.
func TestUnreliableNetwork(t *testing.T) {
	seeds := uint64(6)
	if testsize.AtLeast(testsize.Soak) {
		seeds = 300
	}
	for seed := range seeds {
		run(t, simcluster.Config{Seed: seed}, func(r *rig) {
			t.Log("seed", seed)
			rng, noResponse, crashes := rand.New(rand.NewPCG(seed, 1)), 0, seed%3 == 2
			r.attach(1 + rng.IntN(8))
			r.intercept = func(q remote.Request, serve func() remote.Response) remote.Response {
				faults := []int{0, 0, 200, 202, 302, 404, 429, 503}
				n := rng.IntN(40)
				if n >= len(faults) {
					return serve()
				}
				if n == 0 && serve().Status == 202 {
					noResponse += len(messagesOf(q))
				}
				return remote.Response{Status: faults[n], Body: []byte("{}")}
			}
			for range 15 {
				r.produce(1+rng.IntN(60), 0)
				r.Sleep(time.Duration(1000+rng.IntN(8000)) * time.Millisecond)
				if m := r.Members[rng.IntN(3)]; crashes && rng.IntN(3) == 0 {
					m.Kill()
					m.Start()
					m.AwaitReady()
					r.Sleep(5 * time.Second) // a reroute would change the order
				}
			}
			r.intercept = nil
			if duplicates := r.level(); !crashes {
				require.Equal(t, noResponse, duplicates)
			}
		})
	}
}

// During an outage the parent is unaffected, the remote gets few requests, and the headroom
// shrinks. FAN-12, FAN-13, FAIL-33
func TestOutage(t *testing.T) {
	for _, status := range []int{0, 503} {
		run(t, three, func(r *rig) {
			r.attach(2)
			r.always(respond(status, "away"))
			r.produce(90, 0)
			r.Sleep(2 * time.Minute)
			before := r.requests
			r.Sleep(9 * time.Minute)
			require.LessOrEqual(t, r.requests-before, 3*19)
			require.Less(t, r.Took(func() {
				r.produce(1, 0)
				d, err := r.first.Consume("orders", 1, 0)
				require.NoError(t, err)
				require.NoError(t, r.first.Ack(d))
			}), 200*time.Millisecond)
			c, s := r.status()
			require.EqualValues(t, 91, c.Lag)
			require.Equal(t, remote.Unavailable, s.State)
			require.True(t, s.Unverified)
			require.InDelta(t, (day - 11*time.Minute).Seconds(), *s.Headroom, 5)
			require.Less(t, r.Took(func() { r.restart(r.first) }), 5*time.Second)
			r.intercept = nil
			require.Zero(t, r.level())
		})
	}
}

// Retention deletes blocked records. Records that other lanes already sent are not counted as lost.
// FAIL-34, FAN-13
func TestRetentionOvertakes(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	run(t, simcluster.Config{Nodes: 1, Limit: 3 * day}, func(r *rig) {
		r.attach(4)
		r.first.Produce("orders", 0, `{"poison":1}`)
		r.produce(90, 0)
		for c, _ := r.status(); c.Lag > 0; c, _ = r.status() {
			r.Sleep(time.Hour)
		}
		r.produce(30, 0)
		r.catchUp()
		c, _ := r.status()
		require.Greater(t, c.Dropped, int64(1))
		require.EqualValues(t, 121-len(r.stored), c.Dropped)
	})
}

// A rejected record blocks its partition until an administrator skips exactly that record.
func TestBlockedAndSkipped(t *testing.T) {
	for class, payload := range map[remote.Class]string{
		remote.RejectedRecord: `{"poison":1}`, remote.RecordTooLarge: string(make([]byte, 5000)),
	} {
		run(t, three, func(r *rig) {
			r.attach(2)
			r.intercept = func(q remote.Request, serve func() remote.Response) remote.Response {
				if len(q.Body) > 5000 {
					return remote.Response{Status: 413}
				}
				return serve()
			}
			r.must(func(m *remote.Remotes) error { return m.Pause(r.tie, metastore.Pause{Paused: true}) })
			r.produce(30, 0)
			r.first.Produce("orders", 1, payload)
			r.produce(60, 0)
			r.awaitState(remote.Paused)
			require.Empty(t, r.stored)
			r.must(func(m *remote.Remotes) error { return m.Resume(r.tie, false) })
			r.Sleep(time.Minute)
			_, s := r.status()
			at := metastore.Skip{Partition: 1, Offset: 10}
			require.Equal(t, &remote.Block{Skip: at, State: class}, s.BlockedAt)
			err := r.try(func(m *remote.Remotes) error { return m.Skip(r.tie, metastore.Skip{Partition: 1, Offset: 11}) })
			require.ErrorIs(t, err, remote.ErrNotBlocked)
			another := r.tie
			another.Epoch += "x"
			err = r.try(func(m *remote.Remotes) error { return m.Skip(another, at) })
			require.ErrorIs(t, err, remote.ErrNotBlocked)
			r.must(func(m *remote.Remotes) error { return m.Skip(r.tie, at) })
			require.Less(t, r.Took(func() { require.Zero(t, r.level()) }), 5*time.Second)
			require.Len(t, simcluster.EventsOf[remote.Skipped](r.Owner("orders", 1)), 1)
		})
	}
}

// A link too slow for a large request gets smaller ones.
func TestSlowLink(t *testing.T) {
	run(t, one, func(r *rig) {
		r.intercept = func(q remote.Request, serve func() remote.Response) remote.Response {
			if len(q.Body) > 70<<10 {
				return remote.Response{}
			}
			return serve()
		}
		r.attach(1)
		r.produce(90, 5000)
		r.produce(900, 0)
		require.Zero(t, r.level())
	})
}

// A wrong password or a 429 makes the node back off immediately. Editing the remote resets that.
func TestRefusalsAreRespected(t *testing.T) {
	for class, a := range map[remote.Class]remote.Response{
		remote.AuthFailed: {Status: 401}, remote.Throttled: {Status: 429, RetryAfter: 30 * time.Second},
		remote.Forbidden: respond(403, "no"),
	} {
		run(t, one, func(r *rig) {
			r.attach(1)
			r.always(a)
			r.produce(9, 0)
			r.awaitState(class)
			before := r.requests
			r.Sleep(65 * time.Second)
			require.Equal(t, 2, r.requests-before)
			r.intercept, r.password = nil, password+"2"
			require.NoError(t, r.update(remote.Edit{Password: &r.password}))
			require.Less(t, r.Took(r.catchUp), 3*time.Second)
		})
	}
}

// A target topic that was replaced during an outage receives nothing until an administrator accepts
// it.
func TestTargetReplaced(t *testing.T) {
	for _, status := range []int{404, 503} {
		run(t, one, func(r *rig) {
			r.attach(1)
			r.always(respond(status, "away"))
			r.produce(9, 0)
			r.Sleep(5 * time.Second)
			r.intercept, r.topic = nil, `{"id":"two"}`
			r.awaitState(remote.TargetReplaced)
			r.must(func(m *remote.Remotes) error { return m.Resume(r.tie, false) })
			r.Sleep(time.Minute)
			require.Empty(t, r.stored)
			accept := func(m *remote.Remotes) error { return m.Resume(r.tie, true) }
			r.topic = `{"id":"two","remote":{}}`
			require.ErrorAs(t, r.try(accept), new(remote.Checks))
			r.topic = `{"id":"two"}`
			r.must(accept)
			require.Zero(t, r.level())

			r.topic = `{"id":"two","children":["onward"]}` // an idle link is checked, too
			r.awaitState(remote.TargetHasRemotes)
		})
	}
}

// A failure confined to one topic does not stall another link to the same remote.
func TestLinksFailIndependently(t *testing.T) {
	for _, status := range []int{404, 500} {
		run(t, one, func(r *rig) {
			r.attach(1)
			r.attachSecond()
			r.intercept = func(q remote.Request, serve func() remote.Response) remote.Response {
				if strings.Contains(q.Path, "copy") {
					return respond(status, "broken")
				}
				return serve()
			}
			for range 3 {
				r.produce(9, 0)
				r.Sleep(time.Minute)
				require.Len(t, r.stored, r.produced)
			}
		})
	}
}

// Requests of one message cannot shrink, and a remote that tires of reading them responds with 400.
func TestRequestsTakeTurnsOnANarrowLink(t *testing.T) {
	run(t, one, func(r *rig) {
		r.attach(8)
		sharing := 0
		r.intercept = func(q remote.Request, serve func() remote.Response) remote.Response {
			if len(q.Body) < 100<<10 {
				return serve()
			}
			sharing++
			defer func() { sharing-- }()
			r.env.Sleep(time.Second)
			tooSlow := sharing > 2
			r.env.Sleep(9 * time.Second)
			if tooSlow {
				return respond(400, "failed to read request body")
			}
			return serve()
		}
		r.produce(18, 100<<10)
		require.Zero(t, r.level())
	})
}

// M4
func TestFailingRemoteGetsOneCheckAtATime(t *testing.T) {
	run(t, one, func(r *rig) {
		r.attach(1)
		r.attachSecond()
		r.always(respond(503, "away"))
		r.produce(9, 0)
		r.Sleep(time.Minute)
		r.peakInFlight = 0
		r.Sleep(2 * time.Minute)
		require.Equal(t, 1, r.peakInFlight)
	})
}

// duringCheck has the node check its link, and runs do while the response is on its way.
func (r *rig) duringCheck(do func()) {
	r.intercept = func(_ remote.Request, serve func() remote.Response) remote.Response {
		r.intercept = nil
		defer r.env.Sleep(3 * time.Second)
		return serve()
	}
	r.must(func(m *remote.Remotes) error { return m.Resume(r.tie, false) })
	r.Await("the check", time.Second, func() bool { return r.intercept == nil })
	do()
	r.Sleep(5 * time.Second)
}

// M4: a check says nothing about a link that has changed since it began.
func TestOvertakenCheckIsRepeated(t *testing.T) {
	run(t, one, func(r *rig) {
		r.attach(1)
		r.topic = `{"id":"two"}`
		r.duringCheck(func() { r.must(func(m *remote.Remotes) error { return m.Resume(r.tie, true) }) })
		require.Less(t, r.Took(r.catchUp), 10*time.Second)

		r.duringCheck(r.track)
		r.produce(9, 0)
		r.awaitState(remote.TargetNotTracked)
		require.Empty(t, r.stored)
	})
}

// M4: a check says nothing about a remote that has been edited, or has failed, since it began.
func TestCheckOvertakenByItsRemote(t *testing.T) {
	for want, overtake := range map[remote.Class]func(r *rig){
		remote.TargetReplaced: func(r *rig) {
			r.topic = `{"id":"two"}`
			require.NoError(t, r.update(remote.Edit{URL: new("https://other"), Password: new(password)}))
		},
		remote.Throttled: func(r *rig) {
			r.intercept = func(q remote.Request, serve func() remote.Response) remote.Response {
				if strings.Contains(q.Path, "second") {
					return remote.Response{Status: 429, RetryAfter: time.Minute}
				}
				return serve()
			}
		},
	} {
		run(t, one, func(r *rig) {
			r.attach(1)
			r.attachSecond()
			r.Sleep(time.Second)
			r.duringCheck(func() {
				overtake(r)
				r.produce(9, 0)
			})
			require.Empty(t, r.stored)
			_, s := r.status()
			require.Equal(t, want, s.State)
		})
	}
}

// A change to another topic neither repeats a link's check nor starts a second one beside it.
func TestUnrelatedChangeCostsNoCheck(t *testing.T) {
	run(t, one, func(r *rig) {
		r.track()
		r.topic = trackedTopic
		r.attach(1)
		requests := func(do func()) int {
			before := r.requests
			r.duringCheck(do)
			return r.requests - before
		}
		usual := requests(func() {})
		require.Equal(t, usual, requests(func() { r.first.Create(engine.TopicSpec{Name: "other"}) }))
		before := r.requests
		r.first.Create(engine.TopicSpec{Name: "another"})
		r.Sleep(time.Second)
		require.Equal(t, before, r.requests)
	})
}

func TestStopDoesNotWaitForACheck(t *testing.T) {
	run(t, one, func(r *rig) {
		r.attach(1)
		r.always(remote.Response{})
		require.NoError(t, r.update(remote.Edit{}))
		r.produce(9, 0)
		r.Sleep(time.Second)
		require.Less(t, r.Took(r.first.Stop), 5*time.Second)
		require.Empty(t, simcluster.EventsOf[remote.Failed](r.first), "the remote is not to blame")
		require.Len(t, simcluster.EventsOf[remote.LinkLeft](r.first), 1)
		require.Zero(t, r.open, "the connections of both revisions are closed")
	})
}

// The lanes of a detached link stop while they wait for their turn. That must free no slot.
func TestStoppedLanesLeaveTheLimit(t *testing.T) {
	run(t, one, func(r *rig) {
		require.NoError(t, r.update(remote.Edit{Limits: []byte(`{"max_in_flight":2}`)}))
		r.attach(8)
		r.always(remote.Response{})
		r.produce(90, 0)
		r.Sleep(time.Second)
		r.forceDetach()
		r.Sleep(5 * time.Second)
		require.Empty(t, simcluster.EventsOf[remote.Failed](r.first), "the remote is not to blame")
		r.intercept = nil
		r.attach(8)
		r.peakInFlight = 0
		r.produce(90, 0)
		r.catchUp()
		require.Equal(t, 2, r.peakInFlight)
	})
}

// Nor may they let the lanes of another link pass the limit, even briefly.
func TestStoppedLanesAdmitNoOthers(t *testing.T) {
	run(t, one, func(r *rig) {
		require.NoError(t, r.update(remote.Edit{Limits: []byte(`{"max_in_flight":1}`)}))
		r.attach(1)
		r.attachSecond()
		r.pause(true) // so that its lanes will be last in line
		sent := 0
		r.onRecords(func(remote.Request, func() remote.Response) remote.Response {
			sent++
			return remote.Response{}
		})
		r.produce(9, 0)
		r.Sleep(time.Second)
		r.pause(false)
		r.Sleep(time.Second)
		r.forceDetach()
		r.Sleep(5 * time.Second)
		require.Equal(t, 1, sent)
	})
}

// The connection knows why there was no response, and whether that was a timeout.
func TestFailureOfTheConnectionIsKept(t *testing.T) {
	for _, f := range []remote.Failure{
		{Class: remote.TLSFailed}, {Class: remote.Unavailable, TimedOut: true},
	} {
		run(t, one, func(r *rig) {
			r.attach(1)
			full := useOn(r.first).ChunkBytes
			r.always(remote.Response{})
			r.broken = &f
			r.produce(1, 0)
			r.awaitState(f.Class)
			require.Equal(t, f.TimedOut, useOn(r.first).ChunkBytes < full)
		})
	}
}

func TestRequestsThatFailTogetherBackOffOnce(t *testing.T) {
	run(t, one, func(r *rig) {
		r.attach(8)
		r.always(remote.Response{Status: 429, RetryAfter: time.Minute})
		r.produce(90, 0)
		r.Sleep(time.Second)
		require.Greater(t, len(simcluster.EventsOf[remote.Failed](r.first)), 1)
		require.Equal(t, 250*time.Millisecond, useOn(r.first).Backoff)
	})
}

// The remote names a message that the request does not have. Its complaint is still about a record,
// so it is no reason for smaller requests.
func TestRemoteNamesTheWrongRecord(t *testing.T) {
	run(t, one, func(r *rig) {
		r.attach(1)
		before := useOn(r.first).ChunkBytes
		r.intercept = func(q remote.Request, serve func() remote.Response) remote.Response {
			if strings.Contains(string(q.Body), `{"N":12}`) {
				return blame(413, 5000)
			}
			return serve()
		}
		r.produce(30, 0)
		r.awaitState(remote.RecordTooLarge)
		_, s := r.status()
		require.Equal(t, metastore.Skip{Offset: 4}, s.BlockedAt.Skip)
		require.Positive(t, s.LagSeconds, "the blocked record's age is known before the next retry")
		require.Equal(t, before, useOn(r.first).ChunkBytes)
	})
}

// onRecords intercepts only the requests that have records.
func (r *rig) onRecords(see func(remote.Request, func() remote.Response) remote.Response) {
	r.intercept = func(q remote.Request, serve func() remote.Response) remote.Response {
		if len(messagesOf(q)) == 0 {
			return serve()
		}
		return see(q, serve)
	}
}

// M1: a skip gives up a record only if the remote rejects it again.
func TestSkipDropsNoRecordInAnOutage(t *testing.T) {
	run(t, one, func(r *rig) {
		r.attach(1)
		response := blame(400, 0)
		r.onRecords(func(remote.Request, func() remote.Response) remote.Response { return response })
		r.produce(1, 0)
		r.awaitState(remote.RejectedRecord)
		response = respond(503, "away")
		r.must(func(m *remote.Remotes) error { return m.Skip(r.tie, metastore.Skip{}) })
		r.Sleep(time.Minute)
		r.intercept = nil
		require.Zero(t, r.level())
	})
}

// M3, M4: what a lane sends after its request of ten records has failed once.
func TestRequestsAfterOneFailure(t *testing.T) {
	for _, c := range []struct {
		response remote.Response
		class    remote.Class
		sizes    []int // of the requests; 0 is a check
		doubtful int
		shrinks  bool
	}{
		{remote.Response{}, remote.Unavailable, []int{10, 10}, 10, true},
		{respond(503, "busy"), remote.Unavailable, []int{10, 10}, 10, false},
		{blame(503, 2), remote.Unavailable, []int{10, 10}, 10, false},
		{respond(429, "busy"), remote.Throttled, []int{10, 0, 10}, 0, false},
		{blame(400, 6), remote.RejectedRecord, []int{10, 6, 4}, 0, false},
		{respond(413, "too large"), remote.RecordTooLarge, []int{10, 5, 5}, 0, true},
	} {
		run(t, one, func(r *rig) {
			r.track()
			r.topic = trackedTopic
			r.attach(1)
			full := useOn(r.first).ChunkBytes
			var sizes []int
			r.intercept = func(q remote.Request, serve func() remote.Response) remote.Response {
				if n := len(messagesOf(q)); n > 0 || q.Body == nil {
					if sizes = append(sizes, n); len(sizes) == 1 {
						return c.response
					}
				}
				return serve()
			}
			r.send(make([]engine.Message, 10)...)
			r.catchUp()
			require.Equal(t, c.sizes, sizes)
			require.Len(t, r.stored, 10)
			link := remote.LinkName{Parent: "orders", Child: "stub"}
			failed := []remote.Failed{{LinkName: link, Remote: "far", Class: c.class}}
			require.Equal(t, failed, simcluster.EventsOf[remote.Failed](r.first))
			doubtful := 0
			for _, v := range simcluster.EventsOf[remote.Requested](r.first) {
				doubtful += v.Doubtful
			}
			require.Equal(t, c.doubtful, doubtful)
			_, s := r.status()
			require.NotZero(t, s.LastSuccessAt)

			require.Equal(t, c.shrinks, useOn(r.first).ChunkBytes < full)
			for i := 0; c.shrinks && i < 20; i++ {
				r.send(engine.Message{})
				r.catchUp()
			}
			require.Equal(t, full, useOn(r.first).ChunkBytes)
		})
	}
}

// M4: lanes that wait for their turn do not send under terms that have ended in the meantime.
func TestWaitingLanesSeeAChange(t *testing.T) {
	for name, change := range map[string]func(r *rig){
		"pause": func(r *rig) {
			r.must(func(m *remote.Remotes) error { return m.Pause(r.tie, metastore.Pause{Paused: true}) })
		},
		"password": func(r *rig) {
			r.password += "2"
			require.NoError(t, r.update(remote.Edit{Password: &r.password}))
		},
		"deleted target": func(r *rig) { r.topic = "" },
		"detach": func(r *rig) {
			r.Sleep(500 * time.Millisecond)
			r.first.Do(func(n *node.Node) { // the feeds then drain, and leave their sinks open
				_, err := n.Node.PurgeTopic("orders")
				require.NoError(t, err)
			})
			r.forceDetach()
		},
	} {
		run(t, one, func(r *rig) {
			require.NoError(t, r.update(remote.Edit{Limits: []byte(`{"max_in_flight":1}`)}))
			r.attach(8)
			sent := 0
			r.onRecords(func(q remote.Request, serve func() remote.Response) remote.Response {
				if q.Password == password {
					sent++
					r.env.Sleep(2 * time.Second)
				}
				return serve()
			})
			r.produce(90, 0)
			r.Sleep(time.Second)
			change(r)
			r.Sleep(10 * time.Second)
			require.Equal(t, 1, sent, name)
			if name == "pause" {
				r.awaitState(remote.Paused)
			}
		})
	}
}

// A refusal under the former settings must not stop a link that has passed its check since.
func TestLateRefusalOfAnEditedRemote(t *testing.T) {
	run(t, one, func(r *rig) {
		r.attach(1)
		r.onRecords(func(q remote.Request, serve func() remote.Response) remote.Response {
			if q.Password != password {
				return serve()
			}
			r.env.Sleep(3 * time.Second)
			return respond(404, "topic not found")
		})
		r.produce(9, 0)
		r.Sleep(time.Second)
		r.password += "2"
		require.NoError(t, r.update(remote.Edit{Password: &r.password}))
		r.Sleep(10 * time.Second)
		require.Len(t, r.stored, 9)
	})
}

// Each further attempt with a wrong password brings the user closer to being locked out.
func TestNewPasswordIsTriedOnce(t *testing.T) {
	run(t, one, func(r *rig) {
		r.attach(1)
		r.attachSecond()
		r.Sleep(5 * time.Second)
		before := r.requests
		r.Sleep(time.Minute)
		require.Equal(t, before+2, r.requests, "a routine check is one request")
		require.NoError(t, r.update(remote.Edit{Password: new(password + "2")}))
		r.Sleep(10 * time.Second)
		require.Equal(t, before+3, r.requests)
		require.Equal(t, 30*time.Second, useOn(r.first).Backoff)
		require.Len(t, simcluster.EventsOf[remote.Failed](r.first), 1)
	})
}
