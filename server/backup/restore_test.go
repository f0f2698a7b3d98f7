package backup

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/engine"
	"narad/internal/frames"
	"narad/internal/metastore"
	"narad/internal/testutil/testsize"
)

// awkwardBackup has a user, and several batches in topics that would not drop a repeated one.
func awkwardBackup(t *testing.T) (dir string, want map[string][]string) {
	r := newRig(t, "plain: {tracked: false}, child: {parent: plain, tracked: false}, "+
		"forgetful: {dedup-records: 1, max-deliveries: 1, dead-letter: dead}, dead: {ordered: true}")
	for batch := range slices.Chunk(numbered(BatchMessages+1), BatchMessages) {
		r.produce("plain", batch...)
		r.produce("forgetful", batch...)
	}
	r.produce("dead", "0", "1")
	r.apply(`forgetful: {dedup-records: 1, max-deliveries: 1, dead-letter: dead, schema: {type: object}}`)
	dir = r.backup()
	editManifest(t, dir, func(m *manifest) {
		m.Users = []savedUser{{Name: "ann", Passwords: client.PasswordHashes{Current: passwordHash(t, "x")}}}
	})
	return dir, payloadsIn(t, dir)
}

// dieAt fails all requests from one on. With isDone, the server gets that one all the same.
func (r *rig) dieAt(request int, isDone bool) {
	next := 0
	r.setIntercept(func(w http.ResponseWriter, req *http.Request) bool {
		if next++; next <= request {
			return false
		}
		if next == request+1 && isDone {
			r.handler.ServeHTTP(httptest.NewRecorder(), req)
		}
		http.Error(w, "gone", http.StatusBadGateway)
		return true
	})
}

func (r *rig) empty() {
	r.delete(r.topicNames()...)
	require.NoError(r.t, unlessNotFound(r.api.DeleteUser(r.t.Context(), "ann")))
}

func TestRestoreThatIsInterruptedAnywhere(t *testing.T) { // MSG-09
	testsize.Require(t, testsize.Medium)
	dir, want := awkwardBackup(t)
	for _, isDone := range []bool{false, true} {
		t.Run(fmt.Sprint("done=", isDone), func(t *testing.T) {
			t.Parallel()
			r := newRig(t, "")
			for at := 9; ; at += testsize.Pick(7, 7, 1) {
				r.empty()
				r.dieAt(at, isDone)
				if errorOf(r.cluster().Restore(t.Context(), dir)) == nil {
					require.Greater(t, at, 30)
					return
				}
				r.setIntercept(nil)
				if err := errorOf(r.cluster().Restore(t.Context(), dir)); err != nil {
					require.ErrorContains(t, err, "has finished on it", at)
				}
				require.Equal(t, want, payloadsIn(t, r.backup()), at)
			}
		})
	}
}

func TestRestoreIsAbandonedAnywhere(t *testing.T) { // MSG-09
	testsize.Require(t, testsize.Medium)
	dir, want := awkwardBackup(t)
	r := newRig(t, "")
	for at := 9; ; at += testsize.Pick(7, 7, 1) {
		r.dieAt(at, true)
		_, restoreErr := r.cluster().Restore(t.Context(), dir)
		r.setIntercept(nil)
		if !r.node.State().IsRestoring() {
			if len(r.topicNames()) == 0 {
				require.ErrorContains(t, restoreErr, "gone")
				continue
			}
			require.Equal(t, want, payloadsIn(t, r.backup()))
			return
		}

		r.apply("other: {}")
		require.NoError(t, errorOf(r.api.CreateUser(t.Context(), "bob", "x", nil)))
		r.dieAt(at%13, true)
		_, _, _ = r.cluster().Abandon(t.Context())
		if r.setIntercept(nil); r.node.State().IsRestoring() {
			_, _, err := r.cluster().Abandon(t.Context())
			require.NoError(t, err)
		}
		require.Equal(t, []string{"other"}, r.topicNames(), at)
		require.Len(t, r.node.Metastore().Users(), 1)
		r.produce("other", "job")
		r.delete("other")
		require.NoError(t, r.api.DeleteUser(t.Context(), "bob"))
	}
}

