package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/engine/ledger"
	"narad/engine/topicdir"
	"narad/env/vfs"
	"narad/internal/base"
	"narad/internal/record"
	"narad/internal/statefile"
	"narad/internal/testutil/testsize"
	"narad/server/offline/inspect"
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
		return narad("", append([]string{"repair", "--data-dir", filepath.Join(home, "data")}, more...)...)
	}
	require.Contains(t, repair(stopped, "--force").stderr, "stop the node first")
	p.stop()
	require.Contains(t, repair(stopped).stdout, "Nothing needs a repair")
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
			require.Contains(t, found.stdout, `repair"`)

			p := startSmallLedger(t, home)
			require.Eventually(t, func() bool {
				_, err := p.client().Consume(t.Context(), "jobs", client.ConsumeOptions{Partition: new(0)})
				return err != nil && !errors.Is(err, client.ErrEmpty)
			}, waitTimeout, pollEvery)
			last := client.Outgoing{Topic: "jobs", Partition: new(0), Payload: []byte("44")}
			require.NoError(t, p.client().Produce(t.Context(), last))
			p.stop()
			require.Contains(t, p.log(), "narad repair")

			r := repair(home, "--force")
			require.Equal(t, exitOK, r.status, r.stderr)
			require.Contains(t, r.stdout, "topics/jobs/p00000/ledger")
			require.Contains(t, r.stdout, "at offsets 0 to 4")
			require.Contains(t, repair(home).stdout, "Nothing needs a repair")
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

// Compaction has deleted acked messages, so no repair brings them back.
func TestRepairDoesNotCountTombstones(t *testing.T) {
	v := volume{t, t.TempDir()}
	p := startSmallLedger(t, v.home)
	require.Equal(t, exitOK, p.narad("topic", "add", "jobs", "--tracked").status)
	p.stop()
	tombstone := record.AppendRecordFields(nil, nil, 1, record.Record{}.Tombstone(nil, false).Fields, nil)
	v.write(jobsLog, append(record.AppendFrame(logFrame(0, "open"), 1, tombstone), logFrame(2, "open")...))
	v.write("topics/jobs/p00000/"+ledger.JournalName, []byte(strings.Repeat("rotten", 20)))
	r := narad("", "repair", "--dry-run", "--data-dir", v.path(""))
	require.Contains(t, r.stdout, "Up to 2 messages, at offsets 0 to 2", r)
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

// filesOf returns the contents of the files below dir.
func filesOf(t *testing.T, dir string) map[string]string {
	files := map[string]string{}
	require.NoError(t, filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() || e.Name() == "reserve" {
			return err
		}
		b, err := os.ReadFile(path)
		files[path] = string(b)
		return err
	}))
	return files
}

// volume is the data directory of a stopped node.
type volume struct {
	t    *testing.T
	home string
}

func (v volume) path(name string) string { return filepath.Join(v.home, "data", name) }

func (v volume) clone(t *testing.T) volume {
	c := volume{t, t.TempDir()}
	require.NoError(t, os.CopyFS(c.home, os.DirFS(v.home)))
	return c
}

func (v volume) read(name string) []byte {
	b, err := os.ReadFile(v.path(name))
	require.NoError(v.t, err)
	return b
}

func (v volume) write(name string, b []byte) {
	require.NoError(v.t, os.MkdirAll(filepath.Dir(v.path(name)), 0o700))
	require.NoError(v.t, os.WriteFile(v.path(name), b, 0o600))
}

func (v volume) remove(names ...string) {
	for _, name := range names {
		require.NoError(v.t, os.RemoveAll(v.path(name)))
	}
}

func (v volume) rename(from, to string) { require.NoError(v.t, os.Rename(v.path(from), v.path(to))) }

func (v volume) editMark(edit func(*statefile.CleanMark)) {
	root, err := vfs.OS{}.OpenRoot(v.path(""), false)
	require.NoError(v.t, err)
	defer root.Close()
	m, err := statefile.DecodeCleanMark(v.read("clean"))
	require.NoError(v.t, err)
	edit(&m)
	require.NoError(v.t, statefile.WriteCleanMark(root, m))
}

func (v volume) jobsID() string { return string(v.read("topics/jobs/incarnation")) }

// walFrames returns consecutive WAL records for partition 0 of the topic jobs.
func (v volume) walFrames(first uint64, payloads ...string) (b []byte) {
	for i, payload := range payloads {
		p := record.Produce{
			Topic: "jobs", Incarnation: base.Incarnation(v.jobsID()),
			CreatedMs: time.Now().UnixMilli(), Payload: []byte(payload),
		}
		b = record.AppendWALFrame(b, first+uint64(i), record.AppendProduce(nil, p))
	}
	return b
}

func walFile(first int) string { return fmt.Sprintf("ingress/produce/%020d.wal", first) }

