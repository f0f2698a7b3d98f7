package group

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/env"
	"narad/env/vfs"
	"narad/internal/testutil/testsize"
	"narad/sim"
	"narad/sim/disk"
	"narad/wal"
)

// script runs a test on disks that never stall. Three seeds cover each size of tail.
func script(t *testing.T, test func(r *rig)) {
	t.Helper()
	for i := range testsize.Pick[uint64](1, 3, 6, 150) {
		simulate(t, testsize.Seed()+i, sim.Policy{}, func(r *rig) {
			latency := sim.DefaultLatency()
			latency.Stalls = 0
			for _, m := range r.members {
				m.SetLatency(latency)
			}
			r.e.Sleep(electionTimeout)
			r.awaitConverged()
			test(r)
		})
	}
}

// followers returns the other two replicas of group 0.
func (r *rig) followers() (*member, *member) {
	leader := r.leader(0)
	list := slices.DeleteFunc(slices.Clone(r.members[:3]), func(m *member) bool { return m == leader })
	return list[0], list[1]
}

// commit commits messages to group 0 through the member that has no replica.
func (r *rig) commit(count int) {
	for range count {
		err := r.propose(r.members[3], 0)
		r.check(err == nil, "a proposal failed: %v", err)
	}
}

// prefer has each group led by the named member.
func (r *rig) prefer(leaders ...string) {
	for group, name := range leaders {
		r.change(group, func(p *Placement) { p.Preferred = name })
		r.await("the preferred leader", time.Minute, func() bool { return r.leader(group) == r.member(name) })
	}
	r.e.Sleep(electionTimeout)
}

// seat adds a member to group 0.
func (r *rig) seat(m *member) {
	r.change(0, func(p *Placement) { p.Wanted = append(p.Wanted, Replica{Member: m.Name()}) })
}

func (r *rig) awaitSuccessor(old *member, limit time.Duration) {
	r.await("another leader", limit, func() bool {
		l := r.members[3].node.Leader(0)
		return l.Live && l.Member != old.Name()
	})
}

func TestNodeIsInertBeforeStart(t *testing.T) {
	w := sim.New(sim.Options{})
	m := w.Machine("a", sim.MachineConfig{})
	m.Boot(func(e *env.Env) {
		calls := rpc.New(rpc.Options{Env: e, Net: m.Net()})
		tasks, drawn := w.Stats().Tasks, w.Drawn()
		n := New(Options{Env: e, Calls: calls})
		p := &Proposal{}
		n.Propose(p)
		require.ErrorIs(t, p.Err, ErrNoLeader)
		require.Zero(t, n.Status(0))
		require.Zero(t, n.ID(0))
		require.True(t, n.MayBeDeposed(0))
		n.RequestFill(0, ErrDamaged)
		require.True(t, n.Resign(env.Forever))
		require.NoError(t, n.Close())
		require.Equal(t, tasks, w.Stats().Tasks)
		require.Equal(t, drawn, w.Drawn())
	})
	require.NoError(t, w.Run(time.Minute))
	require.Zero(t, w.Stats().DiskOps)
}

func TestNodeNeedsNoCallbacks(t *testing.T) {
	w := sim.New(sim.Options{})
	m := w.Machine("a", sim.MachineConfig{})
	m.Boot(func(e *env.Env) {
		dir, err := e.FS().OpenRoot("data", true)
		require.NoError(t, err)
		n := New(Options{
			Env: e, Dir: dir, Calls: rpc.New(rpc.Options{Env: e, Net: m.Net()}),
			Machine: func(int) StateMachine { return &toy{} },
		})
		require.NoError(t, n.Start())
		e.Sleep(electionTimeout)
		require.NoError(t, n.Close())
		require.NoError(t, n.Close())
	})
	require.NoError(t, w.Run(time.Minute))
}

// G5, G6: a node that closes before it could record a fill, or forget a replica's ID, must keep the
// replica's data.
func TestCloseWithAFailedWAL(t *testing.T) {
	for _, repairs := range []bool{false, true} {
		script(t, func(r *rig) {
			m, _ := r.followers()
			r.commit(3)
			r.e.Sleep(2 * syncEvery)
			m.SetFaults(sim.FaultPlan{SyncEIO: 1_000_000, OpenEIO: 1_000_000, Only: isInWAL})
			if repairs {
				m.node.RequestFill(0, ErrDamaged)
			} else {
				r.reseat(m)
			}
			r.e.Sleep(2 * checkpointEvery)
			r.check((r.fetchFrom(m) == nil) == repairs, "only an obsolete replica is no source")
			r.check((m.node.ID(0) != 0) == repairs, "only an obsolete ID is withheld")
			m.stop()
			r.check(len(m.toys[0].Messages) > 0, "the data is gone, but the log does not say so")
		})
	}
}

// A node that closes before it could store a new ID, or a founder's last entries, goes no further.
func TestCloseCutsAPlacementShort(t *testing.T) {
	script(t, func(r *rig) {
		founder, added := r.members[0], r.members[3]
		r.e.Sleep(2 * syncEvery)
		created, founded := r.events[Created], r.events[Founded]
		r.seat(added)
		r.change(0, func(p *Placement) { p.Lineage, p.Founders = 2, p.Wanted[:1] })
		for _, m := range r.members {
			m.SetFaults(sim.FaultPlan{SyncEIO: 1_000_000, OpenEIO: 1_000_000, Only: isInWAL})
		}
		r.e.Sleep(electionTimeout)
		added.stop()
		founder.stop()
		r.check(r.events[Created] == created, "a replica is reported although it is not stored")
		r.check(r.events[Founded] == founded, "a founder goes on without its log")
	})
}

// Each file call of a start fails in turn. Only a WAL that has lost a record may be set aside (G6).
func TestStartDespiteAFailedFileCall(t *testing.T) {
	const id = 7
	stored := wire.Append(nil, &record{Kind: recordReset, State: state{ID: id, Base: samplePosition}})
	entry := func(index uint64) []byte {
		return wire.Append(nil, &record{Kind: recordEntry, Entry: entryAt(index, 2)})
	}
	for _, test := range []struct {
		name                   string
		records                [][]byte
		misnamed, lost, refuse bool
	}{
		{name: "new"},
		{name: "intact", records: [][]byte{stored, entry(5)}},
		{name: "a gap", records: [][]byte{stored, entry(6)}, lost: true},
		{name: "a misnamed segment", records: [][]byte{stored}, misnamed: true, lost: true},
		{name: "from a newer release", records: [][]byte{stored, {0x7f}}, refuse: true},
	} {
		for call, struck := 1, true; struck; call++ {
			w := sim.New(sim.Options{})
			m := w.Machine("a", sim.MachineConfig{})
			m.Boot(func(e *env.Env) {
				dir, err := e.FS().OpenRoot("data", true)
				require.NoError(t, err)
				n := New(Options{
					Env: e, Dir: dir, Calls: rpc.New(rpc.Options{Env: e, Net: m.Net()}),
					WAL: wal.Options{SegmentBytes: 8 << 10}, Machine: func(int) StateMachine { return &toy{} },
					Changed: func() { t.Error("a change is reported without a placement") },
				})
				if test.records != nil {
					log, err := n.openWAL()
					require.NoError(t, err)
					_, err = log.Append(test.records...)
					require.NoError(t, errors.Join(err, log.Close()))
				}
				if test.misnamed {
					path := strings.TrimPrefix((&member{Machine: m}).segments()[0], "data/")
					require.NoError(t, dir.Rename(path, strings.Replace(path, "/", "/x", 1)))
				}

				m.ArmFault(sim.FailEIO, sim.OpAny, "", call)
				err = n.Start()
				struck = m.Armed() == 0
				m.ClearFaults()
				if err != nil {
					require.True(t, test.refuse || errors.Is(err, syscall.EIO), "the cause is hidden: %v", err)
					err = n.Start()
				}
				e.Sleep(tick)
				require.Equal(t, test.refuse, err != nil, "%s, call %d: %v", test.name, call, err)
				kept := test.records != nil && !test.lost && !test.refuse
				require.Equal(t, kept, n.Status(0).ID == id, "%s, call %d", test.name, call)
				d := m.Disk().Durable()
				_, _, err = d.Lookup(d.Root(), "data/"+LostDirName)
				require.Equal(t, test.lost, err == nil, "%s, call %d", test.name, call)
				_, _, err = d.Lookup(d.Root(), "data/"+DirName)
				require.NoError(t, errors.Join(err, n.Close()), "%s, call %d", test.name, call)
			})
			require.NoError(t, w.Run(time.Minute))
		}
	}
}

func TestClosedNodeIgnoresFrames(t *testing.T) {
	script(t, func(r *rig) {
		m, old := r.members[3], r.leader(0)
		m.Process().Call("close", env.Forever, func() { _ = m.node.Close() })
		old.PowerLoss()
		r.e.Sleep(3 * electionTimeout)
		r.check(m.node.Leader(0).Member == old.Name(), "a closed node has learned of a leader")
		m.PowerLoss()
	})
}

func TestResignKeepsItsDeadline(t *testing.T) {
	script(t, func(r *rig) {
		m := r.leader(0)
		m.Process().Call("resign", env.Forever, func() {
			r.check(!m.node.Resign(m.Process().Env().Now()), "a handover took no time")
		})
		m.stop()
	})
}

// Resign waits for proposals on their way, and a limited time for a successor to serve.
func TestHowLongResignTakes(t *testing.T) {
	for _, want := range []time.Duration{answerGrace, electionTimeout} {
		script(t, func(r *rig) {
			r.prefer("a", "b")
			m := r.leader(0)
			if want == electionTimeout {
				r.members[1].holdUp("Lead", 2*electionTimeout)
				r.members[2].holdUp("Lead", 2*electionTimeout)
			}
			m.holdUp("Tick", 0)() // so that no tick helps the handover
			r.e.Sleep(tick / 10)
			began := r.w.Now()
			m.Process().Call("resign", env.Forever, func() { m.node.Resign(env.Forever) })
			took := r.w.Now().Sub(began)
			r.check(took >= want && took < want+tick/2, "it took %v, not %v", took, want)
			m.stop()
		})
	}
}

func TestResignWithoutASuccessor(t *testing.T) {
	script(t, func(r *rig) {
		m := r.leader(0)
		a, b := r.followers()
		a.disable()
		b.disable()
		r.e.Sleep(3 * tick)
		began := r.w.Now()
		r.check(!m.stop(), "Resign reports a handover")
		r.check(r.w.Now() < began.Add(handoverTimeout), "Resign waits for unfit replicas")
	})
}

// disable leaves a member's replica of group 0 waiting for a fill, until the rig heals.
func (m *member) disable() {
	m.broken = true
	m.node.RequestFill(0, ErrDamaged)
}

func TestResignedNodeDoesNotLeadAgain(t *testing.T) {
	script(t, func(r *rig) {
		m := r.leader(0)
		r.change(0, func(p *Placement) { p.Preferred = m.Name() })
		r.e.Sleep(electionTimeout)
		m.Process().Call("resign", env.Forever, func() {
			r.check(m.node.Resign(env.Forever), "Resign failed")
		})
		term := m.node.Status(0).Term
		r.e.Sleep(2 * electionTimeout)
		a, b := r.followers()
		a.broken, b.broken = a != m, b != m
		r.commit(1)
		r.e.Sleep(2 * electionTimeout)
		r.leader(0).PowerLoss() // no other replica is fit to campaign
		r.e.Sleep(3 * electionTimeout)
		r.check(m.node.Status(0).Term == term, "there has been an election")
		m.stop()
	})
}

// reseat replaces a member's replica of group 0 with a new one.
func (r *rig) reseat(m *member) {
	r.change(0, func(p *Placement) {
		p.Wanted[slices.Index(names, m.Name())] = Replica{Member: m.Name(), Since: p.Version}
	})
}

