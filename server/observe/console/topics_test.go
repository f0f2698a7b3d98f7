package console

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/cluster"
	"narad/cluster/health"
	"narad/engine"
	"narad/engine/ledger"
	"narad/engine/private"
	"narad/internal/metastore"
	"narad/server/broker/auth"
)

// A partition blocked by one leased message is flagged on its topic's page and in the list of
// problems, even when the table shows other topics.
func TestStatusNamesAHeldPartition(t *testing.T) {
	r := newRig(t, Config{Node: "n1"})
	_, err := r.e.CreateTopic(engine.TopicSpec{Name: "orders", Partitions: 2, MaxAckedAhead: 1})
	require.NoError(t, err)
	r.produce("orders", 1, 4)
	r.dispatched()
	held := r.consume("orders", 1)
	second := r.consume("orders", 1)
	status := func() status {
		r.console.fresh.at = time.Time{}
		return askData(t, r, "topic=orders&q=none", everything)
	}
	require.Empty(t, status().Problems)

	require.NoError(t, r.e.Ack("orders", second.Handle))
	s := status()
	require.Equal(t, health.Verdict{{
		Kind: health.Blocked, Remedy: health.AheadRemedy("orders"),
		Text: "partition 1 is at its acked-ahead limit (1), waiting for the ack of message 0",
	}}, s.Topic.Notes)
	require.Equal(t, "at its acked-ahead limit (1), waiting for the ack of message 0", s.Topic.Parts[1].Note)
	require.Equal(t, health.Problems{{Text: "orders: partition 1 is at its acked-ahead limit (1), waiting for the ack of message 0.", Topic: "orders"}}, s.Problems)

	require.NoError(t, r.e.Ack("orders", held.Handle))
	require.Empty(t, status().Problems)
}

func TestTroubleComesFirst(t *testing.T) {
	topics := []topicStatus{
		{Name: "quiet"}, {Name: "busy", figures: figures{Waiting: 900}},
		{Name: "idle", Notes: health.Verdict{{}}}, {Name: "lossy", Notes: health.Verdict{{Severe: true}}},
		{Name: "down", Notes: health.Verdict{{Kind: health.Unavailable, Severe: true}}},
	}
	q, err := readQuery(nil)
	require.NoError(t, err)
	require.Equal(t, []string{"down", "lossy", "idle", "busy", "quiet"}, names(status{Topics: pageOf(topics, q)}))
}

// Totals count each partition once, at its owner, and never mix in old figures.
func TestClusterTotals(t *testing.T) {
	info := &metastore.Topic{Name: "orders", ID: "new", Partitions: 5}
	node := func(id string, r topicReport, waiting map[int32]int64) member {
		r.Parts = map[int32]partitionStatus{}
		for p, n := range waiting {
			r.Parts[p] = partitionStatus{figures: figures{Waiting: n}}
		}
		m := member{report: &nodeReport{Topics: map[string]topicReport{"orders": r}}, current: true, at: time.Now()}
		m.ID = id
		return m
	}
	c := &clusterView{
		members: []member{
			node("a", topicReport{ID: "new", Consumers: 1, History: history{In: series{1, 2}}}, map[int32]int64{0: 1, 1: 9000}),
			node("b", topicReport{ID: "new", Consumers: 2, History: history{In: series{10, 20, 30}}, Spilled: map[int32]int64{2: 7}},
				map[int32]int64{1: 20}),
			node("c", topicReport{ID: "new", Consumers: 4, History: history{In: series{500}}}, map[int32]int64{2: 300}),
			node("d", topicReport{ID: "purged"}, map[int32]int64{3: 4000}),
		},
		assignment: func(_ string, partition int32) metastore.Assignment {
			return metastore.Assignment{Owner: []string{"a", "b", "c", "d", ""}[partition]}
		},
	}
	c.members[2].current, c.members[2].StatusErr = false, planted
	for range 2 { // adding up must not change the reports
		all := c.topic(info, "")
		require.Equal(t, figures{Partitions: 5, Unavailable: 2, Unknown: 1, Waiting: 21, Spilled: 7, Consumers: 3}, all.figures)
		require.Equal(t, series{10, 21, 32}, all.History.In)
		down := all.Parts[2]
		require.Equal(t, []any{"its owner is silent", int64(300), true}, []any{down.Note, down.Waiting, down.StaleS > 0})
	}
	require.Equal(t, figures{Partitions: 1, Waiting: 20, Consumers: 2}, c.topic(info, "b").figures)

	c.members[1].Dead = true // but responding
	require.Equal(t, "its owner is dead", c.topic(info, "").Parts[1].Note)
}

