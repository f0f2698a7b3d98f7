package cluster

import (
	"fmt"
	"maps"
	"reflect"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"narad/engine"
	"narad/env"
	"narad/internal/metastore"
	"narad/internal/metastore/metastoretest"
)

// The planner converges for any cluster: draining members end up empty, new members get their
// share, and dead members keep all their partitions.
func TestPlannerSettles(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		store := metastoretest.NewStore()
		apply := func(c metastore.Change) {
			require.NoError(t, store.Propose(func(*metastore.State) (metastore.Change, error) { return c, nil }))
		}
		join := func(prefix string, filling bool) {
			for i := range rapid.IntRange(1, 4).Draw(t, prefix) {
				id := fmt.Sprint(prefix, i)
				apply(metastore.PutMember(metastore.Member{ID: id, Volume: id, Level: metastore.Level, Filling: filling}))
			}
		}
		join("old", false)
		for i := range rapid.IntRange(1, 4).Draw(t, "topics") {
			topic := metastoretest.Topic(fmt.Sprint("t", i), i+1)
			topic.Partitions = rapid.Int32Range(1, 12).Draw(t, "partitions")
			require.NoError(t, store.Create(topic))
		}
		require.True(t, nextStep(store.State(), &moveTracker{}).IsNone(), "nothing moves without a cause")
		for _, m := range store.State().Members() {
			m.Dead, m.Draining = rapid.Bool().Draw(t, "dead"), rapid.Bool().Draw(t, "draining")
			apply(metastore.PutMember(m))
		}
		join("new", true)
		before := store.State()
		for steps := 0; ; steps++ {
			require.Less(t, steps, 200)
			moves := movesOf(store.State())
			require.LessOrEqual(t, len(moves), 8)
			if step := nextStep(store.State(), &moveTracker{}); !step.IsNone() {
				apply(step)
			} else if len(moves) > 0 {
				m := rapid.SampledFrom(moves).Draw(t, "done")
				apply(metastore.Flip(m.PartitionEpoch))
			} else {
				break
			}
		}
		requireSettled(t, before, store.State())
	})
}

func requireSettled(t *rapid.T, before, after *metastore.State) {
	p := newPlanner(after, &moveTracker{})
	heaviest := p.weight[p.receivers[len(p.receivers)-1].ID]
	for _, m := range before.Members() {
		require.False(t, p.member(m.ID).Filling)
		switch {
		case m.Dead:
			require.Equal(t, before.Load(m.ID), after.Load(m.ID))
		case m.Draining:
			require.Zero(t, p.weight[m.ID])
		case m.Filling:
			require.GreaterOrEqual(t, p.weight[m.ID], heaviest-1)
		}
	}
}

// planning is a metastore and a tracker whose rounds the test runs.
type planning struct {
	*testing.T
	metastore.Store
	tracker moveTracker
}

// newPlanning returns members a, b and c, of which a owns all partitions of the topic "t".
func newPlanning(t *testing.T, partitions int32) *planning {
	p := &planning{T: t, Store: metastoretest.NewStore()}
	p.edit("a", nil)
	topic := metastoretest.Topic("t", 1)
	topic.Partitions = partitions
	require.NoError(t, p.Create(topic))
	p.edit("b", nil)
	p.edit("c", nil)
	return p
}

func (p *planning) edit(id string, change func(*metastore.Member)) { edit(p.T, p, id, change) }

func (p *planning) next() metastore.Change { return nextStep(p.State(), &p.tracker) }

// at returns the current epoch of a partition of "t".
func (p *planning) at(partition int32) metastore.PartitionEpoch {
	topic, _ := p.Get("t")
	return metastore.PartitionEpoch{
		Topic: "t", Incarnation: topic.ID, Partition: partition,
		Epoch: p.State().Placement("t").Of(partition).Epoch,
	}
}

