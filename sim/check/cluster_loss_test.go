package check

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/sim"
	"narad/wal"
)

// FAIL-18: a destroyed volume excuses only the loss of what was on it. The message is record 1 of
// the sender, and is owed to the second incarnation of its topic.
func TestDestroyedVolumeExcusesOnlyItsMessages(t *testing.T) {
	spilled := []engine.Event{dispatch.SpillBegan{Key: key}, dispatch.Spilled{Key: key, Seqs: []uint64{1}}}
	dropped := []engine.Event{log(wal.CheckpointSynced{Seq: 2})}
	owed, purged := &Copy{Incarnation: second}, &Copy{}
	for name, c := range map[string]struct {
		atSender []engine.Event // after the 202
		atOwner  *Copy
		destroy  string
		excused  bool
	}{
		"in the WAL":                  {destroy: "sender", excused: true},
		"in the WAL and a purged log": {atOwner: purged, destroy: "sender", excused: true},
		"in a spill log":              {atSender: append(spilled, dropped...), destroy: "sender", excused: true},
		"in the partition":            {atOwner: owed, destroy: "owner", excused: true},
		"dropped from the WAL before": {atSender: dropped, atOwner: purged, destroy: "sender"},
		"on another volume":           {atOwner: owed, destroy: "sender"},
		"only its purged copy":        {atOwner: purged, destroy: "owner"},
	} {
		var excused bool
		err := watched(t, func(w *sim.World, sender *Node, see func(...engine.Event)) {
			owner := New(Config{World: w, Machine: w.Machine("owner", sim.MachineConfig{})})
			see(log(wal.BatchSynced{First: 1, Next: 2}), event.Accepted{Key: key, Seq: 1})
			see(c.atSender...)
			var copies []*Copy
			if c.atOwner != nil {
				copies = []*Copy{{Key: key, Incarnation: c.atOwner.Incarnation, Node: owner}}
			}
			map[string]*Node{"sender": sender, "owner": owner}[c.destroy].Destroy()
			excused = lostWithVolume(sender, 1, copiesIn(second, copies))
		})
		require.NoError(t, err, name)
		require.Equal(t, c.excused, excused, name)
	}
}

// INV-02: a spilled record may be discarded before its spilling is reported, but only with its
// topic, and that accounts for no other record.
func TestDiscardBeforeSpilled(t *testing.T) {
	run := func(meanwhile []engine.Event, spilled ...uint64) error {
		return watched(t, func(_ *sim.World, _ *Node, see func(...engine.Event)) {
			see(log(wal.BatchSynced{First: 1, Next: 3}), event.Accepted{Key: key, Seq: 1}, dispatch.SpillBegan{Key: key})
			see(meanwhile...)
			see(dispatch.RecordDiscarded{Seq: 1}, dispatch.Spilled{Key: key, Seqs: spilled}, dispatch.SpillEnded{Key: key})
		})
	}
	deleted := []engine.Event{event.TopicDeleted{Name: "t"}}
	require.NoError(t, run(deleted, 1))
	require.ErrorContains(t, run(deleted, 1, 2), "1 uncommitted messages")
	require.ErrorContains(t, run(nil, 1), "still exists")
}
