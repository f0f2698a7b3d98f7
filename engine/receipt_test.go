package engine_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/sim"
	"narad/sim/enginetest"
)

func TestDurableLeasesSetting(t *testing.T) {
	enginetest.Run(t, func(l *enginetest.Lab) {
		l.MustBoot()
		l.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 1, Tracked: true})
		l.Produce("t", "a", "b")
		require.Nil(t, l.MustConsume("t").Durable)
		require.ErrorIs(t, l.DeleteMessage(&engine.Delivery{Topic: "t", Durable: &engine.DurableLease{}}), engine.ErrNotDurable)

		_, err := change(l, engine.TopicPatch{DurableLeases: new(true), MaxInFlight: new(engine.MaxDurableLeases + 1)})
		require.ErrorIs(t, err, engine.ErrInvalid)
		_, err = change(l, engine.TopicPatch{DurableLeases: new(true)})
		require.NoError(t, err)
		require.NoError(t, l.DeleteMessage(l.MustConsume("t")))
		l.Call(func(e *engine.Core) {
			d, err := e.Replay("t", 0, 0)
			require.NoError(t, err)
			require.Nil(t, d.Durable, "a replay has no lease")
			require.Zero(t, d.DeliveryCount)
		})
		_, err = change(l, engine.TopicPatch{DurableLeases: new(false)})
		require.ErrorIs(t, err, engine.ErrInvalid)
	})
}

// A partition whose directory could not be made has no messages yet.
func TestCountSkipsAnAwaitedPartition(t *testing.T) {
	enginetest.RunTrio(t, engine.Options{}, func(c *enginetest.Trio) {
		for _, n := range c.Nodes {
			n.Machine.SetFaults(sim.FaultPlan{MetaEIO: 1e6, NoEffect: true})
		}
		c.Leader.CreateTopic(engine.TopicSpec{Name: "t", Partitions: 3, DurableLeases: true})
		c.Leader.Call(func(e *engine.Core) {
			require.NotNil(t, e.TopicsByName()["t"].DirErr().Load())
			_, err := e.CountHere("t")
			require.NoError(t, err)
		})
	})
}
