package partition_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/event"
	"narad/engine/internal/entry"
	"narad/engine/internal/partition"
	"narad/sim/enginetest"
)

// These tests drive a whole engine through package enginetest, and look into its partitions through
// export_test.go.

// firstPartition returns the first partition of topic t.
func firstPartition(l *enginetest.Lab) *partition.Partition {
	return mustTopic(l.Engine, "t").Partitions()[0]
}

// mustTopic returns a topic that exists.
func mustTopic(e *engine.Core, name string) partition.Topic {
	t, err := e.Shared().Host().Topic(name)
	if err != nil {
		panic(err)
	}
	return t
}

func isRemoval(v engine.Event) bool { _, ok := v.(event.RetentionRemoved); return ok }

// Package enginetest cannot import the size that its limit follows.
func TestTrioLimitsEntriesJustAboveTheirTarget(t *testing.T) {
	require.Equal(t, entry.TargetBytes+entry.TargetBytes/4, enginetest.MaxEntryBytes)
}
