package cluster_test

import (
	"bytes"
	"fmt"
	"path"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster/group"
	"narad/env/vfs"
	"narad/sim/simcluster"
)

// G13: one replica lags, and another's files go back in time, which nothing can tell it. They elect
// a leader without the last messages. The third replica must keep those for the operator.
func TestLastCopyOfCommittedEntriesIsQuarantined(t *testing.T) {
	for _, test := range []struct {
		name     string
		age      time.Duration // of the messages, when the replicas crash
		snapshot bool          // the new leader's log does not reach back to the conflict
	}{
		{name: "only in the log", age: 200 * time.Millisecond},
		{name: "synced", age: 8 * time.Second},
		{name: "behind a snapshot", age: 8 * time.Second, snapshot: true},
	} {
		t.Run(test.name, func(t *testing.T) {
			simcluster.Run(t, simcluster.Config{}, func(c *simcluster.Cluster) {
				createPlain(c, "t", 1)
				c.Sleep(2 * time.Second)
				last := groupLeader(c)
				reverted, lagging := c.Others(last)[0], c.Others(last)[1]
				last.Produce("t", 0, "first")
				c.Sleep(time.Second)
				image := reverted.Machine.Disk().Clone()
				lagging.Kill()
				for i := range 3 {
					last.Produce("t", 0, fmt.Sprint("forgotten ", i))
				}
				c.Sleep(test.age)
				last.Kill()
				reverted.Kill()
				putBack(t, reverted, image, group.DirName)
				putBack(t, reverted, image, "topics/t")

				restartOthers := func() {
					for _, m := range c.Others(last) {
						m.Kill()
						m.Start()
					}
					c.Sleep(8 * time.Second)
				}
				restartOthers()
				want := []string{"first"}
				for i := 0; test.snapshot && i < 20; i++ {
					want = append(want, fmt.Sprint("new ", i))
					lagging.Produce("t", 0, want[len(want)-1])
				}
				c.Sleep(10 * time.Second)
				if test.snapshot {
					restartOthers()
				}
				last.Start()
				c.Sleep(5 * time.Second)
				awaitGroups(c)

				kept := quarantinedBytes(t, dataDir(t, last), ".")
				for i := range 3 {
					require.True(t, bytes.Contains(kept, fmt.Append(nil, "forgotten ", i)), "message %d", i)
				}
				leadOn(c, last)
				require.Equal(t, want, drainAll(c))
			})
		})
	}
}

// quarantinedBytes returns the contents of the quarantined files in dir, which has the given path.
func quarantinedBytes(t *testing.T, dir vfs.Dir, at string) (all []byte) {
	files, err := dir.List()
	require.NoError(t, err)
	for _, f := range files {
		if f.Dir {
			sub, err := dir.OpenDir(f.Name)
			require.NoError(t, err)
			all = append(all, quarantinedBytes(t, sub, path.Join(at, f.Name))...)
			sub.Close()
		} else if group.IsKeptEntries(f.Name) || strings.Contains(at, ".aside-") {
			b, err := vfs.ReadFile(dir, f.Name, f.Size)
			require.NoError(t, err)
			all = append(all, b...)
		}
	}
	return all
}
