package main

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/internal/record"
	"narad/internal/testsize"
)

// salvagedPayloads returns what "salvage --json" writes, and its summary.
func salvagedPayloads(t *testing.T, args ...string) (payloads []string, summary string) {
	r := narad("", append([]string{"salvage", "--json"}, args...)...)
	require.Equal(t, exitOK, r.status, r.stderr)
	for text := range strings.Lines(r.stdout) {
		var line salvagedLine
		require.NoError(t, json.Unmarshal([]byte(text), &line))
		payloads = append(payloads, line.Payload+string(line.PayloadBase64))
	}
	return payloads, r.stderr
}

// The metadata comes from a backup that lacks a topic. The operator follows what the node says, and
// gets back every unacked message that is readable.
func TestSalvageAfterRestore(t *testing.T) {
	v := volume{t, t.TempDir()}
	p := startSmallLedger(t, v.home)
	require.Equal(t, exitOK, p.narad("topic", "add", "saved").status)
	p.stop()
	backup := v.clone(t)

	p = startSmallLedger(t, v.home)
	require.Equal(t, exitOK, p.narad("topic", "add", "jobs", "--tracked").status)
	full := client.Outgoing{
		Key: []byte("k"), Payload: bytes.Repeat([]byte{0xff, 0}, 500),
		ID: "id", Headers: map[string]string{"h": "v"},
		Attributes: []client.Attribute{{Name: "Image", Type: "Binary.png", Value: []byte{0xff, 0}}},
	}
	p.storeJobs(
		client.Outgoing{Payload: []byte("delayed"), Delay: time.Hour},
		client.Outgoing{Payload: []byte("acked")},
		client.Outgoing{Payload: []byte("rotten")},
		full, full)
	require.NoError(t, p.client().Ack(t.Context(), "jobs", p.next("jobs").Handle))
	p.stop()
	flipByte(t, v.path(jobsLog), int64(bytes.Index(v.read(jobsLog), []byte("rotten"))))
	v.write(walFile(6), v.walFrames(6, "undispatched"))
	want := []string{"delayed", string(full.Payload), "undispatched"}
	got, _ := salvagedPayloads(t, v.path(""), "--all")
	require.ElementsMatch(t, want, got)

	kept := "topics/jobs.kept-" + v.jobsID()
	v.remove("raft")
	require.NoError(t, os.Rename(backup.path("raft"), v.path("raft")))
	require.Contains(t, narad("y\n", "repair", "--data-dir", v.path("")).stdout, "narad salvage")
	p = startSmallLedger(t, v.home)
	require.Contains(t, p.narad("cluster", "members", "--detail").stdout, `"kept"`)
	before := filesOf(t, v.path(kept))
	spilled := regexp.MustCompile(kept + ` +topic_incarnation +jobs .* 2 +1\n.* spill_log .* 1 +0\n`)
	require.Eventually(t, func() bool {
		return spilled.MatchString(narad("", "salvage", v.path("")).stdout)
	}, waitTimeout, pollEvery)
	got, _ = salvagedPayloads(t, v.path(""))
	require.ElementsMatch(t, want, got)

	require.Contains(t, p.narad("salvage", v.path(""), "--to=jobs").stderr, "narad topic add jobs")
	require.Contains(t, p.narad("salvage", v.path(""), "--to=saved").stderr, "narad topic edit saved --tracked")
	require.Equal(t, exitOK, p.narad("topic", "edit", "saved", "--tracked").status)
	r := p.narad("salvage", v.path(""), "--to=saved")
	require.Equal(t, "produced 3 messages to saved; skipped 2 settled and 1 corrupt or missing\n", r.stdout, r)
	require.Equal(t, before, filesOf(t, v.path(kept)))

	awaitStored(t, p.client(), "saved", 3)
	m, other := p.next("saved"), p.next("saved")
	if m.ID != full.ID {
		m, other = other, m
	}
	require.Equal(t, full, client.Outgoing{
		Key: m.Key, Payload: m.Payload, ID: m.ID, Headers: m.Headers, Attributes: m.Attributes,
	})
	require.Equal(t, "undispatched", string(other.Payload))
	_, err := p.client().Consume(t.Context(), "saved", client.ConsumeOptions{})
	require.ErrorIs(t, err, client.ErrEmpty)
	require.Contains(t, p.narad("salvage", v.path(""), "--all", "--to=saved").stderr, "choose one with --topic")
	require.Contains(t, p.log(), "narad salvage")
}

