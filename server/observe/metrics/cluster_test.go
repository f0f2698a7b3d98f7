package metrics

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster"
	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/env"
	"narad/internal/certs"
	"narad/internal/metastore"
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

func (l leader) Moves() []cluster.Move        { return []cluster.Move{{From: deadMember, To: l.self}} }
func (leader) Confirmed() (env.Instant, bool) { return env.OS().Now().Add(-time.Hour), true }

func (l leader) Status() cluster.Status {
	return cluster.Status{
		Groups: []cluster.GroupStatus{
			{Group: 1, Leader: l.self.ID, Missing: []string{"b"}, Lag: 6},
			{Group: 2, Leader: "c"},
			{Group: 3, Error: "the disk is full"},
		},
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
	r.m.SetCluster(Cluster{
		Member:      leader{r.e.Metastore(), metastore.Member{ID: r.m.config.Node, Volume: "va"}},
		Refused:     func() uint64 { return 5 },
		Certificate: func() *certs.Bundle { return &certs.Bundle{NotAfter: time.Unix(77, 0)} },
	})
	for _, err := range []error{nil, nil, wire.Errorf(wire.Gone, ""), rpc.ErrNotSent} {
		r.m.Called(wire.OpAck, time.Millisecond, err)
	}
	r.m.ListenCluster(rpc.PeerTimingOut{Peer: "b", Calls: 3, Op: wire.OpConsume})
	r.m.ListenCluster(cluster.MoveEnded{MoveProgress: cluster.MoveProgress{Copied: 9}})
	r.m.clusterLoops()[0].sources[0].read(r.t.Context())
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
		{"replication_leader", "group=1"}:                                 1,
		{"replication_leader", "group=2"}:                                 0,
		{"replication_has_leader", "group=2"}:                             1,
		{"replication_has_leader", "group=3"}:                             0,
		{"replication_copy_failing", "group=3"}:                           1,
		{"replication_missing_copies", "group=1"}:                         1,
		{"replication_lag_entries", "group=1"}:                            6,
		{"moves_bytes_total", ""}:                                         9,
		{"quarantined_bytes", ""}:                                         7,
		{"raft_tls_cert_not_after_seconds", "kind=leaf"}:                  77,
	} {
		require.Equal(t, want, value(t, families, "narad_"+series[0], series[1]), series)
	}
	require.Len(t, families["narad_replication_missing_copies"].GetMetric(), 1)
	beat := value(t, families, "narad_member_heartbeat_last_success_timestamp_seconds", "")
	require.InDelta(t, time.Now().Add(-time.Hour).Unix(), beat, 120)
}
