package console

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster"
	"narad/cluster/health"
	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/internal/metastore"
	"narad/server/broker/auth"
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

func (l leader) AskStatuses() []cluster.MemberView { return l.AskMembers(true) }

func (leader) Call(rpc.Call, wire.Message) error { return rpc.ErrNotSent }
func (l leader) Moves() []cluster.Move           { return []cluster.Move{{From: deadMember, To: l.self}} }

func (leader) Joining() []metastore.Server { return []metastore.Server{{Node: "c"}} }

func (leader) Blocked(v cluster.MemberView) []cluster.Reason {
	if !v.Draining {
		return nil
	}
	return []cluster.Reason{{Code: "owner_dead", Message: "it is dead"}}
}

func TestOnlyAdministratorsSeeTheMembers(t *testing.T) {
	r := newRig(t, Config{Node: "a"})
	self := metastore.Member{ID: "a", Volume: "va"}
	r.console.SetCluster(Cluster{Member: leader{r.e.Metastore(), self}, Calls: leader{}})
	q, err := readQuery(nil)
	require.NoError(t, err)
	s := r.console.statusFor(q, func(a auth.Action, _, _ string) bool { return a != auth.Admin })
	require.Equal(t, []int{0, 0, 0}, []int{len(s.Nodes), len(s.Moves), len(s.Problems)})
	s = r.console.statusFor(q, everything)
	require.Equal(t, []string{"b", "dead"}, []string{s.Nodes[0].ID, s.Nodes[0].Status})
	require.Equal(t, []moveStatus{{From: "b", To: "a", Blocked: "source_dead"}}, s.Moves)
	require.Equal(t, health.Problem{Severe: true, Node: "b", Text: "b is not responding; its messages are unavailable until it returns (" + rpc.ErrNotSent.Error() + "). " +
		"If its disk is lost for good, start it with an empty data directory."}, s.Problems[0])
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

func TestReplicatedTopic(t *testing.T) {
	state := &metastore.State{}
	apply := func(c metastore.Change) {
		var err error
		state, err = state.Apply(c)
		require.NoError(t, err)
	}
	for _, id := range []string{"a", "b", "c"} {
		apply(metastore.PutMember(metastore.Member{ID: id, Volume: id, Level: metastore.Level}))
	}
	store := metastore.NewReplica(func(plan metastore.Plan) error {
		change, err := plan(state)
		apply(change)
		return err
	})
	store.Publish(state)
	info := metastore.Topic{
		Name: "t", ID: "0123456789abcdef", Partitions: 3, Replicas: 3,
		VisibilityMs: 1000, MaxInFlight: 1, MaxAckedAhead: 1,
	}
	require.NoError(t, store.Create(info))

	view := clusterView{
		state:      state,
		groups:     []cluster.GroupStatus{{Group: 1}, {Group: 2, Leader: "b", Missing: []string{"c"}, Lag: 5}},
		assignment: func(topic string, p int32) metastore.Assignment { return state.Placement(topic).Of(p) },
	}
	topic := view.topic(&info, "")
	require.Contains(t, view.verdict(&info, topic), health.TopicProblem{Kind: health.MissingCopy, Text: "no current copy on c"})
	require.Equal(t, "its copies have no leader", topic.Parts[0].Note)
	require.Equal(t,
		&cluster.Replication{Group: 2, Nodes: []string{"a", "b", "c"}, Missing: []string{"c"}, Lag: 5},
		topic.Parts[1].Replication)
}
