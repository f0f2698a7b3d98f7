package move

import (
	"reflect"
	"strings"
	"testing"

	"narad/internal/testsize"
	"narad/sim/internal/modelcheck"
)

// soak enables models that take minutes and 2.5 GB.
func soak() bool { return testsize.AtLeast(testsize.Soak) }

// rulesWithout has all rules enabled except the named ones.
func rulesWithout(off ...string) (r Rules) {
	v := reflect.ValueOf(&r).Elem()
	for i := range v.NumField() {
		v.Field(i).SetBool(true)
	}
	for _, name := range off {
		v.FieldByName(name).SetBool(false)
	}
	return r
}

func TestDesignHolds(t *testing.T) {
	for i, b := range []Bounds{
		{Nodes: 2, Messages: 1, Moves: 1, Crashes: 1, Cuts: 1},
		{Nodes: 2, Messages: 1, Moves: 1, Crashes: 1, Wipes: 1},
		{Nodes: 2, Messages: 2, Moves: 1, Crashes: 1, Cuts: 1, LostResponses: 1},
		{Nodes: 2, Messages: 2, Moves: 2, Crashes: 1, Cuts: 1},
		{Nodes: 2, Messages: 2, Moves: 2, Crashes: 1, Wipes: 1},
		{Nodes: 2, Messages: 1, Moves: 2, Crashes: 1, Cuts: 1, LostResponses: 1, Wipes: 1},
		{Nodes: 3, Messages: 2, Moves: 2, Crashes: 1},
		{Nodes: 3, Messages: 1, Moves: 2, Crashes: 1, Cuts: 1, Deaths: 1},
		{Nodes: 3, Messages: 1, Moves: 2, Crashes: 1, Wipes: 1},
	} {
		if i >= 2 && !soak() {
			return
		}
		r := modelcheck.Heals(World{rulesWithout(), b})
		t.Logf("%+v: %v", b, r)
		if r.Violation != "" {
			t.Fail()
		}
	}
}

// Random walks in a model too large to explore exhaustively.
func TestDesignHoldsOnWalks(t *testing.T) {
	b := Bounds{Nodes: 3, Messages: 3, Moves: 3, Crashes: 3, Cuts: 3, LostResponses: 1, Wipes: 1}
	walks := 500
	if soak() {
		walks = 100_000
	}
	r := modelcheck.HealsOnWalks(World{rulesWithout(), b}, 1, walks)
	t.Logf("%+v: %v", b, r)
	if r.Violation != "" {
		t.Fail()
	}
}

// Promoting an incomplete copy is safe, because the source re-ingests the rest when it returns. The
// rule exists to limit that cost, which could be a whole partition.
func TestPartialCopySuffices(t *testing.T) {
	b := Bounds{Nodes: 2, Messages: 2, Moves: 1, Cuts: 1}
	if soak() {
		b.Moves, b.Crashes = 2, 1
	}
	if r := modelcheck.Heals(World{rulesWithout("WholeCopy"), b}); r.Violation != "" {
		t.Error(r)
	}
}

