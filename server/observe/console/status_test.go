package console

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/bcrypt"

	"narad/cluster/health"
	"narad/engine"
	"narad/engine/dispatch"
	"narad/internal/metastore"
	"narad/server/broker"
	"narad/server/broker/auth"
	"narad/server/observe/metrics"
)

// ask requests a status path as a user with these rights.
func ask(t *testing.T, r *rig, path string, may broker.Rights) *http.Response {
	w := httptest.NewRecorder()
	r.console.ServeStatus(w, httptest.NewRequest("GET", path, nil), may)
	return w.Result()
}

func askData(t *testing.T, r *rig, query string, may broker.Rights) (s status) {
	resp := ask(t, r, "/status/data?"+query, may)
	require.Equal(t, 200, resp.StatusCode)
	require.NoError(t, json.NewDecoder(resp.Body).Decode(&s))
	return s
}

func names(s status) (all []string) {
	for _, t := range s.Topics.Items {
		all = append(all, t.Name)
	}
	return all
}

func TestStatusData(t *testing.T) {
	r := newRig(t, Config{Node: "n1", Version: "v"})
	for i := range 7 {
		r.topic(fmt.Sprintf("topic-%d", i), 3)
	}
	r.produce("topic-4", 1, 5)
	r.produce("topic-2", 1, 9)
	require.NoError(t, r.e.Ack("topic-4", r.consume("topic-4", 1).Handle))
	r.consume("topic-4", 1)
	r.dispatched()
	r.learn()
	r.sample()

	s := askData(t, r, "size=3&sort=name", everything)
	require.Equal(t, []string{"topic-0", "topic-1", "topic-2"}, names(s))
	require.Equal(t, []int{7, 1, 3}, []int{s.Topics.Found, s.Topics.Page, s.Topics.Pages})
	require.Equal(t, figures{Partitions: 21, Waiting: 12, Leased: 1, Bytes: s.Totals.Bytes, AgeS: s.Totals.AgeS}, s.Totals.figures)
	require.Equal(t, s.Totals.figures, s.Nodes[0].figures)
	require.Equal(t, "n1", s.Nodes[0].ID)
	require.Equal(t, r.free.Load(), s.Nodes[0].Vitals.Available)
	require.Equal(t, []string{"topic-6"}, names(askData(t, r, "size=3&page=99&sort=name", everything)), "the last page")
	require.Equal(t, []string{"topic-2", "topic-4"}, names(askData(t, r, "sort=-waiting&size=2", everything)))
	require.Equal(t, []string{"topic-6", "topic-5"}, names(askData(t, r, "sort=-name&size=2", everything)))
	require.Equal(t, []string{"topic-3"}, names(askData(t, r, "q=PIC-3", everything)))
	require.Empty(t, names(askData(t, r, "q=%3Cscript", everything)))

	d := askData(t, r, "topic=topic-4", everything).Topic
	p := d.Parts[1]
	require.Equal(t, []int64{0, 1, 5, 3, 1}, []int64{p.Oldest, p.First, p.High, p.Waiting, int64(p.Leased)})
	r.produce("topic-4", 1, 6)
	r.dispatched()
	r.poll()
	r.sample()
	h := askData(t, r, "topic=topic-4", everything).Topic.History
	require.Equal(t, history{In: series{2.5, 3}, Acked: series{0.5, 0}, Waiting: series{3, 9}}, h)
	require.Nil(t, askData(t, r, "topic=none", everything).Topic)

	for _, bad := range []string{"sort=secret", "page=0", "page=x", "size=0", "size=201", "size=-1", "sort=--waiting"} {
		resp := ask(t, r, "/status/data?"+bad, everything)
		require.Equal(t, 400, resp.StatusCode, bad)
		var e struct{ Error string }
		require.NoError(t, json.NewDecoder(resp.Body).Decode(&e))
		require.NotEmpty(t, e.Error)
	}
}

