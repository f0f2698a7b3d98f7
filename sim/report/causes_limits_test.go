package report

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCausesNameLimits(t *testing.T) {
	for name, c := range map[string]struct{ steps, want string }{
		"concurrency": {
			"topic t --concurrency 2; produce t a b c; consume t 3 --wait 1s",
			"c did not come: the topic's concurrency is 2, and a b held all its places",
		},
		"an acked lease holds no place": {
			"topic t --concurrency 2; produce t a b c d; consume t 2; ack a; consume t 2 --wait 1s",
			"d did not come: the topic's concurrency is 2, and b c held all its places",
		},
		"concurrency of a key": {
			"topic t --key-concurrency 1; produce t x --key j; produce t a b --key k; " +
				"consume t 3 --wait 1s",
			`b did not come: the concurrency of each key is 1, and a held all the places of "k"`,
		},
		"a lease keeps its place through a restart": {
			"topic t --durable-leases --key-concurrency 1 --visibility 60s; " +
				"produce t a b --key k; consume t; sleep 2s; restart; consume t --wait 2s",
			`b did not come: the concurrency of each key is 1, and a held all the places of "k"`,
		},
		"a key at its limit is overtaken": {
			"topic t --key-concurrency 1; produce t a b --key k; produce t x --key j; " +
				"consume t 2; ack a; consume t",
			`b came late: the concurrency of each key is 1, and a held all the places of "k"`,
		},
		"rate": {
			"topic t --rate 6/m; produce t a b; consume t --wait 15s; consume t --wait 1s",
			"b did not come: the topic's rate of 6/m allows one lease every 10.017s, " +
				"and a was leased at T",
		},
		"first interval of a rate": {
			"topic t --rate 6/m; produce t a; consume t --wait 1s; consume t --wait 15s",
			"a came late: the topic's rate of 6/m allows one lease every 10.017s, " +
				"and t/0 had only been served since T",
		},
		"rate of a key": {
			"topic t --key-rate 6/m; produce t a b --key k; " +
				"consume t --wait 15s; consume t --wait 15s",
			`b came late: the rate of the key "k" is 6/m, and a was leased at T`,
		},
		"turns": {
			"topic t --fair; produce t a b --key k; produce t x --key j; sleep 1s; consume t 3",
			"b came late: the topic is fair, so keys take turns, and x went first",
		},
	} {
		t.Run(name, func(t *testing.T) {
			require.Contains(t, causesOf(t, c.steps, 1), c.want)
		})
	}
}

func TestCausesBlameNoLimitThatWasNotReached(t *testing.T) {
	for name, steps := range map[string]string{
		"free places": "topic t --concurrency 3; produce t a b; consume t 3 --wait 1s",
		"a delay": "topic t --tracked --concurrency 1; produce t a --delay 2s; " +
			"consume t --wait 5s",
		"one key": "topic t --fair; produce t a b --key k; consume t 2",
	} {
		require.Empty(t, strings.Join(causesOf(t, steps, 1), "\n"), name)
	}
}
