package enginetest

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/routing"
	"narad/internal/metastore"
	"narad/segment"
)

// MoveSource is the owner of t's only partition, which has three messages and a target.
type MoveSource struct {
	*Peer
	At metastore.PartitionEpoch
}

// RunMove runs a script in a trio whose metastore has just decided to move t's only partition.
func RunMove(t *testing.T, tracked bool, script func(s *MoveSource)) {
	RunTrio(t, engine.Options{}, func(c *Trio) {
		c.Leader.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: tracked})
		c.Sleep(200 * time.Millisecond)
		info, _ := c.Meta.Topic("t")
		a := c.Meta.Placement("t").Of(0)
		i := slices.IndexFunc(c.Nodes, func(n *Peer) bool { return n.Name == a.Owner })
		at := metastore.PartitionEpoch{Topic: "t", Incarnation: info.ID, Epoch: a.Epoch}
		s := &MoveSource{c.Nodes[i], at}
		for range 3 {
			s.Call(func(*engine.Core) { require.NoError(t, s.Commit(at.Epoch)) })
		}
		s.Decide(metastore.SetTarget(at, c.Nodes[(i+1)%3].Name))
		script(s)
	})
}

// Decide applies a change to the cluster's metastore, and lets the nodes follow it.
func (s *MoveSource) Decide(change metastore.Change) {
	var err error
	s.Trio.Meta, err = s.Trio.Meta.Apply(change)
	require.NoError(s.T, err)
	s.Sleep(200 * time.Millisecond)
}

// Commit appends a record as another node's dispatcher would. It needs [Lab.Call].
func (s *MoveSource) Commit(epoch uint64) error {
	_, err := s.Engine.CommitHere(routing.Commit{
		At: routing.AddressOf(s.At), Epoch: epoch, Records: []segment.Record{{Payload: []byte("m")}},
	})
	return err
}
