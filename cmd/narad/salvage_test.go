package main

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/internal/record"
	"narad/internal/testutil/testsize"
	"narad/server/backup"
	"narad/server/backup/messagefile"
)

// salvagedPayloads returns what "salvage --json" writes, and its summary.
func salvagedPayloads(t *testing.T, args ...string) (payloads []string, summary string) {
	r := narad("", append([]string{"salvage", "--json"}, args...)...)
	require.Equal(t, exitOK, r.status, r.stderr)
	for text := range strings.Lines(r.stdout) {
		var line messagefile.Line
		require.NoError(t, json.Unmarshal([]byte(text), &line))
		payloads = append(payloads, string(line.Payload)+string(line.PayloadBase64))
	}
	return payloads, r.stderr
}

// fullMessage uses every field that salvage must preserve.
var fullMessage = client.Outgoing{
	Key: []byte("k"), Payload: bytes.Repeat([]byte{0xff, 0}, 500),
	ID: "id", Headers: map[string]string{"h": "v"},
	Attributes: []client.Attribute{{Name: "Image", Type: "Binary.png", Value: []byte{0xff, 0}}},
}

// unackedJobs are the payloads that can be salvaged from volumeWithJobs.
var unackedJobs = []string{"delayed", string(fullMessage.Payload), "undispatched"}

// volumeWithJobs returns the volume of a stopped node with the topics saved and jobs, and a backup
// from before jobs existed. That also has an acked message, a duplicate and a corrupt record.
func volumeWithJobs(t *testing.T) (v, backup volume) {
	v = volume{t, t.TempDir()}
	p := startSmallLedger(t, v.home)
	require.Equal(t, exitOK, p.narad("topic", "add", "saved", "--plain").status)
	p.stop()
	backup = v.clone(t)

	p = startSmallLedger(t, v.home)
	require.Equal(t, exitOK, p.narad("topic", "add", "jobs", "--tracked").status)
	p.storeJobs(
		client.Outgoing{Payload: []byte("delayed"), Delay: time.Hour},
		client.Outgoing{Payload: []byte("acked")},
		client.Outgoing{Payload: []byte("rotten")},
		fullMessage, fullMessage)
	require.NoError(t, p.client().Ack(t.Context(), "jobs", p.next("jobs").Handle))
	p.stop()
	flipByte(t, v.path(jobsLog), int64(bytes.Index(v.read(jobsLog), []byte("rotten"))))
	v.write(walFile(6), v.walFrames(6, "undispatched"))
	return v, backup
}

func TestSalvageOfAStoppedNode(t *testing.T) {
	v, _ := volumeWithJobs(t)
	got, _ := salvagedPayloads(t, v.path(""), "--all")
	require.ElementsMatch(t, unackedJobs, got)
}

// startRestored starts a node whose metadata comes from a backup that lacks the topic jobs. It
// waits until the node has set that topic's messages aside, and returns the directory that it has
// kept.
func startRestored(t *testing.T) (v volume, p *process, kept string) {
	v, backup := volumeWithJobs(t)
	kept = "topics/jobs.kept-" + v.jobsID()
	v.remove("raft")
	require.NoError(t, os.Rename(backup.path("raft"), v.path("raft")))
	require.Contains(t, narad("y\n", "repair", "--data-dir", v.path("")).stdout, "narad salvage")
	p = startSmallLedger(t, v.home)
	spilled := regexp.MustCompile(kept + ` +topic_incarnation +jobs .* 2 +1\n.* spill_log .* 1 +0\n`)
	require.Eventually(t, func() bool {
		return spilled.MatchString(narad("", "salvage", v.path("")).stdout)
	}, waitTimeout, pollEvery)
	return v, p, kept
}

func TestRestoredNodePointsToSalvage(t *testing.T) {
	v, p, _ := startRestored(t)
	require.Contains(t, p.narad("cluster", "members", "--detail").stdout, `"kept"`)
	require.Contains(t, p.log(), "narad salvage")
	got, _ := salvagedPayloads(t, v.path(""))
	require.ElementsMatch(t, unackedJobs, got)
}

func TestSalvageRefusesAnUnfitTarget(t *testing.T) {
	v, p, _ := startRestored(t)
	require.Contains(t, p.narad("salvage", v.path(""), "--to=jobs").stderr, "narad topic add jobs")
	require.Contains(t, p.narad("salvage", v.path(""), "--to=saved").stderr, "narad topic edit saved --tracked")
}

