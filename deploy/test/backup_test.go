//go:build integration

package test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/client"
)

// fill produces ten messages to each partition of "orders", and waits until their owners have them.
// It returns their payloads by owner.
func (c *cluster) fill(prefix string) map[string][]string {
	t, admin := c.t, c.nodes[1].admin()
	before, err := admin.Topic(t.Context(), "orders")
	require.NoError(t, err)
	payloads := map[string][]string{}
	for _, p := range before.PartitionStats {
		for i := range 10 {
			payload := fmt.Sprint(prefix, p.Index, "-", i)
			require.NoError(t, admin.Produce(t.Context(), client.Outgoing{Topic: "orders", Partition: &p.Index, Payload: []byte(payload)}))
			payloads[p.Owner] = append(payloads[p.Owner], payload)
		}
		require.NoError(t, c.nodes[1].Await(func() error {
			_, err := admin.Replay(t.Context(), "orders", p.Index, p.HighWatermark+9)
			return err
		}))
	}
	require.Len(t, payloads, len(c.nodes))
	return payloads
}

// The guide's commands restore the messages that were in the backup. Later ones are lost with their
// volume, and no others are.
func TestBackupAndRestore(t *testing.T) {
	needs(t, "tar")
	for _, whole := range []bool{false, true} {
		t.Run(fmt.Sprint("whole cluster=", whole), func(t *testing.T) {
			if whole && testing.Short() {
				t.Skip("boots a second cluster")
			}
			t.Parallel()
			c := boot(t, composeNodes(t))
			require.NoError(t, c.nodes[0].sh("narad topic add orders"))
			old := c.fill("old")
			for _, n := range c.nodes {
				require.NoError(t, n.Stop())
			}
			for _, n := range c.nodes {
				require.NoError(t, n.sh(guide(t, "backup.md", "Back up")))
			}
			c.start(c.nodes...)
			later := c.fill("later")
			require.NoError(t, c.nodes[0].sh("narad topic add later"))

			lost := c.nodes[1:2]
			if whole {
				lost = c.nodes
			}
			for _, n := range lost {
				require.NoError(t, n.Kill())
				require.NoError(t, n.sh(`rm -r "$NARAD_DATA_DIR"`))
			}
			for i, n := range lost {
				require.NoError(t, n.sh(guide(t, "backup.md", "Restore")))
				if whole && i == 0 {
					require.NoError(t, n.sh(guide(t, "backup.md", "All volumes")))
				} else {
					require.NoError(t, n.sh(guide(t, "backup.md", "One volume")))
				}
			}
			c.start(lost...)

			// The restored WAL reuses sequence numbers, which must not make these look like duplicates.
			fresh := c.fill("fresh")
			admin := c.nodes[1].admin()
			received := receive(t, admin)
			for _, n := range c.nodes {
				received.await(t, slices.Concat(old[n.host], fresh[n.host]))
				if slices.Contains(lost, n) {
					require.False(t, slices.ContainsFunc(later[n.host], received.has), "the volume was not lost")
				} else {
					received.await(t, later[n.host])
				}
			}
			_, err := admin.Topic(t.Context(), "later")
			if whole {
				require.ErrorIs(t, err, client.ErrNotFound)
			} else {
				require.NoError(t, err)
			}
		})
	}
}
