package broker

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster/fanout"
	"narad/engine"
	"narad/internal/metastore"
)

// silentParent is a linker that gets no answer from a parent's node.
type silentParent struct{ linker }

func (silentParent) Attach(_, _ metastore.Topic, _ int64, _ ...metastore.Guard) error {
	return fanout.ErrNoAttachPoint
}

func TestFailedAttachLeavesTheSettings(t *testing.T) {
	n := newRig(t, Options{})
	n.withSchema("parent", "")
	before := n.withSchema("child", "")
	n.children = silentParent{}
	err := n.RunAs("", "test", func(c *Call) error {
		change := TopicChange{Patch: engine.TopicPatch{Retention: new(time.Hour)}}
		return c.AlterAndAttach("child", change, NewLink{Parent: "parent"})
	})
	require.ErrorIs(t, err, fanout.ErrNoAttachPoint)
	after, _ := n.state().Topic("child")
	require.Equal(t, before, after)
}
