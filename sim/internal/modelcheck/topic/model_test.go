package topic

import (
	"testing"

	"narad/internal/testsize"
	"narad/sim/internal/modelcheck"
)

const maxStates = 20_000_000

var rulesWithout = Rules{Wait: LiveNodes, Creates: true, Ask: true, Checked: true, Confirm: true,
	Verified: true, Caught: true, Back: Follow, First: true, Applied: true, Pending: true, Start: true,
	List: true, Order: true}

// The bounds are: topic changes, deaths, nodes with an empty replica, and lost directories.
var small = Bounds{2, 1, 0, 0}

func holds(t *testing.T, r Rules, b Bounds) {
	t.Helper()
	result := modelcheck.All(Model(r, b), maxStates)
	if t.Log(b, result); result.Violation != "" || !result.Complete {
		t.Fail()
	}
}

// breaks checks that disabling a rule leads to the given violation.
func breaks(t *testing.T, wrong int, b Bounds, without func(*Rules)) {
	t.Helper()
	r := rulesWithout
	without(&r)
	result := modelcheck.All(Model(r, b), maxStates)
	if t.Log(result); result.Violation != wrongs[wrong] {
		t.Errorf("expected: %s", wrongs[wrong])
	}
}

func TestDesign(t *testing.T) {
	holds(t, rulesWithout, Bounds{1, 1, 0, 0})
	holds(t, rulesWithout, Bounds{1, 0, 1, 1})
}

func TestDesignWithLargerBounds(t *testing.T) {
	testsize.Require(t, testsize.Soak)
	bounds := []Bounds{small, {3, 0, 1, 0}, {2, 0, 1, 1}, {1, 1, 1, 0}, {1, 2, 0, 0}}
	for _, b := range bounds {
		holds(t, rulesWithout, b)
	}
}

// Random walks in a model too large to explore exhaustively.
func TestDesignOnWalks(t *testing.T) {
	if r := modelcheck.Walk(Model(rulesWithout, Bounds{4, 2, 1, 1}), 1, 1000, 60); r.Violation != "" {
		t.Error(r)
	} else {
		t.Log(r)
	}
}

// If the leader can order a message relative to the name's current incarnation, then no message
// from before a delete reappears either. In this model it always can.
func TestAges(t *testing.T) {
	testsize.Require(t, testsize.Soak)
	r := rulesWithout
	r.Back, r.Strict = ByAge, true
	holds(t, r, small)
}

// A purge is acknowledged even if node 2 never applies it, once node 2 is marked dead.
func TestNoCallBlocks(t *testing.T) {
	testsize.Require(t, testsize.Soak)
	for wait, want := range map[Wait]bool{LiveNodes: true, AllNodes: false} {
		r := rulesWithout
		r.Wait = wait
		m := Model(r, small)
		m.Wrong = func(s State) string {
			if s.acked > 1 && s.applied[1] == 1 {
				return "acknowledged without node 2"
			}
			return ""
		}
		if result := modelcheck.All(m, maxStates); (result.Violation != "") != want {
			t.Error(wait, result)
		}
	}
}

// 1. a client purges the topic: incarnation 2 has the name now
// 2. the change is acknowledged
// 3. node 1 accepts a message for incarnation 1: 202
// 4. node 1 applies entry 2
// 5. node 1 discards the message
func TestWithoutWait(t *testing.T) {
	breaks(t, 1, small, func(r *Rules) { r.Wait = NoNodes })
}

// 1. a client deletes the topic
// 2. the change gets a 503: not applied everywhere yet
// 3. a client creates the topic: incarnation 2
// 4. the change is acknowledged
// 5. node 1 accepts a message for incarnation 1: 202
// 6. node 1 applies entry 2
// 7. node 1 applies entry 3
// 8. node 1 discards the message
func TestWithoutCreates(t *testing.T) {
	breaks(t, 1, small, func(r *Rules) { r.Creates = false })
}

// 1. a client purges the topic: incarnation 2 has the name now
// 2. node 1 has had no response from the leader for a while: its membership lease expires
// 3. the leader has not heard from node 1 for too long
// 4. node 1 is marked dead
// 5. node 2 applies entry 2
// 6. the change is acknowledged
// 7. node 1 accepts a message for incarnation 1: 202
// 8. node 1 applies entry 2
// 9. node 1 applies entry 3
// 10. node 1 discards the message
func TestWithoutFollow(t *testing.T) {
	breaks(t, 1, small, func(r *Rules) { r.Back = Discard })
}

// The cost of Follow: the node cannot know about the purge, and nobody can tell that the purge came
// after the message.
//
//  1. node 1 has had no response from the leader for a while: its membership lease expires
//  2. node 1 accepts a message for incarnation 1: 202
//  3. a client purges the topic: incarnation 2 has the name now
//  4. node 1 applies entry 2
//  5. node 1 redirects the message to incarnation 2
//  6. the owner creates the directory of incarnation 2
//  7. the owner adds incarnation 2 to its list
//  8. the owner commits the message to incarnation 2
func TestFollowIsNotStrict(t *testing.T) {
	breaks(t, 2, small, func(r *Rules) { r.Strict = true })
}