func TestSalvageRefusesToMixTopics(t *testing.T) {
	v, p, _ := startRestored(t)
	require.Equal(t, exitOK, p.narad("topic", "edit", "saved", "--tracked").status)
	require.NoError(t, p.client().Produce(t.Context(), client.Outgoing{Topic: "saved", Payload: []byte("x")}))
	awaitStored(t, p.client(), "saved", 1)
	require.Contains(t, p.narad("salvage", v.path(""), "--all", "--to=saved").stderr, "choose one with --topic")
}

// The operator gets back every unacked message that is readable, as it was produced.
func TestSalvageAfterRestore(t *testing.T) {
	v, p, kept := startRestored(t)
	before := filesOf(t, v.path(kept))
	require.Equal(t, exitOK, p.narad("topic", "edit", "saved", "--tracked").status)
	r := p.narad("salvage", v.path(""), "--to=saved")
	require.Equal(t, "produced 3 messages to saved; skipped 2 settled and 1 corrupt or missing\n", r.stdout, r)
	require.Equal(t, before, filesOf(t, v.path(kept)))

	awaitStored(t, p.client(), "saved", 3)
	m, other := p.next("saved"), p.next("saved")
	if m.ID != fullMessage.ID {
		m, other = other, m
	}
	require.Equal(t, fullMessage, client.Outgoing{
		Key: m.Key, Payload: m.Payload, ID: m.ID, Headers: m.Headers, Attributes: m.Attributes,
	})
	require.Equal(t, "undispatched", string(other.Payload))
	_, err := p.client().Consume(t.Context(), "saved", client.ConsumeOptions{})
	require.ErrorIs(t, err, client.ErrEmpty)
}

func logFrame(offset int64, payload string) []byte {
	return record.AppendFrame(nil, offset, record.AppendRecord(nil, nil, 1, []byte(payload)))
}

