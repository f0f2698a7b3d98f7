package move

import (
	"reflect"
	"strings"
	"testing"

	"narad/internal/testsize"
	"narad/sim/internal/modelcheck"
)

// long adds worlds that take minutes and 2.5 GB.
func soak() bool { return testsize.AtLeast(testsize.Soak) }

// designed has all rules in force, except the named ones.
func designed(off ...string) (r Rules) {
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
		{Nodes: 2, Messages: 2, Moves: 1, Crashes: 1, Cuts: 1, LostAnswers: 1},
		{Nodes: 2, Messages: 2, Moves: 2, Crashes: 1, Cuts: 1},
		{Nodes: 2, Messages: 2, Moves: 2, Crashes: 1, Wipes: 1},
		{Nodes: 2, Messages: 1, Moves: 2, Crashes: 1, Cuts: 1, LostAnswers: 1, Wipes: 1},
		{Nodes: 3, Messages: 2, Moves: 2, Crashes: 1},
		{Nodes: 3, Messages: 1, Moves: 2, Crashes: 1, Cuts: 1, Deaths: 1},
		{Nodes: 3, Messages: 1, Moves: 2, Crashes: 1, Wipes: 1},
	} {
		if i >= 2 && !soak() {
			return
		}
		r := modelcheck.Heals(World{designed(), b})
		t.Logf("%+v: %v", b, r)
		if r.Wrong != "" {
			t.Fail()
		}
	}
}

// A larger world, not complete.
func TestDesignHoldsOnWalks(t *testing.T) {
	b := Bounds{Nodes: 3, Messages: 3, Moves: 3, Crashes: 3, Cuts: 3, LostAnswers: 1, Wipes: 1}
	walks := 500
	if soak() {
		walks = 100_000
	}
	r := modelcheck.HealsOnWalks(World{designed(), b}, 1, walks)
	t.Logf("%+v: %v", b, r)
	if r.Wrong != "" {
		t.Fail()
	}
}

// A copy that never was complete may be promoted: the source produces the rest when it returns. The
// rule stays for the cost of that, which may be a whole partition.
func TestPartOfACopyIsEnough(t *testing.T) {
	b := Bounds{Nodes: 2, Messages: 2, Moves: 1, Cuts: 1}
	if soak() {
		b.Moves, b.Crashes = 2, 1
	}
	if r := modelcheck.Heals(World{designed("WholeCopy"), b}); r.Wrong != "" {
		t.Error(r)
	}
}

