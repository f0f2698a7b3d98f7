package disk

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

// Without never invents a state, whatever is lost.
func TestWithoutIsAdmissible(t *testing.T) {
	each(t, func(t *testing.T, p Personality) {
		rapid.Check(t, func(t *rapid.T) {
			d := New(p)
			done := drawProgram(t, d, newOracle(p))
			admissible := states(d)
			for range 8 {
				var lost []Change
				for _, c := range d.Unsynced() {
					if rapid.Bool().Draw(t, "lost") {
						lost = append(lost, c)
					}
				}
				got := show(d.Without(func(c Change) bool { return slices.Contains(lost, c) }))
				require.Contains(t, admissible, got, "without %v after\n%s", lost, strings.Join(done, "\n"))
			}
		})
	})
}

// statesWithout returns the states that Without produces for all subsets of the unsynced changes.
func statesWithout(d *Disk) (out []string) {
	changes := d.Unsynced()
	for mask := range 1 << len(changes) {
		out = append(out, show(d.Without(func(c Change) bool { return mask>>slices.Index(changes, c)&1 == 1 })))
	}
	slices.Sort(out)
	return slices.Compact(out)
}

func TestWithoutReachesEveryState(t *testing.T) {
	for _, program := range []string{
		"durable a AB; write a CD; write a E @1",
		"durable a A; create b; write b BC; rename b a",
		"mkdir d; create d/a; write d/a A; rename d/a b",
		"durable a A; link a b; write b B; remove a",
	} {
		each(t, func(t *testing.T, p Personality) {
			d := New(p)
			run(t, d, strings.Split(program, "; ")...)
			require.Equal(t, states(d), statesWithout(d), program)
		})
	}
}

func TestWithoutNeverTearsATruncation(t *testing.T) {
	d := New(Adversarial)
	run(t, d, "durable a AB", "truncate a 0")
	require.Equal(t, []string{"a=", "a=AB"}, statesWithout(d))
}

func TestHardLinks(t *testing.T) {
	for program, want := range map[string][]string{
		"link a b":                                           {"a=A", "a=A b=A"},
		"link a b; syncdir .; write b B":                     {"a=A b=A", "a=B b=B"},
		"link a b; remove a":                                 {"a=A", "a=A b=A", "b=A", "nothing"},
		"link a b; syncdir .; remove a; syncdir .":           {"b=A"},
		"link a b; syncdir .; remove a; syncdir .; remove b": {"b=A", "nothing"},
		"link a b; durable c C; rename c a; syncdir .":       {"a=C b=A"},
	} {
		d := New(Adversarial)
		run(t, d, "durable a A")
		run(t, d, strings.Split(program, "; ")...)
		require.Equal(t, want, states(d), program)
	}
}

// A crash image knows how many names its files have.
func TestHardLinksAfterPowerLoss(t *testing.T) {
	d := New(Adversarial)
	run(t, d, "durable a A", "link a b", "syncdir .", "link a c")
	d.PowerLoss(nil)
	run(t, d, "remove a", "syncdir .")
	require.Equal(t, []string{"b=A"}, states(d))
	run(t, d, "remove b")
	require.Zero(t, d.Used())
}

func TestTargetSyncSuffices(t *testing.T) {
	d := New(Adversarial)
	d.TargetSyncSuffices = true
	run(t, d, "mkdir d", "durable a A", "rename a d/a", "syncdir .")
	require.Equal(t, []string{"a=A d/", "d/ d/a=A"}, states(d))
	run(t, d, "syncdir d")
	require.Equal(t, []string{"d/ d/a=A"}, states(d))
}