// onFirstBatch has the first batch of a topic fail, after lose has got its request.
func (r *rig) onFirstBatch(topic string, lose func(send func(body []byte), body []byte)) {
	isLost := false
	r.setIntercept(func(w http.ResponseWriter, req *http.Request) bool {
		if isLost || req.URL.Path != topicPath(topic)+"/messages/restore" {
			return false
		}
		isLost = true
		body, err := io.ReadAll(req.Body)
		require.NoError(r.t, err)
		lose(func(body []byte) {
			late := httptest.NewRequest(req.Method, r.front+req.URL.Path, bytes.NewReader(body))
			late.Header = req.Header
			r.handler.ServeHTTP(httptest.NewRecorder(), late)
		}, body)
		http.Error(w, "gone", http.StatusBadGateway)
		return true
	})
}

func TestRestoreOfHalfABatch(t *testing.T) { // MSG-09
	testsize.Require(t, testsize.Medium)
	dir, want := awkwardBackup(t)
	r := newRig(t, "")
	r.onFirstBatch("plain", func(send func([]byte), body []byte) {
		_, _, rest, err := frames.Cut(body)
		require.NoError(t, err)
		send(rest)
	})
	c := r.cluster()
	c.Wait = time.Minute
	require.NoError(t, errorOf(c.Restore(t.Context(), dir)))
	require.Equal(t, want, payloadsIn(t, r.backup()))
}

// The request arrives before each request of the next run in turn, and last after its end.
func TestRestoreOfABatchThatArrivesLate(t *testing.T) { // MSG-09
	testsize.Require(t, testsize.Medium)
	dir, want := awkwardBackup(t)
	r := newRig(t, "")
	for at := 0; ; at += testsize.Pick(11, 11, 2, 1) {
		r.empty()
		var arrive func()
		r.onFirstBatch("plain", func(send func([]byte), body []byte) { arrive = func() { send(body) } })
		require.Error(t, errorOf(r.cluster().Restore(t.Context(), dir)))

		// Nothing can stop one that arrives between the count of its topic and the end.
		isCounted := false
		done := r.beforeRequests(map[int]func(){at: func() {
			t, _ := r.api.Topic(t.Context(), "child")
			if isCounted = slices.ContainsFunc(t.PartitionStats, func(p client.PartitionStats) bool {
				return p.HighWatermark > BatchMessages
			}); !isCounted {
				arrive()
			}
		}})
		r.restore(dir)
		isLast := !done() || isCounted
		arrive()
		require.Equal(t, want, payloadsIn(t, r.backup()), at)
		if isLast {
			return
		}
	}
}

func TestRestoreThatAnotherRunHasFinished(t *testing.T) {
	dir, _ := awkwardBackup(t)
	r := newRig(t, "")
	r.setIntercept(func(_ http.ResponseWriter, req *http.Request) bool {
		if req.URL.Path == topicPath("plain")+"/restore" && req.URL.RawQuery == "" {
			_, err := (&Cluster{Client: r.api, Wait: DefaultWait}).Restore(t.Context(), dir)
			assert.NoError(t, err)
		}
		return false
	})
	require.ErrorContains(t, errorOf(r.cluster().Restore(t.Context(), dir)), "no restore is under way")
}

func TestRestoreLeavesATopicOfAnotherAlone(t *testing.T) { // MSG-09
	dir, _ := awkwardBackup(t)
	for _, c := range []struct{ before, want string }{
		{metastore.RestoreLog, "the cluster is not empty"}, {"plain", "someone else has created"},
	} {
		r := newRig(t, "")
		r.setIntercept(func(_ http.ResponseWriter, req *http.Request) bool {
			if req.URL.Path == topicPath(c.before)+"/restore" && req.URL.RawQuery == "" {
				r.apply("plain: {}")
			}
			return false
		})
		require.ErrorContains(t, errorOf(r.cluster().Restore(t.Context(), dir)), c.want)
	}
}

