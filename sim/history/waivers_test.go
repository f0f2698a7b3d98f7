package history

import (
	"testing"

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
