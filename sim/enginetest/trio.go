package enginetest

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/routing"
	"narad/internal/metastore"
	"narad/sim"
)

// Trio is three engines joined by an ideal log: an entry is committed once the leader has appended
// it. All groups share that log and its leader.
type Trio struct {
	T       *testing.T
	World   *sim.World
	Meta    *metastore.State
	Nodes   []*Peer
	options engine.Options

	Log    []routing.Proposal
	Base   int // the entries below it are compacted
	Leader *Peer
	Term   int

	// Conditions that a script sets.
	QuorumFull bool         // the result of [routing.Term.QuorumFull]
	Failing    int          // the group that refuses produces, or 0
	MetaErr    error        // the result of every request to the metastore's leader
	OnPropose  func() error // runs before each proposal, and may refuse it
	OnApplied  func()       // runs before a successful Await returns
}

const (
	// TrioStep is how often a peer applies the log.
	TrioStep = 10 * time.Millisecond

	// MaxEntryBytes is a trio's limit on entries and on the replies of a fill. It is a quarter
	// above the size at which the engine ends them, and far below the real limit, so that a test
	// reaches it cheaply.
	MaxEntryBytes = 5 * MiB / 4
)

// RunTrio runs a script with node 0 as the leader. The nodes' wall clocks are a minute apart.
func RunTrio(t *testing.T, o engine.Options, script func(c *Trio)) {
	t.Helper()
	c := &Trio{T: t, World: sim.New(sim.Options{Seed: 1}), options: o, Meta: &metastore.State{}}
	for i := range 3 {
		name := fmt.Sprint("n", i)
		config := sim.MachineConfig{WallOffset: time.Duration(i) * time.Minute}
		n := &Peer{Lab: newLab(t, c.World, name, config), Trio: c, Name: name}
		c.Nodes = append(c.Nodes, n)
		member := metastore.Member{ID: n.Name, Volume: n.Name, Level: metastore.Level}
		var err error
		c.Meta, err = c.Meta.Apply(metastore.PutMember(member))
		require.NoError(t, err)
	}
	c.World.Go("script", func() {
		for _, n := range c.Nodes {
			n.Format()
			n.Up()
		}
		c.Elect(0)
		script(c)
		c.World.Stop()
	})
	require.NoError(t, c.World.Run(24*time.Hour))
}

// Elect makes a node the leader, and returns it once it serves.
func (c *Trio) Elect(i int) *Peer {
	c.T.Helper()
	c.Term++
	c.Leader = c.Nodes[i]
	c.Await("the leader serves", func() bool { return c.Leader.Leads == c.Term })
	c.Sleep(200 * time.Millisecond)
	return c.Leader
}

// CreateTopic creates a replicated topic with one partition.
func (c *Trio) CreateTopic(spec engine.TopicSpec) {
	spec.Partitions, spec.Replicas = 1, 3
	c.Leader.CreateTopic(spec)
	c.Sleep(200 * time.Millisecond)
}

// Sleep lets virtual time pass.
func (c *Trio) Sleep(d time.Duration) { c.World.Env().Sleep(d) }

// Await waits until cond holds, and fails the test after a minute.
func (c *Trio) Await(what string, cond func() bool) {
	c.T.Helper()
	for until := c.World.Now().Add(time.Minute); !cond(); c.Sleep(TrioStep) {
		require.Less(c.T, c.World.Now(), until, "waiting until %s", what)
	}
}