func TestRestoreChecksTheNodesFirst(t *testing.T) { // MSG-09
	dir, _ := awkwardBackup(t)
	r := newRig(t, "")
	refuses := func(want string) {
		t.Helper()
		require.ErrorContains(t, errorOf(r.cluster().Restore(t.Context(), dir)), "nothing was restored: "+want)
		require.Empty(t, r.topicNames())
	}
	report := func(field string, value any) {
		r.editResponses("/v1/cluster/members", func(list map[string]any) {
			member := list["members"].([]any)[0].(map[string]any)
			member["id"], member["node_status"].(map[string]any)[field] = "n1", value
		})
	}
	report("room_bytes", 1000)
	refuses("node n1 needs about 2")
	report("not_ready", "its disk is stalled")
	refuses(client.ErrUnavailable.Error() + ": node n1 is not ready")
}

func TestUnsupportedReleaseIsRefused(t *testing.T) {
	r := newRig(t, "jobs: {}")
	dir := r.backup()
	refuses := func() {
		t.Helper()
		require.ErrorIs(t, errorOf(r.cluster().Backup(t.Context(), t.TempDir())), errUnsupported)
		require.ErrorIs(t, errorOf(r.cluster().Restore(t.Context(), dir)), errUnsupported)
	}
	r.editResponses("/v1/about", func(about map[string]any) {
		about["feature_level"] = metastore.OldestPeerLevel - 1
	})
	refuses()
	r.setIntercept(func(_ http.ResponseWriter, req *http.Request) bool { // it lacks the route
		req.URL.Path = strings.Replace(req.URL.Path, "/v1/about", "/v1/unknown", 1)
		return false
	})
	refuses()
}

func TestRestoredTopicMayExceedItsSizeLimit(t *testing.T) { // MSG-09
	r := newRig(t, "jobs: {}")
	for range 4 {
		r.produce("jobs", strings.Repeat("x", 1<<20))
	}
	r.apply("jobs: {max-size: 1MiB}")
	fresh := newRig(t, "").restore(r.backup())
	require.Len(t, payloadsIn(t, fresh.backup())["jobs"], 4)
}

func TestRestoredJobKeepsItsPartition(t *testing.T) { // MSG-09
	r := newRig(t, "jobs: {tracked: false}")
	for _, p := range []int{2, 2, 1} {
		job := client.Outgoing{Topic: "jobs", Key: []byte("k"), Partition: &p, Payload: []byte("job")}
		require.NoError(t, r.api.Produce(t.Context(), job))
	}
	var partitions []int
	for _, line := range linesIn(t, exportPath(newRig(t, "").restore(r.backup()).backup(), "jobs")) {
		partitions = append(partitions, line.Partition)
	}
	require.Equal(t, []int{1, 2, 2}, partitions)
}

