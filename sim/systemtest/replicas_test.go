//go:build integration

package systemtest

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/cluster"
	"narad/cluster/health"
	"narad/sim/history"
	"narad/sim/traffic"
)

const (
	// failoverWindow is the age of the oldest ack that a failover may undo (REP-04).
	failoverWindow = time.Second
	// failoverTime is how long a dead leader may lack a successor (REP-03).
	failoverTime = 2 * time.Second
	// deposeTime is how long a leader may go on serving after it has lost its majority.
	deposeTime = 2 * time.Second
	// handoverTime bounds a graceful handover, from the seal until the new leader is known.
	handoverTime = 3 * time.Second
)

// addReplicas gives three copies to some topics, and adds wipes. Either the parent or the other
// topic of the traffic keeps one copy.
func (p *plan) addReplicas(rng *rand.Rand) {
	onOneNode := func(feature string) bool { return feature == "grown" || feature == "imported" }
	p.Features = slices.DeleteFunc(p.Features, onOneNode)
	p.Faults = slices.DeleteFunc(p.Faults, func(f string) bool { return f == "wipe" })
	p.Features, p.Faults = append(p.Features, "replicas"), append(p.Faults, "wipe")
	if rng.IntN(2) == 0 {
		p.Features = append(p.Features, "replicated-parent")
	}
	for range 1 + rng.IntN(3) {
		p.Steps = append(p.Steps, step{
			At: time.Duration(rng.Int64N(int64(faultPeriod))), For: time.Duration(1+rng.IntN(12)) * time.Second,
			Kind: "wipe", Node: rng.IntN(60), Aim: atAny, Variant: rng.IntN(60),
		})
	}
}

// replicated reports whether a topic has three copies in this run.
func (r *run) replicated(topic string) bool {
	family, number, _ := strings.Cut(topic, "-")
	switch {
	case !r.plan.has("replicas"):
		return false
	case topic == queueTopic, topic == emptyQueue, topic == "ballast":
		return true
	case topic == parent, topic == deadLetterTopic:
		return r.plan.has("replicated-parent")
	case topic == "torture-1":
		return !r.plan.has("replicated-parent")
	case topic == "replica":
		return r.plan.Seed%2 == 0
	case family == "chain":
		return r.isReplicatedStation(topic)
	case slices.Contains([]string{"unconsumed", "purged", "paused", "child"}, family):
		return number[len(number)-1]%2 == 0
	}
	return topic == traffic.JobTopic || topic == traffic.DeadJobTopic
}

// withCopies returns spec with the number of copies that its topic has in this run.
func (r *run) withCopies(spec client.TopicSpec) client.TopicSpec {
	if r.replicated(spec.Name) {
		spec.Replicas = 3
	}
	return spec
}

// awaitThreeCopies waits until "narad cluster status" succeeds, after which the cluster must
// survive the loss of another volume (REP-02).
func (r *run) awaitThreeCopies() bool {
	var stalled streak
	return !r.plan.has("replicas") || r.await("cluster status to succeed", healTimeout, func() error {
		var status health.Cluster
		if err := r.any().admin("GET", "members?detail=true", &status); err != nil {
			return err
		}
		for i := range status.Members {
			if r.era.Load() > 0 { // settled judges the messages that a recovery has left spilled
				report := &status.Members[i].Report
				report.Degraded = slices.DeleteFunc(report.Degraded, isSpill)
			}
		}
		problems := status.Problems()
		if len(problems) == 0 {
			return nil
		}
		err := fmt.Errorf("%+v", problems)
		// Bit rot beside a lost volume is beyond REP-02 if the third copy lags. The remedy skips
		// messages, so the run ends here. The replicas profile goes through it.
		text := err.Error()
		needsOperator := strings.Contains(text, "too few of their copies are intact")
		rotted := needsOperator && strings.Contains(text, "is damaged") && r.hasRotBesideALoss()
		if stalled.exceeds(2*time.Minute, r.now(), rotted) {
			r.gaveUp.Store(r.waive("no intact copy", "bit-rot"))
		}
		return err
	})
}

// hasRotBesideALoss reports whether a bit has flipped and a volume has been replaced. A flipped bit
// alone must be repaired without an operator.
func (r *run) hasRotBesideALoss() bool {
	faults := r.during(0, forever)
	return causeAmong(faults, "", []string{"bit-rot"}) != "" && causeAmong(faults, "", refills) != ""
}

// refills are the causes after which a node's replicas do not vote until they have been refilled.
var refills = []string{"wipe", "restore", "resurrect", "restored", "recover"}

func isSpill(degraded string) bool { return degraded == "messages_parked" }

// disruptions returns, by their beginning, the faults that can depose a leader without a handover or
// leave a group without a majority. A graceful stop becomes one when another node is absent too.
func (r *run) disruptions() (all []fault) {
	faults := r.during(0, forever)
	for _, f := range faults {
		alsoAbsent := func(g fault) bool {
			absent := g.Cause == "stop" || slices.Contains(refills, g.Cause)
			return absent && g.Node != f.Node && g.From <= f.To && g.To+handoverTime >= f.From
		}
		if k := historyKinds[f.Cause]; k != "" && k != history.Stop && k != history.Move && f.Cause != "forget" {
			all = append(all, f)
		} else if i := slices.IndexFunc(faults, alsoAbsent); i >= 0 && f.Cause == "stop" {
			f.From = max(f.From, faults[i].From)
			all = append(all, f)
		}
	}
	slices.SortStableFunc(all, func(a, b fault) int { return cmp.Compare(a.From, b.From) })
	return all
}

