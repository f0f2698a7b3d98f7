package backup

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/cluster/fanout"
	"narad/internal/testutil/testsize"
)

// stride is the distance between the requests at which an enumeration tries its event.
func stride() int { return testsize.Pick(11, 5, 1) }

// saver writes the files of the topics a, m and z to a new directory.
type saver func(r *rig) (dir string)

var savers = map[string]saver{
	"backup": (*rig).backup,
	"export": func(r *rig) string {
		x := Export{Topics: []string{"a", "m", "z"}, Path: filepath.Join(r.t.TempDir(), "export")}
		c := r.cluster()
		c.Wait = DefaultWait
		result, err := c.Export(r.t.Context(), x)
		require.NoError(r.t, err)
		require.Empty(r.t, result.Omissions)
		return x.Path
	},
}

// requireOnlyTheJob requires that some file has the job, and none the one that finished before.
func requireOnlyTheJob(t *testing.T, dir string, at ...int) {
	t.Helper()
	all := slices.Concat(slices.Collect(maps.Values(payloadsIn(t, dir)))...)
	require.Equal(t, []string{"job"}, slices.Compact(all), "with events before the requests %v", at)
}

// The job leaves z, which is listed last, before each of the requests in turn.
func TestJobThatMovesIsSaved(t *testing.T) { // MSG-12
	testsize.Require(t, testsize.Medium)
	purge := func(r *rig, topic string) {
		_, err := r.api.PurgeTopic(r.t.Context(), topic, client.PurgeOptions{})
		require.NoError(r.t, err)
	}
	for name, c := range map[string]struct {
		topics     string
		move       func(*rig)
		backupOnly bool
	}{
		"is handed on":     {topics: "a: {}, z: {}", move: func(r *rig) { r.handOn("z", "a") }},
		"in plain topics":  {topics: "a: {tracked: false}, z: {tracked: false}", move: func(r *rig) { r.handOn("z", "a") }},
		"in ordered ones":  {topics: "a: {ordered: true}, z: {ordered: true}", move: func(r *rig) { r.handOn("z", "a") }},
		"within its topic": {topics: "a: {}, z: {}", move: func(r *rig) { r.handOn("z", "z") }},
		"dies": {topics: "a: {}, z: {max-deliveries: 1, dead-letter: a}", move: func(r *rig) {
			require.NoError(r.t, r.api.Nack(r.t.Context(), "z", r.take("z").Handle))
		}},
		"to a child": {topics: "m: {}, a: {parent: m}, z: {}", move: func(r *rig) {
			r.handOn("z", "m")
			r.finish("m")
		}},
		"to a delay child": {topics: "m: {}, a: {parent: m, delay: 1h}, z: {}", move: func(r *rig) {
			r.handOn("z", "m")
			r.finish("m")
		}},
		"to a child whose parent goes": {topics: "m: {}, a: {parent: m}, z: {}", backupOnly: true, move: func(r *rig) {
			r.handOn("z", "m")
			r.delete("m")
		}},
		"to a new partition": {topics: "a: {partitions: 1}, z: {}", move: func(r *rig) {
			r.apply("a: {partitions: 9}")
			r.handOn("z", "a")
		}},
		"to a new topic": {topics: "z: {}", backupOnly: true, move: func(r *rig) {
			r.apply("new: {}")
			r.handOn("z", "new")
		}},
		"to a new dead-letter topic": {topics: "z: {}", backupOnly: true, move: func(r *rig) {
			r.apply("new: {}, z: {max-deliveries: 1, dead-letter: new}")
			require.NoError(r.t, r.api.Nack(r.t.Context(), "z", r.take("z").Handle))
		}},
		"to a topic that is made again": {topics: "a: {}, z: {}", move: func(r *rig) {
			r.delete("a")
			r.apply("a: {ordered: true}")
			r.handOn("z", "a")
		}},
		"to a purged topic": {topics: "a: {}, z: {}", move: func(r *rig) {
			purge(r, "a")
			r.handOn("z", "a")
		}},
		"from a topic that is then deleted": {topics: "a: {}, z: {}", backupOnly: true, move: func(r *rig) {
			r.handOn("z", "a")
			r.delete("z")
		}},
		"from a topic that is then purged": {topics: "a: {}, z: {}", move: func(r *rig) {
			r.handOn("z", "a")
			purge(r, "z")
		}},
	} {
		for command, save := range savers {
			if command == "export" && c.backupOnly {
				continue
			}
			t.Run(command+" "+name, func(t *testing.T) {
				t.Parallel()
				r := newRig(t, "")
				for at := 3; ; at += stride() {
					r.delete(r.topicNames()...)
					r.apply(c.topics)
					if !strings.Contains(c.topics, "m:") {
						r.apply("m: {}")
					}
					r.produce("z", "finished")
					r.finish("z")
					r.produce("z", "job")
					done := r.beforeRequests(map[int]func(){at: func() { c.move(r) }})
					dir := save(r)
					if !done() {
						require.Greater(t, at, 15, "even a backup of two topics makes more requests")
						return
					}
					requireOnlyTheJob(t, dir, at)
					if command == "backup" {
						_, _, err := readManifest(dir)
						require.NoError(t, err)
					}
				}
			})
		}
	}
}