// The backups are made to look as if they were from before the last two yearly runs.
func TestRestoredScheduleHasHadAnOutage(t *testing.T) { // MSG-09
	testsize.Require(t, testsize.Medium)
	year := func(ago int) time.Time { return time.Date(time.Now().UTC().Year()-ago, 1, 1, 0, 0, 0, 0, time.UTC) }
	runOf := func(at time.Time) client.Outgoing {
		text := at.Format(time.RFC3339)
		return client.Outgoing{
			Topic: "report", ID: engine.ScheduleIDPrefix + text, Payload: []byte("saved"),
			Headers: map[string]string{engine.ScheduleHeader: text},
		}
	}
	for name, c := range map[string]struct {
		saved   []client.Outgoing
		nextRun time.Time
		want    []string
		missed  time.Time
	}{
		"the run is late":          {nil, year(0), []string{"{}"}, time.Time{}},
		"an earlier one is missed": {nil, year(1), []string{"{}"}, year(1)},
		"it fell into the backup":  {[]client.Outgoing{runOf(year(0))}, year(0), []string{"saved"}, time.Time{}},
		"an ID from the future":    {[]client.Outgoing{runOf(year(-1))}, year(0), []string{"saved", "{}"}, time.Time{}},
	} {
		for _, version := range []int{1, 2} {
			t.Run(fmt.Sprint(name, " ", version), func(t *testing.T) {
				t.Parallel()
				r := newRig(t, `report: {schedule: "0 0 1 1 *", partitions: 1}`)
				for _, m := range c.saved {
					m.NoDedup = true // or a repeated run might be dropped
					require.NoError(t, r.api.Produce(t.Context(), m))
				}
				dir := r.backup()
				editManifest(t, dir, func(m *manifest) {
					require.True(t, m.Topics[0].NextRun.Equal(year(-1)))
					if m.Topics[0].NextRun = c.nextRun; version == 1 {
						m.Version, m.InstantMs, m.BeganMs = 1, 0, c.nextRun.UnixMilli()-1
						m.Topics[0].NextRun = time.Time{}
					}
				})

				fresh := newRig(t, "").restore(dir)
				var runs client.Runs
				fresh.until(func() bool {
					topic, err := fresh.api.Topic(t.Context(), "report")
					runs = topic.Runs
					return err == nil && runs.NextRun.Equal(year(-1))
				})
				require.True(t, runs.LastRun.Equal(year(0)), runs)
				require.True(t, runs.FirstMissed.Equal(c.missed), runs)
				require.Equal(t, c.want, payloadsIn(t, fresh.backup())["report"])
			})
		}
	}
}

// notRestored has the stored fields that a restore does not bring back, each with the reason.
// docs/reference/message-files.md lists those that users notice.
var notRestored = map[string]string{
	"Topic.ID":           "it is a new incarnation",
	"Topic.BackupMs":     "it names the latest backup",
	"Topic.Unconsumed":   "only earlier releases have set it",
	"Topic.Spare":        "likewise",
	"Topic.ScheduledAt":  "Runs.Start takes its place",
	"Topic.RedriveTasks": "lacking: the tasks of StartMessageMoveTask",

	"Link.Epoch": "it is a new link", "Link.Starts": "offsets start again", "Link.Layout": "it is derived",
	"Link.Remote": "lacking, and named", "Link.Pause.By": "lacking", "Link.Pause.AtMs": "lacking",

	"Runs.ScheduledAt": "it is derived", "Runs.Start": "it is derived from the next run",
	"Runs.Gaps": "they are from before the next run", "Runs.Claim": "it is the next run",
	"Runs.MissedAt": "lacking", "Runs.FirstMissed": "lacking", "Runs.LastMissed": "lacking",
	"Runs.Manual": "lacking",

	"User.Root": "the cluster has its own", "User.AccessKeys": "lacking, and named",
	"User.CreatedAtMs": "lacking", "User.UpdatedAtMs": "lacking",

	"State.entries.Assignments": "the nodes are others", "State.entries.Takeovers": "offsets start again",
	"State.members": "the nodes are others", "State.groups": "likewise", "State.leaders": "likewise",
	"State.remotes": "lacking, and named", "State.ends": "they are of deleted topics",
	"State.tombstones": "likewise", "State.sequence": "it is derived", "State.schemas": "it is derived",
	"State.index": "it is derived",
}

// fieldsOf adds the fields of a struct to values, by their names. Those of embedded structs count as
// its own.
func fieldsOf(prefix string, v reflect.Value, values map[string][]any) {
	for i := range v.NumField() {
		switch f := v.Type().Field(i); {
		case f.Anonymous:
			fieldsOf(prefix, v.Field(i), values)
		case f.Type == reflect.TypeFor[metastore.Pause]():
			fieldsOf(prefix+f.Name+".", v.Field(i), values)
		case v.Field(i).IsZero():
			values[prefix+f.Name] = append(values[prefix+f.Name], nil)
		default:
			values[prefix+f.Name] = append(values[prefix+f.Name], v.Field(i).Interface())
		}
	}
}

