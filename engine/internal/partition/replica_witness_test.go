package partition_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/internal/entry"
	"narad/engine/routing"
)

// R8: the entry gives a stored offset to another message, as a leader with a short copy would.
func TestFollowerChecksWhatItSkips(t *testing.T) {
	for name, alter := range map[string]func(entry []byte){ // order-free: each on its own
		"payload": func(b []byte) { b[len(b)-1]++ },
		"time":    func(b []byte) { entry.Place(b, 0, 1) },
	} {
		inTrio(t, engine.Options{}, func(c *trio) {
			c.topic(engine.TopicSpec{Name: "t"})
			c.leader.produce("t", "a")
			c.agree("t")
			n, stored := c.nodes[1], c.log[0]
			n.cut = true
			apply := func() (err error) {
				n.call(func(e *core) {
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
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t"})
		c.leader.produce("t", "a")
		c.agree("t")
		g := c.leader.partition().Replica().Group().Load()
		w := entry.ParseWitness(g.Witness())
		require.Equal(t, map[uint64]entry.Extent{c.leader.partition().Identity(): {End: 1}}, w.Extents)

		w.Version, w.Extents[7] = c.meta.Sequence()+1, entry.Extent{End: 5} // the metastore is behind it
		g.Expect(w.Encode())
		c.sleep(2 * time.Second)
		require.Equal(t, w, entry.ParseWitness(g.Witness()))

		c.leader.call(func(e *core) { require.NoError(t, e.DeleteTopic("t")) })
		c.sleep(2 * time.Second)
		require.Nil(t, g.Witness())
	})
}

// The entries of a faulty leader set the ledger's clock back. A witness that stayed ahead of them
// would stop every replica.
func TestWitnessFollowsTheLedgersClockBack(t *testing.T) {
	inTrio(t, engine.Options{}, func(c *trio) {
		c.topic(engine.TopicSpec{Name: "t", Tracked: true, Backoff: []time.Duration{time.Hour}})
		n := c.nodes[1]
		witnessedMs := func() int64 {
			p := n.partition()
			return entry.ParseWitness(p.Replica().Group().Load().Witness()).Extents[p.Identity()].LedgerMs
		}
		fail := func() {
			c.leader.produce("t", "a")
			d := c.leader.mustConsume("t")
			c.leader.call(func(e *core) { require.NoError(t, e.Nack("t", d.Handle)) })
			c.agree("t")
		}
		fail()
		var early [][]byte
		for _, stored := range c.log {
			early = append(early, stored.Entry)
		}
		earlyMs := witnessedMs()
		fail()
		require.Greater(t, witnessedMs(), earlyMs)

		n.cut = true
		n.call(func(e *core) {
			last := uint64(len(c.log) + len(early))
			require.NoError(t, e.Replica(c.log[0].Group).Apply(early, last, routing.UnknownClock))
		})
		require.Equal(t, earlyMs, witnessedMs())
		n.files("t") // it still opens
	})
}
