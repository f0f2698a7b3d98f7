package scenario_test

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
	"narad/sim/scenario"
	"narad/sim/workload"
)

var update = flag.Bool("update", false, "rewrite the reference page")

// explore runs a scenario whose lines may also be separated by "; ".
func explore(text string, seeds int) (*scenario.Table, error) {
	s, err := scenario.Parse("f", strings.ReplaceAll(text, "; ", "\n"))
	if err != nil {
		return nil, err
	}
	return s.Explore(1, seeds, func(r *scenario.Run) bool {
		workload.Run(workload.Playing(r))
		return true
	})
}

func findings(t *testing.T, text string, seeds int) (all string) {
	t.Helper()
	table, err := explore(text, seeds)
	require.NoError(t, err)
	for _, f := range table.Findings() {
		all += f.Kind + ": " + f.Detail + "\n"
	}
	return all
}

func read(t *testing.T, name string) string {
	text, err := os.ReadFile(name)
	require.NoError(t, err)
	return string(text)
}

// contradict returns an expect line that cannot hold if the given one does.
func contradict(line string) string {
	opposites := map[string]string{
		"delivered": "not-delivered", "only": "not-delivered", "order": "not-delivered",
		"not-delivered": "delivered", "within": "after", "after": "within",
	}
	words := strings.Fields(line)
	if words[1] = opposites[words[1]]; words[1] == "" {
		return "expect not-held"
	}
	return strings.Join(words, " ")
}

// Every shipped scenario passes, and fails at each expect line that is contradicted.
func TestExamples(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	files, err := filepath.Glob("../../docs/examples/scenarios/*.txt")
	require.NoError(t, err)
	require.NotEmpty(t, files)
	pages := read(t, "../../docs/guides/scenarios.md") + read(t, "../../docs/reference/scenarios.md") +
		read(t, "../../docs/internals/published-bugs.md")
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			require.True(t, strings.Contains(pages, "scenarios/"+filepath.Base(file)), "no page links to it")
			text, seeds := read(t, file), testsize.Pick(1, 2, 10, 500)
			if strings.Contains(text, "expect sometimes") {
				seeds += 15
			}
			if strings.Contains(text, "\nload ") { // a seed costs as much as a hundred others
				seeds = max(seeds/100, 1)
			}
			require.Empty(t, findings(t, text, seeds))
			if !testsize.AtLeast(testsize.Medium) {
				return
			}

			lines, changed := strings.Split(text, "\n"), 0
			for i, line := range lines {
				if strings.HasPrefix(line, "expect ") {
					lines[i] = contradict(line)
					changed++
				}
			}
			require.Positive(t, changed)
			found := findings(t, strings.Join(lines, "\n"), 1)
			require.Equal(t, changed, strings.Count(found, " does not hold: "), found)
		})
	}
}

// These cover the words and flags that no example has.
func TestWords(t *testing.T) {
	for _, text := range []string{
		"topic t; fill-disk; produce t a --size 100000; expect unavailable; heal; sleep 10s; produce t b; expect ok",
		"topic t; produce t a; purge t; produce t b; drain t; expect only b; delete t; produce t c; expect refused",
		"topic t; stop; produce t a; expect down; restart; ack a; expect not-held",
		"topic t --tracked; produce t a; consume t; restart; consume t; expect nothing",
		"\ufefftopic t --tracked; produce t m1..m4; consume t 4; nack m1..m4; drain t; expect only m1..m4#2",
		"topic t --ordered; purge t; produce t a --key k; consume t; crash; restart; consume t; expect only a",
		"topic t; topic c --parent t; delete t; topic t; produce t a; drain c; expect nothing",
		"topic t; pause 3s; produce t a; expect after 3s",
		"topic t --tracked; produce t a --delay 1m; sleep 2s; stop; skew +1h; restart; consume t; expect only a",
		"topic t --tracked; produce t a; consume t; release a; consume t; expect only a#1; " +
			"nack a --delay 3s; consume t; expect only a#2; expect after 2.9s",
		"topic d; topic t --max-deliveries 5 --dead-letter d; produce t a; consume t; reject a; sleep 1s; " +
			"redrive d; drain t; expect only a",
		"storage --zstd --segment-bytes 4096; topic t --delete-acked; produce t m1..m9 --size 3000; " +
			"power-loss at remove of *.log; drain t; restart; drain t; expect nothing",
		"topic t --durable-leases; produce t a; consume t; sleep 2s; power-loss; restart; ack a; expect ok",
		"nodes 3; topic t; topic c --parent t --delay 2s; produce t a; drain c; expect only a; expect after 1.9s",
	} {
		require.Empty(t, findings(t, text, 1), text)
	}
}

