package partition_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/internal/entry"
	"narad/engine/routing"
	"narad/sim/enginetest"
)

// R8: the entry gives a stored offset to another message, as a leader with a short copy would.
func TestFollowerChecksWhatItSkips(t *testing.T) {
	for name, alter := range map[string]func(entry []byte){ // order-free: each on its own
		"payload": func(b []byte) { b[len(b)-1]++ },
		"time":    func(b []byte) { entry.Place(b, 0, 1) },
	} {
		enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
			c.CreateTopic(engine.TopicSpec{Name: "t"})
			c.Leader.Produce("t", "a")
			agree(c, "t")
			n, stored := c.Nodes[1], c.Log[0]
			n.Cut = true
			apply := func() (err error) {
				n.Call(func(e *engine.Core) {
					err = e.Replica(stored.Group).Apply([][]byte{stored.Entry}, 1, routing.UnknownClock)
				})
				return err
			}
			require.NoError(t, apply(), name)
			alter(stored.Entry)
			require.ErrorIs(t, apply(), routing.ErrReplicaDamaged, name)
		})
	}
}

func TestWitnessForgetsOnlyEndedPartitions(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t"})
		c.Leader.Produce("t", "a")
		agree(c, "t")
		g := firstPartition(c.Leader.Lab).Replica().Group().Load()
		w := entry.ParseWitness(g.Witness())
		require.Equal(t, map[uint64]entry.Extent{firstPartition(c.Leader.Lab).Identity(): {End: 1}}, w.Extents)

		w.Version, w.Extents[7] = c.Meta.Sequence()+1, entry.Extent{End: 5} // the metastore is behind it
		g.Expect(w.Encode())
		c.Sleep(2 * time.Second)
		require.Equal(t, w, entry.ParseWitness(g.Witness()))

		c.Leader.Call(func(e *engine.Core) { require.NoError(t, e.DeleteTopic("t")) })
		c.Sleep(2 * time.Second)
		require.Nil(t, g.Witness())
	})
}

// The entries of a faulty leader set the ledger's clock back. A witness that stayed ahead of them
// would stop every replica.
func TestWitnessFollowsTheLedgersClockBack(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		c.CreateTopic(engine.TopicSpec{Name: "t", Tracked: true, Backoff: []time.Duration{time.Hour}})
		n := c.Nodes[1]
		witnessedMs := func() int64 {
			p := firstPartition(n.Lab)
			return entry.ParseWitness(p.Replica().Group().Load().Witness()).Extents[p.Identity()].LedgerMs
		}
		fail := func() {
			c.Leader.Produce("t", "a")
			d := c.Leader.MustConsume("t")
			c.Leader.Call(func(e *engine.Core) { require.NoError(t, e.Nack("t", d.Handle)) })
			agree(c, "t")
		}
		fail()
		var early [][]byte
		for _, stored := range c.Log {
			early = append(early, stored.Entry)
		}
		earlyMs := witnessedMs()
		fail()
		require.Greater(t, witnessedMs(), earlyMs)

		n.Cut = true
		n.Call(func(e *engine.Core) {
			last := uint64(len(c.Log) + len(early))
			require.NoError(t, e.Replica(c.Log[0].Group).Apply(early, last, routing.UnknownClock))
		})
		require.Equal(t, earlyMs, witnessedMs())
		files(n, "t") // it still opens
	})
}
