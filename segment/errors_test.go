package segment

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/env"
	"narad/env/vfs"
	"narad/internal/record"
	"narad/sim/disk"
)

// stamped returns n records for a replica. The one at offset i has the commit time 10·(i+1).
func stamped(from, n int) (all []Record) {
	for i := from; i < from+n; i++ {
		r := rec(i, 100)
		r.CommittedMs, r.Origin = int64(10*(i+1)), Origin{Log: 1 << 32, Seq: uint64(i + 1)}
		all = append(all, r)
	}
	return all
}

// onDisk returns the log directory of d.
func onDisk(t testing.TB, d *disk.Disk) (hooked, *hook) {
	dir, err := disk.FS(d).OpenRoot("p", true)
	require.NoError(t, err)
	h := &hook{}
	return hooked{dir, h}, h
}

// untidyLog returns a disk with offsets [2, 8) in segments of two, and what a crash can leave: a
// removed segment, a temporary file and a torn tail.
func untidyLog(t *testing.T, o Options, sealed, unindexed, rotten bool) *disk.Disk {
	d := disk.New(disk.Adversarial)
	dir, _ := onDisk(t, d)
	l := open(t, dir, o)
	for i := range 8 {
		require.NoError(t, l.CommitAt(int64(i), stamped(i, 1)))
	}
	active := int64(6)
	if sealed {
		require.NoError(t, l.Seal())
		active = 8
	}
	removed := fileBytes(t, dir, 0)
	_, err := l.RemoveBelow(2)
	require.NoError(t, errors.Join(err, l.Close()))

	writeFile(t, dir, fileName(0), removed)
	writeFile(t, dir, fileName(2)+".tmp", nil)
	writeFile(t, dir, fileName(active), append(fileBytes(t, dir, active), "torn"...))
	for base := int64(2); unindexed && base < active; base += 2 {
		require.NoError(t, dir.Remove(indexName(base)))
	}
	if rotten {
		b := fileBytes(t, dir, 2)
		b[len(b)-1] ^= 1
		writeFile(t, dir, fileName(2), b)
	}
	return d
}

// failNthCall fails the nth call that does not merely serve an index, and then the next call like
// it. It returns the number of failures so far.
func failNthCall(h *hook, n int) *int {
	var first string
	failures := new(int)
	h.before = func(c call) error {
		header := c.op == "read" && c.size == record.FrameHeaderSize
		if header || strings.HasSuffix(c.name, indexSuffix) {
			return nil
		}
		if n--; n == -1 {
			first = c.String()
		}
		if *failures == 2 || c.String() != first {
			return nil
		}
		*failures++
		return errDisk
	}
	return failures
}

// LOG-13, RET-04: an operation reports each failed call, and a retry ends as if none had failed.
// The log is a replica, which cannot do without its bounds.
func TestEveryFailedCallIsReported(t *testing.T) {
	o := Options{SegmentBytes: 200, Replica: true, Files: NewFileShare(0)}
	next := func(r Retained, err error) (any, error) { return r.Next, err }
	peek := func(dir vfs.Dir) (any, error) { ms, _, err := Peek(dir); return ms, err }
	for name, do := range map[string]func(*Log, vfs.Dir) (any, error){ // order-free: cases
		"Open":        func(*Log, vfs.Dir) (any, error) { return nil, nil },
		"Seal":        func(l *Log, _ vfs.Dir) (any, error) { return nil, l.Seal() },
		"SyncBounds":  func(l *Log, _ vfs.Dir) (any, error) { return nil, l.SyncBounds() },
		"Find":        func(l *Log, _ vfs.Dir) (any, error) { return l.Find(stamped(0, 9)) },
		"Retain some": func(l *Log, _ vfs.Dir) (any, error) { return next(l.Retain(45)) },
		"Retain all":  func(l *Log, _ vfs.Dir) (any, error) { return next(l.Retain(100)) },
		"RemoveBelow": func(l *Log, _ vfs.Dir) (any, error) { return next(l.RemoveBelow(8)) },
		"Peek":        func(_ *Log, dir vfs.Dir) (any, error) { return peek(dir) },
		"Peek at one segment": func(l *Log, dir vfs.Dir) (any, error) {
			if _, err := l.RemoveBelow(6); err != nil {
				return nil, err
			}
			return peek(dir)
		},
	} {
		for variant := range 4 {
			start := untidyLog(t, o, variant&1 != 0, variant == 1, variant&2 != 0)
			// run returns the outcome if call n fails, and whether there was such a call.
			run := func(n int) (outcome string, failed bool) {
				dir, h := onDisk(t, start.Clone())
				var l *Log
				if name != "Open" {
					l = open(t, dir, o)
				}
				failures := failNthCall(h, n)
				for {
					before := *failures
					var result any
					var err error
					if l == nil {
						l, err = Open(env.OS(), dir, o)
					}
					if err == nil {
						result, err = do(l, dir)
					}
					if *failures == before {
						require.NoError(t, err, "%s, variant %d, call %d", name, variant, n)
						h.before = nil
						defer l.Close()
						return fmt.Sprint(result, l.Oldest(), logFiles(t, dir)), before > 0
					}
					require.ErrorIs(t, err, errDisk, "%s, variant %d, call %d", name, variant, n)
					if l != nil && l.Err() != nil {
						l.Close()
						l = nil
					}
				}
			}
			want, _ := run(-1)
			for n, failed := 0, true; failed; n++ {
				var got string
				got, failed = run(n)
				require.Equal(t, want, got, "%s, variant %d, call %d", name, variant, n)
			}
		}
	}
}
