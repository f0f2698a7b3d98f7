package torture

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
)

// A message is accepted by node a at 8 s, acked at 10 s and delivered again at 20 s. Only the
// faults that the contract names excuse that.
func TestEvidence(t *testing.T) {
	const s = time.Second
	first, behind, beside := copyID{"t", 0, 0}, copyID{"t", 0, 1}, copyID{"t", 1, 0}
	on := func(node string, partition int, effects Effect, since, at time.Duration) Fault {
		return Fault{
			Cause: "fault", Effects: effects, Node: node, Partitions: []Partition{{"t", partition}},
			Since: since, From: at, To: at + s,
		}
	}
	const crash = EndsLeases | UndoesAcks
	for name, c := range map[string]struct {
		again  copyID
		faults []Fault
		legal  bool
	}{
		"no fault":                {first, nil, false},
		"a crash in the window":   {first, []Fault{on("b", 0, crash, 9*s, 11*s)}, true},
		"a crash after it":        {first, []Fault{on("b", 0, crash, 11*s, 12*s)}, false},
		"a crash elsewhere":       {first, []Fault{on("c", 2, crash, 9*s, 11*s)}, false},
		"a stop":                  {first, []Fault{on("b", 0, EndsLeases, 9*s, 11*s)}, false},
		"a cut":                   {beside, []Fault{on("b", 0, HidesCommits|Unavailable, 0, 9*s)}, true},
		"an earlier cut":          {beside, []Fault{on("b", 0, HidesCommits|Unavailable, 0, s)}, false},
		"a cut, one partition":    {behind, []Fault{on("b", 0, HidesCommits|Unavailable, 0, 9*s)}, false},
		"an owner that is away":   {beside, []Fault{on("b", 0, Unavailable, 0, 9*s)}, false},
		"and a sender that fails": {beside, []Fault{on("b", 0, Unavailable, 0, 9*s), on("a", 2, HidesCommits, 0, 9*s)}, true},
		"and a third that fails":  {beside, []Fault{on("b", 0, Unavailable, 0, 9*s), on("c", 2, HidesCommits, 0, 9*s)}, false},
		"and a sender that stops": {beside, []Fault{on("b", 0, Unavailable, 0, 9*s), on("a", 2, ForgetsCommits, 0, 9*s)}, true},
		"an owner that stops":     {beside, []Fault{on("b", 0, ForgetsCommits|Unavailable, 0, 9*s)}, false},
		"a restore":               {behind, []Fault{on("b", 0, Diverges, 0, 11*s)}, true},
		"a restore elsewhere":     {behind, []Fault{on("c", 2, Diverges, 0, 11*s)}, false},
	} {
		traffic := NewTraffic(Config{Visibility: time.Minute}, false)
		r, h := traffic.r, &traffic.r.history
		r.messages, h.produced, h.sentAt = []sent{{nodes: []string{"a"}}}, []produceOp{{0, ok}}, []time.Duration{8 * s}
		h.deliveries = []delivery{deliveryAt(first, "0:0:1", 10*s), deliveryAt(c.again, "0:0:2", 20*s)}
		h.settled = []settleOp{
			{first, "0:0:1", ack, 0, 10*s + 1, 10*s + 2, ok}, {c.again, "0:0:2", ack, 0, 21 * s, 21 * s, ok},
		}
		v := traffic.Check(Evidence{Faults: c.faults, Excused: func(string, string) {}})
		require.Equal(t, c.legal, v.Passed(), "%s: %v", name, v.Violations)
	}
}

func TestSecondIDNeedsARecovery(t *testing.T) {
	for effects, legal := range map[Effect]bool{Diverges: true, ^Diverges: false} {
		traffic := NewTraffic(Config{}, false)
		r := traffic.r
		r.messages, r.history.sentAt = []sent{{topic: "t"}}, []time.Duration{0}
		r.checkFields(&client.Message{Topic: "t", ID: "a"}, 0)
		r.checkFields(&client.Message{Topic: "t", Offset: 1, ID: "b"}, 0)
		v := traffic.Check(Evidence{Faults: []Fault{{Cause: "x", Effects: effects, To: time.Hour}}})
		require.Equal(t, legal, v.Passed(), v.Violations)
	}
}

func TestLossNeedsADestroyedCopy(t *testing.T) {
	for destroyed, legal := range map[string]bool{"x": true, "y": false} {
		traffic := NewTraffic(Config{}, false)
		traffic.r.payloads["x"], traffic.r.history.produced = 0, []produceOp{{0, ok}}
		v := traffic.Check(Evidence{
			Destroyed: func(payload string) string { return map[string]string{destroyed: "wipe"}[payload] },
			Excused:   func(string, string) {},
		})
		require.Equal(t, legal, v.Passed())
	}
}
