package server

import (
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	clusternode "narad/cluster/node"
	"narad/internal/metastore"
	"narad/sim/simcluster"
)

const defaultDedup = `"dedup_window_ms":600000,"dedup_records":100000`

func TestRetrySettings(t *testing.T) {
	n := newNode(t, settings{})
	patch := func(topic, fields string) reply {
		return n.do("PATCH", "/v1/topics/"+topic, []byte("{"+fields+"}"), asClient)
	}
	n.topic(`"name":"dead"`)
	n.topic(`"name":"plain","tracked":false,"backoff_ms":[],"max_deliveries":null`)
	require.NotRegexp(t, "tracked|backoff|deliveries|dead_letter|dedup", n.get("/v1/topics").body)

	const settings = `"backoff_ms":[0,1000],"max_deliveries":5,"dead_letter_topic":"dead"`
	require.Contains(t, n.post("/v1/topics", `{"name":"jobs",`+settings+`}`).body, `"tracked":true,`+settings+","+defaultDedup)
	require.Contains(t, n.get("/v1/topics/dead").body, `"tracked":true,`+defaultDedup)

	version := n.engine.Metastore().Version()
	for _, c := range []struct {
		fields string
		status int
		text   string
	}{
		{`"max_deliveries":5`, 400, "set both max_deliveries"},
		{`"max_deliveries":0,"dead_letter_topic":"dead"`, 400, "set both max_deliveries"},
		{`"max_deliveries":4294967297,"dead_letter_topic":"dead"`, 400, "1 to 1000"},
		{`"max_deliveries":1,"dead_letter_topic":"a b"`, 400, "dead_letter_topic: "},
		{`"max_deliveries":1,"dead_letter_topic":"absent"`, 409, "create it first"},
		{`"backoff_ms":[-1]`, 400, "backoff_ms has a delay of -1,"},
		{`"backoff_ms":[288230376151711745]`, 400, "backoff_ms has a delay of 288"}, // wraps to 1 ms
		{`"backoff_ms":1000`, 400, "body: backoff_ms: unexpected number"},
		{`"dedup_window_ms":86400001`, 400, "dedup_window_ms is 86400001,"},
		{`"dedup_records":-1`, 400, "dedup_records is -1,"},
		{`"tracked":false,"dedup_records":1`, 400, "leave it out"},
		{`"tracked":true,"schema":{"type":7}`, 400, "schema"},
		{`"tracked":false,"delete_acked":true,"schema":{"type":7}`, 400, "schema"},
		{`"tracked":true,"partitions":1000`, 400, "partitions"},
		{`"tracked":true,"visibility_timeout_ms":0`, 400, "visibility_timeout_ms"},
	} {
		fields := `"retention_ms":0,` + c.fields
		for _, r := range []reply{n.post("/v1/topics", `{"name":"new",`+fields+"}"), patch("plain", fields)} {
			require.Equal(t, c.status, r.status, "%s: %s", c.fields, r.body)
			require.Contains(t, r.body, c.text)
		}
	}
	require.Equal(t, 400, patch("plain", `"visibility_timeout_ms":5`).status)
	require.Equal(t, 400, patch("jobs", `"tracked":false`).status)
	require.Equal(t, 400, patch("jobs", `"dead_letter_topic":"jobs"`).status)
	require.Equal(t, 409, patch("dead", `"max_deliveries":1,"dead_letter_topic":"jobs"`).status)
	require.Equal(t, version, n.engine.Metastore().Version())

	r := patch("jobs", `"retention_ms":0,"partitions":4,"max_in_flight_per_partition":7,"max_acked_ahead_per_partition":8,
		"visibility_timeout_ms":5,"backoff_ms":[],"max_deliveries":0,"dead_letter_topic":"","dedup_records":9,
		"schema":{"type":"object"}`)
	require.Contains(t, r.body, `"partitions":4,"retention_ms":0,"visibility_timeout_ms":5,`+
		`"max_in_flight_per_partition":7,"max_acked_ahead_per_partition":8`)
	require.Contains(t, r.body, `"tracked":true,"dedup_window_ms":600000,"dedup_records":9`)
}