// An attach makes the child tracked in the metastore, which a single engine does not watch.
func TestAttachedChildIsTracked(t *testing.T) {
	const text = "topic t --tracked; topic c --parent t; produce t a; consume c; nack a --delay 1s; expect ok"
	require.Empty(t, findings(t, text, 1))
}

func TestFailures(t *testing.T) {
	for text, want := range map[string]string{
		`crash at "wal: torn tail cut, not synced"; produce t a`: "line 2 never fired",
		"crash at sync of *.idx; produce t a":                    "1 × sync of ingress/produce/*.wal",
		"crash at each rename of ledger; produce t a":            "line 2 never fired",
		"fail-disk --file ledger; produce t a":                   "line 2 never fired",
		"sleep 5s; power-loss --torn":                            "line 3 never fired",
		"produce t a; crash; consume t; expect not-delivered a":  "but got: down",
		"crash; produce t a; expect within 1s":                   "but got: down",
		"truncate *.log":                                         "no such file had any data",
		"produce t a b; consume t; expect all-or-none a b":       "but got: a",
		"crash; crash": "n1 was not running",
		"produce t a; drain t; expect sometimes nothing": "line 4 never holds",
		"produce t a b; drain t; expect only a":          "but got: a b",
		"produce t a b; drain t; expect order b a":       "but got: a b",
		"produce t a; drain t; expect delivered a a":     "but got: a",
		"crash; drain t; expect nothing":                 "but got: down",
	} {
		require.Contains(t, findings(t, "topic t; "+text, 1), want, text)
	}
}

func TestClockDriftsForAMonth(t *testing.T) {
	require.Empty(t, findings(t, "topic t; produce t a; sleep 1s; stop; sleep 720h; restart; drain t", 8))
}

func TestTwoCallsWithOneHandle(t *testing.T) {
	require.Empty(t, findings(t, "topic t --tracked; produce t a; consume t; nack a &; release a; drain t", 8))
}

// Each of these was shrunk from a generated scenario that failed.
func TestShrunkScenarios(t *testing.T) {
	for name, text := range map[string]string{
		"a topic grows on a full disk": "topic t; produce t a; fill-disk; grow t 2; consume t",
		"two acks of a durable lease":  "topic t --durable-leases; produce t a; consume t; ack a &; ack a",
		"all replicas stop amid a consume": "nodes 3; topic t --replicas 3 --durable-leases; " +
			"produce t a; stop all at point; consume t",
		"all nodes crash while a WAL fails": "nodes 3; fail-disk at operation of *.wal; " +
			"crash all before sync of *.wal; restart",
		"the disk fails after large messages": "topic t; produce t m5..m16 --size 70000; sleep 9s; " +
			"fail-disk; produce t a; heal; restart",
	} {
		table, err := explore(text, testsize.Pick(1, 3, 30))
		require.NoError(t, err, name)
		for _, r := range table.Runs {
			require.NoError(t, r.Err, "%s, seed %d", name, r.Seed)
		}
	}
}

