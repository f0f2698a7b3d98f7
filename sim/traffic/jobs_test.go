package traffic

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/sim/history"
)

// Each job is sent at 9 s. Its attempts take place at 10 s, 20 s and so on, in a partition that
// node a owns.
func TestJobRules(t *testing.T) {
	const s = time.Second
	type try struct {
		count int
		end   ending
	}
	fault := func(kind history.FaultKind, node string, from time.Duration) []history.Fault {
		f := history.Fault{Kind: kind, Node: node, Start: from, End: from + 2*s}
		if node != "a" {
			f.Partitions = []history.Partition{{Index: 1}}
		}
		return []history.Fault{f}
	}
	freeze, cut := fault(history.Pause, "a", 11*s), fault(history.Cut, "a", 11*s)
	twoFrozen := func(second time.Duration) []history.Fault {
		return append(fault(history.Pause, "b", second), freeze...)
	}
	ranTwice := []try{{1, completed}, {1, completed}}
	blamed := []try{{1, interrupted}, {2, completed}}
	failedOnce := []try{{1, failed}}
	expired, explained := &client.DeadLetter{}, &client.DeadLetter{Error: "panic: job 0 is broken"}

	for name, c := range map[string]struct {
		flaw   flaw
		tries  []try
		letter *client.DeadLetter
		faults []history.Fault
		want   string // part of the violation
	}{
		"released":                  {tries: []try{{1, interrupted}, {1, completed}}},
		"never completed":           {tries: []try{{1, interrupted}}, want: "neither completed"},
		"blamed for a deploy":       {tries: blamed, want: "counts a failure"},
		"blamed before it ran":      {tries: []try{{2, completed}}, want: "counts a failure"},
		"blamed, owner frozen":      {tries: blamed, faults: freeze, want: "counts a"},
		"blamed, owner cut off":     {tries: blamed, faults: cut},
		"blamed, an earlier cut":    {tries: blamed, faults: fault(history.Cut, "a", s), want: "counts a"},
		"blamed, another cut off":   {tries: blamed, faults: fault(history.Cut, "b", 11*s), want: "counts a"},
		"blamed, another crashed":   {tries: blamed, faults: fault(history.Crash, "b", 11*s)},
		"repeated, another crashed": {tries: ranTwice, faults: fault(history.Crash, "b", 11*s), want: "ran again"},
		"blamed, two at once":       {tries: blamed, faults: twoFrozen(12 * s)},
		"blamed, two in turn":       {tries: blamed, faults: twoFrozen(14 * s), want: "counts a"},
		"repeated":                  {tries: ranTwice, want: "ran again"},
		"repeated, owner frozen":    {tries: ranTwice, faults: freeze},
		"broken":                    {flaw: panics, tries: failedOnce, letter: explained},
		"broken, without a text":    {flaw: panics, tries: failedOnce, letter: expired, want: "lacks"},
		"healthy, dead, an old cut": {
			tries: []try{{1, interrupted}, {1, lostLease}}, letter: expired, faults: cut, want: "healthy",
		},
		"healthy, dead, a freeze": {letter: expired, faults: freeze, want: "healthy"},
	} {
		j := &job{flaw: c.flaw, sent: 9 * s, accepted: true, letter: c.letter, died: time.Minute}
		for i, try := range c.tries {
			at := time.Duration(i+1) * 10 * s
			j.attempts = append(j.attempts, &attempt{offset{}, try.count, at, at, try.end})
		}
		w := &Workers{t: New(Config{}), lease: 3 * s, jobs: []*job{j}}
		n := w.Check(false, c.faults, func(string) bool { return false })
		got := w.t.objections
		if c.want == "" {
			require.Empty(t, got, name)
			require.Len(t, n.Waived, min(len(c.faults), 1), name)
		} else {
			require.Len(t, got, 1, name)
			require.Contains(t, got[0].Text, c.want, name)
		}
	}
}