// Topics that a user cannot read are hidden, even from totals, charts, problems and links.
func TestStatusShowsOnlyReadableTopics(t *testing.T) {
	r := newRig(t, Config{Node: "n1"})
	r.topic("secret-dead", 3)
	for _, link := range [][2]string{{"mine", "secret-dead"}, {"secret", "mine"}} {
		_, err := r.e.CreateTopic(engine.TopicSpec{Name: link[0], Partitions: 3, MaxDeliveries: 1, DeadLetterTopic: link[1]})
		require.NoError(t, err)
	}
	r.sample()
	r.produce("secret-dead", 0, 3)
	r.dispatched()
	r.learn()
	r.sample()
	s := askData(t, r, "topic=mine", everything)
	require.Equal(t, []any{"secret-dead", []string{"secret"}}, []any{s.Topic.Settings.DeadLetterTopic, s.Topic.Sources})
	require.Equal(t, health.Problems{{Text: "secret-dead: 3 dead letters.", Topic: "secret-dead"}}, s.Problems)
	require.EqualValues(t, 3, s.Totals.DeadLetters)
	require.NotEmpty(t, s.Totals.History.Waiting)
	require.Equal(t, map[string]bool{"peek": true, "send": true, "redrive": true, "purge": true, "delivery": true}, s.Topic.May)

	mine := func(a auth.Action, topic, _ string) bool {
		return topic == "mine" && (a == auth.Read || a == auth.Browse)
	}
	for _, query := range []string{"", "topic=secret", "topic=mine", "q=secret", "sort=-waiting"} {
		resp := ask(t, r, "/status/data?"+query, mine)
		body, err := io.ReadAll(resp.Body)
		require.NoError(t, err)
		require.NotContains(t, string(body), "secret", query)
		var s status
		require.NoError(t, json.Unmarshal(body, &s))
		require.Empty(t, s.Nodes)
		require.Equal(t, totalStatus{Topics: 1, figures: figures{Partitions: 3}}, s.Totals)
	}
	require.Equal(t, map[string]bool{"peek": true, "send": false, "redrive": false, "purge": false, "delivery": false},
		askData(t, r, "topic=mine", mine).Topic.May)
	require.Equal(t, 403, ask(t, r, "/status/data?node=n1", mine).StatusCode)
}

// The server's access rules apply to the page.
func TestStatusBehindAuth(t *testing.T) {
	r := newRig(t, Config{})
	r.topic("hers", 3)
	r.topic("other", 3)
	users, err := auth.New(r.e.Metastore(), auth.Options{Cost: bcrypt.MinCost})
	require.NoError(t, err)
	hash, err := users.Hash(t.Context(), "ann", "password")
	require.NoError(t, err)
	grants := []metastore.Grant{{Action: metastore.ActionConsume, Patterns: []string{"hers"}}}
	require.NoError(t, r.e.Metastore().CreateUser(metastore.User{Name: "ann", PasswordHash: hash, Grants: grants}))
	s := r.serve(users)
	get := func(path, user string) (int, string) {
		request, err := http.NewRequest("GET", s.URL+path, nil)
		require.NoError(t, err)
		if user != "" {
			request.SetBasicAuth(user, "password")
		}
		resp, err := http.DefaultClient.Do(request)
		require.NoError(t, err)
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		require.NoError(t, err)
		return resp.StatusCode, string(body)
	}
	for _, path := range []string{"/status", "/status/data", "/status/app.js", "/metrics"} {
		code, _ := get(path, "")
		require.Equal(t, 401, code, path)
	}
	code, body := get("/status/data", "ann")
	require.Equal(t, 200, code)
	require.Contains(t, body, `"hers"`)
	require.NotContains(t, body, `"other"`)
}

// The page's files have headers that forbid requests to other origins.
func TestStatusFiles(t *testing.T) {
	r := newRig(t, Config{})
	kinds := map[string]string{"/status/data": "application/json"}
	for path, asset := range assets {
		kinds[path] = asset.kind
	}
	for path, kind := range kinds {
		resp := ask(t, r, path, everything)
		require.Equal(t, 200, resp.StatusCode, path)
		h := resp.Header
		require.Contains(t, h.Get("Content-Type"), kind)
		require.Equal(t, []string{pagePolicy, "nosniff", "no-store"}, []string{h.Get("Content-Security-Policy"), h.Get("X-Content-Type-Options"), h.Get("Cache-Control")})
		body, err := io.ReadAll(resp.Body)
		require.NoError(t, err)
		for _, foreign := range []string{"http://", "https://", "innerHTML", "onclick=", "<style", "eval("} {
			text := strings.ReplaceAll(string(body), "http://www.w3.org/2000/svg", "")
			require.NotContains(t, text, foreign, path)
		}
	}
	require.Equal(t, "../status", ask(t, r, "/status/", everything).Header.Get("Location"))
	for _, path := range []string{"/status/web/app.js", "/status/../console.go", "/status/index.html", "/status/app.js/", "/status/DATA"} {
		require.Equal(t, 404, ask(t, r, path, everything).StatusCode, path)
	}
}