// G6
func TestMessageOfAnotherLineageIsDropped(t *testing.T) {
	script(t, func(r *rig) {
		m, other := r.followers()
		from := other.node.ID(0)
		m.inspect(func(v *replica) {
			term := v.term
			v.receive(other.Name(), &item{Lineage: v.lineage + 1, Message: &pb.Message{
				Type: pb.MsgHeartbeat.Enum(), From: &from, To: &v.id, Term: new(term + 1),
			}})
			r.check(v.term == term, "the replica follows a leader of another lineage")
		})
	})
}

// Late messages may be for the member's previous replica (G6), or from a deposed leader.
func TestStaleMessagesChangeNothing(t *testing.T) {
	script(t, func(r *rig) {
		m, other := r.followers()
		from, leader := other.node.ID(0), m.node.Leader(0)
		m.inspect(func(v *replica) {
			term, heard := v.term, v.heard
			for _, stale := range [][2]uint64{{v.id ^ 1, term + 1}, {v.id, term - 1}} {
				v.receive(other.Name(), &item{Lineage: v.lineage, Message: &pb.Message{
					Type: pb.MsgHeartbeat.Enum(), From: &from, To: &stale[0], Term: &stale[1],
					Commit: new(v.last + 1),
				}})
				r.check(v.g.replica == v && v.term == term && v.heard == heard, "%v counts", stale)
			}
			v.g.noteLeader(other.Name(), leader.Lineage, leader.Term-1)
			r.check(m.node.Leader(0) == leader, "an earlier leader replaces a later one")
		})
	})
}

func TestMalformedRequestsHaveNoEffect(t *testing.T) {
	script(t, func(r *rig) {
		m, d := r.leader(0), r.members[3]
		s := m.node.Status(0)
		foreign := &fetchRequest{Lineage: s.Lineage + 1, ID: s.ID}
		noGroup := make(wire.Raw, Count) // its length is read as the group
		news := wire.Append(nil, &frame{Items: []item{{Kind: itemAnnounce, Lineage: s.Lineage + 1}}})
		d.Process().Call("send", env.Forever, func() {
			d.calls.Post(m.Name(), wire.OpGroupFrame, append(news, 0))
			for _, body := range []wire.Message{foreign, &noGroup} {
				call := rpc.Call{Peer: m.Name(), Op: wire.OpGroupFetch, Budget: fetchBudget, Body: body}
				r.check(d.calls.Call(call, new(wire.Raw)) != nil, "%v was served", body)
			}
		})
		r.check(m.node.Leader(0) == s.Leader, "part of a malformed frame counts")
	})
}

// G2: a replica may learn of a term before it votes in it.
func TestTermAndVoteOutlastAPowerLoss(t *testing.T) {
	script(t, func(r *rig) {
		voter, candidate := r.followers()
		from, term := candidate.node.ID(0), voter.node.Status(0).Term
		r.w.Net().Isolate(voter.Name())
		for i, kind := range []pb.MessageType{pb.MsgAppResp, pb.MsgAppResp, pb.MsgVote} {
			if kind != pb.MsgVote {
				term++
			}
			voter.inspect(func(v *replica) {
				v.receive(candidate.Name(), &item{Lineage: v.lineage, Message: &pb.Message{
					Type: &kind, From: &from, To: &v.id, Term: &term, Index: new(v.last), LogTerm: &term,
				}})
			})
			r.e.Sleep(tick)
			voter.PowerLoss()
			r.awaitBoot()
			r.await("its replica", electionTimeout, func() bool { return voter.node.Status(0).Voters > 0 })
			s := voter.node.groups[0].log.state
			r.check(s.Term == term && s.Vote == []uint64{0, 0, from}[i], "after %v it has %+v", kind, s)
		}
	})
}

func TestLeaderIsReplacedWithinTwoSeconds(t *testing.T) {
	for name, fault := range map[string]func(m *member){ // order-free: each on its own
		"dead":     func(m *member) { m.PowerLoss() },
		"wiped":    func(m *member) { m.destroy(m.Wipe) },
		"hung":     func(m *member) { m.Pause(10 * time.Second) },
		"isolated": func(m *member) { m.r.w.Net().Isolate(m.Name()) },
	} {
		t.Run(name, func(t *testing.T) {
			script(t, func(r *rig) {
				r.produce()
				r.e.Sleep(electionTimeout)
				old, began := r.leader(0), r.w.Now()
				fault(old)
				r.awaitSuccessor(old, 2*time.Second)
				if name == "isolated" {
					r.e.Sleep(began.Add(2*time.Second + tick).Sub(r.w.Now()))
					r.check(old.toys[0].l == nil, "an isolated leader still serves")
				}
			})
		})
	}
}

// A leader that was frozen must know at once that it may have been replaced, and not only when it
// hears of its successor.
func TestFrozenLeadershipIsInDoubt(t *testing.T) {
	script(t, func(r *rig) {
		m := r.leader(0)
		l := m.toys[0].l
		m.Pause(electionTimeout / 2)
		r.e.Sleep(electionTimeout / 2)
		r.check(!m.doubts(l), "a short pause put the leadership in doubt")
		r.e.Sleep(electionTimeout)

		r.w.Net().Isolate(m.Name())
		m.Pause(2 * electionTimeout)
		r.e.Sleep(2 * electionTimeout)
		r.check(m.doubts(l), "the leadership is trusted after a freeze")
		r.e.Sleep(3 * tick)
		r.check(m.doubts(l), "ticks alone ended the doubt")
	})
}

// A handover that a freeze has made overdue is called off, and the state machine would lead again.
func TestFreezeBetweenLeaderships(t *testing.T) {
	script(t, func(r *rig) {
		m := r.leader(0)
		next, _ := r.followers()
		machine := m.toys[0]
		machine.onStepDown = func() {
			machine.onStepDown = nil
			r.w.Net().Isolate(m.Name())
			m.freeze(2 * handoverTimeout)
			m.Process().Env().Sleep(time.Millisecond) // the timer runs first
		}
		r.change(0, func(p *Placement) { p.Preferred = next.Name() })
		r.e.Sleep(3 * handoverTimeout)
		r.check(m.slept[0] != 0, "there was no handover")
	})
}

// A stall that all nodes share, as on one host, must not cost a failover, even if the followers
// are the first to run again.
func TestLeadershipOutlastsCommonFreeze(t *testing.T) {
	script(t, func(r *rig) {
		m := r.leader(0)
		l := m.toys[0].l
		r.e.Sleep(electionTimeout)
		for _, other := range r.members {
			if other != m {
				other.Pause(2*stallTimeout - tick/2)
			}
		}
		m.Pause(2 * stallTimeout)
		before := m.node.Status(0).Commit
		r.e.Sleep(2 * stallTimeout)
		r.await("the proof", electionTimeout, func() bool { return m.node.Status(0).Commit > before })
		r.check(!m.doubts(l), "the doubt outlasts a commit")
		r.e.Sleep(electionTimeout)
		r.check(m.toys[0].l == l && !m.doubts(l), "the leadership did not resume")
	})
}

func (m *member) doubts(l *Leadership) (inDoubt bool) {
	m.Process().Call("look", env.Forever, func() { inDoubt = l.InDoubt() })
	return inDoubt
}

// A voter that campaigned while its vote is being synced would depose the winner, whose log is by
// then too long for it to vote in return. Any other request must not delay the election.
func TestOnlyAVoteDelaysACampaign(t *testing.T) {
	script(t, func(r *rig) {
		voter, candidate := r.followers()
		r.w.Net().Isolate(voter.Name())
		r.e.Sleep(2 * electionTimeout)
		term := voter.node.Status(0).Term
		for _, test := range []struct {
			name          string
			kind          pb.MessageType
			term, logTerm uint64
			delays        bool
		}{
			{"a pre-vote", pb.MsgPreVote, term + 1, term, false},
			{"a refusal", pb.MsgVote, term + 1, term - 1, false},
			{"a vote", pb.MsgVote, term + 2, term, true},
			{"a late request", pb.MsgVote, term + 1, term, false},
		} {
			var due env.Instant
			check := func(v *replica) {
				r.check((v.campaignAt > due) == test.delays, "%s is misjudged", test.name)
			}
			voter.inspect(func(v *replica) {
				due = v.g.n.env.Now().Add(2 * tick)
				v.campaignAt = due
				v.hear(candidate, test.kind, test.term, &pb.Message{Index: new(v.last), LogTerm: &test.logTerm})
				check(v)
			})
			r.e.Sleep(tick)
			voter.inspect(check)
		}
	})
}

// G7: an unfit replica campaigns only if it waits for a fill, and then as a last resort.
func TestWhenAnUnfitReplicaCampaigns(t *testing.T) {
	script(t, func(r *rig) {
		leader := r.leader(0)
		failing, unfilled := r.followers()
		failing.broken = true
		r.commit(1)
		unfilled.disable()
		r.e.Sleep(2 * electionTimeout)
		leader.PowerLoss()
		fromFailing, fromUnfilled := unfilled.tap(failing).messages, failing.tap(unfilled).messages
		r.e.Sleep(stallTimeout - electionTimeout)
		r.check(fromFailing[pb.MsgPreVote] == 0, "a replica that cannot apply campaigns")
		r.check(fromUnfilled[pb.MsgPreVote] == 0, "the last resort comes early")
		r.w.Net().Partition(failing.Name(), unfilled.Name()) // so that neither can win
		r.e.Sleep(2 * electionTimeout)
		r.check(fromUnfilled[pb.MsgPreVote] > 0, "there is no last resort")
		failing.inspect(func(v *replica) { r.check(v.campaigns == 0, "the other campaigns too") })
	})
}

// Of replicas that start together, the preferred one should win without a handover.
func TestPreferredReplicaCampaignsFirst(t *testing.T) {
	script(t, func(r *rig) {
		r.prefer("a")
		for _, m := range r.members[:3] {
			m.inspect(func(v *replica) {
				v.g.stopReplica()
				v.g.startReplica()
				atOnce := v.g.replica.campaignAt <= v.g.n.env.Now()
				r.check(atOnce == (m.Name() == "a"), "%s campaigns out of turn", m.Name())
			})
		}
	})
}

// A leader is known to be live until a later term of its own lineage begins.
func TestWhichTermsPutALeaderInDoubt(t *testing.T) {
	script(t, func(r *rig) {
		m, other := r.followers()
		m.inspect(func(v *replica) {
			expect := func(live bool, term uint64) {
				v.hear(other, pb.MsgHeartbeat, term, &pb.Message{})
				r.check(m.node.Leader(0).Live == live, "term %d misjudges %+v", term, m.node.Leader(0))
			}
			v.g.noteLeader(other.Name(), v.lineage, v.term+1)
			expect(true, v.term+1)
			expect(false, v.term+1)
			v.g.noteLeader(other.Name(), v.lineage+1, 1)
			expect(true, v.term+1)
		})
		m.PowerLoss()
	})
}

// A leader that gets no response to a snapshot or a probe sends that follower nothing else.
func TestFollowerRespondsToItsLeader(t *testing.T) {
	script(t, func(r *rig) {
		leader := r.leader(0)
		m, _ := r.followers()
		m.disable()
		r.w.Net().Partition(leader.Name(), m.Name())
		r.e.Sleep(tick)
		got := leader.tap(m).messages
		for i, name := range []string{"an empty append", "a snapshot within the log", "a stale one"} {
			m.inspect(func(v *replica) {
				at, term := position{Index: v.last, Term: v.term, Config: v.config}, v.term
				kind := pb.MsgSnap
				switch i {
				case 0:
					kind = pb.MsgApp
				case 2:
					at.Index, term = at.Index+1, term-1
				}
				v.hear(leader, kind, term, &pb.Message{
					Index: &at.Index, LogTerm: &at.Term, Commit: &at.Index, Snapshot: at.snapshot(),
				})
				r.check((v.heard == v.g.n.env.Now()) == (term == v.term), "%s is misjudged", name)
			})
			r.e.Sleep(tick)
			r.check(got[pb.MsgAppResp] == i+1, "%s gets no response", name)
		}
	})
}