// round gives the tracker reports from the listed members, and returns the newly stuck moves.
func (p *planning) round(after time.Duration, reports map[string]*Status) []StuckMove {
	return p.tracker.update(p.State(), reports, p.tracker.now.Add(after))
}

// failAt starts moving partition 0, and lets its target fail until the move is stuck.
func (p *planning) failAt(to string) {
	apply(p.T, p, metastore.SetTarget(p.at(0), to))
	require.Len(p.T, p.round(time.Second, failing(to, 0)), 1)
}

func failing(target string, copied int64) map[string]*Status {
	move := MoveProgress{Topic: "t", Failures: maxFailures, Copied: copied, Total: copied}
	return map[string]*Status{target: {Work: Work{Moves: []MoveProgress{move}}}}
}

func filling(m *metastore.Member) { m.Filling = true }

func TestPlannerHasNoStep(t *testing.T) {
	for name, prepare := range map[string]func(*planning){
		"no member can receive": func(p *planning) {
			p.edit("a", draining)
			p.edit("b", dead)
			p.edit("c", dead)
		},
		"the filling member is full": func(p *planning) {
			p.edit("b", filling)
			p.round(0, map[string]*Status{"b": {DiskFull: true}})
		},
	} {
		p := newPlanning(t, 2)
		prepare(p)
		require.True(t, p.next().IsNone(), name)
	}
}

// move starts moving partitions of "t".
func (p *planning) move(to string, partitions ...int32) {
	for _, partition := range partitions {
		apply(p.T, p, metastore.SetTarget(p.at(partition), to))
	}
}

// childOnB gives "t" a child, of which b owns all partitions.
func (p *planning) childOnB(number int) {
	parent, _ := p.Get("t")
	child := metastoretest.Topic(fmt.Sprint("child", number), number)
	child.Partitions = parent.Partitions
	for _, hidden := range []bool{true, false} {
		p.edit("a", func(m *metastore.Member) { m.Draining = hidden })
		p.edit("c", func(m *metastore.Member) { m.Draining = hidden })
		if hidden {
			require.NoError(p.T, p.Create(child))
		}
	}
	link := metastore.Link{Child: child.Name, Epoch: string(child.ID)}
	tie := metastore.ParentLink{Parent: "t", ParentID: parent.ID, Link: link}
	require.NoError(p.T, p.Propose(metastore.Attach(tie, child.ID)))
}

func TestPlannerWaitsForSickMembers(t *testing.T) {
	stalled := &Status{NotReady: engine.ErrDiskStalled.Error()}
	for _, reports := range []map[string]*Status{
		{"b": nil}, {"b": {Faulty: true}}, {"a": {FailedBeats: 1}}, {"a": stalled},
	} {
		p := newPlanning(t, 6)
		p.move("c", 0, 1)
		p.edit("b", filling)
		p.round(0, reports)
		require.True(t, p.next().IsNone(), reports)
		p.edit("a", draining)
		require.Equal(t, reports["a"] != nil, p.next().Move == nil, reports)
	}
}

func TestFillingEndsWithItsLastMove(t *testing.T) {
	p := newPlanning(t, 4)
	p.edit("b", filling)
	p.round(0, map[string]*Status{"b": {Work: Work{Partial: []metastore.PartitionEpoch{p.at(2)}}}})
	require.Equal(t, metastore.SetTarget(p.at(2), "b"), p.next(), "a copy can resume")
	p.failAt("b")
	apply(t, p, p.next())
	p.round(0, nil)
	require.Equal(t, metastore.SetTarget(p.at(1), "b"), p.next(), "partition 0 has failed")
	p.move("b", 1, 2)
	require.True(t, p.next().IsNone())

	// FAN-02: a has the parent of everything that b could give.
	p = newPlanning(t, 2)
	p.childOnB(2)
	p.childOnB(3)
	filled, _ := p.State().Member("a")
	p.edit("a", filling)
	require.Equal(t, metastore.PutMember(filled), p.next())
}