// isLoneCrash reports whether a disruption has only ended a process, while the rest of the cluster
// was well. Every group then keeps its majority, and no leader runs beside its successor.
func (r *run) isLoneCrash(f fault) bool {
	isAnother := func(g fault) bool { return g.Cause != "move" && (g.Node != f.Node || g.From != f.From) }
	crashed := f.Cause == "crash" || f.Cause == "power-loss"
	return crashed && !slices.ContainsFunc(r.during(f.From-rejoinTime, f.To+handoverTime), isAnother)
}

// undisruptedAfter returns the first time from t on at which no disruption is under way.
func (r *run) undisruptedAfter(t time.Duration) time.Duration {
	for _, f := range r.disruptions() {
		if f.From <= t {
			t = max(t, f.To)
		}
	}
	return t
}

// failovers returns what the disruptions allow in the replicated partitions whose leader they have
// changed. That never includes a lost message, a second copy or a reused offset.
func (r *run) failovers() (all []history.Fault) {
	for _, f := range r.disruptions() {
		var hit []history.Partition
		led := r.ownedBy(f.Node, f.To, f.To)
		for _, change := range r.during(f.From, r.undisruptedAfter(f.To)+rejoinTime) {
			if change.Cause != "move" || !r.replicated(change.Partitions[0].Topic) {
				continue
			}
			// Other faults may put off the election, and the node then counts as the owner meanwhile.
			if p := change.Partitions[0]; change.From <= f.To+rejoinTime || slices.Contains(led, p) {
				hit = append(hit, p)
			}
		}
		if k := historyKinds[f.Cause]; k == history.Stop || k == history.Crash || k == history.PowerLoss ||
			f.Cause == "disk-errors" { // the leader has ended, however late a successor comes
			hit = append(hit, r.withReplicas(r.ownedBy(f.Node, f.From, f.From), true)...)
		}
		if r.isLoneCrash(f) { // the successor undoes nothing, not even when it hands back
			f.To = f.From
			all = append(all, r.declare(f, history.Crash, hit))
		} else {
			f.To = min(f.To+deposeTime, forever)
			all = append(all, r.declare(f, history.Failover, hit))
		}
	}
	return all
}

// causeOfRefusal returns a disruption that explains why a produce to a replicated topic failed,
// or "". Unlike an ordinary produce, it needs other nodes.
func (r *run) causeOfRefusal(f failure) string {
	topic := queueTopic
	if rest, native := strings.CutPrefix(f.request, "POST /v1/topics/"); native {
		topic, _, _ = strings.Cut(rest, "/")
	}
	produces := strings.Contains(f.request, "/produce") || strings.HasSuffix(f.request, "/redrive")
	if !produces || f.request == mixedProduce || !r.replicated(topic) {
		return ""
	}
	lapsed := strings.Contains(f.text, "membership lease")
	movesPeer := func(g fault) bool { return g.Cause == "new-address" && g.Node != f.node }
	for _, d := range r.disruptions() {
		until := d.To + rejoinTime
		if r.isLoneCrash(d) && f.node != d.Node {
			until = d.From + failoverTime
		}
		// A node that has missed a peer's change of address waits for the old process by itself.
		if lapsed && d.Node == f.node && slices.ContainsFunc(r.during(d.From, d.To), movesPeer) {
			until += cluster.DeadAfter
		}
		if d.From <= f.ret && until >= f.call {
			return d.Cause
		}
	}
	if lapsed { // a new process has none until its first heartbeat
		return causeAmong(r.during(f.call-rejoinTime, f.ret), f.node, []string{"stop"})
	}
	return ""
}

// withFaults returns a run with replicas in which node a has owned torture-1/0 throughout.
func withFaults(faults ...fault) *run {
	r := &run{
		plan:    plan{Nodes: 3, Features: []string{"replicas"}},
		traffic: traffic.New(traffic.Config{}),
		tenures: []tenure{{partition: history.Partition{Topic: "torture-1"}, owner: "a", to: forever}},
	}
	r.traffic.SetTopic(r.plainTopic("torture-1"))
	for _, f := range faults {
		r.faults = append(r.faults, &f)
	}
	return r
}

// span returns a fault between two times in seconds.
func span(cause, node string, from, to time.Duration) fault {
	return fault{Cause: cause, Node: node, From: from * time.Second, To: to * time.Second}
}

func TestLoneStopExcusesNoRefusal(t *testing.T) {
	refusal := failure{request: "POST /v1/topics/torture-1/produce", node: "a", call: time.Minute, ret: time.Minute}
	wipe := span("wipe", "c", 20, 25)
	require.Equal(t, "stop", withFaults(wipe, span("stop", "b", 24, 70)).causeOfRefusal(refusal))
	require.Empty(t, withFaults(wipe, span("stop", "b", 30, 70)).causeOfRefusal(refusal), "after the refill")
	require.Empty(t, withFaults(wipe, span("stop", "c", 24, 70)).causeOfRefusal(refusal), "of the same node")
	later := span("wipe", "c", 65, 68)
	require.Empty(t, withFaults(span("stop", "b", 24, 70), later).causeOfRefusal(refusal), "before the wipe")
}

func TestLateFailoverNeedsAnUnbrokenOutage(t *testing.T) {
	excused := func(index int, wipedAt time.Duration) bool {
		change := span("move", "", 63, 66)
		change.Partitions = []history.Partition{{Topic: "torture-1", Index: index}}
		r := withFaults(span("hung-disk", "a", 18, 40), span("wipe", "b", wipedAt, 68), change)
		return slices.Contains(r.failovers()[0].Partitions, change.Partitions[0])
	}
	require.True(t, excused(0, 30))
	require.False(t, excused(0, 50), "a successor could have been elected in between")
	require.False(t, excused(1, 30), "another node led that partition")
}
