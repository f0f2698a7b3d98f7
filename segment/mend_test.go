package segment

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/env/vfs"
)

var replicaOptions = Options{Replica: true, Identity: 7}

// closedReplica writes nine records in three segments, each in a frame of its own.
func closedReplica(t *testing.T, dir vfs.Dir) []Record {
	all := recs(0, 9, 40)
	l := open(t, dir, replicaOptions)
	for i := range all {
		if i == 3 || i == 6 {
			require.NoError(t, l.Seal())
		}
		all[i].Origin = Origin{Log: 1, Seq: uint64(i)}
		commit(t, l, int64(i), all[i])
	}
	require.NoError(t, l.SyncBounds())
	require.NoError(t, l.Close())
	return all
}

func corruptRecord(t *testing.T, dir vfs.Dir, base int64, r Record) {
	b := fileBytes(t, dir, base)
	b[bytes.Index(b, r.Payload)] ^= 1
	writeFile(t, dir, fileName(base), b)
}

func TestMend(t *testing.T) {
	corrupt := func(offset int64) func(*testing.T, vfs.Dir, []Record) {
		return func(t *testing.T, dir vfs.Dir, all []Record) { corruptRecord(t, dir, offset/3*3, all[offset]) }
	}
	remove := func(base int64) func(*testing.T, vfs.Dir, []Record) {
		return func(t *testing.T, dir vfs.Dir, _ []Record) { require.NoError(t, dir.Remove(fileName(base))) }
	}
	for name, c := range map[string]struct {
		damage func(*testing.T, vfs.Dir, []Record)
		lost   Range
	}{
		"first frame":        {corrupt(0), Range{0, 1}},
		"end of sealed file": {corrupt(5), Range{5, 6}},
		"newest file":        {corrupt(7), Range{7, 8}},
		"last frame":         {corrupt(8), Range{8, 9}},
		"no oldest file":     {remove(0), Range{0, 3}},
		"no middle file":     {remove(3), Range{3, 6}},
		"no newest file":     {remove(6), Range{6, 9}},
	} {
		t.Run(name, func(t *testing.T) {
			dir, _ := realDir(t)
			all := closedReplica(t, dir)
			c.damage(t, dir, all)
			mended, err := Mend(dir, []Range{c.lost}, func(offset int64) Record { return all[offset] })
			require.NoError(t, err)
			require.Equal(t, []Range{c.lost}, mended)

			l := open(t, dir, replicaOptions)
			requireAll(t, l, all)
			stored, err := l.Stored(all[0].Origin)
			require.NoError(t, err)
			require.Len(t, stored, len(all), "a resent record would be stored twice")
		})
	}
}

func TestMendLeavesASegmentThatItCannotComplete(t *testing.T) {
	dir, _ := realDir(t)
	all := closedReplica(t, dir)
	corruptRecord(t, dir, 0, all[0])
	corruptRecord(t, dir, 0, all[2])
	corruptRecord(t, dir, 3, all[4])
	before := fileBytes(t, dir, 0)
	mended, err := Mend(dir, []Range{{0, 1}, {4, 5}}, func(int64) Record { return StandIn(0) })
	require.NoError(t, err)
	require.Equal(t, []Range{{4, 5}}, mended)
	require.Equal(t, before, fileBytes(t, dir, 0))

	r, err := open(t, dir, replicaOptions).Read(4)
	require.NoError(t, err)
	require.True(t, r.IsStandIn() && r.IsTombstone())
}

// Whichever call fails, another attempt succeeds.
func TestMendAfterAFailure(t *testing.T) {
	for n, failed := 1, true; failed; n++ {
		dir, h := realDir(t)
		all := closedReplica(t, dir)
		corruptRecord(t, dir, 6, all[8])
		mend := func() error {
			_, err := Mend(dir, []Range{{8, 9}}, func(offset int64) Record { return all[offset] })
			return err
		}
		left := n
		h.before = func(call) error {
			if left--; left == 0 {
				return errDisk
			}
			return nil
		}
		_ = mend()
		failed, h.before = left <= 0, nil
		require.NoError(t, mend())
		requireAll(t, open(t, dir, replicaOptions), all)
	}
}