func TestWhenARebalancingMoveIsCancelled(t *testing.T) {
	p := newPlanning(t, 1)
	cancels := func(reports map[string]*Status) bool {
		p.round(time.Second, reports)
		return reflect.DeepEqual(metastore.CancelMove(p.at(0)), p.next())
	}
	p.move("b", 0)
	reports := failing("b", 0)
	reports["a"], reports["c"] = &Status{DiskFull: true}, &Status{DiskFull: true}
	require.True(t, cancels(reports), "it needs no better target")
	reports["b"].Work.Moves[0].Failure = SourceFailing
	require.False(t, cancels(reports))

	p.childOnB(2)
	require.False(t, cancels(nil))
	p.edit("b", filling)
	require.True(t, cancels(nil), "FAN-02")
	require.False(t, cancels(map[string]*Status{"a": nil}))
	p.edit("b", func(m *metastore.Member) { m.Filling, m.Draining = false, true })
	require.True(t, cancels(nil))
	p.edit("a", dead)
	require.False(t, cancels(nil), "the target may have the only copy")
}

// Neither another move's failures, nor those that a source's absence explains, count.
func TestMoveIsBlamedOnlyForItsOwnFailures(t *testing.T) {
	p := newPlanning(t, 2)
	p.move("b", 0)
	others := []MoveProgress{
		{Topic: "u", Failures: maxFailures}, {Topic: "t", Partition: 1, Failures: maxFailures},
	}
	require.Empty(t, p.round(0, map[string]*Status{"b": {Work: Work{Moves: others}}}))
	reports := failing("b", 0)
	reports["a"] = nil
	require.Empty(t, p.round(time.Second, reports))
	require.Empty(t, p.round(sourceGrace-1, failing("b", 0)))
	require.Len(t, p.round(1, failing("b", 0)), 1)
}

func TestMoveThatKeepsRestartingIsStuck(t *testing.T) {
	p := newPlanning(t, 1)
	p.edit("a", draining)
	restart := func(reports map[string]*Status) []StuckMove {
		apply(t, p, metastore.CancelMove(p.at(0)))
		p.move("b", 0)
		require.Empty(t, p.tracker.stuckReason(movesOf(p.State())[0]))
		return p.round(time.Second, reports)
	}
	p.failAt("b")
	require.Len(t, restart(failing("b", 0)), 1)
	require.Equal(t, p.tracker.now.Add(2*moveBackoff), p.tracker.history(p.at(0), "b").retryAt)
	for range maxRestarts {
		require.Empty(t, restart(nil))
	}
	require.Len(t, restart(nil), 1)
	for range 2 * maxRestarts {
		restart(map[string]*Status{"a": nil})
	}
	require.Empty(t, p.round(sourceGrace, nil), "the source's absence explains these")
}

func TestFailureIsReportedUntilTheMoveRecovers(t *testing.T) {
	p := newPlanning(t, 1)
	p.edit("a", draining)
	reported := func(target string, copied int64, failures int) bool {
		reports := failing(target, copied)
		reports[target].Work.Moves[0].Failures = failures
		p.round(time.Second, reports)
		return len(p.tracker.stuckMoves(p.State())) > 0
	}
	p.failAt("b")
	require.True(t, reported("b", 0, 0))
	require.True(t, reported("b", 1, 1))
	require.True(t, reported("b", 0, 0), "starting again is no progress")
	for _, id := range []string{"a", "b"} {
		p.edit(id, dead)
		require.Empty(t, p.tracker.stuckMoves(p.State()), "Move.Blocked reports this")
		p.edit(id, func(m *metastore.Member) { m.Dead = false })
	}
	p.move("c", 0) // the death of b has cancelled its move
	require.True(t, reported("c", 0, 0))
	require.False(t, reported("c", 1, 0))
	apply(t, p, metastore.CancelMove(p.at(0)))
	require.True(t, reported("c", 1, 0), "the move that advanced has ended")
	p.edit("a", func(m *metastore.Member) { m.Draining = false })
	require.False(t, reported("c", 1, 0), "the partition no longer has to move")
}