// 1. a client deletes the topic
// 2. the change gets a 503: not applied everywhere yet
// 3. a client creates the topic: incarnation 2
// 4. node 1 applies entry 2
// 5. node 2 applies entry 2
// 6. the change is acknowledged
// 7. node 1 does not know the topic: 404
func TestWithoutAsk(t *testing.T) {
	breaks(t, 3, small, func(r *Rules) { r.Ask = false })
}

// 1. node 1 accepts a message for incarnation 1: 202
// 2. a client purges the topic: incarnation 2 has the name now
// 3. node 1 applies entry 2
// 4. the owner creates the directory of incarnation 2
// 5. the owner adds incarnation 2 to its list
// 6. the owner commits the message to incarnation 2
func TestWithoutChecked(t *testing.T) {
	breaks(t, 2, small, func(r *Rules) { r.Checked = false })
}

// 1. node 1 starts with its partitions and the replica as of entry 0
// 2. node 1 accepts a message for incarnation 1: 202
// 3. node 1 discards the message
func TestWithoutConfirm(t *testing.T) {
	breaks(t, 1, Bounds{2, 0, 1, 0}, func(r *Rules) { r.Confirm = false })
}

// 1. a client deletes the topic
// 2. the change gets a 503: not applied everywhere yet
// 3. a client creates the topic: incarnation 2
// 4. node 1 applies entry 2
// 5. node 2 applies entry 2
// 6. the change is acknowledged
// 7. node 1 accepts a message for incarnation 2: 202
// 8. node 1 discards the message
func TestWithoutVerified(t *testing.T) {
	breaks(t, 1, small, func(r *Rules) { r.Verified = false })
}

// Nothing is lost without this rule: a response from a verified leader is enough. Checking the
// local replica first saves requests.
func TestCaughtIsForSpeed(t *testing.T) {
	testsize.Require(t, testsize.Soak)
	r := rulesWithout
	r.Caught = false
	holds(t, r, Bounds{1, 1, 1, 0})
	holds(t, r, Bounds{2, 0, 1, 1})
}

// 1. a client purges the topic: incarnation 2 has the name now
// 2. the leader has not heard from node 1 for too long
// 3. node 1 is marked dead
// 4. node 2 applies entry 2
// 5. the change is acknowledged
// 6. node 1 accepts a message for incarnation 1: 202
// 7. node 1 applies entry 2
// 8. node 1 applies entry 3
// 9. node 1 discards the message
func TestWithoutFirst(t *testing.T) {
	breaks(t, 1, small, func(r *Rules) { r.First = false })
}

//  1. a client purges the topic: incarnation 2 has the name now
//  2. node 1 has had no response from the leader for a while: its membership lease expires
//  3. the leader has not heard from node 1 for too long
//  4. node 1 is marked dead
//  5. the leader hears from node 1 again
//  6. node 1 gets a response from the leader: its membership lease is renewed
//  7. node 2 applies entry 2
//  8. the change is acknowledged
//  9. node 1 accepts a message for incarnation 1: 202
//
// 10. node 1 applies entry 2
// 11. node 1 applies entry 3
// 12. node 1 applies entry 4
// 13. node 1 discards the message
func TestWithoutApplied(t *testing.T) {
	testsize.Require(t, testsize.Soak)
	breaks(t, 1, small, func(r *Rules) { r.Applied = false })
}

//  1. node 1 has had no response from the leader for a while: its membership lease expires
//  2. the leader has not heard from node 1 for too long
//  3. node 1 gets a response from the leader: its membership lease is renewed
//  4. a client purges the topic: incarnation 2 has the name now
//  5. node 1 is marked dead
//  6. node 2 applies entry 2
//  7. the change is acknowledged
//  8. node 1 accepts a message for incarnation 1: 202
//  9. node 1 applies entry 2
//
// 10. node 1 applies entry 3
// 11. node 1 discards the message
func TestWithoutPending(t *testing.T) {
	breaks(t, 1, small, func(r *Rules) { r.Pending = false })
}

// 1. a client purges the topic: incarnation 2 has the name now
// 2. node 1 applies entry 2
// 3. node 2 applies entry 2
// 4. the change is acknowledged
// 5. node 1 starts with its partitions and the replica as of entry 1
// 6. node 1 accepts a message for incarnation 1: 202
// 7. node 1 applies entry 2
// 8. node 1 discards the message
func TestWithoutStart(t *testing.T) {
	breaks(t, 1, Bounds{2, 0, 1, 0}, func(r *Rules) { r.Start = false })
}

// 1. the disk loses the directory of incarnation 1
// 2. the owner creates the directory of incarnation 1
func TestWithoutList(t *testing.T) {
	breaks(t, 4, Bounds{2, 0, 0, 1}, func(r *Rules) { r.List = false })
}

// 1. a client purges the topic: incarnation 2 has the name now
// 2. node 1 applies entry 2
// 3. the owner adds incarnation 2 to its list
func TestWithoutOrder(t *testing.T) {
	breaks(t, 5, small, func(r *Rules) { r.Order = false })
}