// G7: the exception is for a replica whose source needs its help, which is not so here.
func TestUnfitFollowerTakesNoEntries(t *testing.T) {
	script(t, func(r *rig) {
		leader := r.leader(0)
		failing, unfilled := r.followers()
		failing.broken = true
		r.commit(1)
		r.e.Sleep(2 * electionTimeout)
		unfilled.disable()
		for _, m := range []*member{failing, unfilled} {
			m.inspect(func(v *replica) {
				last, commit := v.last, v.committed
				if m == failing {
					commit = 0 // as from a new leader
				}
				v.hear(leader, pb.MsgApp, v.term, &pb.Message{
					Index: &last, LogTerm: new(v.term), Commit: &commit,
					Entries: []*pb.Entry{entryAt(last+1, v.term)},
				})
				r.check(v.last == last, "%s takes an entry despite %v", m.Name(), v.g.unfit())
			})
		}
	})
}

// A leader can be heard although it hears nothing. A proposal that was lost on the way to it must
// not keep its producer waiting once the session has been given up.
func TestProposalEndsWithItsSession(t *testing.T) {
	script(t, func(r *rig) {
		r.commit(1)
		began := r.w.Now()
		r.w.Net().Partition(r.members[3].Name(), r.leader(0).Name())
		r.check(errors.Is(r.propose(r.members[3], 0), ErrUnknown), "the outcome cannot be known")
		took := r.w.Now().Sub(began)
		r.check(took < 4*time.Second, "the proposal took %v", took)
	})
}

// The session may also be replaced so soon that the leader never falls silent.
func TestProposalEndsWithAReset(t *testing.T) {
	script(t, func(r *rig) {
		m, leader, began := r.members[3], r.leader(0), r.w.Now()
		r.w.Net().Partition(m.Name(), leader.Name())
		r.w.Go("reset", func() {
			r.e.Sleep(tick / 2)
			r.w.Net().Break(m.Name(), leader.Name())
			r.w.Net().Heal()
		})
		_ = r.propose(m, 0)
		r.check(r.w.Now() < began.Add(electionTimeout), "the proposal took %v", r.w.Now().Sub(began))
	})
}

// Nor must one that went to a leader that has fallen silent.
func TestProposalEndsWithItsLeader(t *testing.T) {
	script(t, func(r *rig) {
		began := r.w.Now()
		r.leader(0).Pause(proposeTimeout)
		r.check(errors.Is(r.propose(r.members[3], 0), ErrUnknown), "the outcome cannot be known")
		r.check(r.w.Now() < began.Add(2*electionTimeout), "the proposal took %v", r.w.Now().Sub(began))
	})
}

// Followers that campaign are heard from, but no longer follow.
func TestUnheardLeaderMayBeDeposed(t *testing.T) {
	script(t, func(r *rig) {
		old := r.leader(0)
		r.check(!old.node.MayBeDeposed(0), "a leader in touch doubts itself")
		a, b := r.followers()
		r.w.Net().Partition(old.Name(), a.Name())
		r.w.Net().Partition(old.Name(), b.Name())
		r.e.Sleep(electionTimeout - tick)
		for range 1000 {
			r.check(old.node.MayBeDeposed(0), "the leader is sure of itself")
			r.e.Sleep(time.Millisecond)
		}
	})
}

func TestOnlyResponsesOfItsTermReassureALeader(t *testing.T) {
	script(t, func(r *rig) {
		m := r.leader(0)
		follower, _ := r.followers()
		r.w.Net().Isolate(m.Name())
		r.e.Sleep(electionTimeout/2 + tick)
		for _, age := range []uint64{1, 0} {
			m.inspect(func(v *replica) {
				v.hear(follower, pb.MsgAppResp, v.term-age, &pb.Message{Index: new(v.last)})
			})
			r.check(m.node.MayBeDeposed(0) == (age > 0), "a response of age %d is misjudged", age)
		}
	})
}

func TestLeaderThatStepsDownMayBeDeposed(t *testing.T) {
	script(t, func(r *rig) {
		m, doubted := r.leader(0), false
		m.toys[0].onStepDown = func() { doubted = m.node.MayBeDeposed(0) }
		m.stop()
		r.check(doubted, "the leader is sure of itself")
	})
}

func TestMinorityRefuses(t *testing.T) {
	for _, forwards := range []bool{false, true} {
		script(t, func(r *rig) {
			leader, m := r.leader(0), r.leader(0)
			if forwards {
				m = r.members[3]
			}
			a, b := r.followers()
			a.CrashProcess()
			b.CrashProcess()
			r.check(errors.Is(r.propose(m, 0), ErrUnknown), "the first outcome should be unknown")
			r.check(errors.Is(r.propose(m, 0), ErrNoLeader), "the second should be a refusal")
			r.check(!leader.node.Status(0).Converged, "a minority is settled")
		})
	}
}

// Followers that respond but take no entries must not keep a proposer waiting for ever.
func TestUnfitMajorityRefuses(t *testing.T) {
	script(t, func(r *rig) {
		leader := r.leader(0)
		a, b := r.followers()
		a.broken, b.broken = true, true
		r.commit(1)
		r.e.Sleep(2 * electionTimeout)
		var err error
		r.w.Go("producer", func() { err = r.propose(leader, 0) })
		r.await("its result", stallTimeout+electionTimeout, func() bool { return errors.Is(err, ErrUnknown) })
	})
}

// Rolling restarts, moves and a new preference fail no proposal and undo no state.
func TestHandoverUndoesNothing(t *testing.T) {
	script(t, func(r *rig) {
		busy := true
		for range 4 {
			r.w.Go("producer", func() {
				for ; busy; r.e.Sleep(r.w.Duration(0, tick)) {
					r.commit(1)
				}
			})
		}
		for _, cause := range []func(old *member){
			func(old *member) { r.check(old.stop(), "Resign failed"); r.bootAll() },
			func(*member) {
				next, _ := r.followers()
				r.change(0, func(p *Placement) { p.Preferred = next.Name() })
			},
			func(old *member) { r.move(0, slices.Index(names, old.Name())) },
		} {
			old := r.leader(0)
			old.toys[0].atNext("PrepareHandover", func() { old.sleep(2 * tick) })
			cause(old)
			r.awaitSuccessor(old, 5*time.Second)
			r.awaitConverged()
			r.e.Sleep(electionTimeout)
		}
		busy = false
		r.e.Sleep(electionTimeout)
		acks := r.leader(0).toys[0].Acks
		r.check(acks == len(r.committed[0]), "%d of %d acks are left", acks, len(r.committed[0]))
	})
}

// The state machine hangs until the handover is called off. It must then take proposals again.
func TestLeaderResumesAfterAnOverdueHandover(t *testing.T) {
	script(t, func(r *rig) {
		m, began := r.leader(0), r.events[HandingOver]
		next, _ := r.followers()
		m.toys[0].atNext("Tick", func() { m.sleep(2 * handoverTimeout) })
		r.e.Sleep(2 * tick)
		r.change(0, func(p *Placement) { p.Preferred = next.Name() })
		r.await("the handover", electionTimeout, func() bool { return r.events[HandingOver] > began })
		r.change(0, func(p *Placement) { p.Preferred = "" })
		r.e.Sleep(2 * handoverTimeout)
		r.commit(1)
	})
}

// A handover that ran into its timeout would pause the partitions, and its backoff would keep the
// leader from handing over at its own stop.
func TestLeaderResumesAtOnceIfItsSuccessorStops(t *testing.T) {
	script(t, func(r *rig) {
		r.prefer("a", "a")
		next, _ := r.followers()
		await := r.leader(0).holdUp("PrepareHandover", tick)
		r.change(0, func(p *Placement) { p.Preferred = next.Name() })
		await()
		began := r.w.Now()
		next.stop()
		r.commit(1)
		took := r.w.Now().Sub(began)
		r.check(took < electionTimeout, "the pause lasted %v", took)
	})
}

func TestResignAfterAFailedHandover(t *testing.T) {
	script(t, func(r *rig) {
		m := r.leader(0)
		m.inspect(func(v *replica) { v.lead.retryAt = v.g.n.env.Now().Add(handoverBackoff) })
		r.check(m.stop(), "the leader stops without a handover")
	})
}

func TestResignWhileTakingOver(t *testing.T) {
	script(t, func(r *rig) {
		r.prefer("a", "a")
		next, _ := r.followers()
		term := next.node.Status(0).Term
		r.change(0, func(p *Placement) { p.Preferred = next.Name() })
		for next.node.Status(0).Term == term {
			r.e.Sleep(tick / 1000)
		}
		began := r.w.Now()
		next.stop()
		r.commit(1)
		took := r.w.Now().Sub(began)
		r.check(took < electionTimeout*3/4, "the pause lasted %v", took)
	})
}

func TestLeaderResumesIfItsSuccessorDies(t *testing.T) {
	script(t, func(r *rig) {
		next, _ := r.followers()
		r.leader(0).toys[0].atNext("PrepareHandover", func() { next.PowerLoss() })
		r.change(0, func(p *Placement) { p.Preferred = next.Name() })
		r.await("the handover", electionTimeout, func() bool { return !next.up() })
		began := r.w.Now()
		r.commit(1)
		took := r.w.Now().Sub(began)
		r.check(took < handoverTimeout+4*tick, "the pause lasted %v", took)
	})
}

// Another leader would have as much to apply.
func TestBacklogCausesNoHandover(t *testing.T) {
	script(t, func(r *rig) {
		r.leader(0).inspect(func(v *replica) {
			v.backlog += 2 * maxBacklog
			v.manageHandover()
			v.backlog -= 2 * maxBacklog
			r.check(v.lead != nil && v.lead.handover == nil, "the leader gives up")
		})
	})
}

func TestSuccessor(t *testing.T) {
	script(t, func(r *rig) {
		r.leader(0).inspect(func(v *replica) {
			actual := v.g.placement
			self, _ := actual.seat(v.g.n.o.Self)
			for _, other := range actual.Wanted {
				if other == self {
					continue
				}
				expect := func(want uint64, unfit bool, p Placement, why string) {
					p.Version += actual.Version
					v.g.placement = &p
					r.check(v.successor(unfit) == want, "%s", why)
				}
				expect(0, false, Placement{Wanted: []Replica{self}, Preferred: other.Member},
					"a preferred replica takes over although it is leaving")
				expect(other.ID, true, Placement{Version: 1, Wanted: actual.Wanted, Preferred: other.Member},
					"an unfit leader ignores the latest preference")
				expect(0, false, Placement{Version: 1, Wanted: []Replica{other}},
					"a leader leaves before its group has the placement")
				expect(other.ID, false, Placement{Wanted: []Replica{other}},
					"an unwanted leader passes over a wanted replica")
				expect(other.ID, true, Placement{Wanted: []Replica{self, other}},
					"an unfit leader passes over a wanted replica")
				setFull := func(full bool) {
					for _, seat := range actual.Wanted {
						v.contact(seat.ID).full = full
					}
				}
				setFull(true)
				expect(other.ID, false, Placement{Wanted: []Replica{other}},
					"one leaving replica hands over to another")
				v.contact(other.ID).full = false
				expect(other.ID, true, Placement{Wanted: actual.Wanted},
					"an unfit leader passes over a replica with room")
				setFull(false)
			}
			v.g.placement = actual
		})
	})
}