func TestFailureEndsWhenThePartitionHasMoved(t *testing.T) {
	p := newPlanning(t, 1)
	p.edit("a", draining)
	p.failAt("b")
	apply(t, p, metastore.CancelMove(p.at(0)))
	p.move("c", 0)
	apply(t, p, metastore.Flip(p.at(0)))
	p.round(time.Second, nil)
	require.Empty(t, p.tracker.stuckMoves(p.State()))
}

func TestFullTargetIsAvoidedUntilTheCopyFits(t *testing.T) {
	p := newPlanning(t, 1)
	p.move("b", 0)
	for _, room := range []int64{10, 99, 100} {
		reports := failing("b", 0)
		reports["b"].Work.Moves[0].Total, reports["b"].MoveRoom = 100, room
		p.round(time.Second, reports)
		require.Equal(t, room < 100, p.tracker.history(p.at(0), "b").retryAt > p.tracker.now, room)
	}
}

func TestMoveIsCancelledOnlyForABetterTarget(t *testing.T) {
	p := newPlanning(t, 1)
	p.edit("a", draining)
	p.failAt("b")
	require.Equal(t, metastore.CancelMove(p.at(0)), p.next())
	apply(t, p, p.next())
	p.failAt("c")
	require.True(t, p.next().IsNone(), "the other target has failed too")
	stuck := p.tracker.stuckMoves(p.State())
	require.Equal(t, "c", stuck[0].To, "the latest failure is reported")

	// FAN-02: the only target has the same partition of a child.
	p = newPlanning(t, 1)
	p.edit("a", draining)
	p.edit("c", dead)
	parent, _ := p.Get("t")
	child := metastoretest.Topic("child", 2)
	require.NoError(t, p.Create(child))
	link := metastore.Link{Child: "child", Epoch: string(child.ID)}
	tie := metastore.ParentLink{Parent: "t", ParentID: parent.ID, Link: link}
	require.NoError(t, p.Propose(metastore.Attach(tie, child.ID)))
	apply(t, p, metastore.SetTarget(p.at(0), "b"))
	require.True(t, p.next().IsNone())
}

func TestDoomedDrainDoesNotDelayFilling(t *testing.T) {
	p := newPlanning(t, 3)
	for partition := range int32(2) {
		apply(t, p, metastore.SetTarget(p.at(partition+1), "b"))
		apply(t, p, metastore.Flip(p.at(partition+1)))
	}
	p.edit("a", draining)
	p.edit("c", filling)
	p.tracker.routes = map[route]*routeHistory{routeOf(p.at(0), "b"): {
		StuckMove: StuckMove{Reason: Reason{Code: SourceFailing}}, retryAt: env.Forever,
	}}
	require.Equal(t, metastore.SetTarget(p.at(1), "c"), p.next())
}

// blaming returns the reports of a target whose moves of the first partitions of "t" fail.
func blaming(code, target string, partitions int32) map[string]*Status {
	var work Work
	for i := range partitions {
		move := MoveProgress{Topic: "t", Partition: i, Failures: maxFailures, Failure: code}
		work.Moves = append(work.Moves, move)
	}
	return map[string]*Status{target: {Work: work}}
}

// A failure counts against the target's other moves only if the target may have caused it, and
// against the partition's other routes only if the source has.
func TestWhatAFailedMoveForetells(t *testing.T) {
	for code, next := range map[string]string{
		TargetFailing: "c", SourceFailing: "b", CopyUnverifiable: "b",
	} {
		p := newPlanning(t, 2)
		p.edit("a", draining)
		p.move("b", 0)
		require.Len(t, p.round(0, blaming(code, "b", 1)), 1)
		apply(t, p, metastore.CancelMove(p.at(0)))
		require.Equal(t, metastore.SetTarget(p.at(1), next), p.next(), code)

		apply(t, p, p.next())
		_, doomed := newPlanner(p.State(), &p.tracker).drain()
		require.Equal(t, code == SourceFailing, doomed, code)
		p.round(moveBackoff, nil)
		_, doomed = newPlanner(p.State(), &p.tracker).drain()
		require.False(t, doomed, code)
	}
}