// A review of the checkers planted bugs that only these caught. LIM-05, INV-02
func TestScenariosThatSeedsMiss(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	for name, text := range map[string]string{
		"a freed place wakes a consumer": "topic t --tracked; limit t --key-concurrency 1; " +
			"produce t a b --key k; consume t; consume t --wait 10s &; expect delivered b; " +
			"expect within 2s; sleep 1s; ack a; wait",
		"a limit turns on durable leases": "topic t --visibility 1m; limit t --concurrency 1; " +
			"produce t a b; consume t; sleep 2s; power-loss; restart; consume t --wait 5s; " +
			"expect not-delivered a b",
		"a key's token wakes a consumer": "topic t --key-rate 1/s; produce t a b c --key k; " +
			"consume t 3 --wait 10s",
		"keyless messages have no rate": "topic t --key-rate 6/m; sleep 11s; produce t a --key k; " +
			"consume t; ack a; produce t b c d; consume t 3 --wait 8s",
		"a purge waits for every node": "nodes 3; topic t --durable-leases; cut n2; purge t --via n2; " +
			"heal; sleep 60s; lag n3; purge t --via n1; produce t a --via n3; heal; sleep 5s",
		"a reverted ledger is noticed": "nodes 3; topic t --replicas 3 --durable-leases " +
			"--visibility 5s; produce t a b c; sleep 5.5s; consume t 3; sleep 4s; backup; ack b; " +
			"sleep 8s; revert owner:t p00000; restart; sleep 15s; drain t",
		"a new ledger satisfies the witness": "nodes 3; storage --idle-after 1m; " +
			"topic t --replicas 3 --durable-leases; produce t a b; consume t 2; sleep 2s; " +
			"skew n1 n2 n3 -1h; ack b; sleep 2s; ack a; sleep 5m; " +
			"flip-bit owner:t p00000/ledger --byte 30; produce t c; consume t; sleep 10s; " +
			"produce t d; expect ok",
		"two leaders keep a rate each": "nodes 3; topic t --replicas 3 --partitions 1; " +
			"limit t --rate 10/s; produce t m1..m90; cut owner; consume t 40 --via n1 --wait 4s &; " +
			"consume t 40 --via n2 --wait 4s &; consume t 40 --via n3 --wait 4s; wait",
	} {
		require.Empty(t, findings(t, text, testsize.Pick(1, 3)), name)
	}
}

// A write to a bad sector fails until the page is given up, and so does a stop that needs it. INV-10
func TestStopOverBadSector(t *testing.T) {
	const text = "nodes 3; topic jobs --replicas 3; sleep 2s; bad-sector n2 groups/checkpoint; " +
		"produce jobs a; sleep 3s; stop all"
	require.Empty(t, findings(t, text, 3))
}

func TestCutNeedsTwoNodes(t *testing.T) {
	require.Contains(t, findings(t, "nodes 3; topic t; cut owner owner", 1), "both ends are n")
}

func TestWrongOrderIsShown(t *testing.T) {
	const text = "topic t --partitions 2; produce t b a --partition 0; drain t; expect order a b"
	require.Contains(t, findings(t, text, 1), "but got: b a")
}

func TestImpossibleCounts(t *testing.T) {
	for name, want := range map[string]string{"a#2": "--tracked", "a#two": "not a positive number"} {
		_, err := explore("topic t; produce t a; drain t; expect not-delivered "+name, 1)
		require.ErrorContains(t, err, want)
	}
}

func TestReplaySaysWhatIsUnchecked(t *testing.T) {
	table, err := explore("topic t; produce t a; lose-disk", 1)
	require.NoError(t, err)
	require.Contains(t, table.Runs[0].Transcript(), "the only disk was lost")
}