// FuzzStatus checks that any query yields JSON and never panics.
func FuzzStatus(f *testing.F) {
	for _, q := range []string{"", "q=a&sort=-waiting&page=2&size=200&topic=t", "page=999999999999999999999", "size=%00", "sort=%2d%2d", "q=%ff%fe"} {
		f.Add(q)
	}
	o := New(metrics.New(metrics.Config{}), Config{})
	f.Fuzz(func(t *testing.T, query string) {
		request := httptest.NewRequest("GET", "/status/data", nil)
		request.URL.RawQuery = query
		w := httptest.NewRecorder()
		o.ServeStatus(w, request, everything)
		require.True(t, json.Valid(w.Body.Bytes()))
		require.Contains(t, []int{200, 400}, w.Code)
	})
}

// The page lists an unavailable partition with its spill directory, start time and cause.
func TestStatusNamesUnavailablePartitions(t *testing.T) {
	spills := []dispatch.SpillLog{
		{Topic: "orders", Partition: 3, Dir: "ingress/parked/orders.x.p00003", Messages: 17, SinceMs: 1_000, Err: planted},
		{Dir: "ingress/parked/unreadable", Messages: 1},
	}
	all := spillProblems(spills)
	require.Len(t, all, 2)
	require.Equal(t, "Partition 3 of orders is unavailable. 17 spilled to ingress/parked/orders.x.p00003 since 1970-01-01T00:00:01Z: planted.", all[0].Text)
	require.Contains(t, all[1].Text, "cannot be read")
	for range maxSpillsShown {
		spills = append(spills, spills[0])
	}
	all = spillProblems(spills)
	require.Len(t, all, maxSpillsShown+1)
	require.Equal(t, "2 more partitions are unavailable.", all[maxSpillsShown].Text)
}

// The page shows no age until a poller has read the oldest message's timestamp.
func TestAnUnknownAgeIsNotShown(t *testing.T) {
	r := newRig(t, Config{})
	r.topic("t", 3)
	r.produce("t", 0, 1)
	r.consume("t", 0)
	q := statusQuery{order: "name", page: 1, size: 1, topic: "t"}
	p := r.console.statusFor(q, everything).Topic.Parts[0]
	require.EqualValues(t, 1, p.Leased)
	require.Zero(t, p.AgeS)
}

func everything(auth.Action, string, string) bool { return true }

// WAL-29, OBS-02: a failed WAL is the first problem, and a severe one.
func TestStatusNamesAFailedWAL(t *testing.T) {
	vitals := New(metrics.New(metrics.Config{}), Config{}).vitalStatus(&metrics.State{WALFailure: "planted"})
	problem := vitals.problems(false)[0]
	require.True(t, problem.Severe)
	require.Contains(t, problem.Text, "planted")
}

func TestStatusWarnsOfAFillingDisk(t *testing.T) {
	r := newRig(t, Config{Node: "n1"})
	const text = "The disk is nearly full."
	for free, want := range map[uint64]health.Problems{
		rigDisk / 20:   nil,
		rigDisk/20 - 1: {{Text: text, Node: "n1"}},
		100 << 20:      {{Text: text, Node: "n1", Severe: true}},
	} {
		r.free.Store(free)
		r.poll()
		r.sample()
		require.ElementsMatch(t, want, askData(t, r, "", everything).Problems, "%d bytes", free)
	}
}

// A topic's page costs the same however many other topics there are.
func TestTopicPageLeavesOutUnrelatedTopics(t *testing.T) {
	r := newRig(t, Config{})
	r.topic("other", 1)
	r.topic("dead", 1)
	_, err := r.e.CreateTopic(engine.TopicSpec{Name: "jobs", MaxDeliveries: 1, DeadLetterTopic: "dead"})
	require.NoError(t, err)
	for _, topic := range []string{"jobs", "dead"} {
		require.Equal(t, []string{"dead", "jobs"}, names(askData(t, r, "sort=name&topic="+topic, everything)))
	}
	require.Zero(t, r.console.fresh.at, "all topics were described")
}