// All slots are taken by stuck moves from a to c, and b has one partition.
func TestSlotsOfStuckMoves(t *testing.T) {
	setUp := func(more map[string]*Status) *planning {
		p := newPlanning(t, MaxMoves+1)
		p.move("b", MaxMoves)
		apply(t, p, metastore.Flip(p.at(MaxMoves)))
		for partition := range int32(MaxMoves) {
			p.move("c", partition)
		}
		p.round(0, nil)
		reports := blaming(SourceFailing, "c", MaxMoves)
		maps.Copy(reports, more)
		require.Len(t, p.round(stallTimeout, reports), MaxMoves)
		p.edit("b", draining)
		return p
	}
	p := setUp(nil)
	require.Equal(t, metastore.CancelMove(p.at(MaxMoves-1)), p.next(), "a better move evicts one")
	p.edit("a", dead)
	require.Equal(t, metastore.SetTarget(p.at(MaxMoves), "c"), p.next(), "their source is dead")
	p = setUp(map[string]*Status{"a": nil})
	require.Equal(t, metastore.SetTarget(p.at(MaxMoves), "c"), p.next(), "their source is silent")

	p = setUp(map[string]*Status{"a": {DiskFull: true}})
	p.tracker.reports["c"].DiskFull = true
	require.True(t, p.next().IsNone(), "a move that is expected to fail evicts none")

	p = setUp(nil)
	p.edit("b", func(m *metastore.Member) { m.Draining = false })
	filled, _ := p.State().Member("b")
	p.edit("b", filling)
	require.Equal(t, metastore.PutMember(filled), p.next(), "this step needs no slot")
}

func TestAdvancingMoveIsNotStuck(t *testing.T) {
	p := newPlanning(t, 1)
	apply(t, p, metastore.SetTarget(p.at(0), "b"))
	require.Empty(t, p.round(time.Second, failing("b", 10)))
	require.Len(t, p.round(time.Second, failing("b", 10)), 1)
}

// A round may be so late that the move is never seen to recover in between.
func TestMoveStaysStuckAfterItsSourceReturns(t *testing.T) {
	p := newPlanning(t, 1)
	apply(t, p, metastore.SetTarget(p.at(0), "b"))
	p.round(0, nil)
	require.Len(t, p.round(stallTimeout, map[string]*Status{"a": nil}), 1)
	p.round(sourceGrace, nil)
	require.Equal(t, p.tracker.now.Add(moveBackoff), p.tracker.history(p.at(0), "b").retryAt)
}

// MOV-14: the target's copy protects a move from a dead source only while the target lives.
func TestAbortable(t *testing.T) {
	p := newPlanning(t, 2)
	check := func(partition int32) error {
		_, err := abortable(p.State(), "t", partition, "")
		return err
	}
	require.ErrorIs(t, check(-1), engine.ErrTopicNotFound)
	apply(t, p, metastore.SetTarget(p.at(0), "b"))
	p.edit("a", dead)
	require.ErrorContains(t, check(0), "b may have the only copy")
	p.edit("b", dead)
	require.NoError(t, check(0))

	require.ErrorContains(t, check(1), "not moving")
	require.ErrorIs(t, check(2), engine.ErrTopicNotFound)
	require.NoError(t, p.Create(metastoretest.Topic("u", 2)))
	_, err := abortable(p.State(), "u", 0, "")
	require.ErrorContains(t, err, "not moving")
	_, err = abortable(p.State(), "none", 0, "")
	require.ErrorIs(t, err, engine.ErrTopicNotFound)
}