func TestChartsBeginAtTheLatestRestart(t *testing.T) {
	info := metastore.Topic{Name: "orders", ID: "new", Partitions: 1}
	node := func(id string, waiting series) member {
		r := &nodeReport{Topics: map[string]topicReport{"orders": {ID: "new", History: history{Waiting: waiting}}}}
		r.Vitals.History.Accepted = make(series, len(waiting))
		m := member{report: r, current: true, at: time.Now()}
		m.ID = id
		return m
	}
	view := &clusterView{
		members:    []member{node("a", series{5, 5, 5, 5}), node("restarted", series{7, 7})},
		views:      []private.TopicView{{Topic: info}},
		assignment: func(string, int32) metastore.Assignment { return metastore.Assignment{Owner: "a"} },
	}
	mayRead := func(action auth.Action, _, _ string) bool { return action == auth.Read }
	for node, want := range map[string]series{"": {12, 12}, "a": {5, 5, 5, 5}} {
		s := new(Console).summarize(view, statusQuery{node: node, order: "trouble", page: 1, size: 10}, mayRead)
		require.Equal(t, want, s.Totals.History.Waiting)
		require.Equal(t, len(want), s.Samples)
	}
}

func TestConsumersOfASilentMemberAreNotCalledAbsent(t *testing.T) {
	c := &clusterView{members: []member{{current: true}, {}}}
	detail := &topicDetail{Parts: []partitionStatus{{figures: figures{Waiting: 1, AgeS: 60}}}}
	require.Empty(t, c.verdict(&metastore.Topic{}, detail))
	c.members[1].Dead = true
	require.Equal(t, health.NoConsumers, c.verdict(&metastore.Topic{}, detail)[0].Kind)
}

func TestStatusOfATrackedTopic(t *testing.T) {
	r := newRig(t, Config{})
	_, err := r.e.CreateTopic(engine.TopicSpec{Name: "jobs", Partitions: 1, MaxInFlight: 1, Tracked: true})
	require.NoError(t, err)
	require.NoError(t, r.e.Produce(engine.Message{Topic: "jobs", Payload: []byte("x"), Delay: time.Hour}))
	r.produce("jobs", 0, 1)
	r.consume("jobs", 0)
	s := askData(t, r, "topic=jobs", everything)
	require.EqualValues(t, 1, s.Topic.Delayed)
	require.Empty(t, s.Topic.Notes, "the partition is at its in-flight limit, but nothing is waiting")

	require.NoError(t, r.e.Close())
	obstacle := filepath.Join(r.dir, "topics/jobs/p00000", ledger.JournalName+".tmp")
	require.NoError(t, os.MkdirAll(filepath.Join(obstacle, "x"), 0o700)) // fails each checkpoint
	r.open(engine.Options{})
	r.produce("jobs", 0, 1)
	require.NoError(t, r.e.Nack("jobs", r.consume("jobs", 0).Handle)) // a change to be saved
	awaitFailing := func(want bool) {
		require.Eventually(t, func() bool {
			r.poll()
			return r.m.Topics()[0].Partitions[0].LedgerFailing == want
		}, time.Minute, 10*time.Millisecond)
	}
	awaitFailing(true)
	require.Contains(t, askData(t, r, "", everything).Problems[0].Text, "Ledgers that cannot be written: 1")
	// RemoveAll takes several steps, between which a checkpoint can reuse the name.
	require.NoError(t, os.Rename(obstacle, filepath.Join(t.TempDir(), "obstacle")))
	awaitFailing(false)
}

