package health

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/cluster"
	"narad/internal/metastore"
)

func TestProblems(t *testing.T) {
	refused := errors.New("refused")
	const quarantined = `c has quarantined data, which may hold messages: run "narad salvage DIR" there. ` +
		`"narad cluster members --detail" lists them.`
	toC := []cluster.BrokenLink{{Peer: "c", Error: "timeout"}}
	for name, c := range map[string]struct {
		change            func(a, c *cluster.MemberView)
		state             string // of c
		problems, notices Problems
	}{
		"healthy": {func(_, _ *cluster.MemberView) {}, "alive", nil, nil},
		"a leader that only the others know": {func(a, _ *cluster.MemberView) { a.Leader = false }, "alive",
			Problems{{Severe: true, Text: "This node does not know the leader, as after a start or during an election."}}, nil},
		"an empty volume": {func(_, c *cluster.MemberView) { c.Status, c.StatusErr, c.Empty = nil, refused, true }, "silent",
			Problems{{Severe: true, Node: "c", Text: metastore.ReplaceAdvice("c") + "."}}, nil},
		"a stalled topic is reported once": {
			func(a, c *cluster.MemberView) {
				a.Status.StuckMessages = []cluster.StuckMessage{{Topic: "t", Stalls: true, Seconds: 40}}
				c.Status.StuckMessages = []cluster.StuckMessage{{Topic: "t", Partition: 2, Offset: 7, Stalls: true, Seconds: 130}}
				c.Status.Limits = []cluster.ReachedLimit{{Name: LimitAckedAhead, Topic: "t"}}
			}, "alive",
			Problems{{Severe: true, Topic: "t", Text: "t: partition 2 has been stalled for 2 minutes at its acked-ahead " +
				`limit, waiting for the ack of message 7; "narad topic edit t --tracked" removes the limit.`}}, nil},
		"a job that never finishes": {
			func(_, c *cluster.MemberView) {
				c.Status.StuckMessages = []cluster.StuckMessage{{Topic: "t", Partition: 2, Offset: 7, Seconds: 3 * 86400}}
			}, "alive", nil,
			Problems{{Severe: true, Topic: "t", Text: "t: a job has been failing or put off for 3 days; fix its worker " +
				`or remove it: message 7 in "narad message ls t --partition 2".`}}},
		"broken link": {func(a, _ *cluster.MemberView) { a.BrokenLinks = toC }, "alive",
			Problems{{Severe: true, Node: "a", Text: "a cannot reach c: timeout."}}, nil},
		"a node that is down is reported once": {
			func(a, c *cluster.MemberView) { a.BrokenLinks, c.Status, c.StatusErr = toC, nil, refused }, "silent",
			Problems{{Severe: true, Node: "c", Text: "c is not responding; its messages are unavailable until it returns (refused). " + replaceDisk}}, nil},
		"dead but responding": {func(_, c *cluster.MemberView) { c.Dead = true }, "dead",
			Problems{{Severe: true, Node: "c", Text: "c is responding, but its heartbeats are not reaching the leader."}}, nil},
		"draining": {func(_, c *cluster.MemberView) { c.Draining, c.Voter, c.Status.NotReady = true, false, "leaving" }, "alive", nil, nil},
		"refused partitions": {func(_, c *cluster.MemberView) { c.Status.Refused = 2 }, "alive",
			Problems{{Severe: true, Node: "c", Text: "c cannot serve 2 of its partitions; see its log."}}, nil},
		"unreadable files": {func(_, c *cluster.MemberView) { c.Status.Degraded = []string{"reads_failing"} }, "alive",
			Problems{{Node: "c", Text: "c is degraded: reads failing."}, {Node: "c", Text: "If reads still fail on c " +
				"after a few minutes, replace its disk or its machine. Its log names the files."}}, nil},
		"a former copy fills the disk": {
			func(_, c *cluster.MemberView) {
				c.Status.Degraded = []string{"disk_full"}
				c.Status.Kept = []cluster.QuarantinedCopy{{Kind: "partition", Dir: "topics/t/p00000.aside-0"}}
			}, "alive",
			Problems{{Node: "c", Text: "c is degraded: disk full."}, {Node: "c", Text: "Quarantined copies " +
				`take up space on c: topics/t/p00000.aside-0. If they remain, run "narad salvage DIR" ` +
				"there, and then remove them."}}, Problems{{Node: "c", Text: quarantined}}},
		"a stuck child is reported once": {
			func(a, c *cluster.MemberView) {
				a.Status.StalledChildren = []cluster.StalledChild{{Parent: "t", Child: "dr", Remote: "far", State: "unavailable"}}
				c.Status.StalledChildren = []cluster.StalledChild{{Parent: "t", Child: "dr", Remote: "far", State: "forbidden", Stuck: true}}
			}, "alive",
			Problems{{Severe: true, Topic: "t", Text: `The remote child dr of t is stuck: forbidden on remote far; "narad topic children t" shows its lag.`}}, nil},
		"paused child": {
			func(a, _ *cluster.MemberView) {
				a.Status.StalledChildren = []cluster.StalledChild{{Parent: "t", Child: "dr", Remote: "far", State: "paused"}}
			}, "alive",
			nil, Problems{{Topic: "t", Text: `The remote child dr of t is not shipping: paused on remote far; "narad topic children t" shows its lag.`}}},
		"fork": {func(a, _ *cluster.MemberView) { a.Status.Forked = []string{"d"} }, "alive",
			Problems{{Severe: true, Node: "a", Text: `The metadata of a has forked from that of d, because older copies of raft/ were started. ` +
				`Stop all nodes, run "narad cluster recover --data-dir DIR" on one whose metadata is to stay, ` +
				`and "narad cluster restored --data-dir DIR" on the others; see "Forked metadata" in docs/operations/recovery.md.`}}, nil},
		"kept entries": {func(_, c *cluster.MemberView) { c.Status.Kept = []cluster.QuarantinedCopy{{Dir: "group-1-a.lost"}} }, "alive",
			nil, Problems{{Node: "c", Text: quarantined}}},
		"kept metadata": {func(_, c *cluster.MemberView) { c.Status.Kept = []cluster.QuarantinedCopy{{Dir: "raft.before"}} }, "alive", nil, nil},
		"quarantine": {func(_, c *cluster.MemberView) { c.Status.Work.Quarantined = make([]cluster.QuarantinedCopy, 1) }, "alive",
			nil, Problems{{Node: "c", Text: quarantined}}},
	} {
		var views []cluster.MemberView
		for _, id := range []string{"a", "b", "c"} {
			views = append(views, cluster.MemberView{Member: metastore.Member{ID: id}, Voter: true, Leader: id == "a", Status: &cluster.Status{}})
		}
		c.change(&views[0], &views[2])
		var got Cluster
		for _, v := range views {
			got.Members = append(got.Members, MemberOf(v))
		}
		require.Equal(t, c.state, got.Members[2].State(), name)
		require.Equal(t, c.problems, got.Problems(), name)
		require.Equal(t, c.notices, got.Notices(), name)
	}
}

// During a rolling restart, a node may know no leader for a moment.
func TestRecoveryIsAdvisedOnlyWithoutAMajority(t *testing.T) {
	up := MemberOf(cluster.MemberView{Voter: true, Status: &cluster.Status{NotReady: "no leader"}})
	down := Member{Voter: true, StatusError: "refused"}
	require.Contains(t, Cluster{Members: []Member{up, down, down}}.Problems()[0].Text, RegainLeader)
	require.NotContains(t, Cluster{Members: []Member{up, up, down}}.Problems()[0].Text, RegainLeader)
}
