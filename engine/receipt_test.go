package engine

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/sim"
)

func TestDurableLeasesSetting(t *testing.T) {
	inWorld(t, func(l *lab) {
		l.mustBoot()
		l.topic(TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		l.produce("t", "a", "b")
		require.Nil(t, l.mustConsume("t").Durable)
		require.ErrorIs(t, l.deleteMessage(&Delivery{Topic: "t", Durable: &DurableLease{}}), ErrNotDurable)

		_, err := l.change(TopicPatch{DurableLeases: new(true), MaxInFlight: new(MaxDurableLeases + 1)})
		require.ErrorIs(t, err, ErrInvalid)
		_, err = l.change(TopicPatch{DurableLeases: new(true)})
		require.NoError(t, err)
		require.NoError(t, l.deleteMessage(l.mustConsume("t")))
		l.call(func(e *core) {
			d, err := e.Replay("t", 0, 0)
			require.NoError(t, err)
			require.Nil(t, d.Durable, "a replay has no lease")
			require.Zero(t, d.DeliveryCount)
		})
		_, err = l.change(TopicPatch{DurableLeases: new(false)})
		require.ErrorIs(t, err, ErrInvalid)
	})
}

// A partition whose directory could not be made has no messages yet.
func TestCountSkipsAnAwaitedPartition(t *testing.T) {
	inTrio(t, Options{}, func(c *trio) {
		for _, n := range c.nodes {
			n.m.SetFaults(sim.FaultPlan{MetaEIO: 1e6, NoEffect: true})
		}
		c.leader.topic(TopicSpec{Name: "t", Partitions: 3, DurableLeases: true})
		c.leader.call(func(e *core) {
			require.NotNil(t, e.topics["t"].dirErr.Load())
			_, err := e.CountHere("t")
			require.NoError(t, err)
		})
	})
}