func TestSalvageListsWhatIsKept(t *testing.T) {
	v := volume{t, t.TempDir()}
	const aside = "topics/jobs/p00001.aside-7"
	v.write("lock", nil)
	v.write("raft.before", nil)
	v.write(aside+"/"+filepath.Base(jobsLog), logFrame(0, "kept"))
	list := narad("", "salvage", v.path("")).stdout
	require.Contains(t, list, aside+" ")
	require.Contains(t, list, "raft.before ")
	require.Contains(t, list, "narad salvage "+v.path("")+" --topic jobs --to jobs\n")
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

// The Raft log keeps its entries after a purge. Only a topic tombstone proves that they may go.
func TestSalvageSkipsPurgedMessages(t *testing.T) {
	testsize.Require(t, testsize.Long)
	c := newReplicated(t, 3)
	n := c.Nodes[0]
	require.NoError(t, c.Nodes[2].Kill())
	c.produce(n, "orders", 0) // so n is part of every majority
	c.start(c.Nodes[2])
	c.healthy(n)
	c.command(n, "topic purge orders -f", exitOK, "purged")
	c.produce(n, "orders", 0)
	purged, fresh := c.sent["orders"][0], c.sent["orders"][1]
	var got []string
	c.until(func() error {
		got, _ = salvagedPayloads(t, n.Dir, "--all")
		return unless(slices.Contains(got, fresh), got)
	})
	require.NotContains(t, got, purged)

	require.NoError(t, n.Kill())
	v := volume{t, n.Dir}
	v.remove("raft", "groups/checkpoint")
	got, _ = salvagedPayloads(t, n.Dir, "--all")
	require.Contains(t, got, purged)
}

// The parent has the only copy of a message that its consumers have acked and a child still lacks.
func TestSalvageKeepsWhatAChildLacks(t *testing.T) {
	v := volume{t, t.TempDir()}
	p := startSmallLedger(t, v.home)
	require.Equal(t, exitOK, p.narad("topic", "add", "jobs").status)
	p.storeJobs(client.Outgoing{Payload: []byte("before")})
	require.Equal(t, exitOK, p.narad("topic", "add", "late", "--parent=jobs", "--delay=1h").status)
	owed := client.Outgoing{Topic: "jobs", Partition: new(0), Payload: []byte("owed")}
	require.NoError(t, p.client().Produce(t.Context(), owed))
	for range 2 {
		require.NoError(t, p.client().Ack(t.Context(), "jobs", p.next("jobs").Handle))
	}
	p.stop()
	got, _ := salvagedPayloads(t, v.path("topics/jobs"))
	require.Equal(t, []string{"owed"}, got)

	const cursors = "topics/jobs/p00000/fanout.cursors"
	flipByte(t, v.path(jobsLog), int64(bytes.Index(v.read(jobsLog), []byte("owed"))))
	_, summary := salvagedPayloads(t, v.path("topics/jobs"))
	require.Contains(t, summary, "skipped 1 settled and 1 corrupt")
	v.remove(cursors)
	got, _ = salvagedPayloads(t, v.path("topics/jobs"))
	require.Equal(t, []string{"before"}, got, "the metadata has a child without a cursor")
	v.remove("raft")
	v.write(cursors, []byte("corrupt"))
	got, _ = salvagedPayloads(t, v.path("topics/jobs"))
	require.Equal(t, []string{"before"}, got)
}

func TestSalvageOfADelayChild(t *testing.T) {
	v := volume{t, t.TempDir()}
	p := startSmallLedger(t, v.home)
	require.Equal(t, exitOK, p.narad("topic", "add", "jobs").status)
	require.Equal(t, exitOK, p.narad("topic", "add", "soon", "--parent=jobs", "--delay=1s").status)
	v.write("topics/soon/p00000.aside-7/"+filepath.Base(jobsLog), logFrame(0, "kept"))

	command := "salvage " + v.path("") + " --topic soon --to jobs"
	require.Contains(t, p.narad("salvage", v.path("")).stdout, "narad "+command+"\n")
	require.Contains(t, p.narad("salvage", v.path(""), "--topic=soon", "--to=soon").stderr, command)
	require.Equal(t, exitOK, p.narad(strings.Fields(command)...).status)
	require.Equal(t, "kept", string(p.next("soon").Payload))
}

func TestSalvageOfAFormerVolumeAsksTheTopic(t *testing.T) {
	v := volume{t, t.TempDir()}
	p := startSmallLedger(t, v.home)
	require.Equal(t, exitOK, p.narad("topic", "add", "jobs").status)
	p.storeJobs(client.Outgoing{Payload: []byte("shared")})
	p.stop()
	former := v.clone(t)
	p = startSmallLedger(t, v.home)
	require.Regexp(t, "produced 0 .* 1 that the topic has had",
		p.narad("salvage", former.path(""), "--all", "--to=jobs").stdout)
}

func TestSalvageChecksEveryMessageFirst(t *testing.T) {
	v := volume{t, t.TempDir()}
	p := startSmallLedger(t, v.home)
	require.Equal(t, exitOK, p.narad("apply", "-f", writeDeclared(t, `topics:
  jobs: {tracked: true}
  ordered: {ordered: true}
  typed: {tracked: true, schema: {type: object}}
  parent: {tracked: true}
  brief: {parent: parent, retention: 1h, expire: true}`)).status)
	p.storeJobs(client.Outgoing{Key: []byte("k"), Payload: []byte("1"), Delay: 2 * time.Hour})
	to := func(topic string) result { return p.narad("salvage", v.path("topics/jobs"), "--to", topic) }
	require.Regexp(t, "nothing was produced.* schema", to("typed").stderr)
	require.Regexp(t, "nothing was produced.* retention of brief", to("parent").stderr)
	require.Contains(t, to("ordered").stdout, "produced 1 ")

	require.NoError(t, p.client().Produce(t.Context(), client.Outgoing{Topic: "jobs", Payload: []byte("2")}))
	awaitStored(t, p.client(), "jobs", 2)
	require.Regexp(t, "nothing was produced.* no key", to("ordered").stderr)
}

func TestSalvageContinuesAnEarlierRun(t *testing.T) {
	v := volume{t, t.TempDir()}
	var log []byte
	for offset := range int64(backup.BatchMessages + 7) {
		log = append(log, logFrame(offset, "job")...)
	}
	v.write(jobsLog, log)
	handler := newHandler(t)
	var batches atomic.Int32
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/batch") && batches.Add(1) == 2 {
			w.Header().Set("X-Narad-Error-Code", "forbidden")
			http.Error(w, `{"error":"revoked"}`, http.StatusForbidden)
			return
		}
		handler.ServeHTTP(w, r)
	}))
	defer web.Close()
	require.Equal(t, exitOK, narad("", "--server", web.URL, "topic", "add", "saved").status)
	run := func() result { return narad("", "--server", web.URL, "salvage", v.path(""), "--to=saved") }
	first := run()
	require.Contains(t, first.stderr, "stopped after 1000", first.stdout)
	require.Contains(t, run().stdout, "produced 7 ")
	require.Contains(t, run().stdout, "produced 0 ")
}

