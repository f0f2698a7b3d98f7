package permit

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/engine/routing"
	"narad/env"
)

// For a moment, a limited topic can have other partitions but not partition 0, its grantor's.
func TestSingleNodeSendsNoReport(t *testing.T) {
	host := &modelNode{model: newModel(t, 1, routing.TopicLimits{}, 1)}
	l := NewLimiter(host, false)
	l.SetLimits(routing.TopicLimits{Concurrency: 1, Partitions: 2})
	l.Update(1, Partition{Here: true, HasDue: true, ServedUntil: env.Forever})
	l.ReportNow()
	require.Nil(t, l.BeginRound(Backlog{Due: 1, Parked: 1}).Report)
}