func TestMistakes(t *testing.T) {
	for line, want := range map[string]string{
		"crash at sync of *.wall":          `did you mean "*.wal"?`,
		"flip-bit orders/checkpoint":       "no file of a node",
		"fail-disk --file order":           `did you mean "orders"?`,
		"revert orders":                    `"backup"`,
		"join":                             "needs a cluster",
		"expect delivered first in orders": "no earlier line consumes",
		"powerloss":                        `did you mean "power-loss"?`,
		"kill":                             `did you mean "crash"?`,
		`crash at "wal: batch writen not synced"`: `did you mean "wal: batch written, not synced"?`,
		"crash at 2nd fsync of *.wal":             `did you mean "sync"?`,
		"crash n2":                                `"nodes 3"`,
		"consume order":                           `did you mean "orders"?`,
		"consume orders --wiat 1s":                `did you mean "--wait"?`,
		"consume orders --partition 1":            "no partition 1",
		"ack frist":                               `did you mean "first"?`,
		"sleep 5":                                 "not a duration",
		"sleep":                                   "sleep DURATION",
		"nodes 3":                                 "before the first step",
		"expect not delivered first":              `did you mean "not-delivered"?`,
		"expect deliverd first":                   `did you mean "delivered"?`,
		"expect only first":                       "must follow a consume",
		"produce orders first --key k":            "flags of line 2",
		"produce orders second --delay 1s":        "tracked",
	} {
		_, err := explore("topic orders; produce orders first; "+line, 1)
		require.ErrorContains(t, err, "f:3: ", line)
		require.ErrorContains(t, err, want)
	}
}

// A sweep shows where the outcome flips, and each of its runs can be replayed.
func TestSweep(t *testing.T) {
	table, err := explore("topic t; crash before each operation of *.wal; produce t a; restart; drain t", 2)
	require.NoError(t, err)
	var out strings.Builder
	table.Write(&out, func(r *scenario.Run) string { return fmt.Sprint(r.Seed, r.Nth) })
	require.Regexp(t, `A +2  line 5, drain t: nothing\n +\$ 1 1\nB +2  line 5, drain t: a\n`, out.String())
	require.Regexp(t, `\n  1st write of \S+ +A:2 .*\n> 1st sync of \S+ +B:2 `, out.String())

	for _, r := range table.Runs {
		again := &scenario.Run{Scenario: r.Scenario, Seed: r.Seed, Nth: r.Nth}
		o := workload.Playing(again)
		o.Log = &out
		require.Positive(t, workload.Run(o).Operations)
		require.Equal(t, r.Transcript(), again.Transcript())
	}
}

func TestReferencePage(t *testing.T) {
	const file, heading = "../../docs/reference/scenarios.md", "\n## Words\n"
	prose, _, _ := strings.Cut(read(t, file), heading)
	want := prose + heading + "\n`narad-sim run --help` prints this too.\n\n```text\n" + scenario.Reference() + "```\n"
	if *update {
		require.NoError(t, os.WriteFile(file, []byte(want), 0o644))
	}
	require.Equal(t, want, read(t, file), "run make reference")
}

func TestAimIsDroppedAfterItsTime(t *testing.T) {
	const text = "topic t; sleep 5s; crash --within 1s at write of *.wal; %s; produce t a; expect %s"
	require.Empty(t, findings(t, fmt.Sprintf(text, "sleep 2s", "ok"), 2))
	require.Empty(t, findings(t, fmt.Sprintf(text, "sleep 1ms", "unknown"), 2))
}

func TestFileAsPeopleSaveIt(t *testing.T) {
	const clean = "topic t --partitions 010 --retention forever --visibility 1d # note\nproduce t m1\n"
	for _, end := range []string{"\n", "\r\n", "\r", " \n\n"} {
		s, err := scenario.Parse("f", "\ufeff"+strings.ReplaceAll(clean, "\n", end))
		require.NoError(t, err)
		require.Equal(t, 10, s.Topics[0].Spec.Partitions)
		require.Greater(t, s.Steps[len(s.Steps)-1].Line, 1, "%q", end)
	}
	_, err := scenario.Parse("f", clean+"# caf\xe9")
	require.ErrorContains(t, err, "f, line 3, column 6: the text is not UTF-8")
}