// G3: the damage is found while the new leader applies the last of its log.
func TestDamagedReplicaDoesNotBeginToLead(t *testing.T) {
	script(t, func(r *rig) {
		old := r.leader(0)
		next, other := r.followers()
		r.commit(1)
		r.e.Sleep(2 * electionTimeout)
		found := false
		for _, m := range []*member{next, other} {
			m.toys[0].atNext("Apply", func() {
				if v := m.node.groups[0].replica; v.lead != nil && !found {
					found = true
					m.node.RequestFill(0, ErrDamaged)
					m.toys[0].atNext("Lead", func() { r.check(v.damage == nil, "a damaged replica leads") })
				}
			})
		}
		r.check(r.propose(old, 0) == nil, "a proposal failed")
		old.PowerLoss() // the others do not know that the entry is committed
		r.awaitSuccessor(old, 10*time.Second)
		r.check(found, "the new leader had nothing to apply")
	})
}

func TestUnfitLeaderHandsOver(t *testing.T) {
	for name, fault := range map[string]func(m *member){ // order-free: each on its own
		"apply":  func(m *member) { m.broken = true },
		"write":  func(m *member) { m.SetFaults(sim.FaultPlan{NoSpace: 1_000_000}) },
		"damage": func(m *member) { m.node.RequestFill(0, errToy) },
	} {
		t.Run(name, func(t *testing.T) {
			script(t, func(r *rig) {
				old := r.leader(0)
				r.change(0, func(p *Placement) { p.Preferred = old.Name() })
				id := old.node.ID(0)
				r.produce()
				r.e.Sleep(electionTimeout)
				fault(old)
				r.awaitSuccessor(old, 4*time.Second)
				if name != "damage" {
					last := old.node.groups[0].log.last()
					r.commit(5)
					r.e.Sleep(electionTimeout)
					r.check(old.node.groups[0].log.last() == last, "an unfit replica takes entries")
					r.check(old.node.Status(0).Err != nil && !r.settled(), "the status hides it")
				}
				r.heal()
				r.e.Sleep(handoverBackoff / 2)
				r.check(name != "apply" || r.leader(0) != old, "it is trusted as soon as it looks well")
				r.await("its return", 10*time.Second, func() bool { return r.leader(0) == old })
				r.check(old.node.ID(0) == id, "an intact log lost its ID")
			})
		})
	}
}

// A latched node may fail no call, and yet be unable to serve a new partition. If all are latched,
// one must go on serving the consumers.
func TestLatchedLeaderHandsOver(t *testing.T) {
	script(t, func(r *rig) {
		old := r.leader(0)
		r.change(0, func(p *Placement) { p.Preferred = old.Name() })
		stays := func(why string) {
			term := r.members[3].node.Leader(0)
			r.e.Sleep(2 * handoverBackoff)
			r.check(r.members[3].node.Leader(0) == term, "%s", why)
			r.commit(1)
		}
		old.latched = true
		r.awaitSuccessor(old, electionTimeout)
		stays("the group returns to a latched replica")
		leader := r.leader(0)
		for _, m := range r.members {
			m.latched = m != leader
		}
		r.e.Sleep(3 * tick) // until the leader knows
		leader.latched = true
		stays("latched replicas give the group up")
	})
}

// G7: the replica says why, reports a failure once, and no longer counts as a copy.
func TestUnfitFollowerIsNotCurrent(t *testing.T) {
	const hang = 2 * stallTimeout
	slow := sim.Latency{Sync: sim.Range{Min: hang, Max: hang}}
	for _, test := range []struct {
		fault    func(m *member)
		within   time.Duration
		want     error
		failures int
	}{
		{func(m *member) { m.broken = true }, 2 * electionTimeout, errToy, 1},
		{func(m *member) { m.SetFaults(sim.FaultPlan{NoSpace: 1_000_000, Only: isInWAL}) },
			electionTimeout, syscall.ENOSPC, 1},
		{func(m *member) { m.SetLatency(slow) }, stallTimeout + electionTimeout, errWriteStalled, 0},
		{func(m *member) { m.toys[0].atNext("Apply", func() { m.sleep(hang) }) },
			stallTimeout + electionTimeout, errApplyStalled, 0},
		{(*member).disable, 0, ErrDamaged, 2}, // the damage, and then the fill
		{func(m *member) { m.cause = ErrDamaged; m.disable() }, 0, ErrDamaged, 2},
		{func(m *member) { m.cause, m.broken = ErrRetry, true }, 2 * electionTimeout, ErrRetry, 1},
	} {
		script(t, func(r *rig) {
			m, _ := r.followers()
			failures := r.events[Failing]
			test.fault(m)
			r.commit(1)
			r.await(test.want.Error(), test.within, func() bool {
				return errors.Is(m.node.Status(0).Err, test.want)
			})
			r.e.Sleep(3 * tick)
			r.check(!r.leader(0).node.Status(0).Converged, "the group is settled despite %v", test.want)
			failures = r.events[Failing] - failures
			r.check(failures == test.failures, "%v is reported %d times", test.want, failures)
			r.e.Sleep(trimEvery)
			r.check(m.toys[0].trims == 0, "a replica that has space was trimmed")
			m.SetLatency(sim.Latency{})
		})
	}
}

func TestBriefErrRetryIsRoutine(t *testing.T) {
	script(t, func(r *rig) {
		m, _ := r.followers()
		failures, calls := r.events[Failing], m.toys[0].calls
		m.cause, m.broken = ErrRetry, true
		clear(calls)
		r.commit(1)
		r.await("the first attempt", electionTimeout, func() bool { return calls["Apply"] > 0 })
		r.await("one at each tick", 6*tick, func() bool { return calls["Apply"] > 5 })
		r.check(r.events[Failing] == failures, "it is reported")
	})
}

func TestFollowerASecondBehindIsNotCurrent(t *testing.T) {
	script(t, func(r *rig) {
		m, _ := r.followers()
		m.slowSyncs(3 * electionTimeout)
		r.commit(1)
		r.e.Sleep(electionTimeout + tick)
		r.check(!r.leader(0).node.Status(0).Converged, "the group is settled")
		m.SetLatency(sim.Latency{})
	})
}

// The follower is one entry behind, but the leader has dropped that entry.
func TestFollowerThatNeedsASnapshotIsNotCurrent(t *testing.T) {
	script(t, func(r *rig) {
		m, _ := r.followers()
		leader, id := r.leader(0), m.node.ID(0)
		r.w.Net().Partition(leader.Name(), m.Name())
		r.commit(1)
		g := leader.node.groups[0]
		r.await("the entry to be applied", time.Second, func() bool {
			return g.log.applied.Index == g.replica.committed
		})
		leader.inspect(func(v *replica) {
			v.g.syncAt = 0
			require.NoError(t, v.g.sync())
			v.raw.ReportUnreachable(id)
			v.hear(m, pb.MsgHeartbeatResp, v.term, &pb.Message{})
			needsOne := v.raw.Status().Progress[id].State == tracker.StateSnapshot
			r.check(needsOne || r.tail > 1, "no snapshot is sent")
			for _, s := range v.replicas() {
				r.check(s.ID != id || s.Current != needsOne, "current: %v", s.Current)
			}
		})
	})
}

func TestMemberWithoutASeatReportsOnlyTheLeader(t *testing.T) {
	script(t, func(r *rig) {
		r.strand()
		r.e.Sleep(electionTimeout)
		s := r.members[3].node.Status(0)
		r.check(reflect.DeepEqual(s, Status{Leader: s.Leader}), "it reports %+v", s)
		r.refound(r.members[0])
	})
}

func isInWAL(path string) bool { return strings.Contains(path, DirName) }

// Even a preferred replica must leave the group to the others for most of the time.
func TestReplicaThatCannotLeadGivesWay(t *testing.T) {
	script(t, func(r *rig) {
		m, _ := r.followers()
		m.cannotLead = true
		r.change(0, func(p *Placement) { p.Preferred = m.Name() })
		served := 0
		for range 100 {
			if r.e.Sleep(tick); r.leader(0) != nil {
				served++
			}
		}
		r.check(served >= 85, "the group was served for %d %% of the time", served)
		r.check(r.events[Failing] > 0, "the failure is not reported")
		m.cannotLead = false
	})
}

// Without a source, a request for a fill would only count against the replica in a recovery.
func TestOnlyAFollowerWithALeaderProbes(t *testing.T) {
	script(t, func(r *rig) {
		m, other := r.followers()
		calls := m.toys[0].calls
		clear(calls)
		r.await("probes of an idle follower", 3*electionTimeout, func() bool { return calls["Probe"] >= 2 })

		r.leader(0).PowerLoss()
		other.PowerLoss()
		r.e.Sleep(2 * electionTimeout) // until it has given up on the leader
		clear(calls)
		r.e.Sleep(3 * electionTimeout)
		r.check(calls["Probe"] == 0, "a replica without a leader was probed")
	})
}

// It is no copy of the part that it cannot read, but it still is one of the rest.
func TestFollowerThatFailsItsProbeIsNotCurrent(t *testing.T) {
	script(t, func(r *rig) {
		m, other := r.followers()
		settled := func() bool { return r.leader(0).node.Status(0).Converged }
		failures := r.events[Failing]
		m.unreadable = true
		r.await("the leader to notice", electionTimeout, func() bool { return !settled() })
		for range 3 * electionTimeout / tick {
			r.e.Sleep(tick)
			r.check(!settled(), "the copy counts as current again")
		}
		failures = r.events[Failing] - failures
		r.check(failures == testGroups, "%d groups have reported %d failures", testGroups, failures)

		other.PowerLoss()
		r.commit(1)
		m.unreadable = false
	})
}

// In the middle of a replay, the state may name files that later entries have removed.
func TestNoProbeDuringAReplay(t *testing.T) {
	script(t, func(r *rig) {
		const large = 3 // each takes a call of Apply
		m, _ := r.followers()
		m.broken = true
		for range large {
			leader := r.leader(0)
			p := &Proposal{Entry: wire.Append(nil, &toyEntry{Acks: 1, Padding: make([]byte, applyBytes)})}
			leader.Process().Call("propose", env.Forever, func() { leader.node.Propose(p) })
			r.check(p.Err == nil, "%v", p.Err)
		}
		var last uint64
		m.inspect(func(v *replica) { last = v.g.log.last() })
		r.e.Sleep(tick)
		m.CrashProcess()
		probed := false
		m.onProbe = func(t *toy) {
			if t.group == 0 {
				probed = true
				r.check(m.node.Status(0).Applied >= last, "it is probed before it has caught up")
			}
		}
		r.bootAll()
		r.e.Sleep(electionTimeout) // it hears from the leader
		m.broken = false
		r.await("a probe", 3*electionTimeout, func() bool { return probed })
		m.onProbe = nil
	})
}

func TestWorkFollowsTheLoad(t *testing.T) {
	script(t, func(r *rig) {
		m, began := r.leader(0), r.w.Now()
		calls := m.toys[0].calls
		clear(calls)
		r.commit(30)
		took := r.w.Now().Sub(began)
		r.check(calls["Tick"] <= int(took/tick)+2, "%d ticks in %v", calls["Tick"], took)
		r.check(calls["Sync"] <= int(took/syncEvery)+2, "%d syncs in %v", calls["Sync"], took)

		const rest = 4 * cutsKept * checkpointEvery
		clear(calls)
		greetings := m.tap(r.members[3])
		r.e.Sleep(rest)
		r.check(calls["Tick"] >= int(rest/tick)-2, "%d ticks in %v", calls["Tick"], rest)
		extra := greetings.frames - int(rest/tick)/followerTicks
		r.check(-1 <= extra && extra <= 1, "a member without a replica sent %d frames", greetings.frames)
		for _, idle := range r.members {
			changed, path := idle.LastChange()
			r.check(changed < r.w.Now().Add(-3*checkpointEvery), "an idle node writes %s", path)
		}
		r.check(!m.node.MayBeDeposed(0) && calls["Lead"] == 0, "an idle leader steps down")
		a, b := r.followers()
		a.PowerLoss()
		r.e.Sleep(electionTimeout + tick)
		r.check(!m.node.Status(0).Converged, "an idle leader does not miss a follower")
		r.check(!m.node.MayBeDeposed(0), "%s and %s are no majority", m.Name(), b.Name())
	})
}

