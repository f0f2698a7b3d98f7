package engine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/internal/routing"
)

// R8: the entry gives a stored offset to another message, as a leader with a short copy would.
func TestFollowerChecksWhatItSkips(t *testing.T) {
	for name, alter := range map[string]func(entry []byte){ // order-free: each on its own
		"payload": func(entry []byte) { entry[len(entry)-1]++ },
		"time":    func(entry []byte) { placeEntry(entry, 0, 1) },
	} {
		inTrio(t, Options{}, func(c *trio) {
			c.topic(TopicSpec{Name: "t"})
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
	inTrio(t, Options{}, func(c *trio) {
		c.topic(TopicSpec{Name: "t"})
		c.leader.produce("t", "a")
		c.agree("t")
		g := c.leader.partition().replica.group.Load()
		w := parseWitness(g.Witness())
		require.Equal(t, map[uint64]extent{c.leader.partition().identity(): {end: 1}}, w.extents)

		w.version, w.extents[7] = c.meta.Sequence()+1, extent{end: 5} // the metastore is behind it
		g.Expect(w.encode())
		c.sleep(2 * time.Second)
		require.Equal(t, w, parseWitness(g.Witness()))

		c.leader.call(func(e *core) { require.NoError(t, e.DeleteTopic("t")) })
		c.sleep(2 * time.Second)
		require.Nil(t, g.Witness())
	})
}

func FuzzWitness(f *testing.F) {
	f.Add(witness{3, map[uint64]extent{1: {300, 2}, 1 << 63: {1, 0}}}.encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		w := parseWitness(b)
		require.Equal(t, w.extents, parseWitness(w.encode()).extents)
	})
}