func TestDeadLetterGrants(t *testing.T) {
	s := newSecured(t, settings{}, map[string][]metastore.Grant{
		"ann": slices.Concat(grant("create", "ann*"), grant("consume", "ann-jobs*"), grant("produce", "ann*", "shared")),
		"bob": grant("consume", "ann-jobs"),
	})
	for user, names := range map[string][]string{"root": {"shared", "secret"}, "ann": {"ann-jobs", "ann-closed", "ann-dead"}} {
		for _, name := range names {
			require.Equal(t, 201, s.by(user, "POST", "/v1/topics", `{"name":"`+name+`"}`).status)
		}
	}
	for _, c := range []struct{ source, target, text string }{
		{"ann-closed", "ann-dead", "lacks the consume grant"},
		{"ann-jobs", "secret", "lacks the produce grant"},
		{"ann-jobs", "absent", "lacks the produce grant"},
		{"ann-jobs", "shared", "ask its owner"},
	} {
		link := `"max_deliveries":1,"dead_letter_topic":"` + c.target + `"}`
		for _, r := range []reply{
			s.by("ann", "PATCH", "/v1/topics/"+c.source, "{"+link),
			s.by("ann", "POST", "/v1/topics", `{"name":"`+c.source+`2",`+link),
		} {
			require.Equal(t, 403, r.status, r.body)
			require.Contains(t, r.body, c.text)
		}
	}
	require.Equal(t, 403, s.by("bob", "PATCH", "/v1/topics/ann-jobs", `{"tracked":true}`).status)
	for topic := range s.engine.Metastore().State().AllTopics() {
		require.False(t, topic.Tracked, topic.Name)
	}

	require.Equal(t, 200, s.by("root", "PATCH", "/v1/topics/shared", `{"tracked":true}`).status)
	for _, target := range []string{"shared", "ann-dead"} {
		link := `"max_deliveries":1,"dead_letter_topic":"` + target + `"`
		require.Contains(t, s.by("ann", "PATCH", "/v1/topics/ann-jobs", "{"+link+"}").body, link)
	}
	require.Contains(t, s.by("bob", "GET", "/v1/topics/ann-jobs", "").body, `"max_deliveries":1,`+defaultDedup)
}

// Every member applies what a change does to other topics than the one it names.
func TestRetrySettingsInACluster(t *testing.T) {
	simcluster.Run(t, simcluster.Config{Nodes: 3}, func(c *simcluster.Cluster) {
		send := func(request, body string, status int) string {
			method, path, _ := strings.Cut(request, " ")
			w, r := httptest.NewRecorder(), httptest.NewRequest(method, "http://localhost/v1"+path, strings.NewReader(body))
			r.Header.Set(clientHeader, "test")
			c.Members[1].Do(func(n *clusternode.Node) {
				newServer(n, settings{Cluster: n, Children: n.Fanout}).ServeHTTP(w, r)
			})
			require.Equal(t, status, w.Code, "%s: %s", request, w.Body)
			c.Sleep(time.Second)
			return w.Body.String()
		}
		everywhere := func(name string, ok func(metastore.Topic) bool) {
			for _, m := range c.Members {
				m.Do(func(n *clusternode.Node) {
					topic, err := n.Engine.Topic(name)
					require.True(t, err == nil && ok(topic), "%s on %s: %+v", name, m.ID, topic)
				})
			}
		}
		for _, body := range []string{`{"name":"jobs"}`, `{"name":"dead"}`, `{"name":"late"}`, `{"name":"early","parent":"jobs"}`} {
			send("POST /topics", body, 201)
		}
		send("PATCH /topics/jobs", `{"max_deliveries":3,"dead_letter_topic":"dead"}`, 200)
		send("POST /topics/jobs/children", `{"child":"late"}`, 200)
		require.Contains(t, send("POST /topics", `{"name":"new","parent":"jobs"}`, 201), `"tracked":true`)
		for _, name := range []string{"jobs", "dead", "early", "late", "new"} {
			everywhere(name, func(t metastore.Topic) bool { return t.Tracked })
		}
		require.Contains(t, send("PATCH /topics/dead", `{"schema":true}`, 409), "dead-letter")
		require.Contains(t, send("POST /topics/jobs/children", `{"child":"dead"}`, 409), "dead-letter")
		send("POST /topics", `{"name":"loop","parent":"jobs","max_deliveries":1,"dead_letter_topic":"jobs"}`, 409)
		send("DELETE /topics/dead", "", 204)
		everywhere("jobs", func(t metastore.Topic) bool { return t.MaxDeliveries == 0 && t.DeadLetterTopic == "" })
	})
}