// The job is open in a topic that is deleted before the round has read it.
func TestJobThatPassesThroughAShortLivedTopicIsSaved(t *testing.T) { // MSG-12
	r := newRig(t, "a: {}")
	for enters := 3; ; enters += stride() {
		for leaves := enters + 1; ; leaves += testsize.Pick(7, 5, 1) {
			r.produce("a", "job")
			var hasEntered bool
			done := r.beforeRequests(map[int]func(){
				enters: func() { r.apply("z: {}"); r.handOn("a", "z"); hasEntered = true },
				leaves: func() { r.handOn("z", "a"); r.delete("z") },
			})
			dir := r.backup()
			hasLeft := done()
			requireOnlyTheJob(t, dir, enters, leaves)
			if !hasEntered {
				return
			}
			if r.delete("z"); !hasLeft {
				break
			}
			r.finish("a")
		}
	}
}

// An order is accepted before each request, and the child has finished every second one.
func TestFamilyEndsAtOneMessage(t *testing.T) { // MSG-12
	r := newRig(t, "orders: {}, mail: {parent: orders}, billing: {parent: orders, ordered: true}, "+
		"later: {parent: orders, delay: 1h}, soon: {parent: orders, delay: 20ms}, audit: {parent: orders}")
	require.NoError(t, r.api.Pause(t.Context(), "orders", "audit", ""))
	sent := 0
	r.setIntercept(func(http.ResponseWriter, *http.Request) bool {
		r.produce("orders", fmt.Sprint(sent))
		sent++
		return false
	})
	saved := payloadsIn(t, r.backup())
	require.Greater(t, len(saved["orders"]), 20)
	require.Less(t, len(saved["orders"]), sent)
	for _, topic := range r.topicNames() {
		require.Equal(t, numbered(len(saved["orders"])), saved[topic], topic)
	}
}

// The cursor is reported at the first of four orders, although the child has stored them all and
// has finished one. Either its batch is under way, or it has stalled in another partition.
func TestCopyBeyondTheCursorIsNotPending(t *testing.T) { // MSG-12
	for _, state := range []string{"running", "unavailable"} {
		r := newRig(t, "orders: {partitions: 1}, mail: {parent: orders}")
		r.produce("orders", numbered(4)...)
		r.finish("mail")
		r.until(func() bool { return len(payloadsIn(t, r.backup())["mail"]) == 3 })
		asked := 0
		r.editResponses("/v1/topics/orders/children", func(list map[string]any) {
			child := list["children"].([]any)[0].(map[string]any)
			c := child["partitions"].([]any)[0].(map[string]any)
			if asked++; state == "unavailable" {
				c["state"], c["next_offset"] = state, 0
				c["copied_ahead"] = fanout.Ahead{Bits: []byte{0, 0b1111}}
			} else if asked < 3 {
				c["next_offset"] = 0
			}
		})
		require.Equal(t, []string{"1", "2", "3"}, payloadsIn(t, r.backup())["mail"], state)
	}
}