// Each rule that is switched off leads to a broken promise. Run with -v for the whole stories.
func TestEachRuleIsNeeded(t *testing.T) {
	const (
		two   = "both give leases"
		again = "delivers again what was acked"
		lost  = "not acked: m"
	)
	for _, x := range []struct {
		rule, want string
		world      Bounds
	}{
		// D copies and flips. S knows nothing of it, and serves on.
		{"FreezeFirst", two, Bounds{Nodes: 2, Messages: 1, Moves: 1}},
		// S is frozen, waits, and serves again. The flip was only slow, and lands.
		{"OnlyEntriesThaw", two, Bounds{Nodes: 2, Messages: 1, Moves: 1}},
		// D has done the last reading. S takes an ack. D does not know of it.
		{"StopAcks", again, Bounds{Nodes: 2, Messages: 1, Moves: 1}},
		// D copies, S crashes, D is promoted. S starts with an old replica, and serves.
		{"NoteMove", two, Bounds{Nodes: 2, Messages: 1, Moves: 1, Crashes: 1}},
		// The move is called off, and S knows it. D does not, and freezes S. No entry ends that.
		{"RequestNamesEpoch", lost, Bounds{Nodes: 2, Messages: 1, Moves: 1}},

		// S is cut off from leader and D, but not from consumers. D is promoted, and S serves on.
		{"Fence", two, Bounds{Nodes: 2, Messages: 1, Moves: 1, Cuts: 1}},
		// The promotion is on its way. The link heals, the leader tells S that it is the owner, S
		// serves again. The promotion lands.
		{"EntryEndsFence", two, Bounds{Nodes: 2, Messages: 1, Moves: 1, Cuts: 1}},
		// A move is called off, and D becomes the target again. The flip of the first move lands.
		{"FlipNamesEpoch", two, Bounds{Nodes: 2, Messages: 1, Moves: 2}},
		// D has a copy of a move that was called off, and is the target again. S is cut off before
		// D asks anything: it knows of no move, and serves on. D is promoted with the old copy.
		{"CopyOfThisMove", two, Bounds{Nodes: 2, Messages: 1, Moves: 2, Cuts: 1}},
		// The flip lands, D loses power, and nobody has the partition.
		{"SyncFirst", lost, Bounds{Nodes: 2, Messages: 1, Moves: 1, Crashes: 1}},
		// D hears nothing of its flip, gives up and cleans up. The flip lands.
		{"KeepCopy", lost, Bounds{Nodes: 2, Messages: 1, Moves: 1}},
		// S dies for ever. The move is called off, and now nobody may take over.
		{"WaitForDead", lost, Bounds{Nodes: 2, Messages: 1, Moves: 1, Deaths: 1}},
		// D has no records, but knows that record 0 of S is acked. It is promoted. Its own record 0
		// counts as acked and is never delivered.
		{"CutAcks", lost, Bounds{Nodes: 2, Messages: 2, Moves: 1, Crashes: 1}},

		// S stores m1 after D has copied, and dies. D is promoted. S returns and cleans up.
		{"ReplayTail", lost, Bounds{Nodes: 2, Messages: 1, Moves: 1, Crashes: 1}},
		// The same, but D has stored m2 in the meantime. Both have one record, so nothing seems to
		// be missing.
		{"EndInEntry", lost, Bounds{Nodes: 2, Messages: 2, Moves: 1, Crashes: 1}},
		// The same, and D has handed over all it has to E. S looks at that change only.
		{"AllEnds", lost, Bounds{Nodes: 3, Messages: 2, Moves: 2, Crashes: 1}},
		// S returns with m1, and is the target now. It copies the partition of D over its own.
		{"TailFirst", lost, Bounds{Nodes: 2, Messages: 1, Moves: 2, Crashes: 1}},
		// S loses its volume. D has a copy of a move that was called off, and removes it, since the
		// leader says that S is the owner.
		{"AskBeforeDrop", lost, Bounds{Nodes: 2, Messages: 1, Moves: 1, Wipes: 1}},
		// S sets its old copy aside, and crashes before it has produced the rest of it.
		{"AsideLast", lost, Bounds{Nodes: 2, Messages: 1, Moves: 1, Crashes: 2}},

		// S is frozen. Its volume is replaced by an older copy, which knows of no move, and serves.
		{"NameVolumes", two, Bounds{Nodes: 2, Messages: 1, Moves: 1, Wipes: 1}},
		// D has a copy and is promoted. S has a new volume, misses its partition, and makes one.
		{"HeirsByEntry", two, Bounds{Nodes: 2, Messages: 1, Moves: 1, Wipes: 1}},
		// D was the owner, S was promoted, D produced m1 again. S gets an older copy of its volume,
		// and D the partition. Both have one record, but not the same.
		{"HeirsProveNothing", lost, Bounds{Nodes: 2, Messages: 1, Moves: 2, Crashes: 1, Wipes: 1}},
	} {
		if !soak() && (x.world.Nodes > 2 || x.world.Moves > 1 && x.world.Wipes > 0) {
			continue
		}
		r := modelcheck.Heals(World{designed(x.rule), x.world})
		t.Logf("without %s: %v", x.rule, r)
		if !strings.Contains(r.Wrong, x.want) {
			t.Errorf("without %s: want %q, got %q", x.rule, x.want, r.Wrong)
		}
	}
}