const jobsLog = "topics/jobs/p00000/00000000000000000000.log"

func (p *process) narad(args ...string) result {
	return narad("", append(args, "--server=http://"+p.addr)...)
}

// storeJobs gives each message a frame of its own in partition 0 of the empty topic jobs.
func (p *process) storeJobs(messages ...client.Outgoing) {
	for i, m := range messages {
		m.Topic, m.Partition = "jobs", new(0)
		require.NoError(p.t, p.client().Produce(p.t.Context(), m))
		awaitStored(p.t, p.client(), "jobs", int64(i+1))
	}
}

func (p *process) next(topic string) *client.Message {
	m, err := p.client().Consume(p.t.Context(), topic, client.ConsumeOptions{Wait: 10 * time.Second})
	require.NoError(p.t, err)
	return m
}

// After each repair the node delivers all that its files still have, and takes new messages.
func TestRepair(t *testing.T) {
	intact := volume{t, t.TempDir()}
	p := startSmallLedger(t, intact.home)
	require.Equal(t, exitOK, p.narad("topic", "add", "jobs", "--partitions=3").status)
	p.storeJobs(client.Outgoing{Payload: []byte("a")}, client.Outgoing{Payload: []byte("b")})
	p.stop()
	intact.remove("reserve")
	spill := statefile.SpillEnd{Log: "jobs." + intact.jobsID() + ".p00000", Start: 1, Next: 3}
	expectSpill := func(m *statefile.CleanMark) { m.SpillLogs = append(m.SpillLogs, spill) }
	cutLog := func(v volume) {
		b := v.read(jobsLog)
		v.write(jobsLog, b[:len(b)-3])
	}

	for name, c := range map[string]struct {
		left   string
		damage func(volume)
	}{
		"end of a log": {"a", cutLog},
		"incarnation, which hides a short log": {"a", func(v volume) {
			v.write("topics/jobs/incarnation", []byte("0123456789abcdef"))
			cutLog(v)
		}},
		"a partition":           {"", func(v volume) { v.remove("topics/jobs/p00000") }},
		"a topic":               {"", func(v volume) { v.remove("topics/jobs") }},
		"ingress":               {"a b", func(v volume) { v.remove("ingress") }},
		"ingress after a crash": {"a b", func(v volume) { v.remove("ingress", "clean") }},
		"all WAL segments":      {"a b", func(v volume) { v.remove(walFile(1), "clean") }},
		"first WAL segment": {"a b c", func(v volume) {
			v.remove(walFile(1))
			v.write(walFile(5), v.walFrames(5, "c"))
		}},
		"middle WAL segment": {"a b c", func(v volume) { v.write(walFile(5), v.walFrames(5, "c")) }},
		"end of the WAL":     {"a b", func(v volume) { v.editMark(func(m *statefile.CleanMark) { m.WALNext++ }) }},
		"WAL before its checkpoint": {"a b", func(v volume) {
			v.remove("clean")
			v.write(walFile(1), nil)
		}},
		"length of a WAL record": {"a b c", func(v volume) {
			v.remove("clean")
			doubtful := v.walFrames(4, "d", "e")
			doubtful[6] ^= 4
			v.write(walFile(3), append(v.walFrames(3, "c"), doubtful...))
		}},
		"spill log": {"a b", func(v volume) { v.editMark(expectSpill) }},
		"end of a spill log": {"a b", func(v volume) {
			v.editMark(expectSpill)
			v.write("ingress/parked/"+spill.Log+"/"+filepath.Base(walFile(1)), v.walFrames(1, "x")[:30])
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			v := intact.clone(t)
			c.damage(v)
			dir := "--data-dir=" + v.path("")
			before := filesOf(t, v.home)
			require.Contains(t, narad("", "repair", dir, "--dry-run", "--force").stdout, "Gives up: ")
			require.Contains(t, narad("n\n", "repair", dir).stderr, "nothing was changed")
			require.Equal(t, before, filesOf(t, v.home))
			r := narad(strings.Repeat("y\n", 4), "repair", dir)
			require.Contains(t, r.stdout, "Start the node now", r.stderr)

			p := startSmallLedger(t, v.home)
			require.Equal(t, exitOK, p.narad("pub", "jobs", "new", "--partition=0").status)
			for _, want := range strings.Fields(c.left + " new") {
				m := p.next("jobs")
				require.Equal(t, want, string(m.Payload))
				require.Zero(t, m.Partition)
			}
		})
	}

	for name, misplace := range map[string]func(volume){
		"misplaced partition": func(volume) {},
		"unidentified topic":  func(v volume) { v.remove("topics/jobs/incarnation") },
	} {
		t.Run(name, func(t *testing.T) {
			v := intact.clone(t)
			v.remove("topics/jobs/p00001")
			v.rename("topics/jobs/p00000", "topics/jobs/p00001")
			misplace(v)
			before := filesOf(t, v.home)
			require.Contains(t, narad("", "repair", "-f", "--data-dir", v.path("")).stderr, "not repaired")
			require.Equal(t, before, filesOf(t, v.home))
		})
	}
	t.Run("a file that cannot be read", func(t *testing.T) {
		v := intact.clone(t)
		require.NoError(t, os.Truncate(v.path("clock"), 1<<30))
		r := narad("", "repair", "-f", "--data-dir", v.path(""))
		require.Contains(t, r.stderr, "some files could not be read", r.stdout)
		require.NotEqual(t, exitOK, r.status)
	})
	require.Contains(t, narad("", "repair", "--data-dir", intact.home).stderr, "not a data directory")
}

