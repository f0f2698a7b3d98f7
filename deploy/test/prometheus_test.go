//go:build integration

package test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/internal/testutil/testcluster"
)

// A real Prometheus scrapes the cluster with prometheus.yml, every dashboard query returns data,
// and killing a node fires its two alerts and no other page.
func TestPrometheus(t *testing.T) {
	needs(t, "prometheus", "promtool", "openssl")
	c := boot(t, composeNodes(t))
	require.NoError(t, c.nodes[0].sh(guide(t, "observability.md", "Collect metrics")))
	stop := c.traffic()
	defer stop()

	dir, p := c.nodes[0].root, prometheus(c.endpoint().API)
	write(t, dir+"/alerts.yml", shipped(t, "alerts.yml"))
	write(t, dir+"/prometheus.yml", c.dns.Replace(shipped(t, "prometheus.yml", "15s", "1s")))
	_, err := run(dir, nil, "promtool", "check", "config", "prometheus.yml")
	require.NoError(t, err)
	launch(t, dir, nil, "prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=data", "--web.listen-address="+string(p))
	p.await(t, testcluster.Timeout, `sum(up) == 3`)
	p.await(t, 3*time.Minute, dashboardQueries(t)...)
	stop()
	require.NoError(t, p.hasData(`absent(ALERTS{severity="page",alertstate="firing"})`))

	victim := c.nodes[2]
	require.NoError(t, victim.Kill())
	down := `ALERTS{alertname="A node cannot be scraped",instance="` + victim.API + `"`
	if testing.Short() { // pending is enough: the rules wait for minutes
		p.await(t, testcluster.Timeout, down+`}`)
		return
	}
	p.await(t, 5*time.Minute, down+`,alertstate="firing"}`,
		`ALERTS{alertname="A member is dead",node="`+victim.host+`",alertstate="firing"}`)
	require.NoError(t, p.hasData(`count(ALERTS{severity="page",alertstate="firing"}) == 2`))
}

// dashboardQueries returns the dashboard's queries as Grafana sends them with "All" selected.
func dashboardQueries(t *testing.T) (queries []string) {
	text := shipped(t, "grafana/narad.json", "$instance", ".*", "$topic", ".*", "$__rate_interval", "1m")
	for _, m := range regexp.MustCompile(`"expr": (".*")|"label_values\((\w+), (\w+)\)"`).FindAllStringSubmatch(text, -1) {
		query := m[2] + `{` + m[3] + `!=""}`
		if m[1] != "" {
			require.NoError(t, json.Unmarshal([]byte(m[1]), &query))
		}
		switch {
		case strings.Contains(query, "narad_errors_total"), strings.Contains(query, "narad_consumer_dropped_messages"):
			// These panels hide zeros, and only a fault or an hour of retention raises them.
			query = strings.TrimSuffix(query, " > 0")
		case strings.Contains(query, "retention_run_duration") && testing.Short():
			continue // retention runs once a minute
		}
		queries = append(queries, query)
	}
	require.Greater(t, len(queries), 70)
	t.Logf("%d dashboard queries", len(queries))
	return queries
}

// traffic uses the features that the dashboard shows, until stop is called.
func (c *cluster) traffic() (stop func()) {
	t, admin := c.t, c.nodes[0].admin()
	for _, spec := range []client.TopicSpec{
		{Name: "orders"},
		{Name: "dead"},
		{Name: "jobs", Retry: client.Retry{MaxDeliveries: 1, DeadLetterTopic: "dead"}},
		{Name: "capped", MaxInFlight: 1, Schema: json.RawMessage(`{"type":"object"}`)},
	} {
		_, err := admin.CreateTopic(t.Context(), spec)
		require.NoError(t, err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		// Errors are ignored: some are intended, and the others show as missing data.
		for ctx.Err() == nil {
			for _, topic := range []string{"orders", "jobs", "capped"} {
				admin.Produce(ctx, client.Outgoing{Topic: topic, Payload: []byte("{}")})
				m, err := admin.Consume(ctx, topic, client.ConsumeOptions{Wait: 100 * time.Millisecond})
				if err == nil && topic == "orders" {
					admin.Ack(ctx, topic, m.Handle)
				} else if err == nil && topic == "jobs" {
					admin.Nack(ctx, topic, m.Handle)
				}
			}
			admin.Produce(ctx, client.Outgoing{Topic: "capped", Payload: []byte("[]")})
			time.Sleep(100 * time.Millisecond)
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}

// prometheus is the address of a Prometheus server.
type prometheus string

// hasData returns an error unless the query returns a number.
func (p prometheus) hasData(query string) error {
	resp, err := http.PostForm("http://"+string(p)+"/api/v1/query", url.Values{"query": {query}})
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	var body struct {
		Error string
		Data  struct{ Result []struct{ Value [2]any } }
	}
	if err := json.NewDecoder(resp.Body).Decode(&body); err != nil {
		return err
	}
	for _, sample := range body.Data.Result {
		if sample.Value[1] != "NaN" {
			return nil
		}
	}
	return fmt.Errorf("no data: %s %s", query, body.Error)
}

// await waits until each query has returned data.
func (p prometheus) await(t *testing.T, timeout time.Duration, queries ...string) {
	t.Helper()
	require.EventuallyWithT(t, func(t *assert.CollectT) {
		queries = slices.DeleteFunc(queries, func(q string) bool { return assert.NoError(t, p.hasData(q)) })
	}, timeout, 500*time.Millisecond)
}