// Each order is in the files of the children, which have it or have yet to get it, or else in that
// of the parent. A copy in both would stay open for ever.
func TestFanoutOnlyParentKeepsWhatNoSavedChildGets(t *testing.T) { // MSG-12
	r := newRig(t, "orders: {fanout-only: true}")
	r.produce("orders", "before any child")
	r.apply("mail: {parent: orders}, later: {parent: orders, delay: 1h}")
	r.produce("orders", "order")
	want := map[string][]string{"orders": {"before any child"}, "mail": {"order"}, "later": {"order"}}
	dir := r.backup()
	require.Equal(t, want, payloadsIn(t, dir))
	require.Equal(t, want, payloadsIn(t, newRig(t, "").restore(dir).backup()))

	// The child that is left out stands for a remote one.
	x := Export{Topics: []string{"orders", "mail"}, Path: t.TempDir()}
	require.NoError(t, errorOf(r.cluster().Export(t.Context(), x)))
	require.Equal(t, []string{"before any child", "order"}, payloadsIn(t, x.Path)["orders"])
}

// A worker finishes a job of the key before each request, and a producer adds two.
func TestOrderedKeyHasNoGap(t *testing.T) { // MSG-07
	r := newRig(t, "jobs: {ordered: true}")
	r.produce("jobs", "0", "1", "2")
	next := 3
	r.setIntercept(func(http.ResponseWriter, *http.Request) bool {
		r.finish("jobs")
		r.produce("jobs", fmt.Sprint(next))
		next++
		return false
	})
	saved := payloadsIn(t, r.backup())["jobs"]
	all := numbered(next)
	first := slices.Index(all, saved[0])
	require.Greater(t, len(saved), 3)
	require.Equal(t, all[first:first+len(saved)], saved)
}

// isStoredList reports whether a request is the round's list of a topic, and no mere wait.
func isStoredList(req *http.Request, topic string) bool {
	return req.URL.Path == topicPath(topic)+"/messages" && req.URL.Query().Has("stored_from")
}

// The job passes through z, which deletes acked messages, after the ends of a have been marked.
func TestRoundSurvivesTheRemovalOfAMessage(t *testing.T) { // MSG-12
	testsize.Require(t, testsize.Medium)
	for name, c := range map[string]struct {
		node      func(http.ResponseWriter, *http.Request) bool
		isHolding bool
	}{
		"held": {func(http.ResponseWriter, *http.Request) bool { return false }, true},
		"hold is lost": {func(_ http.ResponseWriter, req *http.Request) bool {
			return req.Method == http.MethodPut
		}, false},
	} {
		for _, kind := range []string{"tracked", "ordered"} {
			t.Run(name+" "+kind, func(t *testing.T) {
				t.Parallel()
				r := newRig(t, "a: {}, z: {delete-acked: true, dedup-window: 1ms, partitions: 1, "+kind+": true}")
				r.produce("a", "job")
				r.backup() // waits for the job to arrive, so that the first pass lists it
				var notes []string
				var enter sync.Once
				var listed int
				r.setIntercept(func(w http.ResponseWriter, req *http.Request) bool {
					if req.URL.Query().Get("limit") == "1" { // the round awaits arrivals
						enter.Do(func() { r.handOn("a", "z") })
					}
					if isStoredList(req, "z") && listed == 0 {
						listed++
						r.handOn("z", "a")
						r.awaitReclaimer("z")
					}
					return c.node(w, req)
				})
				cluster := r.cluster()
				cluster.Note = func(format string, args ...any) { notes = append(notes, fmt.Sprintf(format, args...)) }
				dir := t.TempDir()
				_, err := cluster.Backup(t.Context(), dir)
				require.NoError(t, err)
				require.Equal(t, 1, listed)
				if saved := payloadsIn(t, dir); c.isHolding {
					require.Empty(t, notes)
					require.Equal(t, []string{"job"}, saved["z"])
				} else {
					require.Contains(t, notes[0], "trying again: z: it keeps removing")
					require.Equal(t, map[string][]string{"a": {"job", "job"}}, saved)
				}
				r.setIntercept(nil)
				r.until(func() bool { return r.awaitReclaimer("z") == "" })
			})
		}
	}
}

func (r *rig) until(done func() bool) {
	r.t.Helper()
	for deadline := time.Now().Add(time.Minute); !done(); time.Sleep(50 * time.Millisecond) {
		require.False(r.t, time.Now().After(deadline))
	}
}

// awaitReclaimer waits until a topic's only partition is empty, or held.
func (r *rig) awaitReclaimer(topic string) (pinnedBy string) {
	r.until(func() bool {
		t, err := r.api.Topic(r.t.Context(), topic)
		require.NoError(r.t, err)
		pinnedBy = t.PartitionStats[0].PinnedBy
		return t.PartitionStats[0].Size == 0 || pinnedBy == "backup"
	})
	return pinnedBy
}