// Disabling any rule leads to a violation. Run with -v for the full traces.
func TestEachRuleIsNeeded(t *testing.T) {
	const (
		two   = "both grant leases"
		again = "redelivers an acked message"
		lost  = "not acked: m"
	)
	for _, x := range []struct {
		rule, want string
		world      Bounds
	}{
		// D copies and flips. S is unaware and keeps serving.
		{"FreezeFirst", two, Bounds{Nodes: 2, Messages: 1, Moves: 1}},
		// S is frozen, times out and resumes serving. The flip was only slow, and commits.
		{"OnlyEntriesThaw", two, Bounds{Nodes: 2, Messages: 1, Moves: 1}},
		// D has done the final read. S accepts an ack that D never sees.
		{"StopAcks", again, Bounds{Nodes: 2, Messages: 1, Moves: 1}},
		// D copies, S crashes, D is promoted. S starts with an old replica, and serves.
		{"NoteMove", two, Bounds{Nodes: 2, Messages: 1, Moves: 1, Crashes: 1}},
		// The move is cancelled. S knows, but D does not and freezes S. No entry ever thaws it.
		{"RequestNamesEpoch", lost, Bounds{Nodes: 2, Messages: 1, Moves: 1}},

		// S is cut off from the leader and D, but not from consumers. D is promoted, and S keeps
		// serving.
		{"Fence", two, Bounds{Nodes: 2, Messages: 1, Moves: 1, Cuts: 1}},
		// The promotion is in flight. The link heals, the leader tells S that it is the owner, S
		// serves again. The promotion commits.
		{"EntryEndsFence", two, Bounds{Nodes: 2, Messages: 1, Moves: 1, Cuts: 1}},
		// A move is cancelled, and D becomes the target again. The first move's flip commits.
		{"FlipNamesEpoch", two, Bounds{Nodes: 2, Messages: 1, Moves: 2}},
		// D has a copy from a cancelled move, and is the target again. S is cut off before D
		// contacts it, so it knows of no move and keeps serving. D is promoted with the old copy.
		{"CopyOfThisMove", two, Bounds{Nodes: 2, Messages: 1, Moves: 2, Cuts: 1}},
		// The flip commits, D loses power, and nobody has the partition.
		{"SyncFirst", lost, Bounds{Nodes: 2, Messages: 1, Moves: 1, Crashes: 1}},
		// D gets no response to its flip, gives up and cleans up. The flip commits.
		{"KeepCopy", lost, Bounds{Nodes: 2, Messages: 1, Moves: 1}},
		// S dies permanently. The move is cancelled, and now nobody may take over.
		{"WaitForDead", lost, Bounds{Nodes: 2, Messages: 1, Moves: 1, Deaths: 1}},
		// D has no records, but knows that S's record 0 is acked. It is promoted. Its own record 0
		// counts as acked and is never delivered.
		{"CutAcks", lost, Bounds{Nodes: 2, Messages: 2, Moves: 1, Crashes: 1}},

		// S stores m1 after D has copied, and dies. D is promoted. S returns and cleans up.
		{"ReplayTail", lost, Bounds{Nodes: 2, Messages: 1, Moves: 1, Crashes: 1}},
		// The same, but D has stored m2 in the meantime. Both have one record, so nothing seems to
		// be missing.
		{"EndInEntry", lost, Bounds{Nodes: 2, Messages: 2, Moves: 1, Crashes: 1}},
		// The same, and D has handed everything over to E. S checks only that change.
		{"AllEnds", lost, Bounds{Nodes: 3, Messages: 2, Moves: 2, Crashes: 1}},
		// S returns with m1, and is now the target. It copies D's partition over its own.
		{"TailFirst", lost, Bounds{Nodes: 2, Messages: 1, Moves: 2, Crashes: 1}},
		// S loses its volume. D has a copy from a cancelled move and removes it, because the leader
		// reports S as the owner.
		{"AskBeforeDrop", lost, Bounds{Nodes: 2, Messages: 1, Moves: 1, Wipes: 1}},
		// S quarantines its old copy, and crashes before re-ingesting the rest of it.
		{"QuarantineLast", lost, Bounds{Nodes: 2, Messages: 1, Moves: 1, Crashes: 2}},

		// S is frozen. Its volume is replaced by an older copy, which knows of no move, and serves.
		{"NameVolumes", two, Bounds{Nodes: 2, Messages: 1, Moves: 1, Wipes: 1}},
		// D has a copy and is promoted. S has a new volume, finds its partition missing, and
		// creates one.
		{"SuccessorByEntry", two, Bounds{Nodes: 2, Messages: 1, Moves: 1, Wipes: 1}},
		// D was the owner, S was promoted, and D re-ingested m1. S is restored from an older copy
		// of its volume, and the partition moves to D. Each has one record, but not the same one.
		{"SuccessorProvesNothing", lost, Bounds{Nodes: 2, Messages: 1, Moves: 2, Crashes: 1, Wipes: 1}},
	} {
		if !soak() && (x.world.Nodes > 2 || x.world.Moves > 1 && x.world.Wipes > 0) {
			continue
		}
		r := modelcheck.Heals(World{rulesWithout(x.rule), x.world})
		t.Logf("without %s: %v", x.rule, r)
		if !strings.Contains(r.Violation, x.want) {
			t.Errorf("without %s: want %q, got %q", x.rule, x.want, r.Violation)
		}
	}
}
