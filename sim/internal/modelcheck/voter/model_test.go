package voter

import (
	"testing"

	"narad/internal/testsize"
	"narad/sim/internal/modelcheck"
)

const maxStates = 20_000_000

var rulesWithout = Rules{NewID: true, Named: true, RemoveOld: true, CaughtUp: true, AllEmpty: true,
	OneBegins: true, Ready: Known, Notified: true}

var (
	replaced = Bounds{Term: 4, Topics: 1, Lost: 2}
	restored = Bounds{Term: 4, Topics: 1, Copies: 1, Restarts: 1}
	begun    = Bounds{Term: 3, Topics: 1, Lost: 2}
)

func holds(t *testing.T, r Rules, b Bounds, fresh bool) {
	t.Helper()
	result := modelcheck.All(Model(r, b, fresh), maxStates)
	if t.Logf("%+v %v", b, result); result.Violation != "" || !result.Complete {
		t.Fail()
	}
}

// breaks checks that disabling a rule leads to the given violation.
func breaks(t *testing.T, wrong int, b Bounds, fresh bool, without func(*Rules)) {
	t.Helper()
	r := rulesWithout
	without(&r)
	result := modelcheck.All(Model(r, b, fresh), maxStates)
	if t.Log(result); result.Violation != wrongs[wrong] {
		t.Errorf("expected: %s", wrongs[wrong])
	}
}

func TestDesign(t *testing.T) {
	holds(t, rulesWithout, Bounds{Term: 3, Topics: 1, Lost: 1}, false)
	holds(t, rulesWithout, Bounds{Term: 2, Lost: 1}, true)
}

func TestDesignWithLargerBounds(t *testing.T) {
	testsize.Require(t, testsize.Soak)
	holds(t, rulesWithout, replaced, false)
	holds(t, rulesWithout, restored, false)
	holds(t, rulesWithout, Bounds{Term: 4, Topics: 1, Lost: 1, Copies: 1}, false)
	holds(t, rulesWithout, begun, true)
	holds(t, rulesWithout, Bounds{Term: 4, Topics: 1, Lost: 1, Back: 1}, false)
}

// A restored volume cannot be detected by its start count.
//
//  1. leader 1 appends the creation of topic 1
//  2. the volume of machine 2 is copied
//  3. leader 1 sends its log to machine 2
//  4. machine 2 starts with the copy of its volume
//  5. machine 2 is elected, with its own vote and those of 3
//  6. leader 2 sends its log to machine 1
func TestStartCountMissesRestore(t *testing.T) {
	testsize.Require(t, testsize.Soak)
	breaks(t, 1, restored, false, func(r *Rules) { r.Notified, r.Marks = false, Lower })
}

// The same holds even if all nodes are always connected and know each other's latest count.
//
//  1. leader 1 appends the creation of topic 1
//  2. the volume of machine 2 is copied
//  3. leader 1 sends its log to machine 2
//  4. machine 2 starts with the copy of its volume
//  5. machine 2 is elected, with its own vote and those of 3
//  6. leader 2 sends its log to machine 1
func TestStartCountMissesRestoreWhenConnected(t *testing.T) {
	testsize.Require(t, testsize.Soak)
	breaks(t, 1, restored, false, func(r *Rules) { r.Notified, r.Marks, r.All = false, Equal, true })
}

// The same holds even if a volume counts every write. Machine 3 cannot know what only machine 1 has
// seen, so no marker suffices and the operator must declare the restore.
//
//  1. leader 1 appends the creation of topic 1
//  2. the volume of machine 2 is copied
//  3. leader 1 sends its log to machine 2
//  4. machine 2 starts with the copy of its volume
//  5. machine 2 is elected, with its own vote and those of 3
//  6. leader 2 sends its log to machine 1
func TestWriteCountMissesRestore(t *testing.T) {
	breaks(t, 1, restored, false, func(r *Rules) { r.Notified, r.Marks = false, Writes })
}

// A write count suffices only if all nodes are always connected.
func TestWriteCountDetectsRestoreWhenConnected(t *testing.T) {
	testsize.Require(t, testsize.Soak)
	r := rulesWithout
	r.Notified, r.Marks, r.All = false, Writes, true
	holds(t, r, Bounds{Term: 3, Topics: 1, Copies: 1}, false)
}