// Each round finds a duplicate between its marks.
func TestDuplicateIsNoRemovedMessage(t *testing.T) { // MSG-12
	r := newRig(t, "jobs: {delete-acked: true}")
	r.setIntercept(func(http.ResponseWriter, *http.Request) bool {
		job := client.Outgoing{Topic: "jobs", ID: "same", Payload: []byte("job")}
		require.NoError(t, r.api.Produce(t.Context(), job))
		return false
	})
	require.Equal(t, []string{"job"}, payloadsIn(t, r.backup())["jobs"])
}

// editResponses has edit change the JSON of each response to a path.
func (r *rig) editResponses(path string, edit func(body map[string]any)) {
	r.setIntercept(func(w http.ResponseWriter, req *http.Request) bool {
		if req.URL.Path != path {
			return false
		}
		response := httptest.NewRecorder()
		r.handler.ServeHTTP(response, req)
		var body map[string]any
		require.NoError(r.t, json.Unmarshal(response.Body.Bytes(), &body))
		edit(body)
		return json.NewEncoder(w).Encode(body) == nil
	})
}

// A takeover may give new messages the offsets of those that have been listed.
func TestTopicIsListedAgainAfterATakeover(t *testing.T) { // MSG-12
	testsize.Require(t, testsize.Medium)
	r := newRig(t, "jobs: {partitions: 1}")
	for at := 1; ; at++ {
		r.produce("jobs", "finished", "job")
		r.finish("jobs")
		described, lineage := 0, 0
		r.editResponses("/v1/topics/jobs", func(body map[string]any) {
			if described++; described == at {
				lineage = 1
				r.handOn("jobs", "jobs")
			}
			body["partition_stats"].([]any)[0].(map[string]any)["log_lineage"] = lineage
		})
		saved := payloadsIn(t, r.backup())
		if r.setIntercept(nil); lineage == 0 {
			require.Greater(t, at, 4)
			return
		}
		require.Equal(t, []string{"job"}, slices.Compact(saved["jobs"]), at)
		require.LessOrEqual(t, len(saved["jobs"]), map[bool]int{true: 2, false: 1}[at == 1], at)
		r.finish("jobs")
	}
}

// The machine that takes the backup is a day behind the nodes, and that of the restore is right.
func TestTimesAreByTheNodesClocks(t *testing.T) { // MSG-12
	const day = 24 * time.Hour
	r := newRig(t, "jobs: {}")
	job := client.Outgoing{Topic: "jobs", Payload: []byte("job"), Delay: time.Hour}
	require.NoError(t, r.api.Produce(t.Context(), job))
	isADayAhead := func(body map[string]any) { body["now_ms"] = time.Now().Add(day).UnixMilli() }
	r.editResponses("/v1/about", isADayAhead)
	dir := t.TempDir()
	saved, err := r.cluster().Backup(t.Context(), dir)
	require.NoError(t, err)
	require.WithinDuration(t, time.Now().Add(day), saved.Instant, time.Minute)
	due := func(dir string) time.Time { return time.UnixMilli(linesIn(t, exportPath(dir, "jobs"))[0].DueMs) }
	require.WithinDuration(t, time.Now().Add(day+time.Hour), due(dir), time.Minute)

	fresh := newRig(t, "")
	fresh.editResponses("/v1/about", isADayAhead)
	fresh.restore(dir).setIntercept(nil)
	require.WithinDuration(t, time.Now().Add(time.Hour), due(fresh.backup()), time.Minute)
}

func TestFilesAreOpenOnlyWhileTheyAreWritten(t *testing.T) {
	testsize.Require(t, testsize.Medium)
	r := newRig(t, "")
	for i := range 40 {
		r.apply(fmt.Sprintf("t%d: {partitions: 1}", i))
		r.produce(fmt.Sprint("t", i), "job")
	}
	most := 0
	r.setIntercept(func(http.ResponseWriter, *http.Request) bool {
		descriptors, _ := filepath.Glob("/proc/self/fd/*")
		most = max(most, len(slices.DeleteFunc(descriptors, func(path string) bool {
			target, _ := os.Readlink(path)
			return !strings.Contains(target, stagePrefix) || !strings.Contains(target, t.Name())
		})))
		return false
	})
	require.Len(t, payloadsIn(t, r.backup()), 40)
	require.LessOrEqual(t, most, concurrency+1)
}