// G8
func TestWhenMembershipMayChange(t *testing.T) {
	script(t, func(r *rig) {
		r.leader(0).inspect(func(v *replica) {
			actual := v.g.placement
			changes := func(version, lineage uint64) bool {
				last, wanted := v.last, append(slices.Clone(actual.Wanted), Replica{Member: "d", ID: 9})
				v.g.placement = &Placement{Version: version, Lineage: lineage, Wanted: wanted}
				v.reconfigure()
				v.g.placement = actual
				return v.last != last
			}
			for i, edit := range []func(s []ReplicaStatus) []ReplicaStatus{
				func(s []ReplicaStatus) []ReplicaStatus { return s },
				func(s []ReplicaStatus) []ReplicaStatus { return s[1:] },
				func(s []ReplicaStatus) []ReplicaStatus { s[0].Voter = false; return s },
				func(s []ReplicaStatus) []ReplicaStatus { s[0].Current = false; return s },
			} {
				r.check(v.converged(edit(v.replicas())) == (i == 0), "case %d is misjudged", i)
			}
			for _, c := range []config{{Version: actual.Version}, {Confirmed: true}} {
				behind := *v
				behind.config = c
				r.check(!behind.converged(v.replicas()), "it is settled at %+v", c)
			}
			ahead := *v
			ahead.configIndex = v.last + 1
			r.check(!v.converged(ahead.replicas()), "it is settled before the voters have the change")
			r.check(!changes(actual.Version-1, v.lineage), "it follows an older placement")
			r.check(!changes(actual.Version, v.lineage+1), "it follows another lineage")
			r.check(changes(actual.Version, v.lineage), "it ignores a new replica")
			r.check(!changes(actual.Version, v.lineage), "it makes two changes at a time")
			r.check(!v.converged(v.replicas()), "it is settled during a change")
		})
	})
}

// A leader that is short of space can still apply, so only Options.Full makes it hand over. If all
// are, one must go on serving the consumers that free space, and still stop gracefully.
func TestFullLeaderHandsOver(t *testing.T) {
	script(t, func(r *rig) {
		old := r.leader(0)
		r.change(0, func(p *Placement) { p.Preferred = old.Name() })
		stays := func(why string) {
			term := r.members[3].node.Leader(0)
			r.e.Sleep(2 * handoverBackoff)
			r.check(r.members[3].node.Leader(0) == term && r.settled(), "%s", why)
		}
		old.full = true
		r.awaitSuccessor(old, electionTimeout)
		stays("the group returns to a full replica")

		for _, m := range r.members {
			m.full = true
		}
		r.e.Sleep(electionTimeout)
		stays("full replicas take turns")
		r.check(r.leader(0).stop(), "Resign failed")
		r.awaitBoot()

		old.full = false
		r.await("its return", 10*time.Second, func() bool { return r.leader(0) == old })
	})
}

func TestQuorumFull(t *testing.T) {
	script(t, func(r *rig) {
		leader := r.leader(0)
		r.change(0, func(p *Placement) { p.Preferred = leader.Name() })
		a, b := r.followers()
		expect := func(want bool, when string) {
			r.e.Sleep(2 * electionTimeout)
			r.check(leader.toys[0].l.QuorumFull() == want, "QuorumFull is %v with %s", !want, when)
		}
		a.full = true
		expect(false, "one full follower")
		b.full = true
		expect(true, "two")
		b.full = false
		expect(false, "one again")
		b.PowerLoss()
		expect(true, "one full and one down")
		a.full = false
		a.disable()
		expect(false, "one unfit and one down")
	})
}

func TestStuckFullFollowerIsTrimmed(t *testing.T) {
	script(t, func(r *rig) {
		m, _ := r.followers()
		m.full = true
		r.commit(3)
		r.e.Sleep(2 * trimEvery)
		r.check(m.toys[0].trims == 0, "a replica that keeps up was trimmed")
		m.broken = true
		r.commit(3)
		r.await("two trims", 4*trimEvery, func() bool { return m.toys[0].trims >= 2 })
		r.e.Sleep(trimEvery / 2)
		r.check(m.toys[0].trims == 2, "the trims come without a pause")
	})
}

// The replica is first a leader whose handover hangs, and then a follower without a leader.
func TestOnlyAFollowerWithALeaderIsTrimmed(t *testing.T) {
	script(t, func(r *rig) {
		m := r.leader(0)
		m.toys[0].atNext("PrepareHandover", func() {
			r.w.Net().Isolate(m.Name())
			m.full = true
		})
		m.disable()
		r.e.Sleep(2 * handoverTimeout)
		r.check(m.full && m.toys[0].calls["Trim"] == 0, "it was trimmed")
	})
}

// A deposed leader may be waiting for its WAL, and so not have told its state machine yet.
func TestReplicaStepsDownBeforeItIsTrimmed(t *testing.T) {
	script(t, func(r *rig) {
		m := r.leader(0)
		next, _ := r.followers()
		m.inspect(func(v *replica) {
			v.hear(next, pb.MsgHeartbeat, v.term+1, &pb.Message{})
			r.check(v.leader != 0 && v.leader != v.id, "it does not follow")
			m.node.full, m.node.writeErr = true, syscall.ENOSPC
			v.trimIfStuck()
			r.check(m.toys[0].calls["Trim"] == 0, "it was trimmed")
			m.node.full, m.node.writeErr = false, nil
		})
	})
}

// A fill begins with a write to the WAL, which must not hold up the trims that make room for it.
// That write may be the first to fail, or wait behind another.
func TestFollowerWithFullWALIsTrimmed(t *testing.T) {
	for _, earlier := range []int{0, 3} {
		script(t, func(r *rig) {
			m, _ := r.followers()
			r.e.Sleep(2 * cutsKept * checkpointEvery) // until the WAL is idle
			m.full = true
			m.SetFaults(sim.FaultPlan{NoSpace: 1_000_000})
			r.commit(earlier)
			r.e.Sleep(electionTimeout)
			m.node.RequestFill(0, ErrDamaged)
			trims := m.toys[0].trims
			r.await("two more trims", 4*trimEvery, func() bool { return m.toys[0].trims >= trims+2 })
		})
	}
}

// An operator recovers a group only if all its members are stuck, so a survivor that takes long to
// fill its peers must not be.
func TestWhenAGroupIsStuck(t *testing.T) {
	script(t, func(r *rig) {
		survivor, _ := r.followers()
		r.commit(3)
		r.e.Sleep(2 * stuckAfter)
		r.check(r.events[Stuck] == 0, "a group with a leader is stuck")

		r.w.Net().Isolate(survivor.Name())
		r.e.Sleep(stuckAfter - electionTimeout)
		r.check(!survivor.node.Status(0).Stuck, "it is stuck early")
		r.e.Sleep(3 * electionTimeout)
		r.check(survivor.node.Status(0).Stuck && r.events[Stuck] > 0, "it is not stuck")
		survivor.SetFaults(sim.FaultPlan{SyncEIO: 1_000_000, OpenEIO: 1_000_000, Only: isInWAL})
		survivor.broken = true                   // or the fill would empty the toy
		survivor.node.RequestFill(0, ErrDamaged) // so that it has something to write
		r.e.Sleep(electionTimeout)
		r.check(!survivor.node.Status(0).Stuck, "a recovery is advised for a failing disk")
		survivor.SetFaults(sim.FaultPlan{})

		r.strand()
		r.e.Sleep(stuckAfter + 3*electionTimeout)
		r.check(!survivor.node.Status(0).Stuck, "a stranded group is stuck")
		survivor.broken = false
		r.check(r.leader(0) == nil, "a stranded group runs")
		r.refound(survivor)
		r.e.Sleep(2 * stuckAfter)
		r.check(!survivor.node.Status(0).Stuck, "a survivor at work is stuck")

		survivor.node.RequestFill(0, ErrDamaged)
		r.e.Sleep(stuckAfter + electionTimeout)
		r.check(survivor.node.Status(0).Stuck && r.events[LastCopyFailing] == 1, "its damage is ignored")
		r.heal()
		r.strand()
		r.e.Sleep(electionTimeout)
		r.refound(survivor)
	})
}

func TestThawedNodeIsNotStuck(t *testing.T) {
	script(t, func(r *rig) {
		m, _ := r.followers()
		r.commit(1)
		r.w.Net().Isolate(m.Name()) // so that its timer comes before the leader's heartbeat
		m.Pause(2 * stuckAfter)
		r.e.Sleep(2*stuckAfter + electionTimeout)
		r.check(r.events[Stuck] == 0, "it blames the group for its own freeze")
	})
}

// A recovery would have to write to the same disk.
func TestStalledDiskIsNotStuck(t *testing.T) {
	script(t, func(r *rig) {
		const hang = 2 * stuckAfter
		m, _ := r.followers()
		m.SetLatency(sim.Latency{Sync: sim.Range{Min: hang, Max: hang}})
		r.commit(1)
		r.w.Net().Isolate(m.Name())
		r.e.Sleep(stuckAfter + 3*electionTimeout)
		s := m.node.Status(0)
		r.check(errors.Is(s.Err, errWriteStalled) && !s.Stuck, "the status is %+v", s)
		r.check(s.SlowDisk && len(s.Electorate) == 3, "a slow copy is not intact: %+v", s)
		m.SetLatency(sim.Latency{})
	})
}

// G11, REP-02: a disk may be too small for both the former copy and the new one.
func TestWhenAFillTakesTheSpaceOfTheFormerCopy(t *testing.T) {
	for _, test := range []struct {
		name    string
		prepare func(m, other *member)
		removed bool
	}{
		{"full", func(m, _ *member) { m.full = true }, true},
		{"out of space", func(m, _ *member) { m.cause = syscall.ENOSPC }, true},
		{"another failure", func(_, _ *member) {}, false},
		{"one current copy", func(m, other *member) { m.full, other.unreadable = true, true }, false},
		{"restored", func(m, _ *member) { m.full, m.node.o.Restored = true, true }, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			script(t, func(r *rig) {
				m, other := r.followers()
				r.commit(3)
				test.prepare(m, other)
				r.e.Sleep(2 * syncEvery)
				m.quarantined[0] = message(1)
				m.disable()
				r.e.Sleep(2 * electionTimeout)
				removed := m.quarantined[0] == nil
				r.check(removed == test.removed, "removed: %v", removed)
				other.unreadable = false
			})
		})
	}
}

// A fill may drop state before its first request.
func TestNoFillWithoutASource(t *testing.T) {
	script(t, func(r *rig) {
		m := r.members[3]
		r.w.Net().Isolate(m.Name())
		r.seat(m)
		r.e.Sleep(electionTimeout)
		m.node.RequestFill(0, ErrDamaged)
		r.e.Sleep(electionTimeout)
		r.check(m.node.Status(0).Err != nil && m.toys[0].calls["Fill"] == 0, "a fill has begun")
	})
}

// fetchFrom makes one request of a fill of group 0.
func (r *rig) fetchFrom(source *member) (err error) {
	m, s := r.members[3], source.node.Status(0)
	m.Process().Call("fetch", env.Forever, func() {
		err = m.calls.Call(rpc.Call{
			Peer: source.Name(), Op: wire.OpGroupFetch, Budget: fetchBudget,
			Body: &fetchRequest{Lineage: s.Lineage, ID: s.ID},
		}, new(wire.Raw))
	})
	return err
}