func logFrame(offset int64, payload string) []byte {
	return record.AppendFrame(nil, offset, record.AppendRecord(nil, nil, 1, []byte(payload)))
}

// No node would open these logs.
func TestSalvageReadsRefusedLogs(t *testing.T) {
	v := volume{t, t.TempDir()}
	v.write("topics/jobs/incarnation", []byte("0123456789abcdef"))
	tombstone := record.AppendRecordFields(nil, nil, 1, record.Record{}.Tombstone(nil, false).Fields, nil)
	v.write(jobsLog, record.AppendFrame(logFrame(0, "a"), 1, tombstone))
	misplaced := bytes.Join([][]byte{logFrame(4, "b"), logFrame(4, "b"), logFrame(5, "c")}, nil)
	v.write("topics/jobs/p00000/00000000000000000004.log", misplaced)
	v.write(walFile(1), bytes.Replace(v.walFrames(1, "d", "rotten", "e"), []byte("rot"), []byte("ROT"), 1))
	v.write(walFile(5), v.walFrames(5, "f"))
	v.write("topics/old.stale-0123456789abcdef/p00000/"+filepath.Base(jobsLog), logFrame(0, "deleted"))

	got, summary := salvagedPayloads(t, v.path(""), "--all")
	require.ElementsMatch(t, strings.Fields("a b c d e f"), got)
	require.Contains(t, summary, "skipped 1 settled and 4 corrupt")
	got, _ = salvagedPayloads(t, v.path("topics/jobs/p00000"), "--topic=jobs")
	require.Equal(t, strings.Fields("a b c"), got)
	got, _ = salvagedPayloads(t, v.path(""), "--all", "--topic=other")
	require.Empty(t, got)
}

func TestSalvageListsEveryKind(t *testing.T) {
	v := volume{t, t.TempDir()}
	v.write(jobsLog, logFrame(0, "served"))
	dirs := []string{"topics/t.kept-0123456789abcdef", "topics/t/p00001.aside-7"}
	for _, dir := range dirs {
		v.write(dir+"/"+filepath.Base(jobsLog), logFrame(0, dir))
	}
	others := []string{
		"ingress/produce/1.lost", "topics/t/p00002/ledger.quarantined",
		"raft/fsm.db.damaged", "raft.before", "metastore.imported",
	}
	for _, name := range others {
		v.write(name, nil)
	}
	v.write("groups.lost/checkpoint", nil)
	others = append(others, "groups.lost")
	v.write("topics/jobs/incarnation", []byte("0123456789abcdef"))
	v.write(walFile(1), v.walFrames(1, "of the kept topic"))
	v.write("topics/jobs/incarnation", []byte("fedcba9876543210"))
	lost := v.walFrames(7, "corrupt header", "rotten", "behind the damage")
	lost[0] ^= 4
	v.write(others[0], bytes.Replace(lost, []byte("rot"), []byte("ROT"), 1))
	v.write(walFile(2), v.walFrames(2, "served"))
	list := narad("", "salvage", v.path("")).stdout
	for _, name := range append(others, dirs...) {
		require.Contains(t, list, name+" ")
	}
	require.Contains(t, list, "narad salvage "+v.path("")+" --topic jobs --to jobs\n")
	want := append(dirs, "of the kept topic", "corrupt header", "behind the damage")
	got, summary := salvagedPayloads(t, v.path(""))
	require.ElementsMatch(t, want, got)
	require.Contains(t, summary, " 1 corrupt")
	got, _ = salvagedPayloads(t, v.path(""), "--all")
	require.ElementsMatch(t, append(want, "served", "served"), got)
}

// A message that is only in the Raft log is salvaged from there, and no other is repeated.
func TestSalvageReadsTheRaftLog(t *testing.T) {
	testsize.Require(t, testsize.Long)
	c := newReplicated(t, 3)
	n := c.Nodes[0]
	require.NoError(t, c.Nodes[2].Kill())
	c.produce(n, "orders", sixPartitions...) // so n is part of every majority
	require.NoError(t, n.Kill())
	v := volume{t, n.Dir}
	v.remove("topics/orders/p00001", "groups/checkpoint") // however long the kill has taken
	got, _ := salvagedPayloads(t, v.path(""), "--all")
	require.Subset(t, got, c.sent["orders"])
	require.Less(t, len(got), 9, "a produce may have been retried, but not most")

	v.rename("groups", "groups.lost")
	got, _ = salvagedPayloads(t, v.path(""), "--topic=orders")
	require.Contains(t, got, c.sent["orders"][1])
}
