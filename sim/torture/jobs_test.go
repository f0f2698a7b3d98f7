package torture

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
)

// Each job is sent at 9 s. Its attempts take place at 10 s, 20 s and so on, in partition 0.
func TestJobRules(t *testing.T) {
	const s = time.Second
	type try struct {
		count int
		end   ending
	}
	fault := func(effects Effect, partition int, from time.Duration) []Fault {
		on := []Partition{{jobTopic, partition}}
		return []Fault{{Cause: "fault", Effects: effects, Partitions: on, From: from, To: from + s}}
	}
	twoFrozen := func(second time.Duration) []Fault {
		return []Fault{
			{Effects: Unavailable | Freezes, Node: "b", From: 11 * s, To: 13 * s},
			{Effects: Unavailable | Freezes, Node: "c", From: second, To: 15 * s},
		}
	}
	const freeze, cut = Unavailable | Freezes, Unavailable
	ranTwice := []try{{1, completed}, {1, completed}}
	blamed := []try{{1, interrupted}, {2, completed}}
	failedOnce := []try{{1, failed}}
	expired, explained := &client.DeadLetter{}, &client.DeadLetter{Error: "panic: job 0 is broken"}

	for name, c := range map[string]struct {
		flaw   flaw
		tries  []try
		letter *client.DeadLetter
		faults []Fault
		want   string // part of the violation
	}{
		"released":                {tries: []try{{1, interrupted}, {1, completed}}},
		"never completed":         {tries: []try{{1, interrupted}}, want: "neither completed"},
		"blamed for a deploy":     {tries: blamed, want: "counts a failure"},
		"blamed before it ran":    {tries: []try{{2, completed}}, want: "counts a failure"},
		"blamed, owner frozen":    {tries: blamed, faults: fault(freeze, 0, 11*s), want: "counts a"},
		"blamed, owner cut off":   {tries: blamed, faults: fault(cut, 0, 11*s)},
		"blamed, other cut off":   {tries: blamed, faults: fault(cut, 1, 11*s), want: "counts a"},
		"blamed, an earlier cut":  {tries: blamed, faults: fault(cut, 0, s), want: "counts a"},
		"blamed, two at once":     {tries: blamed, faults: twoFrozen(12 * s)},
		"blamed, two in turn":     {tries: blamed, faults: twoFrozen(14 * s), want: "counts a"},
		"repeated":                {tries: ranTwice, want: "ran again"},
		"repeated, owner frozen":  {tries: ranTwice, faults: fault(freeze, 0, 11*s)},
		"repeated, other frozen":  {tries: ranTwice, faults: fault(freeze, 1, 11*s), want: "ran again"},
		"broken":                  {flaw: panics, tries: failedOnce, letter: explained},
		"broken, without a text":  {flaw: panics, tries: failedOnce, letter: expired, want: "lacks"},
		"healthy, dead, a freeze": {letter: expired, faults: fault(freeze, 0, 11*s), want: "healthy"},
	} {
		j := &job{flaw: c.flaw, sent: 9 * s, accepted: true, letter: c.letter, died: time.Minute}
		for i, try := range c.tries {
			at := time.Duration(i+1) * 10 * s
			j.attempts = append(j.attempts, &attempt{copyID{jobTopic, 0, 0}, try.count, at, at, try.end})
		}
		h := jobHistory{jobs: []*job{j}}
		got := h.check(&evidence{Evidence: Evidence{Faults: c.faults}}, 3*s)
		if c.want == "" {
			require.Empty(t, got, name)
		} else {
			require.Len(t, got, 1, name)
			require.Contains(t, got[0], c.want, name)
		}
	}
}