// G5
func TestOnlyAnIntactStateServesAFill(t *testing.T) {
	script(t, func(r *rig) {
		m, _ := r.followers()
		r.check(r.fetchFrom(m) == nil, "an intact replica is no source")
		r.members[3].node.RequestFill(0, ErrDamaged) // it has no replica

		m.toys[0].damaged = true
		r.check(r.fetchFrom(m) != nil, "a damaged replica is a source")
		r.await("the repair of what Serve found", electionTimeout, func() bool { return !m.toys[0].damaged })
		r.await("its end", electionTimeout, func() bool { return m.node.Status(0).Err == nil })

		m.broken = true // so that the fill changes nothing
		m.node.RequestFill(0, ErrDamaged)
		r.await("the fill", electionTimeout, func() bool { return m.node.groups[0].log.state.NeedsFill })
		r.check(r.fetchFrom(m) == nil, "damage elsewhere keeps it from serving an intact part")
		m.broken = false
		r.await("its end", 3*electionTimeout, func() bool { return m.node.Status(0).Err == nil })

		m.disable()
		r.e.Sleep(tick)
		m.PowerLoss()
		r.awaitBoot()
		r.check(errors.Is(m.node.Status(0).Err, errNeedsFill), "the restart has forgotten the fill")
		r.e.Sleep(3 * electionTimeout)
		r.check(m.node.groups[0].replica.damage == nil, "the restart has not forgotten the damage")
	})
}

// G5: a leader that restarts has applied less than its snapshot says.
func TestSnapshotAheadOfItsSourceIsNotInstalled(t *testing.T) {
	script(t, func(r *rig) {
		m, _ := r.followers()
		var at position
		m.inspect(func(v *replica) {
			at = position{Index: v.last + 9, Term: v.term, Config: v.config}
			v.receive(r.leader(0).Name(), &item{Lineage: v.lineage, Message: &pb.Message{
				Type: pb.MsgSnap.Enum(), From: new(v.leader), To: &v.id, Term: &at.Term,
				Snapshot: at.snapshot(),
			}})
		})
		r.e.Sleep(electionTimeout)
		r.check(m.node.Status(0).Applied < at.Index, "it has skipped entries that its state lacks")
	})
}

// G4: the power fails before a checkpoint could write the new base again.
func TestBaseOfAFillOutlastsAPowerLoss(t *testing.T) {
	script(t, func(r *rig) {
		m, _ := r.followers()
		r.reseat(m)
		r.await("the discard", electionTimeout, func() bool { return m.node.Status(0).Applied == 0 })
		r.await("the fill", 5*electionTimeout, func() bool { return m.node.Status(0).Applied > 0 })
		m.PowerLoss() // see checkRecovery
	})
}

func TestFillLeavesASourceThatHangs(t *testing.T) {
	script(t, func(r *rig) {
		source, fills := r.leader(0), r.events[Filled]
		m, _ := r.followers()
		source.Pause(fetchBudget)
		m.node.RequestFill(0, ErrDamaged)
		r.await("the fill", 2*electionTimeout+electionTimeout/2, func() bool { return r.events[Filled] > fills })
	})
}

// A fill starts again only if its source is silent and there is another leader to ask.
func TestFillKeepsItsSource(t *testing.T) {
	for name, disturb := range map[string]func(source, m, other *member){ // order-free: as above
		"handover": func(_, _, other *member) {
			other.r.change(0, func(p *Placement) { p.Preferred = other.Name() })
		},
		"no leader": func(source, _, other *member) {
			source.Pause(2 * electionTimeout)
			other.PowerLoss()
		},
		"freeze": func(_, m, _ *member) { m.Pause(2 * electionTimeout) },
	} {
		script(t, func(r *rig) {
			source, fills := r.leader(0), r.events[Filled]
			m, other := r.followers()
			clear(m.toys[0].calls)
			await := source.holdUp("Serve", electionTimeout)
			m.node.RequestFill(0, ErrDamaged)
			await()
			disturb(source, m, other)
			r.await("the fill", 4*electionTimeout, func() bool { return r.events[Filled] > fills })
			r.check(m.toys[0].calls["Fill"] == 1, "%s: the fill has started again", name)
		})
	}
}

func TestUnansweredSnapshotIsRepeatedTwiceASecond(t *testing.T) {
	script(t, func(r *rig) {
		m, _ := r.followers()
		m.disable()
		r.commit(3)
		r.e.Sleep(3 * syncEvery)
		got := m.tap(r.leader(0)).messages
		r.e.Sleep(3 * electionTimeout)
		count := got[pb.MsgSnap]
		r.check(r.tail > 1 || count >= 4 && count <= 6, "%d snapshots in 3 s", count)
	})
}

func TestCloseWaitsForEachServe(t *testing.T) {
	script(t, func(r *rig) {
		m, _ := r.followers()
		r.check(r.fetchFrom(m) == nil, "an earlier request failed")
		serving := 0
		for _, d := range []time.Duration{electionTimeout, 2 * electionTimeout} {
			m.toys[0].atNext("Serve", func() {
				serving++
				m.sleep(d)
				serving--
			})
			r.w.Go("fill", func() { _ = r.fetchFrom(m) })
			r.e.Sleep(tick)
		}
		r.check(serving == 2, "the requests do not overlap")
		m.Process().Call("close", env.Forever, func() { _ = m.node.Close() })
		r.check(serving == 0, "Serve outlasts Close")
		m.PowerLoss()
	})
}

func TestFillEndsWithItsReplica(t *testing.T) {
	fillSlowly := func(r *rig) *member {
		source := r.leader(0)
		m, _ := r.followers()
		r.commit(3)
		source.toys[0].atNext("Serve", func() { source.sleep(3 * electionTimeout) })
		m.node.RequestFill(0, ErrDamaged)
		r.e.Sleep(electionTimeout)
		return m
	}
	script(t, func(r *rig) {
		m := fillSlowly(r)
		began := r.w.Now()
		m.stop()
		r.check(r.w.Now() < began.Add(electionTimeout), "Close waits for the source")
	})
	script(t, func(r *rig) {
		m := fillSlowly(r)
		machine := m.toys[0]
		machine.atNext("Discard", func() { r.check(len(machine.Messages) == 0, "the fill went on") })
		r.reseat(m)
	})
}

// Each loss makes the replica start again under a new ID, with the others' data.
func TestLostLogGetsNewID(t *testing.T) {
	for name, tamper := range map[string]func(m *member, backup func()){ // order-free: as above
		"wiped": func(m *member, _ func()) { m.Wipe() },
		"corrupt": func(m *member, _ func()) {
			for _, dir := range []string{"", "/of an earlier loss"} {
				_, err := m.Disk().Mkdir(m.Disk().Root(), "data/"+LostDirName+dir)
				m.r.check(err == nil, "%v", err)
			}
			// The commits after the backup are recent enough to be above the checkpoint.
			for _, path := range m.segments() {
				b, _ := m.Disk().DurableFile(path)
				if at := bytes.Index(b, message(m.r.proposed-5)); at >= 0 {
					_, file, _ := m.Disk().Lookup(m.Disk().Root(), path)
					m.Rot(path, file, int64(at)*8)
				}
			}
		},
		"restored secretly": func(_ *member, restore func()) { restore() },
		"restored": func(m *member, restore func()) {
			restore()
			m.restored = true
			m.r.reseat(m)
		},
	} {
		t.Run(name, func(t *testing.T) {
			script(t, func(r *rig) {
				m, _ := r.followers()
				r.commit(1)
				r.e.Sleep(2 * syncEvery)
				id, backup := m.node.ID(0), m.Disk().Durable()
				r.commit(10)
				r.e.Sleep(2 * tick)
				m.destroy(func() { tamper(m, func() { m.ReplaceDisk(backup) }) })
				r.bootAll()
				r.await("a new ID", 5*time.Second, func() bool {
					return m.up() && m.node.ID(0) != id && m.node.ID(0) != 0
				})
				r.awaitConverged()
				kept := m.quarantined[0] != nil
				r.check(kept == m.restored, "the former copy outlasts the fill: %v", kept)
				if name == "corrupt" {
					d := m.Disk()
					_, lost, _ := d.Lookup(d.Root(), "data/"+LostDirName)
					files, _ := d.List(lost)
					r.check(len(files) > 0 && !files[0].Dir, "the corrupt WAL was not set aside")
				}
			})
		})
	}
}

// Once a group is settled it survives the next loss, even if the others restart at that instant.
func TestSettledGroupSurvivesItsLeader(t *testing.T) {
	script(t, func(r *rig) {
		for range 3 {
			leader := r.leader(0)
			leader.destroy(leader.Wipe)
			for _, m := range r.members {
				m.PowerLoss()
			}
			r.bootAll()
			r.awaitConverged()
		}
	})
}

// With one replica lost and one damaged, the third is the only source. It lags, so it needs the
// damaged one's log to win an election, or its acknowledgement to commit.
func TestDamagedReplicaHelpsItsSource(t *testing.T) {
	for _, sourceHasLog := range []bool{false, true} {
		script(t, func(r *rig) {
			if r.tail == 1 {
				return // the source would need a fill too, and no intact copy would be left
			}
			damaged := r.leader(0)
			source, lost := r.followers()
			if !sourceHasLog {
				source.PowerLoss()
			}
			r.commit(1)
			if sourceHasLog {
				r.e.Sleep(3 * tick) // for the ack, which a leader repeats until it is committed
				source.PowerLoss()  // it has stored the entries, but not that they are committed
			}
			lost.destroy(lost.Wipe)
			r.w.Net().Isolate(damaged.Name())
			r.e.Sleep(3 * electionTimeout) // it applies the last entry, and steps down
			damaged.toys[0].damaged = true
			damaged.node.RequestFill(0, ErrDamaged)
			r.heal()
			r.awaitConverged()
		})
	}
}

func TestRefoundFromOneSurvivor(t *testing.T) {
	script(t, func(r *rig) {
		survivor, other := r.followers()
		leader := r.leader(0)
		r.w.Net().Isolate(other.Name())
		r.await("group 1 to recover", 5*time.Second, func() bool { return r.leader(1) != other })
		r.commit(20) // the survivor has the last of them, and does not know that it is committed
		leader.destroy(leader.Wipe)
		for g := range testGroups {
			r.change(g, func(p *Placement) {
				seat, _ := p.seat(survivor.Name())
				p.Lineage, p.Founders = 2, []Replica{seat}
			})
		}
		r.e.Sleep(2 * electionTimeout)
		r.check(errors.Is(r.propose(survivor, 0), ErrNoLeader), "a single voter takes proposals")
	})
}

// refound founds the groups again from one replica, as the metastore does.
func (r *rig) refound(founder *member) {
	for g := range testGroups {
		r.change(g, func(p *Placement) {
			for i, seat := range p.Wanted {
				if seat.Member == founder.Name() {
					p.Founders = []Replica{seat}
				} else {
					p.Wanted[i] = Replica{Member: seat.Member, Since: p.Version}
				}
			}
			p.Lineage, p.Stranded = p.Version, false
		})
	}
}

// strand stops the groups, as a recovery does.
func (r *rig) strand() {
	for g := range testGroups {
		r.change(g, func(p *Placement) { p.Lineage, p.Founders, p.Stranded = 0, nil, true })
	}
}

// G11: the last copy starts without its log, or returns with it, and meets a new lineage at each
// possible moment. It either founds that lineage, or another replica refounds the group.
func TestLastCopyIsQuarantined(t *testing.T) {
	for _, steps := range []string{
		"start found", "start refound", "refound start",
		"strand start found", "strand start refound",
		"start strand found", "start strand refound", "start strand restart refound",
		"refound strand return refound",
	} {
		t.Run(steps, func(t *testing.T) {
			script(t, func(r *rig) {
				last, other := r.members[0], r.members[1]
				r.commit(3)
				r.e.Sleep(2 * syncEvery)
				want, backup := last.toys[0].Messages, last.Disk().Durable()
				for _, m := range r.members[:3] {
					m.destroy(m.Wipe)
				}
				r.messages, r.committed = [testGroups][]byte{}, [testGroups][]int{}
				for step := range strings.FieldsSeq(steps) {
					r.awaitBoot()
					r.e.Sleep(electionTimeout)
					switch step {
					case "start":
						last.destroy(func() { last.ReplaceDisk(withoutLog(t, backup)) })
					case "return":
						last.destroy(func() { last.ReplaceDisk(backup) })
					case "restart":
						last.PowerLoss()
					case "strand":
						r.strand()
					case "found":
						r.refound(last)
					case "refound":
						r.refound(other)
					}
				}
				r.verify()
				r.check(len(want) > 0 && bytes.Contains(last.quarantined[0], want), "the last copy is gone")
			})
		})
	}
}