func TestSalvageWarnsOfAGapInAnOrderedTopic(t *testing.T) {
	v := volume{t, t.TempDir()}
	p := startSmallLedger(t, v.home)
	require.Equal(t, exitOK, p.narad("topic", "add", "jobs", "--ordered", "--partitions=1").status)
	require.Equal(t, exitOK, p.narad("topic", "add", "saved", "--ordered").status)
	job := func(payload string) client.Outgoing {
		return client.Outgoing{Topic: "jobs", Key: []byte("k"), Payload: []byte(payload)}
	}
	for i, payload := range []string{"first", "rotten", "third"} {
		require.NoError(t, p.client().Produce(t.Context(), job(payload)))
		awaitStored(t, p.client(), "jobs", int64(i+1))
	}
	const warning = "has a gap of corrupt or missing messages before offset 2"
	dir := filepath.Dir(v.path(jobsLog))
	require.NotContains(t, p.narad("salvage", dir).stderr, "warning")

	flipByte(t, v.path(jobsLog), int64(bytes.Index(v.read(jobsLog), []byte("rotten"))))
	require.Contains(t, p.narad("salvage", dir).stderr, warning)
	require.Contains(t, p.narad("salvage", dir, "--to=saved").stderr, warning)
}

// unreadableLogs is a partition's directory in which every read of a segment fails.
type unreadableLogs struct{ vfs.Dir }

func (d unreadableLogs) Open(name string) (vfs.File, error) {
	f, err := d.Dir.Open(name)
	if err == nil && strings.HasSuffix(name, ".log") {
		f = unreadableFile{f}
	}
	return f, err
}

type unreadableFile struct{ vfs.File }

func (unreadableFile) ReadAt([]byte, int64) (int, error) { return 0, syscall.EIO }

// --to reads twice, and only its first pass meets the error. The operator must still hear of it,
// because the next step is to remove the directory.
func TestSalvageToATopicReportsAReadError(t *testing.T) {
	v := volume{t, t.TempDir()}
	p := startSmallLedger(t, v.home)
	require.Equal(t, exitOK, p.narad("topic", "add", "jobs", "--tracked").status)
	p.storeJobs(client.Outgoing{Payload: []byte("unread")})
	dir := filepath.Dir(v.path(jobsLog))
	root, err := vfs.OS{}.OpenRoot(dir, false)
	require.NoError(t, err)
	defer root.Close()

	var out bytes.Buffer
	s := salvager{app: &app{stdout: &out, stderr: io.Discard}, to: "jobs"}
	s.metadata = map[string]*metastore.State{}
	require.NoError(t, s.root().ParseFlags([]string{"--server=http://" + p.addr}))
	err = s.runIn(t.Context(), unreadableLogs{root}, dir)
	require.Contains(t, out.String(), "produced 0 messages", err)
	require.ErrorIs(t, err, syscall.EIO)
	require.ErrorContains(t, err, "so keep "+dir)
}

// A topic's name may end like that of a quarantined or a stale directory.
func TestTopicsNamedLikeSetAsideDirectories(t *testing.T) {
	v := volume{t, t.TempDir()}
	p := startSmallLedger(t, v.home)
	topics := []string{"a.kept-0123456789abcdef", "a.stale-0123456789abcdef"}
	for _, topic := range topics {
		require.Equal(t, exitOK, p.narad("topic", "add", topic, "--partitions=1").status)
		job := client.Outgoing{Topic: topic, Payload: []byte(topic)}
		require.NoError(t, p.client().Produce(t.Context(), job))
		awaitStored(t, p.client(), topic, 1)
	}
	p.stop()

	p = startSmallLedger(t, v.home) // it lists what it keeps at once
	require.NotContains(t, p.narad("cluster", "members", "--detail").stdout, "topic_incarnation")
	p.stop()
	require.Contains(t, narad("", "salvage", v.path("")).stderr, "found no quarantined data")
	for _, topic := range topics {
		got, _ := salvagedPayloads(t, v.path("topics/"+topic+"/p00000"), "--topic", topic)
		require.Equal(t, []string{topic}, got)
	}
}
