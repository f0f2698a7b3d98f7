package torture

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/sim/history"
)

// A message is accepted by node a at 8 s, acked at 10 s and delivered from another copy at 20 s.
// Only the faults that the contract names excuse that.
func TestSecondCopyNeedsFaultsAtBothEnds(t *testing.T) {
	const s = time.Second
	behind, beside := copyBehind, copyBeside
	on := func(node string, partition int, effects Effect, at time.Duration) Fault {
		return Fault{
			Cause: "fault", Effects: effects, Node: node, Partitions: []Partition{{topicName(0), partition}},
			From: at, To: at + s,
		}
	}
	for name, c := range map[string]struct {
		again  copyID
		faults []Fault
		legal  bool
	}{
		"a cut":                   {beside, []Fault{on("b", 0, HidesCommits|Unavailable, 9*s)}, true},
		"an earlier cut":          {beside, []Fault{on("b", 0, HidesCommits|Unavailable, s)}, false},
		"a cut, one partition":    {behind, []Fault{on("b", 0, HidesCommits|Unavailable, 9*s)}, false},
		"an owner that is away":   {beside, []Fault{on("b", 0, Unavailable, 9*s)}, false},
		"and a sender that fails": {beside, []Fault{on("b", 0, Unavailable, 9*s), on("a", 2, HidesCommits, 9*s)}, true},
		"and a third that fails":  {beside, []Fault{on("b", 0, Unavailable, 9*s), on("c", 2, HidesCommits, 9*s)}, false},
		"and a sender that stops": {beside, []Fault{on("b", 0, Unavailable, 9*s), on("a", 2, ForgetsCommits, 9*s)}, true},
		"an owner that stops":     {beside, []Fault{on("b", 0, ForgetsCommits|Unavailable, 9*s)}, false},
		"a restore":               {behind, []Fault{on("b", 0, Diverges, 11*s)}, true},
		"a restore elsewhere":     {behind, []Fault{on("c", 2, Diverges, 11*s)}, false},
	} {
		r := twoOwners()
		r.deliverTwice(true, c.again)
		r.seen.evidence.Faults = c.faults
		violations := r.seen.check().violations
		require.Equal(t, c.legal, len(violations) == 0, "%s: %v", name, violations)
	}
}

func TestSecondIDNeedsARecovery(t *testing.T) {
	for effects, legal := range map[Effect]bool{Diverges: true, ^Diverges: false} {
		traffic := NewTraffic(Config{}, false)
		r := traffic.r
		r.messages, r.seen.sentAt = []sent{{topic: "t"}}, []time.Duration{0}
		r.checkFields(&client.Message{Topic: "t", ID: "a"}, 0)
		r.checkFields(&client.Message{Topic: "t", Offset: 1, ID: "b"}, 0)
		v := traffic.Check(Evidence{Faults: []Fault{{Cause: "x", Effects: effects, To: time.Hour}}})
		require.Equal(t, legal, v.Passed(), v.Violations)
	}
}

func TestLossNeedsADestroyedCopy(t *testing.T) {
	for destroyed, legal := range map[string]bool{"payload": true, "another": false} {
		r := twoOwners()
		r.seen.evidence.Destroyed = func(payload string) string {
			return map[string]string{destroyed: "wipe"}[payload]
		}
		v := r.verdictAfter(Fault{Cause: "wipe", Kind: history.LoseDisk, From: time.Minute, To: time.Minute})
		require.Equal(t, legal, v.Passed(), v.Violations)
	}
}
