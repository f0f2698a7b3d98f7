package scenario_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
	"narad/sim/scenario"
)

func TestAimsUseNamesOnDisk(t *testing.T) {
	for name, text := range map[string]string{
		"renamed while open": "topic t; sleep 1s; crash at write of checkpoint; produce t a",
		"only ever replaced": "topic t; topic c --parent t; crash at write of fanout.cursors; produce t a",
		"a prepared segment": "storage --wal-segment-bytes 16384; topic t; produce t m1..m9 --size 1500; " +
			"sleep 1s; produce t m11..m19 --size 1500; sleep 1s; crash at write of *.wal; produce t a; expect unknown",
	} {
		assert.Empty(t, findings(t, text, 1), name)
	}
}

// The parser must accept the name of each file that nodes leave on their disks.
func TestEveryFileCanBeNamed(t *testing.T) {
	const traffic = "topic c --parent t; produce t m1..m20 --size 900; produce t d1..d20 --delay 3s; " +
		"consume t; ack m1; sleep 2s; stop all; flip-bit all * --all"
	for _, setUp := range []string{"topic t --tracked", "nodes 3; topic t --tracked --replicas 3"} {
		text := "storage --segment-bytes 4096 --ledger-entries 8; " + setUp + "; " + traffic
		table, err := explore(text, 1)
		require.NoError(t, err)
		damaged := strings.Split(table.Runs[0].Results[table.Steps[len(table.Steps)-1]].Detail, "; ")[1:]
		require.Greater(t, len(damaged), 15)
		for _, what := range damaged {
			_, err := scenario.Parse("f", strings.ReplaceAll(text+"; remove all "+strings.Fields(what)[0], "; ", "\n"))
			require.NoError(t, err)
		}
	}
}

func TestExpectInEitherTopic(t *testing.T) {
	const text = "topic d; topic t --max-deliveries 1 --dead-letter d; produce t a b c; consume t 2; " +
		"nack a; ack b; drain d --wait 2s; drain t; "
	assert.Empty(t, findings(t, text+"expect only a c in either t or d; expect all-or-none a c in t or d; "+
		"expect all-or-none a b", 1))
	require.Contains(t, findings(t, text+"expect delivered b in t or d", 1), "but got: a in d, and c in t")
}

func TestClusterFaultsTakeEffect(t *testing.T) {
	for _, text := range []string{
		"split n1 n2; topic u --via n1; expect ok; topic v --via n3; expect unavailable or unknown",
		"slow-network owner 2s; produce t a --via owner; consume t --via other; expect after 50ms",
		"hang-disk n1 3s; produce t a --via n1; expect after 2.9s; expect within 3.5s",
		"fill-disk n1 --leave 100000; sleep 5s; produce t a --via n1; expect unavailable",
		"produce t a; lag n3; delete t --via n1; produce t b --via n3; expect ok",
		"depose; topic u; expect after 400ms",
		"produce t a; consume t --via other; disconnect all; sleep 1s; ack a; expect ok",
		"produce t a; hang-disk other 2s; move t other; abort-move t; expect ok; abort-move t; expect refused",
		"decommission n1; expect refused",
		"join; expect ok; decommission n1; expect ok; wait; restart n1; expect down",
		"join; decommission n4; cancel-decommission n4; wait; produce t a --via n4; expect ok",
		"join; wait; forget n4; expect refused; crash n4; sleep 45s; forget n4; wait; restart n4; expect down",
	} {
		assert.Empty(t, findings(t, "nodes 3; topic t; "+text, 1), text)
	}
}

func TestDamageToTheScrubsFileCostsNothing(t *testing.T) {
	const text = "storage --scrub-interval 2s; topic t; produce t a; sleep 10s; stop; flip-bit scrub"
	require.Empty(t, findings(t, text, 1))
}

// Damage excuses exactly what is beyond the promises.
func TestWhatDamageExcuses(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	const (
		single     = "topic t; topic u; produce t a; produce u b; sleep 2s; "
		replicated = "nodes 3; topic t --replicas 3; backup; produce t a; sleep 5s; "
		lagging    = replicated + "crash n1; sleep 3s; produce t b; expect ok; crash all; "
	)
	for text, want := range map[string]string{
		single + "stop; repeat-tail clean":                                   "",
		single + "stop; flip-bit t/*/*.log":                                  "",
		single + "remove ingress":                                            "refuses to start",
		replicated + "remove n1 ingress":                                     "",
		replicated + "revert owner t":                                        "",
		replicated + "truncate n1 *.log; zero-sector n1 groups/*.wal":        "",
		replicated + "remove n1 *.log; restart; sleep 15s; remove n2 *.log":  "",
		replicated + "flip-bit n1 n2 *.log":                                  "",
		replicated + "flip-bit all *.log":                                    "a second copy",
		replicated + "flip-bit n1 *.log; truncate n2 *.log":                  "a second copy",
		replicated + "flip-bit n1 *.log; lose-disk n2":                       "another copy was damaged",
		lagging + "truncate n2 groups/*.wal --message b":                     "",
		lagging + "truncate n2 groups/*.wal --message b; remove n2 progress": "without a trace",
	} {
		table, err := explore(text, 1)
		require.NoError(t, err)
		require.Empty(t, table.Runs[0].Failures(), text)
		got := table.Runs[0].Unchecked
		require.True(t, strings.Contains(got, want) && (got == "") == (want == ""), "%s: %q", text, got)
	}
}
