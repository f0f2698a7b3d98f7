package observe

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster"
	"narad/env"
	"narad/internal/certs"
	"narad/internal/health"
	"narad/internal/metastore"
	"narad/internal/transport/rpc"
	"narad/internal/transport/wire"
	"narad/server"
)

// leader fakes the leader of a cluster in which node b died during its decommission.
type leader struct {
	metastore.Store
	self metastore.Member
}

var deadMember = metastore.Member{ID: "b", Volume: "vb", Dead: true, Draining: true}

func (l leader) Members() []cluster.MemberView {
	return []cluster.MemberView{
		{Member: l.self, Leader: true}, {Member: deadMember, Load: metastore.Load{Owned: 2}},
	}
}

func (l leader) AskMembers(bool) []cluster.MemberView {
	views := l.Members()
	views[1].StatusErr = rpc.ErrNotSent
	return views
}

func (leader) Call(rpc.Call, wire.Message) error { return rpc.ErrNotSent }
func (l leader) Moves() []cluster.Move           { return []cluster.Move{{From: deadMember, To: l.self}} }
func (leader) Confirmed() (env.Instant, bool)    { return env.OS().Now().Add(-time.Hour), true }

func (leader) Joining() []metastore.Server { return []metastore.Server{{Node: "c"}} }

func (leader) Status() cluster.Status {
	return cluster.Status{
		Work:  cluster.Work{Quarantined: []cluster.QuarantinedCopy{{Bytes: 3}, {Bytes: 4}}},
		Stuck: []cluster.StuckMove{{Reason: cluster.Reason{Code: cluster.TargetFull}}},
	}
}

func (leader) Blocked(v cluster.MemberView) []cluster.Reason {
	if !v.Draining {
		return nil
	}
	return []cluster.Reason{{Code: "owner_dead", Message: "it is dead"}}
}

// join gives the rig's node some peers and records activity with them.
func (r *rig) join() {
	r.o.SetCluster(Cluster{
		Member: leader{r.e.Metastore(), metastore.Member{ID: r.o.config.Node, Volume: "va"}},
		Calls:  leader{}, Refused: func() uint64 { return 5 },
		Certificate: func() *certs.Bundle { return &certs.Bundle{NotAfter: time.Unix(77, 0)} },
	})
	for _, err := range []error{nil, nil, wire.Errorf(wire.Gone, ""), rpc.ErrNotSent} {
		r.o.Called(wire.OpAck, time.Millisecond, err)
	}
	r.o.ListenCluster(rpc.PeerTimingOut{Peer: "b", Calls: 3, Op: wire.OpConsume})
	r.o.ListenCluster(cluster.MoveEnded{MoveProgress: cluster.MoveProgress{Copied: 9}})
	r.o.ListenCluster(cluster.MemberChanged{Before: metastore.Member{Volume: "vb"}, After: deadMember})
	r.o.clusterLoops()[0].sources[0].read(r.t.Context())
}

func TestClusterSeries(t *testing.T) {
	r := newRig(t, Config{Node: "a"})
	require.NotContains(t, gather(t, r), "narad_moves_total")
	r.join()
	families := gather(t, r)
	for series, want := range map[[2]string]float64{
		{"member_alive", "node=a"}:                                        1,
		{"member_alive", "node=b"}:                                        0,
		{"member_partitions", "node=b"}:                                   2,
		{"cluster_rpc_requests_total", "op=ack outcome=ok"}:               2,
		{"cluster_rpc_requests_total", "op=ack outcome=rejected"}:         1,
		{"cluster_ack_forward_failures_total", "op=ack outcome=not_sent"}: 1,
		{"decommission_blocked", "node=b reason=owner_dead"}:              1,
		{"moves_blocked", "reason=source_dead"}:                           1,
		{"moves_blocked", "reason=target_full"}:                           1,
		{"moves_bytes_total", ""}:                                         9,
		{"quarantined_bytes", ""}:                                         7,
		{"raft_tls_cert_not_after_seconds", "kind=leaf"}:                  77,
	} {
		require.Equal(t, want, value(t, families, "narad_"+series[0], series[1]), series)
	}
	beat := value(t, families, "narad_member_heartbeat_last_success_timestamp_seconds", "")
	require.InDelta(t, time.Now().Add(-time.Hour).Unix(), beat, 120)
	r.close()
	require.Contains(t, r.log.String(), "member marked dead")
}

func TestOnlyAdministratorsSeeTheMembers(t *testing.T) {
	r := newRig(t, Config{Node: "a"})
	r.join()
	q, err := readQuery(nil)
	require.NoError(t, err)
	s := r.o.statusFor(q, func(a server.Action, _, _ string) bool { return a != server.ActionAdmin })
	require.Equal(t, []int{0, 0, 0}, []int{len(s.Nodes), len(s.Moves), len(s.Problems)})
	s = r.o.statusFor(q, everything)
	require.Equal(t, []string{"b", "dead"}, []string{s.Nodes[0].ID, s.Nodes[0].Status})
	require.Equal(t, []moveStatus{{From: "b", To: "a", Blocked: "source_dead"}}, s.Moves)
	require.Equal(t, health.Problem{Severe: true, Node: "b", Text: "b is not responding; its messages are unavailable until it returns (" + rpc.ErrNotSent.Error() + ")."}, s.Problems[0])
	require.Contains(t, s.Problems, health.Problem{Node: "b", Text: "Decommissioning b is blocked: it is dead."})
	require.Contains(t, s.Problems, health.Problem{Text: "c is still joining."})
}

// slowPeer responds to its first call at once, and lets later ones time out.
type slowPeer struct{ calls atomic.Int64 }

func (p *slowPeer) Call(c rpc.Call, _ wire.Message) error {
	if p.calls.Add(1) == 1 {
		return nil
	}
	time.Sleep(c.Budget)
	return rpc.ErrNotSent
}

// Requests share rounds, and do not wait for an unresponsive member.
func TestRounds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r rounds
		peer := &slowPeer{}
		c := &Cluster{Member: leader{self: metastore.Member{ID: "a"}}, Calls: peer}
		require.True(t, r.get(c, "a")[1].current)
		r.get(c, "a")
		require.EqualValues(t, 1, peer.calls.Load())

		time.Sleep(freshFor)
		began := time.Now()
		r.get(c, "a")
		r.get(c, "a")
		require.Equal(t, 2*roundWait, time.Since(began))
		time.Sleep(reportWait)
		b := r.get(c, "a")[1]
		require.True(t, b.down() && b.report != nil, "it keeps its last report")
		require.EqualValues(t, 2, peer.calls.Load())

		time.Sleep(roundUsable)
		began = time.Now()
		r.get(c, "a")
		require.Equal(t, reportWait, time.Since(began), "an old round is not shown")
	})
}