// G11: the founder of a recovery is lost before it has refilled the others, whose logs are now empty.
func TestSetAsideCopiesOutlastTheirFounder(t *testing.T) {
	for _, recovers := range []bool{false, true} {
		script(t, func(r *rig) {
			founder, others := r.members[0], r.members[1:3]
			r.commit(3)
			r.e.Sleep(2 * syncEvery)
			want := founder.toys[0].Messages
			r.strand()
			r.e.Sleep(electionTimeout)
			founder.toys[0].damaged = true // so that it serves no fill
			r.refound(founder)
			for _, m := range others {
				r.await("the discard", time.Minute, func() bool { return m.quarantined[0] != nil })
			}
			r.e.Sleep(electionTimeout)
			founder.destroy(founder.Wipe)
			r.messages[0], r.committed[0] = nil, nil
			r.awaitBoot()
			if recovers {
				r.strand()
			}
			r.e.Sleep(electionTimeout)
			r.refound(others[0])
			r.verify()
			for _, m := range others {
				r.check(bytes.Contains(m.quarantined[0], want), "the copy of %s is gone", m.Name())
			}
		})
	}
}

// Each call of a recovery fails in turn, on a founder with its log, on one without, and on the
// losers. The toy and the rig check that none is passed over.
func TestRecoveryRepeatsAFailedCall(t *testing.T) {
	script(t, func(r *rig) {
		founder := r.members[0]
		for call := range 5 {
			for _, hasLog := range []bool{true, false} {
				r.e.Sleep(2 * syncEvery)
				for _, m := range r.members {
					m.untilFailure, m.owed = call+1, ""
				}
				if !hasLog {
					r.strand()
					r.e.Sleep(3 * tick)
					founder.destroy(func() { founder.ReplaceDisk(withoutLog(t, founder.Disk().Durable())) })
					r.awaitBoot()
					r.e.Sleep(electionTimeout)
				}
				founded := r.events[Founded]
				r.refound(founder)
				r.awaitConverged()
				r.check(r.events[Founded] == founded+testGroups, "a founding is not reported")
			}
		}
	})
}

// G11: a damaged replica loses even to a shorter log, so the founder may lack its entries.
func TestDamagedLosersAreQuarantined(t *testing.T) {
	script(t, func(r *rig) {
		founder := r.leader(0)
		rotten, unfilled := r.followers()
		r.commit(3)
		r.e.Sleep(2 * syncEvery)
		rotten.toys[0].damaged, unfilled.broken = true, true
		unfilled.node.RequestFill(0, ErrDamaged)
		r.e.Sleep(electionTimeout)
		r.strand()
		r.e.Sleep(electionTimeout)
		r.check(unfilled.node.Status(0).End == nil, "a replica is described although Verify fails")
		end := rotten.node.Status(0).End
		r.check(end != nil && end.Damaged, "a damaged replica is described as %+v", end)
		unfilled.broken = false
		r.e.Sleep(electionTimeout)
		r.refound(founder)
		r.verify()
		for _, m := range []*member{rotten, unfilled} {
			r.check(bytes.Contains(m.quarantined[0], message(r.committed[0][0])), "a copy is gone")
		}
	})
}

// A founder has no source to be filled from, so it can only report damage.
func TestFounderReportsDamage(t *testing.T) {
	script(t, func(r *rig) {
		m := r.leader(0)
		r.commit(3)
		r.strand()
		m.PowerLoss() // it then has entries left to apply
		r.awaitBoot()
		r.e.Sleep(electionTimeout)
		m.toys[0].damaged = true
		r.refound(m)
		r.await("its report", 3*electionTimeout, func() bool { return errors.Is(m.node.Status(0).Err, ErrDamaged) })
		m.toys[0].damaged = false
	})
}

// A restarted node's metastore may be behind the placement for which its replica was created.
func TestOlderPlacementChangesNoReplica(t *testing.T) {
	stored := state{ID: 1, Created: 5}
	g := &group{n: &Node{}, log: newLog(stored), placement: &Placement{Version: 4, Lineage: 1}}
	require.NoError(t, g.followPlacement())
	require.Equal(t, stored, g.log.state)
}

func TestWhichSnapshotsNeedAFill(t *testing.T) {
	for _, test := range []struct {
		name       string
		leaderTerm uint64
		at         position
		want       bool
	}{
		{"beyond the log", 3, position{Index: 6, Term: 3}, true},
		{"at an overridden entry", 3, position{Index: 5, Term: 3}, true},
		{"within the log", 3, position{Index: 5, Term: 2}, false},
		{"before the log", 3, position{Index: 3, Term: 2}, false},
		{"from an earlier leader", 2, position{Index: 6, Term: 2}, false},
	} {
		r := &replica{g: &group{log: newLog(state{Base: samplePosition})}, term: 3, committed: 4}
		r.g.log.append([]*pb.Entry{entryAt(5, 2)})
		r.snapshot = &pb.Message{Term: &test.leaderTerm, Snapshot: test.at.snapshot()}
		require.Equal(t, test.want, r.needsFill(), test.name)
	}
}

// A replica that waits for a fill may be elected as a last resort, or know of no leader.
func TestLeaderIsNotItsOwnSource(t *testing.T) {
	g := &group{n: &Node{o: Options{Self: "a"}}}
	for _, leader := range []uint64{1, 0} {
		r := &replica{g: g, id: 1, leader: leader, config: samplePosition.Config}
		require.Contains(t, []uint64{2, 3}, r.source())
	}
}

func withoutLog(t *testing.T, d *disk.Disk) *disk.Disk {
	dir, err := disk.FS(d).OpenRoot("data", false)
	require.NoError(t, err)
	require.NoError(t, errors.Join(vfs.RemoveAll(dir, DirName), dir.Sync(), dir.Close()))
	return d
}

// The entries in a founder's log may be older than what it has copied of another replica (G5).
func TestHalfFilledFounderDoesNotGoBack(t *testing.T) {
	script(t, func(r *rig) {
		m, _ := r.followers()
		leader := r.leader(0)
		m.broken = true
		r.commit(3)
		r.e.Sleep(2 * tick)
		r.w.Net().Isolate(m.Name())
		r.commit(3)
		m.node.RequestFill(0, ErrDamaged)
		r.e.Sleep(electionTimeout)
		copied := leader.toys[0].toyState
		m.toys[0].toyState = copied

		r.change(0, func(p *Placement) {
			seat, _ := p.seat(m.Name())
			p.Lineage, p.Founders = 2, []Replica{seat}
		})
		r.await("the replica to stop", 5*time.Second, func() bool { return m.node.groups[0].replica == nil })
		m.broken = false
		r.await("the founding", 5*time.Second, func() bool { return m.node.Status(0).Lineage == 2 })
		r.check(bytes.Equal(m.toys[0].Last, copied.Last), "the founder's state has gone back")
	})
}

// The WAL stays small while one group is stuck, and still has that group's entries.
func TestStuckGroupSurvivesCheckpoints(t *testing.T) {
	script(t, func(r *rig) {
		m, _ := r.followers()
		m.broken = true
		r.commit(5)
		r.e.Sleep(10 * time.Second)
		m.PowerLoss()
		r.heal()
		r.produce()
		r.e.Sleep(30 * time.Second)
		r.check(len(m.segments()) <= 4, "the WAL has %d segments", len(m.segments()))
	})
}

// G4: the base advances even if the entries were stored so long ago that the WAL has fallen idle.
func TestLateSyncAdvancesTheBase(t *testing.T) {
	script(t, func(r *rig) {
		m, _ := r.followers()
		m.broken = true
		r.commit(1)
		r.e.Sleep(3 * cutsKept * checkpointEvery)
		m.broken = false
		r.e.Sleep(3 * cutsKept * checkpointEvery)
		m.PowerLoss()
		r.awaitBoot()
		r.e.Sleep(2 * electionTimeout)
		r.check(m.toys[0].calls["Apply"] == 0, "synced entries are applied again")
	})
}

// A large backlog is applied without waiting for ticks, but a replica that cannot apply it must not
// spin.
func TestLargeBacklog(t *testing.T) {
	simulate(t, 2, sim.Policy{}, func(r *rig) {
		leader := r.leader(0)
		healthy, m := r.followers()
		for _, m := range r.members {
			m.SetLatency(sim.Latency{})
		}
		entry := wire.Append(nil, &toyEntry{Padding: make([]byte, eagerBytes)})
		unawaited := r.leader(1)
		unawaited.Process().Call("propose", env.Forever, func() {
			unawaited.node.Propose(&Proposal{Group: 1, Entry: entry})
		})
		r.e.Sleep(time.Millisecond)
		s := unawaited.node.Status(1)
		r.check(s.Applied == s.Commit, "a leader's backlog waits for a tick")

		leader.broken, m.broken = true, true
		leader.Process().Call("propose", env.Forever, func() {
			leader.node.Propose(&Proposal{Entry: entry}, &Proposal{Entry: entry})
		})
		last := leader.node.Status(0).Commit
		clear(m.toys[0].calls)
		r.await("the commit", electionTimeout, func() bool { return healthy.node.Status(0).Commit >= last })
		r.check(healthy.node.Status(0).Applied >= last, "the backlog waits for a tick")
		leader.disable()
		r.e.Sleep(electionTimeout)
		r.check(m.toys[0].calls["Apply"] <= 15, "a failing Apply is repeated without a pause")
	})
}

// Whether or not the leader's disk is fast, and even if it is busy, no entry waits for a tick.
func TestEntriesAreSentAtOnce(t *testing.T) {
	for _, sync := range []time.Duration{fastWrite / 10, 3 * tick / 2} {
		script(t, func(r *rig) {
			leader := r.leader(0)
			m, _ := r.followers()
			leader.slowSyncs(sync)
			r.commit(1)
			for i := range 5 {
				var want uint64
				leader.inspect(func(v *replica) { want = v.last + 1 })
				r.w.Go("producer", func() { _ = r.propose(leader, 0) })
				r.e.Sleep(tick / 5)
				m.inspect(func(v *replica) { r.check(v.last >= want, "entry %d is held back", i) })
			}
		})
	}
}

// Entries wait for a write on a fast disk. One that fails quickly is not about to end.
func TestFailingDiskIsNotFast(t *testing.T) {
	script(t, func(r *rig) {
		m := r.leader(0)
		m.SetLatency(sim.Latency{})
		m.SetFaults(sim.FaultPlan{NoSpace: 1_000_000, Only: isInWAL})
		r.w.Go("producer", func() { _ = r.propose(m, 0) })
		r.await("the failure", electionTimeout, func() bool { return m.node.writeErr != nil })
		r.check(!m.node.fastDisk, "the disk counts as fast")
	})
}

// The WAL fails between an append's sync and its return. A checkpoint goes on to use it.
func TestSuccessfulAppendKeepsTheWAL(t *testing.T) {
	path := t.TempDir()
	dir, err := env.OS().FS().OpenRoot(path, false)
	require.NoError(t, err)
	defer dir.Close()
	n := &Node{env: env.OS(), o: Options{Dir: dir}}
	var log *wal.Log
	n.o.WAL.OnDurable = func() { // a reader misses the active segment
		_ = os.RemoveAll(filepath.Join(path, DirName))
		reader := log.NewReader(log.Next() - 1)
		defer reader.Close()
		_, _, _, _ = reader.Next()
	}
	log, err = n.openWAL()
	require.NoError(t, err)
	defer log.Close()
	require.NoError(t, n.store.progress.open(dir, log.Next()))
	defer n.store.progress.file.Close()
	n.store.wal, n.store.records = log, [][]byte{{1}}
	require.NoError(t, n.tryAppend())
	require.Error(t, log.Err())
	require.True(t, n.store.wal == log)
}