// ORD-15
func TestStatusNamesBlockingKeys(t *testing.T) {
	r := newRig(t, Config{})
	_, err := r.e.CreateTopic(engine.TopicSpec{Name: "jobs", Partitions: 1, Ordered: true})
	require.NoError(t, err)
	for range 3 {
		require.NoError(t, r.e.Produce(engine.Message{Topic: "jobs", Key: []byte("ann"), Payload: []byte("x")}))
	}
	_, err = r.e.Stats("jobs") // reads ahead
	require.NoError(t, err)
	s := askData(t, r, "topic=jobs", everything)
	require.True(t, s.Topic.Settings.Ordered)
	require.Equal(t, []private.Blocker{{Key: "ann", Behind: 2}}, s.Topic.Parts[0].Blockers)

	onlyRead := func(a auth.Action, _, _ string) bool { return a == auth.Read }
	s = askData(t, r, "topic=jobs", onlyRead)
	require.Equal(t, []private.Blocker{{Behind: 2}}, s.Topic.Parts[0].Blockers)
}

// Deleting a job is no sign of a consumer, nor of a success.
func TestDeletionLeavesTheVerdict(t *testing.T) {
	r := newRig(t, Config{})
	spec := engine.TopicSpec{Name: "jobs", Partitions: 1, Tracked: true}
	_, err := r.e.CreateTopic(spec)
	require.NoError(t, err)
	r.produce("jobs", 0, 20)
	for range 12 {
		later := private.Action{Op: private.OpNackAfter, For: time.Hour}
		require.NoError(t, r.e.Apply("jobs", r.consume("jobs", 0).Handle, later))
	}
	r.sample()

	api, err := client.New(r.serve(nil).URL, client.Options{})
	require.NoError(t, err)
	defer api.Close()
	for m, err := range api.OpenMessages(t.Context(), "jobs", client.MessageFilter{All: true}) {
		require.NoError(t, err)
		require.NoError(t, api.DeleteMessages(t.Context(), "jobs", []string{m.Name}, client.ActionOptions{})[0])
		break
	}
	r.sample()
	notes := askData(t, r, "topic=jobs", everything).Topic.Notes
	require.Contains(t, notes, health.TopicProblem{Kind: health.Failing, Text: "jobs are failing"})
	r.poll()
	require.EqualValues(t, rateStep.Milliseconds(), r.console.Signs(&r.m.Topics()[0]).SinceConsumerMs)
}

// The backoffs of a single job soon outlast the samples.
func TestSlowFailuresMarkATopic(t *testing.T) {
	r := newRig(t, Config{})
	spec := engine.TopicSpec{Name: "jobs", Partitions: 1}
	spec.Ordered = true
	_, err := r.e.CreateTopic(spec)
	require.NoError(t, err)
	for range 2 {
		require.NoError(t, r.e.Produce(engine.Message{Topic: "jobs", Key: []byte("k"), Payload: []byte("x")}))
	}
	isFailing := func() bool {
		r.poll()
		notes := askData(t, r, "topic=jobs", everything).Topic.Notes
		return slices.ContainsFunc(notes, func(p health.TopicProblem) bool { return p.Kind == health.Failing })
	}
	for range cluster.FailureStreak {
		require.False(t, isFailing())
		require.NoError(t, r.e.Apply("jobs", r.consume("jobs", 0).Handle, private.Action{Op: private.OpNackAfter}))
		for range time.Minute / rateStep {
			r.sample()
		}
	}
	require.True(t, isFailing())

	require.NoError(t, r.e.Ack("jobs", r.consume("jobs", 0).Handle))
	for range rateSamples + 1 {
		r.sample()
	}
	require.False(t, isFailing())
}
