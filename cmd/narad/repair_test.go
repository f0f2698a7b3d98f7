package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/internal/base"
	"narad/internal/ledger"
	"narad/internal/topicdir"
)

// The messages of the topic in TestRepairLedger.
const (
	delayedMessages = 40 // enough for runs
	dueMessages     = 4  // of which the first is acked before the damage
)

func startSmallLedger(t *testing.T, home string) *process {
	return startWith(t, home, []string{"NARAD_SECURITY_ENABLED=false", "NARAD_LEDGER_ENTRIES=16"}).serving()
}

func (p *process) stop() {
	p.t.Helper()
	p.signal(syscall.SIGTERM)
	require.Equal(p.t, exitOK, p.exit())
}

func awaitDelayed(t *testing.T, c *client.Client, n int64) {
	t.Helper()
	require.Eventually(t, func() bool {
		topic, err := c.Topic(t.Context(), "jobs")
		return err == nil && topic.Delayed == n
	}, waitTimeout, pollEvery)
}

// After a journal or a run is damaged, the error names the repair, and the repair loses no message
// and shortens no delay.
func TestRepairLedger(t *testing.T) {
	stopped := t.TempDir()
	p := startSmallLedger(t, stopped)
	c := p.client()
	require.Equal(t, exitOK, narad("", "--server=http://"+p.addr, "topic", "add", "jobs", "--partitions=3", "--tracked").status)
	for i := range delayedMessages + dueMessages {
		m := client.Outgoing{Topic: "jobs", Partition: new(0), Payload: fmt.Append(nil, i)}
		if i < delayedMessages {
			m.Delay = time.Hour
		}
		require.NoError(t, c.Produce(t.Context(), m))
	}
	awaitStored(t, c, "jobs", delayedMessages+dueMessages)
	m, err := c.Consume(t.Context(), "jobs", client.ConsumeOptions{Wait: 10 * time.Second})
	require.NoError(t, err)
	require.NoError(t, c.Ack(t.Context(), "jobs", m.Handle))
	awaitDelayed(t, c, delayedMessages)
	repair := func(home string, more ...string) result {
		return narad("", append([]string{"repair-ledger", "jobs", "0", "--data-dir", filepath.Join(home, "data")}, more...)...)
	}
	require.Contains(t, repair(stopped, "--force").stderr, "stop the node first")
	p.stop()
	require.Contains(t, repair(stopped).stderr, "the ledger is intact")
	require.Equal(t, exitOK, repair(stopped, "--force", "--dry-run").status)
	require.Contains(t, narad("", "inspect", "--verify", filepath.Join(stopped, "data")).stdout, "3 to deliver, 40 delayed, 0 dying")

	for name, damage := range map[string]func(t *testing.T, dir string){"journal": damageJournal, "run": damageRuns} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			home := t.TempDir()
			require.NoError(t, os.CopyFS(home, os.DirFS(stopped)))
			data := filepath.Join(home, "data")
			damage(t, filepath.Join(data, "topics/jobs/p00000"))
			found := narad("", "inspect", "--verify", data)
			require.Equal(t, exitFailed, found.status)
			require.Contains(t, found.stdout, "repair-ledger")

			p := startSmallLedger(t, home)
			require.Eventually(t, func() bool {
				_, err := p.client().Consume(t.Context(), "jobs", client.ConsumeOptions{Partition: new(0)})
				return err != nil && !errors.Is(err, client.ErrEmpty)
			}, waitTimeout, pollEvery)
			last := client.Outgoing{Topic: "jobs", Partition: new(0), Payload: []byte("44")}
			require.NoError(t, p.client().Produce(t.Context(), last))
			p.stop()
			require.Contains(t, p.log(), "narad repair-ledger jobs 0")

			r := repair(home)
			require.Equal(t, exitOK, r.status, r.stderr)
			require.Contains(t, r.stdout, "is damaged at byte")
			require.Contains(t, r.stdout, "at offsets 0 to 4")
			require.Contains(t, repair(home).stderr, "has no ledger")
			require.Equal(t, exitOK, narad("", "inspect", "--verify", data).status)

			c := startSmallLedger(t, home).client()
			var got []string
			for range dueMessages + 1 {
				m, err := c.Consume(t.Context(), "jobs", client.ConsumeOptions{Wait: 10 * time.Second})
				require.NoError(t, err)
				require.NoError(t, c.Ack(t.Context(), "jobs", m.Handle))
				got = append(got, string(m.Payload))
			}
			require.ElementsMatch(t, []string{"40", "41", "42", "43", "44"}, got)
			awaitDelayed(t, c, delayedMessages)
			_, err := c.Consume(t.Context(), "jobs", client.ConsumeOptions{})
			require.ErrorIs(t, err, client.ErrEmpty)
		})
	}
}

func flipByte(t *testing.T, path string, at int64) {
	b, err := os.ReadFile(path)
	require.NoError(t, err)
	b[at] ^= 4
	require.NoError(t, os.WriteFile(path, b, 0o600))
}

func damageJournal(t *testing.T, dir string) { flipByte(t, filepath.Join(dir, ledger.JournalName), 25) }

// damageRuns also advances the ledger's clock, because a run is read only when it is due.
func damageRuns(t *testing.T, dir string) {
	path := filepath.Join(dir, ledger.JournalName)
	b, err := os.ReadFile(path)
	require.NoError(t, err)
	id, err := os.ReadFile(filepath.Join(dir, "../incarnation"))
	require.NoError(t, err)
	identity := topicdir.Identity(base.Incarnation(id), 0)
	s, _, err := ledger.Decode(identity, b)
	require.NoError(t, err)
	require.NotEmpty(t, s.Runs)
	s.ClockMs += 2 * time.Hour.Milliseconds()
	require.NoError(t, os.WriteFile(path, ledger.Encode(identity, s), 0o600))
	for _, r := range s.Runs {
		flipByte(t, filepath.Join(dir, r.Name()), 0)
	}
}

func TestRepairLedgerRefusals(t *testing.T) {
	dir := "--data-dir=" + t.TempDir()
	for want, words := range map[string][]string{
		"must be a number":           {"jobs", "x", dir},
		"specify the data directory": {"jobs", "0"},
		"has no topics/jobs/p00007":  {"jobs", "7", dir},
		"Try":                        {"../jobs", "0", dir},
	} {
		r := narad("", append([]string{"repair-ledger"}, words...)...)
		require.NotEqual(t, exitOK, r.status)
		require.Contains(t, r.stderr, want)
	}
}