// G10: only a late tick calls for a proof, or no leadership would begin while commits are slow.
func TestLeadershipBeginsOnSlowDisks(t *testing.T) {
	script(t, func(r *rig) {
		for _, m := range r.members {
			m.slowSyncs(tick + tick/2)
		}
		next, _ := r.followers()
		r.prefer(next.Name())
	})
}

func TestLeadership(t *testing.T) {
	script(t, func(r *rig) {
		m := r.leader(1)
		machine, l := m.toys[1], m.toys[1].l
		entry := func() []byte { return wire.Append(nil, &toyEntry{Message: message(0)}) }
		m.Process().Call("own", env.Forever, func() {
			index, err := l.Propose(entry())
			r.check(err == nil && l.Await(index) == nil, "an own proposal failed")
			r.check(bytes.Equal(machine.Last, message(0)), "Await returned before Apply")
			_, err = l.Propose(make([]byte, MaxEntry+1))
			r.check(errors.Is(err, ErrTooLarge), "got %v", err)

			r.w.Net().Isolate(m.Name())
			index, _ = l.Propose(wire.Append(nil, &toyEntry{}))
			r.check(errors.Is(l.Await(index), ErrUnknown), "Await outlived the leadership")
			_, err = l.Propose(entry())
			r.check(errors.Is(err, ErrNotLeader), "an ended leadership proposes")
		})
	})
}

// The toy of group 0 is awaited, and that of group 1 is hurried. A sync may hold up a few entries.
func TestUrgentEntriesDoNotWaitForATick(t *testing.T) {
	script(t, func(r *rig) {
		for group := range 2 {
			m, prompt := r.leader(group), 0
			for range 20 {
				want := message(r.proposed + 1)
				r.check(r.propose(m, group) == nil, "a proposal failed")
				if group == 1 {
					m.Process().Call("hurry", env.Forever, m.toys[group].l.Hurry)
				}
				if r.e.Sleep(tick / 10); bytes.Contains(m.toys[group].Messages, want) {
					prompt++
				}
			}
			r.check(prompt >= 15, "group %d applied only %d of 20 entries at once", group, prompt)
		}
	})
}

// Each poll of a waiting request would otherwise make a leader with a failing disk reopen its log.
func TestFailingApplyIsNotHurried(t *testing.T) {
	script(t, func(r *rig) {
		m := r.leader(1)
		toy, l := m.toys[1], m.toys[1].l
		m.broken = true
		r.check(r.propose(m, 1) == nil, "a proposal failed")
		before := toy.calls["Apply"]
		for range 100 {
			m.Process().Call("hurry", env.Forever, l.Hurry)
			r.e.Sleep(tick / 50)
		}
		tries := toy.calls["Apply"] - before
		r.check(tries > 0 && tries < 10, "Apply was tried %d times in two ticks", tries)
		m.broken = false
	})
}

// Nobody awaits the toy of group 1, so its entries share a call of Apply unless Await is called.
func TestOnlyAwaitedEntriesAreAppliedAtOnce(t *testing.T) {
	script(t, func(r *rig) {
		m, began := r.leader(1), r.w.Now()
		machine := m.toys[1]
		clear(machine.calls)
		for range 20 {
			r.check(r.propose(m, 1) == nil, "a proposal failed")
		}
		ticks := int(r.w.Now().Sub(began) / tick)
		r.check(machine.calls["Apply"] <= ticks+2, "%d calls in %d ticks", machine.calls["Apply"], ticks)

		began = r.w.Now()
		m.Process().Call("own", env.Forever, func() {
			for range 20 {
				index, _ := machine.l.Propose(wire.Append(nil, &toyEntry{}))
				r.check(machine.l.Await(index) == nil, "an own proposal failed")
			}
		})
		r.check(r.w.Now() < began.Add(10*tick), "Await waits for ticks")
	})
}

func TestRejectionsReachTheProposer(t *testing.T) {
	script(t, func(r *rig) {
		m := r.members[3]
		bad, large := &Proposal{Entry: []byte{0xff}}, &Proposal{Entry: make([]byte, MaxEntry+1)}
		m.Process().Call("propose", env.Forever, func() { m.node.Propose(bad, large) })
		r.check(wire.StatusOf(bad.Err) == wire.Invalid, "got %v", bad.Err)
		r.check(errors.Is(large.Err, ErrTooLarge), "got %v", large.Err)
	})
}

func TestLargeBatchTakesSeveralFrames(t *testing.T) {
	simulate(t, 0, sim.Policy{}, func(r *rig) {
		m, entry := r.members[3], bytes.Repeat([]byte{0xff}, wire.MaxBody/2+1)
		a, b := &Proposal{Entry: entry}, &Proposal{Entry: entry}
		m.Process().Call("propose", env.Forever, func() { m.node.Propose(a, b) })
		r.check(wire.StatusOf(b.Err) == wire.Invalid, "the leader has not judged it: %v", b.Err)
	})
}

func TestGroupThatHasRefusedGoesFirst(t *testing.T) {
	script(t, func(r *rig) {
		m, bad := r.members[3], []byte{0xff}
		for i, entry := range [][]byte{bad, bad, wire.Append(nil, &toyEntry{})} {
			r.proposed++
			p := &Proposal{Entry: wire.Append(nil, &toyEntry{Message: message(r.proposed)})}
			m.Process().Call("propose", env.Forever, func() {
				m.node.Propose(p, &Proposal{Group: 1, Entry: entry})
			})
			appended := r.decided[string(message(r.proposed))]
			r.check(appended == (i != 1) && appended == (p.Err == nil), "batch %d: %v", i, p.Err)
		}
	})
}

// An entry whose outcome is unknown has not been refused, so the rest of its batch goes on.
func TestUnknownOutcomeHoldsNoBatchBack(t *testing.T) {
	script(t, func(r *rig) {
		r.prefer("a", "b")
		m, entry := r.member("d"), wire.Append(nil, &toyEntry{})
		first, rest := &Proposal{Entry: entry}, &Proposal{Group: 1, Entry: entry}
		m.Process().Call("propose", env.Forever, func() {
			m.node.Propose(&Proposal{Entry: []byte{0xff}}) // so that group 0 goes first
			r.member("a").Pause(proposeTimeout)
			m.node.Propose(first, rest)
		})
		r.check(errors.Is(first.Err, ErrUnknown) && rest.Err == nil, "got %v and %v", first.Err, rest.Err)
	})
}

func TestBatchWithALeaderlessGroupStoresNothing(t *testing.T) {
	script(t, func(r *rig) {
		r.prefer("a", "b")
		r.w.Net().Partition("b", "d")
		r.e.Sleep(2 * electionTimeout)

		m, entry := r.member("d"), wire.Append(nil, &toyEntry{})
		led, leaderless := &Proposal{Entry: entry}, &Proposal{Group: 1, Entry: entry}
		m.Process().Call("propose", env.Forever, func() { m.node.Propose(led, leaderless) })
		r.check(errors.Is(led.Err, ErrNoLeader), "got %v", led.Err)
		r.check(errors.Is(leaderless.Err, ErrNoLeader), "got %v", leaderless.Err)
		r.commit(1)
	})
}

func TestSkewFollowsJumpsAndErrsLate(t *testing.T) {
	script(t, func(r *rig) {
		leader := r.leader(0)
		m, _ := r.followers()
		leader.JumpWall(-time.Minute)
		r.e.Sleep(electionTimeout)
		want := time.Duration(m.Wall()-leader.Wall()) + time.Hour
		leader.PowerLoss()
		r.e.Sleep(electionTimeout)
		m.JumpWall(time.Hour)
		got, ok := m.node.Skew(leader.Name())
		r.check(ok && got >= want && got < want+tick, "the skew is %v, not %v", got, want)
		got, ok = m.node.Skew(m.Name())
		r.check(ok && got == 0, "its own clock is %v off (%v)", got, ok)
		_, ok = m.node.Skew("e")
		r.check(!ok, "it knows the clock of a member that it has not heard")
	})
}

// Entries of a term may be applied after its leader has come back with another clock.
func TestLeaderSkewIgnoresItsNextProcess(t *testing.T) {
	script(t, func(r *rig) {
		leader := r.leader(0)
		m, _ := r.followers()
		term := m.node.Leader(0).Term
		want, _ := m.node.Skew(leader.Name())
		for _, other := range r.members {
			_, known := other.node.LeaderSkew(0, term)
			r.check(known == (other != r.members[3]), "%s misjudges the term", other.Name())
			_, known = other.node.LeaderSkew(0, term-1)
			r.check(!known, "%s knows the clock of an earlier term", other.Name())
		}
		leader.PowerLoss()
		leader.JumpWall(time.Hour)
		r.bootAll()
		r.await("a frame from the new process", electionTimeout, func() bool {
			skew, _ := m.node.Skew(leader.Name())
			return skew < want-time.Minute
		})
		got, ok := m.node.LeaderSkew(0, term)
		r.check(ok && (got-want).Abs() < tick, "the skew is %v (%v), not %v", got, ok, want)
	})
}

func TestNextChange(t *testing.T) {
	a, b, c, d := Replica{"a", 1, 0}, Replica{"b", 2, 0}, Replica{"c", 3, 0}, Replica{"d", 4, 0}
	voter := func(r Replica) ReplicaStatus { return ReplicaStatus{Replica: r, Voter: true, Current: true} }
	silent := func(r Replica) ReplicaStatus { return ReplicaStatus{Replica: r, Voter: true} }
	learner, filling := ReplicaStatus{Replica: d, Current: true}, ReplicaStatus{Replica: d}
	lost := &Placement{Wanted: []Replica{a, b, d}}
	moving := &Placement{Wanted: []Replica{a, b, d}, Leaving: []Replica{c}}
	const none = pb.ConfChangeUpdateNode
	for _, test := range []struct {
		name    string
		p       *Placement
		others  []ReplicaStatus
		kind    pb.ConfChangeType
		subject Replica
	}{
		{"a lost voter goes first", lost, []ReplicaStatus{voter(b), silent(c)}, pb.ConfChangeRemoveNode, c},
		{"unless it is needed", lost, []ReplicaStatus{silent(b), voter(c), filling}, none, Replica{}},
		{"two voters stay", lost, []ReplicaStatus{voter(c), filling}, pb.ConfChangeAddLearnerNode, b},
		{"a leaving one stays", moving, []ReplicaStatus{voter(b), voter(c)}, pb.ConfChangeAddLearnerNode, d},
		{"a learner must be current", moving, []ReplicaStatus{voter(b), voter(c), filling}, none, Replica{}},
		{"then it votes", moving, []ReplicaStatus{voter(b), voter(c), learner}, pb.ConfChangeAddNode, d},
		{"and replaces", moving, []ReplicaStatus{voter(b), voter(c), voter(d)}, pb.ConfChangeRemoveNode, c},
		{"no vote without a quorum", moving, []ReplicaStatus{silent(b), silent(c), learner}, none, Replica{}},
		{"the leader stays", &Placement{Wanted: []Replica{b, c, d}},
			[]ReplicaStatus{voter(b), voter(c), voter(d)}, none, Replica{}},
		{"an unwanted learner goes", &Placement{Wanted: []Replica{a, b, c}},
			[]ReplicaStatus{silent(b), silent(c), learner}, pb.ConfChangeRemoveNode, d},
	} {
		kind, subject := nextChange(test.p, append(test.others, voter(a)), a.ID)
		require.Equal(t, test.kind, kind, test.name)
		require.Equal(t, test.subject, subject, test.name)
	}
}
