package history

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestDamageCostsOnlyItsMessages(t *testing.T) {
	const acked = "0 produce a; 0 produce z; 1 deliver a; 2 ack a; 3 deliver z; 4 ack z; "
	h := story(t, 1, []Topic{topicOf(Plain, 1)}, acked+"9 corrupt lost=z; 10 deliver z; 11 deliver a")
	h.Faults[0].Partitions = []Partition{{"t", 0}}
	violations := Check(h).Violations
	require.Len(t, violations, 1)
	require.Equal(t, "a", violations[0].Message)
}

func TestSimultaneousClockStepsDoNotAddUp(t *testing.T) {
	const delayed = "0 produce a delay=60; 1 clock by=20 node=n1; "
	judgeAll(t, 3, []Topic{topicOf(Tracked, 1)},
		situation{"", delayed + "1 clock by=20 node=n2; 41 deliver a"},
		situation{"RTY-05", delayed + "1 clock by=20 node=n2; 39 deliver a"},
		situation{"", delayed + "1 clock by=30 node=n2; 31 deliver a"},
		situation{"", delayed + "2 clock by=20 node=n2; 21 deliver a"})
}

func TestLedgerRepairKeepsTheAcksBeforeTheOldestOpenMessage(t *testing.T) {
	const (
		produced = "0 produce a; 0 produce b; 0 produce c; 1 deliver a; 1 deliver c; "
		acked    = produced + "2 ack a; 2 ack c; "
	)
	for _, tc := range []struct {
		story  string
		broken bool
	}{
		{acked + "9 corrupt-state; 10 deliver a", true},
		{acked + "9 corrupt-state; 10 deliver c", false},
		{acked + "3 deliver b; 4 ack b; 9 corrupt-state; 10 deliver c", true},
		{acked + "3 deliver b; 8.5 ack b; 9 corrupt-state; 10 deliver c", false},
		{acked + "3 deliver b; 4 ack b; 4.05 crash; 9 corrupt-state; 10 deliver c", false},
	} {
		h := story(t, 1, []Topic{topicOf(Tracked, 1)}, tc.story)
		require.Empty(t, Check(h).Violations, tc.story)
		h.Faults[len(h.Faults)-1].LedgerOnly = true
		require.Equal(t, tc.broken, len(Check(h).Violations) > 0, tc.story)
	}
}

func TestOnlyAcksThatASlotCannotHoldMayBeUndoneByAStop(t *testing.T) {
	const acked = "0 produce a; 0 produce z; 1 deliver a; 1 deliver z; 2 ack z; "
	for _, tc := range []struct {
		story  string
		kind   Kind
		span   int
		offset int64 // of z
		broken bool
	}{
		{acked + "9 stop; 10 deliver z", Plain, 40_000, savedAckSpan, false},
		{acked + "9 power-loss; 10 deliver z", Plain, 40_000, savedAckSpan, false},
		{acked + "9 stop; 10 deliver z", Plain, 40_000, savedAckSpan - 1, true},
		{acked + "3 ack a; 9 stop; 10 deliver z", Plain, 40_000, savedAckSpan, true},
		{acked + "9 stall; 10 deliver z", Plain, 40_000, savedAckSpan, true},
		{acked + "9 stop; 10 deliver z", Plain, 0, savedAckSpan, true},
		{acked + "9 stop; 10 deliver z", Tracked, 40_000, savedAckSpan, true},
	} {
		topic := topicOf(tc.kind, 1)
		topic.AckSpan = tc.span
		h := story(t, 1, []Topic{topic}, tc.story)
		for i := range h.Calls {
			if c := &h.Calls[i]; c.Op == Deliver && c.Message == "z" {
				c.Offset = tc.offset
			}
		}
		require.Equal(t, tc.broken, len(Check(h).Violations) > 0, "%+v", tc)
	}
}

// RTY-12
func TestUnreadableOriginalExcusesOnlyItsRepeat(t *testing.T) {
	const (
		stall     = "0 produce a id=x; 6 stall; "
		delivered = "8 deliver a id=x; 9 deliver a id=x copy=2"
	)
	for _, tc := range []struct {
		story     string
		partition int // that could not read
		broken    bool
	}{
		{stall + "7 produce a id=x; " + delivered, 0, false},
		{stall + "7 produce a id=x; " + delivered, 1, true},
		{stall + delivered, 0, true},
		{stall + "7 produce a id=x; " + delivered + "; 10 deliver a id=x copy=3", 0, true},
		{"0 stall; 1 produce a id=x; 7 produce a id=x; " + delivered, 0, true},
		{stall + "7 produce a id=x; 9 drained", 0, true},
	} {
		topic := topicOf(Tracked, 1)
		topic.Partitions, topic.DedupWindow = 2, time.Hour
		h := story(t, 1, []Topic{topic}, tc.story)
		require.NotEmpty(t, Check(h).Violations, tc.story)
		h.Faults[0].Unreadable = []Partition{{"t", tc.partition}}
		require.Equal(t, tc.broken, len(Check(h).Violations) > 0, "%+v", tc)
	}
}

// ORD-11
func TestRepeatMayStandForItsLostOriginal(t *testing.T) {
	const (
		repeated = "0 produce a key=k; 1 produce b key=k; 2 produce a key=k; "
		bThenA   = "5 deliver b; 6 ack b; 7 deliver a copy=second; 8 ack a"
	)
	violations := func(text string) []*Violation {
		h := story(t, 1, []Topic{topicOf(Ordered, 1)}, text)
		for i := range h.Calls {
			h.Calls[i].Incarnation = "first" // or a purge may have taken the original
		}
		return Check(h).Violations
	}
	require.NotEmpty(t, violations(repeated+bThenA))
	require.Empty(t, violations(repeated+"3 corrupt lost=a; "+bThenA))
}

func TestConfirmedPurgeDoesNotExcuseALaterProduce(t *testing.T) {
	for successor, lost := range map[string]int{"": 0, "new": 1} {
		h := story(t, 3, []Topic{topicOf(Plain, 1)}, "0 purge until=60; 40 produce a; 90 drained")
		h.Calls[0].Incarnation, h.Calls[1].Incarnation, h.Calls[1].Successor = "old", "old", successor
		require.Len(t, Check(h).Violations, lost)
	}
}
