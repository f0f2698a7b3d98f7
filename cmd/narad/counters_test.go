package main

import (
	"fmt"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/client"
)

var (
	counterType = regexp.MustCompile(`(?m)^# TYPE narad_(\w+) counter$`)
	// topicSample matches a sample with a topic or parent label.
	topicSample = regexp.MustCompile(`(?m)^narad_(\w+)\{.*\b(?:topic|parent)=.*\} (\S+)$`)
)

// topicCounters sums every counter with a topic label over all nodes.
func (c *processes) topicCounters() map[string]float64 {
	sums := map[string]float64{}
	for _, n := range c.Nodes {
		text, err := n.Get("/metrics")
		require.NoError(c.t, err)
		counters := map[string]bool{}
		for _, m := range counterType.FindAllStringSubmatch(text, -1) {
			counters[m[1]] = true
		}
		for _, m := range topicSample.FindAllStringSubmatch(text, -1) {
			if v, _ := strconv.ParseFloat(m[2], 64); v > 0 && counters[m[1]] {
				sums[m[1]] += v
			}
		}
	}
	return sums
}

// Each node sends every kind of request to each partition. Unlisted counters must be 0. The test
// also covers a maximum consume wait above 30 s.
func TestCountersSumAcrossACluster(t *testing.T) {
	t.Parallel()
	c := newProcesses(t, 3,
		"NARAD_HTTP_MAX_CONSUME_WAIT=45s", "NARAD_HTTP_WRITE_TIMEOUT=1m", "NARAD_HTTP_SHUTDOWN_GRACE=45s")
	c.start(c.Nodes...)
	c.healthy(c.Nodes[0])
	post := func(url, body string) int {
		r, err := http.Post(url, "application/json", strings.NewReader(body))
		require.NoError(t, err)
		r.Body.Close()
		return r.StatusCode
	}
	for _, spec := range []string{`{"name":"t","schema":{"type":"integer"}}`, `{"name":"c","parent":"t"}`} {
		c.until(func() error {
			status := post(c.Nodes[0].URL()+"/v1/topics", spec)
			return unless(status == 201 || status == 409, status)
		})
	}
	for _, n := range c.Nodes {
		api, url := c.at(n), n.URL()+"/v1/topics/t/"
		for p := range 3 {
			require.Equal(t, 202, post(fmt.Sprint(url, "produce?partition=", p), "12345"))
			require.Equal(t, 400, post(url+"produce", "{}"))
			lease := func() string {
				batch, err := api.ConsumeBatch(t.Context(), "t", client.ConsumeOptions{Wait: 45 * time.Second})
				require.NoError(t, err)
				return fmt.Sprint(url, "ack?receipt_handle=", batch[0].Handle)
			}
			require.Equal(t, 204, post(lease()+"&extend=0", ""))
			ack := lease()
			require.Equal(t, 204, post(ack+"&extend=true", ""))
			require.Equal(t, 204, post(ack, ""))
			require.Equal(t, 410, post(ack, ""))
			_, _ = api.ConsumeBatch(t.Context(), "t", client.ConsumeOptions{})
		}
	}
	want := map[string]float64{
		"messages_produced_total": 18, "bytes_produced_total": 90, "fanout_committed_total": 9,
		"messages_consumed_total": 18, "bytes_consumed_total": 90, "messages_acked_total": 9,
		"nack_total": 9, "leases_ended_total": 9, "ack_extended_total": 9, "ack_rejected_total": 9,
		"produce_rejections_total": 9, "consume_empty_total": 9,
	}
	c.until(func() error {
		got := c.topicCounters()
		delete(got, "storage_flush_bytes_total") // depends on batching
		delete(got, "reserve_withheld_total")    // depends on how often a waiter polls
		return unless(fmt.Sprint(got) == fmt.Sprint(want), got)
	})
}
