//go:build integration

package test

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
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

const ordersFile = `topics:
  orders:
    max-deliveries: 1
    dead-letter: orders-dead
  orders-dead:
`

// payloadsOf returns the payloads of a topic's open messages, in sorted order.
func (n *node) payloadsOf(topic string) (payloads []string) {
	for m, err := range n.admin().OpenMessages(n.t.Context(), topic, client.MessageFilter{All: true}) {
		require.NoError(n.t, err)
		payloads = append(payloads, string(m.Message.Payload))
	}
	slices.Sort(payloads)
	return payloads
}

// The guide's recipes for backups and exports keep every message, and delete nothing while a node
// is down.
func TestExportRecipes(t *testing.T) {
	needs(t)
	old, fresh := boot(t, composeNodes(t)), boot(t, composeNodes(t)).nodes[0]
	n := old.nodes[0]
	// A recipe would stop at its pause while a node is down, and its export would wait a minute.
	toExport := strings.NewReplacer("narad topic pause orders", "true",
		"message export", "message export --wait=0s", "narad backup", "narad backup --wait=0s")
	impatient := func(heading string) string { return toExport.Replace(guide(t, "backup.md", heading)) }
	inFresh := func(script string) error { return n.sh("NARAD_ADDR=" + fresh.url() + "\n" + script) }
	requireAll := func(at *node, open []string) {
		t.Helper()
		require.Equal(t, open, at.payloadsOf("orders"))
		require.Equal(t, []string{"dead"}, at.payloadsOf("orders-dead"))
	}

	write(t, n.root+"/topics.yaml", ordersFile)
	require.NoError(t, n.sh("narad apply -f topics.yaml"))
	require.NoError(t, n.sh("narad pub orders dead && narad message dead-letter orders --all --yes"))
	require.NoError(t, n.Await(func() error { return n.sh("narad message export orders | grep -q messages.:0") }))
	open := slices.Sorted(slices.Values(slices.Concat(slices.Collect(maps.Values(old.fill("job")))...)))

	require.NoError(t, n.sh(guide(t, "backup.md", "Back up a running cluster")))
	require.NoError(t, n.sh(guide(t, "backup.md", "Save dead letters")))
	saved, err := os.ReadFile(n.root + "/dead.jsonl")
	require.NoError(t, err)
	require.Contains(t, string(saved), `"dead_letter":{"topic":"orders"`)

	moveBacklog := "NEW=" + fresh.url() + "\n" + guide(t, "backup.md", "Move a queue to another cluster") + "\n"
	require.NoError(t, n.sh("narad topic pause orders"))
	require.NoError(t, old.nodes[2].Kill())
	require.ErrorContains(t, n.sh(strings.ReplaceAll(impatient("Back up a running cluster"), "backups/", "failed/")),
		"nothing was saved")
	require.NoDirExists(t, n.root+"/failed")
	require.ErrorContains(t, n.sh(impatient("Go from one copy to three")), "the export is incomplete")
	require.ErrorContains(t, n.sh(moveBacklog+impatient("Move the backlog")), "the export is incomplete")
	old.start(old.nodes[2])

	require.NoError(t, inFresh("narad topic rm orders --force && narad topic rm orders-dead --force"))
	require.NoError(t, inFresh("backup=$(ls -d backups/* | head -1)\n"+guide(t, "backup.md", "Restore onto an empty cluster")))
	require.NoError(t, inFresh("narad message export orders && narad message export orders-dead")) // they wait for the WALs
	requireAll(fresh, open)

	require.NoError(t, inFresh("narad topic purge orders --force"))
	require.NoError(t, n.sh(moveBacklog+guide(t, "backup.md", "Move the backlog")))
	require.NoError(t, inFresh("narad message export orders"))
	requireAll(fresh, open)

	write(t, n.root+"/topics.yaml", strings.ReplaceAll(ordersFile+"    replicas: 3\n", "orders:\n", "orders:\n    replicas: 3\n"))
	require.NoError(t, n.sh(guide(t, "backup.md", "Go from one copy to three")))
	require.NoError(t, old.nodes[2].Kill())
	require.NoError(t, n.sh("narad message export orders && narad message export orders-dead"))
	requireAll(n, open)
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
				require.NoError(t, n.sh(guide(t, "backup.md", "Back up whole volumes")))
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
				require.NoError(t, n.sh(guide(t, "backup.md", "Restore whole volumes")))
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
