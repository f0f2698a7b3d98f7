package report

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
	"narad/sim/scenario"
	"narad/sim/workload"
)

var anyTime = regexp.MustCompile(`\d+\.\d{3} s`)

// causesOf plays steps that are separated by semicolons. In the result, T stands for any time.
func causesOf(t *testing.T, steps string, seed uint64) []string {
	s, err := scenario.Parse("test", strings.ReplaceAll(steps, "; ", "\n"))
	require.NoError(t, err)
	r := &scenario.Run{Scenario: s, Seed: seed, Nth: 1}
	workload.Run(workload.Playing(r))
	require.Empty(t, r.Failures())
	causes := Causes(r)
	for i, sentence := range causes {
		_, sentence, _ = strings.Cut(sentence, ": ")
		causes[i] = anyTime.ReplaceAllString(sentence, "T")
	}
	return causes
}

// Each scenario leaves one possible cause. Several also have a fault that is not to blame.
func TestCauses(t *testing.T) {
	const (
		leased     = "; produce t a; consume t; "
		dying      = "topic dead --tracked; topic t --max-deliveries 1 --dead-letter dead --visibility 2s"
		replicated = "nodes 3; topic t --replicas 3 --visibility 5s"
	)
	for name, c := range map[string]struct{ steps, want string }{
		"nothing": {"topic t" + leased + "ack a; drain t", ""},
		"expiry before a crash": {
			"topic t --visibility 1s" + leased + "sleep 2s; crash; restart; drain t",
			"a came back: its lease ran out at T",
		},
		"crash before an expiry": {
			"topic t --visibility 1s" + leased + "crash; sleep 2s; restart; drain t",
			"a came back: its lease was only in memory, and ended with the crash at T",
		},
		"clock set forward during a shutdown": {
			"topic t --durable-leases" + leased + "stop; skew +1h; restart; consume t",
			"a came back: its lease was not resumed after the shutdown at T .faults so far: .* skew n1 at T.",
		},
		"crash of another node": {
			"nodes 3; topic t --visibility 2s" + leased + "crash other; consume t",
			"a came back: its lease ran out at T",
		},
		"nack before a crash": {
			"topic t" + leased + "nack a; crash; restart; drain t", "a came back: it was nacked at T",
		},
		"tracked lease": {
			"topic t --tracked" + leased + "sleep 2s; crash; restart; drain t",
			"a came back: its lease was not durable, and ended with the crash at T",
		},
		"durable lease": {
			"topic t --durable-leases" + leased + "sleep 2s; crash; restart; consume t; drain t",
			"a did not come: it was leased from T until T\na came back: its lease ran out at T",
		},
		"late ack": {
			"topic t --visibility 1s" + leased + "sleep 2s; ack a; crash",
			`the ack of a got "gone": its lease ran out at T`,
		},
		"ack after a restart": {
			"topic t" + leased + "restart; ack a",
			`the ack of a got "gone": its lease was only in memory, and ended with the shutdown at T`,
		},
		"ledger closed last": {
			"topic t --tracked" + leased + "ack a; restart; drain t",
			"a did not come back: its ack was synced at T, before the shutdown at T",
		},
		"start on a failing disk": {
			"topic t; fail-disk --op sync; crash; restart", `the restart got "failed": n1 met a disk fault at T: .*`,
		},
		"replica writes after a delivery": {
			replicated + leased + "ack a; produce t b; consume t; sleep 6s; produce t c; drain t",
			"b came back: its lease ran out at T",
		},
		"damaged record": {
			"topic t; produce t a; sleep 1s; produce t b; sleep 1s; stop; flip-bit *.log --message a; restart; drain t",
			"a did not come: n1 skipped its record at T: .*",
		},
		"damaged acks": {
			"topic t" + leased + "ack a; sleep 2s; remove consumer.* --all; restart; drain t",
			"a came back: its ack was written at T, but recovery did not find it .faults so far: remove consumer.. on n1 at T.",
		},
		"damaged WAL": {
			"topic t; fail-disk --op create --file *.log; produce t a; truncate *.wal --message a; heal; restart; drain t",
			"a did not come: it was in .* of n1, which line 4 damaged .faults so far: .*",
		},
		"node down": {
			"topic t; crash; produce t a", `the produce got "down": n1 had been down since the crash at T`,
		},
		"retry": {
			"topic t; produce t a; produce t a; drain t",
			"a came twice: it was produced on line 2 .ok. and line 3 .ok., without an ID, .*",
		},
		"retry with an ID": {
			"topic t --tracked; produce t a --with-id; produce t a --with-id; drain t",
			"a did not come twice: a retry was recognized by its ID at T",
		},
		"rejected": {
			dying + leased + "reject a; consume dead; consume t",
			"a is a dead letter: it was rejected at T\na did not come: it went to dead as a dead letter at T",
		},
		"last failure": {
			dying + leased + "consume dead",
			"a is a dead letter: it reached the limit of 1 failure in t when its lease ran out at T",
		},
		"redrive": {
			dying + leased + "nack a; sleep 1s; redrive dead; consume t",
			"a came twice: line 7 redrove its dead letter, .*",
		},
		"delay": {
			"topic t --tracked; produce t a --delay 1m; consume t", "a did not come: it was delayed until T",
		},
		"backoff": {
			"topic t --backoff 1m" + leased + "nack a; consume t",
			"a did not come: it failed at T, and was not due again until T",
		},
		"purge reuses an offset": {
			"topic t" + leased + "purge t; produce t b; drain t", "a did not come: t was purged at T",
		},
		"order before a crash": {
			"topic t --ordered; produce t a b --key k; consume t 2; crash",
			"b did not come: it waited for a, .*",
		},
		"lost disk": {
			"nodes 3; topic t; produce t a; sleep 1s; lose-disk owner; restart; produce t b; drain t",
			"a did not come: it was only in t/0, which went with the loss of the disk of n. at T",
		},
		"owner cut off": {
			"nodes 3; topic t --partitions 3; produce t a --partition 0; sleep 1s; cut owner; consume t",
			"a did not come: it was only in t/0 on n., which line 5 had cut off",
		},
		"replicated ack": {
			replicated + leased + "ack a; sleep 2s; crash owner; drain t",
			"a did not come back: its ack at T was in the copy that n. served after the crash of n. at T",
		},
		"unreplicated ack": {
			replicated + leased + "cut owner; ack a --via owner; drain t",
			"a came back: its ack at T was not in the copy that n. served from T on, after the change .*",
		},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range testsize.Pick[uint64](1, 2) {
				require.Regexp(t, "^"+c.want+"$", strings.Join(causesOf(t, c.steps, seed+1), "\n"))
			}
		})
	}
}

// Seeds put a power loss at each stage of an ack's way to the disk. An explanation that mistook the
// stage would have to claim that a synced ack was lost, or that an unwritten one survived.
func TestCausesOfAnAck(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	const steps = "; produce t held a b c; consume t 4; ack c; sleep 1500ms; ack b; sleep 200ms; ack a; " +
		"power-loss; restart; drain t"
	stages := []string{
		"came back: its ack at T was not written before the power loss at T",
		"came back: its ack was written at T, and not synced before the power loss at T",
		"did not come back: its ack was synced at T, before the power loss at T",
		"did not come back: its ack was written at T and not synced, but happened to survive the power loss at T",
	}
	for _, topic := range []string{"topic t", "topic t --tracked"} {
		var seen []string
		for seed := range uint64(20) {
			causes := causesOf(t, topic+steps, seed+1)
			require.Contains(t, causes, "c "+stages[2])
			for _, sentence := range causes {
				if name, cause, _ := strings.Cut(sentence, " "); name != "held" && name != "each" {
					seen = append(seen, cause)
				}
			}
		}
		slices.Sort(seen)
		require.Equal(t, stages, slices.Compact(seen), topic)
	}
}
