package workload

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/internal/metastore"
	"narad/internal/testutil/testsize"
	"narad/sim"
	"narad/sim/history"
	"narad/sim/scenario"
)

// A wider waiver, or a workload whose faults no longer meet its messages, fails no seed. It only
// makes "ok" mean less. The limits leave room for the chance that so few seeds are subject to.
func TestRunsJudgeWhatTheyUsedTo(t *testing.T) {
	testsize.Require(t, testsize.Long)
	type share struct {
		promise        history.Promise
		judged, tested int // percent of all claims
	}
	for _, tc := range []struct {
		profile Profile
		seeds   int
		atLeast []share
	}{
		{NodeProfile, 40, []share{
			{history.NoLoss, 55, 25}, {history.AckStays, 55, 30}, {history.LeaseHolds, 65, 0},
		}},
		{ClusterProfile, 20, []share{
			{history.NoLoss, 55, 15}, {history.AckStays, 80, 50}, {history.LeaseHolds, 75, 0},
		}},
		{EnumeratedProfile, 200, []share{
			{history.NoLoss, 80, 65}, {history.AckStays, 90, 0}, {history.LeaseHolds, 85, 1},
		}},
	} {
		t.Run(string(tc.profile), func(t *testing.T) {
			// Each seed has the same weight, because a few have a thousand times the calls of
			// others.
			judged, tested := make([]int, len(tc.atLeast)), make([]int, len(tc.atLeast))
			runs := make([]int, len(tc.atLeast))
			for _, r := range runSeeds(t, Options{Profile: tc.profile}, tc.seeds) {
				for i, want := range tc.atLeast {
					c := r.Promises[want.promise]
					if claims := c.Judged + c.AllWaived(); claims > 0 {
						judged[i] += 100 * c.Judged / claims
						tested[i] += 100 * c.Tested / claims
						runs[i]++
					}
				}
			}
			for i, want := range tc.atLeast {
				require.Positive(t, runs[i], "%v: never came up", want.promise)
				assert.GreaterOrEqual(t, judged[i]/runs[i], want.judged, "%v: percent judged", want.promise)
				assert.GreaterOrEqual(t, tested[i]/runs[i], want.tested, "%v: percent tested", want.promise)
			}
		})
	}
}

// A fault must excuse nothing that it cannot have caused.
func TestHarmlessFaultsWaiveNothing(t *testing.T) {
	const twoLeased = "produce t a b\nconsume t 2 --wait 2s\nsleep 2.5s\n"
	for name, text := range map[string]string{
		"a short pause before a handover": "nodes 3\ntopic t --replicas 3 --tracked\n" + twoLeased +
			"ack a\npause owner 1ms\nstop owner\nack b\nrestart",
		"an ack well before a failover": "nodes 3\ntopic t --replicas 3 --tracked\n" + twoLeased +
			"ack a b\nsleep 1.3s\npause owner 4s\nsleep 4s",
		"a disk that is low on space": "topic t --tracked\n" + twoLeased +
			"fill-disk --leave 500000\nsleep 3s\nack a b\nsleep 1s\ncrash\nrestart",
	} {
		t.Run(name, func(t *testing.T) {
			r := mustRun(t, playing(t, text, 1))
			for _, promise := range []history.Promise{history.AckStays, history.LeaseHolds} {
				assert.Equal(t, 2, r.Promises[promise].Judged, "%v: %v", promise, r.Promises.Waived())
			}
		})
	}
}

// A damaged message is excused only once the damage is reported, which its node may never get to
// do.
func TestDamageThatLeavesItsNodeIsExcused(t *testing.T) {
	for _, step := range []string{"move t other:t/0", "lose-disk owner:t"} {
		s, err := scenario.Parse("", "nodes 3\ntopic t\nproduce t a\nconsume t --wait 2s\n"+
			"flip-bit owner:t *.log --message a\n"+step)
		require.NoError(t, err)
		for seed := range uint64(10) {
			require.NoError(t, Run(Playing(&scenario.Run{Scenario: s, Seed: seed + 1})).Err, step)
		}
	}
}

// Neither a crash nor the loss of another disk excuses more than the damaged message, and only once
// it is reported. Two mutants rely on these scenarios.
func TestDamageIsSkippedAndReported(t *testing.T) {
	const sent = "topic t\nproduce t a\nproduce t b\nsleep 2s\n"
	for _, text := range []string{
		sent + "flip-bit *.log --message b\ncrash\nrestart\nproduce t c\nsleep 2s",
		"nodes 3\n" + sent + "flip-bit owner:t *.log --message a\nlose-disk other:t/0\nsleep 2s\ndrain t",
	} {
		for seed := range uint64(5) {
			mustRun(t, playing(t, text, seed+1))
		}
	}
}

// A pause lets requests pile up, which then change a topic several times before any client gets a
// response. The node may serve each of those versions.
func TestHistoryHasVersionsBetweenTwoCalls(t *testing.T) {
	r := newRun(Options{Profile: SparseProfile, Seed: 1})
	var limited *metastore.State
	r.plugins = append(r.plugins, &plugin{audit: func() {
		r.nodes[0].call("change topic", time.Minute, func(eng *engine.Core) {
			_, err := eng.CreateTopic(engine.TopicSpec{Name: "brief"})
			assert.NoError(t, err)
			_, err = eng.AlterTopic("brief", engine.TopicPatch{MaxSizeBytes: new(int64(300))})
			assert.NoError(t, err)
			limited = eng.Metastore().State()
			assert.NoError(t, eng.DeleteTopic("brief"))
		})
	}})
	require.NoError(t, r.drive())

	h := r.recorders[0]
	var limits []int64
	for _, v := range h.Topics {
		if v.Name == "brief" {
			limits = append(limits, v.MaxSize)
		}
	}
	assert.Equal(t, []int64{0, 300}, limits)
	assert.True(t, slices.ContainsFunc(h.Calls, func(c history.Call) bool {
		return c.Op == history.Purge && c.Topic == "brief"
	}))

	h.notice(limited)
	require.True(t, h.state == limited, "a restore brings back a version with a lower number")
}

func TestDrainWaitsForAnAckUnderWay(t *testing.T) {
	h := &recorder{run: &run{w: sim.New(sim.Options{})}, acking: map[int]*node{}}
	n := &node{nodeLog: nodeLog{history: h}}
	refused := n.begin(history.Call{Op: history.Ack})
	require.NotEmpty(t, h.missing())
	h.end(refused, engine.ErrUnavailable)
	n.begin(history.Call{Op: history.Delete})
	n.abandonAcks()
	require.Empty(t, h.acking)
}

// Each of these has failed although the product was right.
func TestNoFalseAlarms(t *testing.T) {
	for name, text := range map[string]string{
		"a child of a dead-letter topic": `
			topic dead --durable-leases
			topic kid --parent dead
			topic t --dead-letter dead --max-deliveries 1
			produce t a
			consume t
			nack a
			drain kid`,
		"a bad sector under the WAL's next write": `
			nodes 3
			topic t
			produce t a --via n1
			bad-sector n1 *.wal --message a
			produce t b --via n1`,
		"a leader that is cut off long after one of its links": `
			nodes 3
			topic t --replicas 3 --visibility 60s
			produce t a
			consume t
			cut owner other
			sleep 5s
			cut owner
			ack a --via owner &
			sleep 5s`,
		"a release that arrives after a later request": `
			nodes 3
			topic t --tracked
			produce t a
			consume t --via other
			cut all
			release a --via other
			extend a --via other`,
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(3) {
				mustRun(t, playing(t, text, seed+1))
			}
		})
	}
}