// storedFields returns the values that each field has in the node's records, nil for the zero value.
func (r *rig) storedFields() map[string][]any {
	values, state := map[string][]any{}, r.node.State()
	for t, links := range state.AllTopics() {
		fieldsOf("Topic.", reflect.ValueOf(*t), values)
		fieldsOf("Runs.", reflect.ValueOf(state.Runs(t.Name)), values)
		for _, l := range links {
			fieldsOf("Link.", reflect.ValueOf(l), values)
		}
		for _, s := range r.node.Metastore().Schemas(t.Name) {
			fieldsOf("Schema.", reflect.ValueOf(s), values)
		}
	}
	for _, u := range r.node.Metastore().Users() {
		fieldsOf("User.", reflect.ValueOf(u), values)
	}
	return values
}

// A new field of the metastore fails this test until the cluster below has it, and a restore brings
// it back, or until it is listed as not restored.
func TestEveryStoredFieldIsRestoredOrListed(t *testing.T) { // MSG-09
	r := newRig(t, `
		a: {partitions: 2, retention: 3d, visibility: 7s, max-in-flight: 5, delete-acked: true,
		    max-size: 1GiB, expire: true, backoff: [1s], max-deliveries: 3, dead-letter: dead,
		    dedup-window: 1h, dedup-records: 7, concurrency: 4, rate: 9/s, burst: 2s,
		    key-concurrency: 2, key-rate: 1/s, weights: {gold: 5}},
		dead: {ordered: true}, plain: {max-acked-ahead: 9}, events: {fanout-only: true},
		child: {parent: events, delay: 1h},
		report: {schedule: "0 0 29 2 *", time-zone: Asia/Tokyo, schedule-payload: [1], overlap: skip}`)
	ctx, store := t.Context(), r.node.Metastore()
	for _, schema := range []string{`{"type":"object"}`, `{"type":["object","array"]}`} {
		report, _ := store.Get("report")
		require.NoError(t, errorOf(store.AppendSchema("report", report.ID, len(store.Schemas("report")), []byte(schema))))
	}
	runs := metastore.Runs{Start: time.Now().Unix(), Last: 1_000_000_020, Skipped: 2, LastSkipped: 1_000_000_140}
	require.NoError(t, store.Propose(metastore.RestoreRuns("report", runs)))
	require.NoError(t, errorOf(r.api.PauseTopic(ctx, "plain")))
	require.NoError(t, r.api.Pause(ctx, "events", "child", "for a while"))
	require.NoError(t, errorOf(r.api.CreateUser(ctx, "ann", "old", []client.Grant{{Action: "admin"}})))
	require.NoError(t, r.api.RotatePassword(ctx, "ann", "new", ""))
	queue := engine.TopicSpec{
		Name: "queue", Owner: "ann", DurableLeases: true,
		Properties: map[string]string{"DelaySeconds": "600"}, Tags: map[string]string{"team": "<a&b>"},
	}
	queue.CreatedAt, queue.ModifiedAt = 1_000_000_000, 1_100_000_000
	queue.Declared = map[string]string{"delay": "0123456789ab/topics.yaml"}
	require.NoError(t, errorOf(r.node.CreateTopic(queue)))

	was, now := r.storedFields(), newRig(t, "").restore(r.backup()).storedFields()
	for name, values := range was {
		isSet := slices.ContainsFunc(values, func(v any) bool { return v != nil })
		if notRestored[name] == "" && name != "Topic.Replicas" { // a single node has none
			require.True(t, isSet, "no record has %s", name)
			require.Equal(t, values, now[name], name)
		}
	}

	// The records above are all that the state has.
	state := reflect.TypeFor[metastore.State]()
	for f := range state.Fields() {
		isRead := f.Name == "entries" || f.Name == "users"
		require.True(t, isRead || notRestored["State."+f.Name] != "", f.Name)
	}
	entries, _ := state.FieldByName("entries")
	get, _ := entries.Type.MethodByName("Get")
	for f := range get.Type.Out(0).Elem().Fields() {
		isRead := slices.Contains([]string{"Topic", "Schemas", "Parent", "Children", "Runs"}, f.Name)
		require.True(t, isRead || notRestored["State.entries."+f.Name] != "", f.Name)
	}
}
