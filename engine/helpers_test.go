package engine_test

import (
	"time"

	"narad/engine"
	"narad/engine/internal/partition"
	"narad/engine/topicdir"
	"narad/sim/enginetest"
)

// These tests drive a whole engine through package enginetest, and look into it through
// export_test.go. The benchmarks and the files named *_internal_test.go need no simulation, and are
// in package engine.

// Constants of package dispatch that these tests depend on.
const (
	lookAhead     = 16 // windows read past the checkpoint
	walRetry      = time.Second
	emptyRetryMax = 10 * time.Second // between attempts to drain a spill log
)

// firstPartition returns the first partition of topic t.
func firstPartition(l *enginetest.Lab) *partition.Partition {
	return mustTopic(l.Engine, "t").Partitions()[0]
}

// mustTopic returns a topic that exists.
func mustTopic(e *engine.Core, name string) partition.Topic {
	t, err := e.FindTopic(name)
	if err != nil {
		panic(err)
	}
	return t
}

// identityOf returns the tag in the files of a partition.
func identityOf(p *partition.Partition) uint64 {
	return topicdir.Identity(p.Address().Incarnation, p.Index())
}
