package check

import (
	"path"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/event"
	"narad/segment"
	"narad/sim"
	"narad/sim/disk"
	"narad/sim/model"
	"narad/wal"
)

func makeDirs(d *disk.Disk, dir string) {
	if dir != "." {
		makeDirs(d, path.Dir(dir))
		_, _ = d.Mkdir(d.Root(), dir) // it may exist
	}
}

// writeUnsynced creates a durable file, whose contents "data" are only in the cache.
func writeUnsynced(t *testing.T, d *disk.Disk, file string) {
	makeDirs(d, path.Dir(file))
	ino, err := d.Create(d.Root(), file)
	require.NoError(t, err)
	d.SyncAll()
	require.NoError(t, d.WriteAt(ino, []byte("data"), 0))
}

func TestCoarseClaimsNeedASync(t *testing.T) {
	for rule, tc := range map[string]struct {
		file   string
		events []engine.Event
	}{
		"INV-03": {walPath(1), []engine.Event{
			log(wal.SegmentRolled{First: 1}), log(wal.BatchSynced{First: 1, Next: 2, Bytes: 4}),
		}},
		"INV-04": {topicsPath + "/t/p00000/00000000000000000000" + logSuffix, []engine.Event{
			event.Log{Key: key, Incarnation: "data", Event: segment.Committed{Next: 1, Bytes: 4}},
		}},
	} {
		claim := func(before func(*disk.Disk)) error {
			return watched(t, func(_ *sim.World, n *Node, _ func(...engine.Event)) {
				d, listen := n.Machine.Disk(), n.ListenCoarse(false)
				writeUnsynced(t, d, topicsPath+"/t/incarnation")
				writeUnsynced(t, d, tc.file)
				before(d)
				for _, v := range tc.events {
					listen(v)
				}
			})
		}
		violates(t, rule, claim(func(*disk.Disk) {}))
		require.NoError(t, claim((*disk.Disk).SyncAll))
	}
	notices(t, "INV-03", func(_ *sim.World, n *Node, _ func(...engine.Event)) {
		makeDirs(n.Machine.Disk(), topicsPath)
		n.ListenCoarse(false)(event.Opened{})
	})
}

func TestMajorityNeedsTwoSyncedLogs(t *testing.T) {
	w := sim.New(sim.Options{Seed: 1})
	var c Majority
	c.Sending(1, []byte("data"))
	for _, name := range []string{"n1", "n2"} {
		d := w.Machine(name, sim.MachineConfig{}).Disk()
		writeUnsynced(t, d, RaftLogDir+"/log")
		c.Inspect(d)
		violates(t, "REP-02", c.Accepted(1))
		d.SyncAll()
		c.Inspect(d)
		c.Inspect(d) // a disk counts once
	}
	require.NoError(t, c.Accepted(1))
}

// violates requires that err breaks the rule, or that it is nil if the rule is "".
func violates(t *testing.T, rule string, err error) {
	t.Helper()
	if rule == "" {
		require.NoError(t, err)
		return
	}
	var v *model.Violation
	require.ErrorAs(t, err, &v)
	require.Equal(t, rule, v.Invariant, v.Detail)
}