// 1. leader 1 appends the creation of topic 1
// 2. leader 1 sends its log to machine 2
// 3. the volume of machine 1 is lost, it starts with an empty one
// 4. machine 3 is elected, with its own vote and those of 1
// 5. leader 3 sends its log to machine 1
func TestWithoutNewID(t *testing.T) {
	breaks(t, 1, replaced, false, func(r *Rules) { r.NewID = false })
}

// 1. leader 1 appends the creation of topic 1
// 2. leader 1 sends its log to machine 2
// 3. the volume of machine 1 is lost, it starts with an empty one
// 4. machine 3 is elected, with its own vote and those of 1
// 5. leader 3 sends its log to machine 1
func TestWithoutNamed(t *testing.T) {
	breaks(t, 1, replaced, false, func(r *Rules) { r.Named = false })
}

// 1. the volume of machine 1 is lost, it starts with an empty one
// 2. machine 1 bootstraps a cluster of 1 servers
// 3. machine 1 is elected, with its own vote only
func TestWithoutAllEmpty(t *testing.T) {
	breaks(t, 1, replaced, false, func(r *Rules) { r.AllEmpty = false })
}

// Without this rule, every initial member bootstraps the cluster when all are empty.
//
//  1. machine 1 learns that machine 2 is empty
//  2. machine 1 learns that machine 3 is empty
//  3. machine 2 learns that machine 1 is empty
//  4. machine 1 bootstraps a cluster of 3 servers
//  5. machine 1 is elected, with its own vote and those of 3
//  6. the volume of machine 3 is lost, it starts with an empty one
//  7. machine 2 learns that machine 3 is empty
//  8. machine 2 bootstraps a cluster of 3 servers
//  9. leader 1 sends its log to machine 2
func TestWithoutOneBegins(t *testing.T) {
	breaks(t, 2, begun, true, func(r *Rules) { r.OneBegins = false })
}

// It is unsafe to report ready as soon as a node has a leader and the data.
//
//  1. the volume of machine 2 is lost, it starts with an empty one
//  2. leader 1 removes the old server of machine 2
//  3. leader 1 sends its log to machine 3
//  4. leader 1 adds the new server of machine 2 without a vote
//  5. leader 1 sends its log to machine 2
func TestReadyWithData(t *testing.T) {
	breaks(t, 4, replaced, false, func(r *Rules) { r.Ready = HasData })
}

// A hashicorp/raft server denies its vote to a candidate that is not a voter in its own, older log.
//
//  1. the volume of machine 2 is lost, it starts with an empty one
//  2. leader 1 removes the old server of machine 2
//  3. leader 1 sends its log to machine 3
//  4. leader 1 adds the new server of machine 2 without a vote
//  5. leader 1 sends its log to machine 2
//  6. leader 1 sends its log to machine 3
//  7. leader 1 gives the new server of machine 2 a vote
//  8. leader 1 sends its log to machine 2
func TestReadyWithVote(t *testing.T) {
	breaks(t, 4, replaced, false, func(r *Rules) { r.Ready = HasVote })
}

// Nothing is lost without this rule. It only shortens the time for which all nodes must be up.
func TestCaughtUpIsForSpeed(t *testing.T) {
	testsize.Require(t, testsize.Soak)
	r := rulesWithout
	r.CaughtUp = false
	holds(t, r, replaced, false)
}

// The group regains full strength after a loss only if the old server is removed. Otherwise it
// remains one of four voters forever, and none of the others may be down.
func TestRemoveOld(t *testing.T) {
	for _, remove := range []bool{true, false} {
		r := rulesWithout
		r.RemoveOld = remove
		m := Model(r, Bounds{Term: 4, Topics: 1, Lost: 1}, false)
		m.Wrong = func(s State) string {
			if s.lost != 0 && (world{Rules: r}).ready(&s) {
				return "whole again"
			}
			return ""
		}
		if result := modelcheck.All(m, maxStates); (result.Violation != "") != remove {
			t.Error(remove, result)
		}
	}
}

// With one of three servers lost and another down, no leader can be elected, so the lost server
// cannot be removed until the other returns.
func TestOneLostOneDown(t *testing.T) {
	m := Model(rulesWithout, replaced, false)
	m.Steps(m.First, func(s State, what string, a, _ int) {
		if s.lost != 0 && a == 3 && (s.electable(1) || !s.electable(-1)) {
			t.Error(what)
		}
	})
}