func TestRepairOwnershipList(t *testing.T) {
	testsize.Require(t, testsize.Long)
	c := newProcesses(t, 3)
	c.start(c.Nodes...)
	n := c.Nodes[0]
	c.healthy(n)
	c.create(n, "jobs", 3)
	c.produce(n, "jobs", 0, 1, 2)
	list := filepath.Join(dataDirOf(n), topicdir.ListDir, c.describe(n, "jobs").ID)
	require.NoError(t, n.Stop())
	flipByte(t, list, 20)
	c.offline(n, "repair", "--force")
	c.start(n)
	c.drain(n, "jobs")

	// Losing the directory does not cost the messages of the topic's other partitions.
	own := c.partitionOf(n, "jobs")
	require.NoError(t, n.Stop())
	require.NoError(t, os.RemoveAll(filepath.Join(dataDirOf(n), "topics/jobs")))
	c.offline(n, "repair", "--force")
	c.start(n)
	c.healthy(n)
	c.produce(n, "jobs", own)
	c.drain(n, "jobs")
}

// A log that has lost its end is one finding, which names the repair and is gone after it.
func TestRepairLeavesNoDamage(t *testing.T) {
	intact := volume{t, t.TempDir()}
	p := startSmallLedger(t, intact.home)
	require.Equal(t, exitOK, p.narad("topic", "add", "jobs", "--tracked").status)
	p.storeJobs(client.Outgoing{Payload: []byte("a"), Delay: time.Hour},
		client.Outgoing{Payload: []byte("b")}, client.Outgoing{Payload: []byte("c")})
	for range 2 {
		require.NoError(t, p.client().Ack(t.Context(), "jobs", p.next("jobs").Handle))
	}
	require.Equal(t, exitOK, p.narad("topic", "add", "plain").status)
	require.Equal(t, exitOK, p.narad("pub", "plain", "a", "--partition=0").status)
	require.NoError(t, p.client().Ack(t.Context(), "plain", p.next("plain").Handle))
	p.stop()
	intact.remove("reserve")

	cut := func(v volume, name string) { v.write(name, v.read(name)[:len(v.read(name))-3]) }
	plainLog := strings.Replace(jobsLog, "jobs", "plain", 1)
	for name, c := range map[string]struct {
		topic  string
		damage func(volume)
	}{
		"below the ledger":   {"jobs", func(v volume) { cut(v, jobsLog) }},
		"below the frontier": {"plain", func(v volume) { cut(v, plainLog) }},
		"after a crash":      {"jobs", func(v volume) { cut(v, jobsLog); v.remove("clean") }},
		"without bounds":     {"jobs", func(v volume) { cut(v, jobsLog); v.remove("topics/jobs/p00000/bounds") }},
		"whole segment":      {"plain", func(v volume) { v.remove(plainLog) }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			v := intact.clone(t)
			c.damage(v)
			r := narad("", "inspect", "--verify", "--json", v.path(""))
			var report inspect.Report
			require.NoError(t, json.Unmarshal([]byte(r.stdout), &report))
			require.Len(t, report.Findings, 1)
			require.Contains(t, report.Findings[0].Advice, "narad repair")

			require.Contains(t, narad("", "repair", "-f", "--data-dir", v.path("")).stdout, "Repaired")
			r = narad("", "inspect", "--verify", v.path(""))
			require.Equal(t, exitOK, r.status, r.stdout)

			// The new message reuses a settled offset. The old ones keep their ack and their delay.
			p := startSmallLedger(t, v.home)
			require.Equal(t, exitOK, p.narad("pub", c.topic, "new", "--partition=0").status)
			require.Equal(t, "new", string(p.next(c.topic).Payload))
			awaitDelayed(t, p.client(), 1)
		})
	}
}

func TestDirectoryAsArgumentNamesTheFlag(t *testing.T) {
	r := narad("", "repair", t.TempDir())
	require.Equal(t, exitUsage, r.status)
	require.Contains(t, r.stderr, "--data-dir")
}
