//go:build integration

package test

import (
	"fmt"
	"regexp"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v4"
)

// series maps a Prometheus series to its samples, one per minute, in promtool's notation: "0x4" is
// five zeros, and "1+2x2" is 1 3 5.
type series = map[string]string

// Most faults begin at minute 5.
const (
	raised   = "0x4 1x70"
	appears  = "_x5 1x70"
	lowered  = "1x4 0x70"
	counting = "0x4 60+60x70"
)

// alertCases gives, for each alert, a fault and the minute at which the alert must begin to fire.
var alertCases = map[string]struct {
	minute int
	input  series
}{
	"The WAL has failed":           {5, series{`narad_ingress_wal_failed`: raised}},
	"The disk is full":             {5, series{`narad_produce_refused_disk_full`: raised}},
	"The disk is stalled":          {5, series{`narad_disk_stalled`: raised}},
	"A partition cannot be served": {6, series{`narad_partitions_refused`: raised}},
	"Accepted messages are lost": {5, series{
		`narad_errors_total{component="ingress",kind="damaged"}`: raised,
		`narad_errors_total{component="http",kind="5xx"}`:        "0+1x9",
	}},
	"The metastore has no leader": {6, series{`narad_raft_has_leader`: lowered}},
	"A node cannot be scraped": {7, series{
		`up{job="narad",instance="a"}`:         lowered,
		`up{job="narad",instance="restarted"}`: "1 0 0 1x9",
		`up{job="other"}`:                      "0x9",
	}},
	"A member is dead": {7, series{
		`narad_member_alive{instance="a",node="c"}`: lowered,
		`narad_member_alive{instance="b",node="c"}`: lowered,
		`narad_member_alive{instance="a",node="b"}`: "1x9",
	}},
	"Replicated partitions have no leader": {6, series{
		`narad_replication_has_leader{instance="a",group="1"}`: lowered,
		`narad_replication_has_leader{instance="a",group="2"}`: "0x9", // only this node is cut off
		`narad_replication_has_leader{instance="b",group="2"}`: "1x9",
	}},
	"Replicated partitions lack a copy": {20, series{ // the leader changes meanwhile
		`narad_replication_missing_copies{instance="a",group="1"}`: "0x4 1x4 stale",
		`narad_replication_missing_copies{instance="b",group="1"}`: "_x10 1x20",
	}},
	"A node cannot keep its copies": {10, series{
		`narad_replication_copy_failing{instance="a",group="1"}`: raised,
		`narad_replication_copy_failing{instance="a",group="2"}`: raised,
	}},
	"The leader is missing most heartbeats": {6, series{`narad_dead_marking_refused`: raised}},
	"A move is blocked":                     {15, series{`narad_moves_blocked{reason="source_dead"}`: raised}},
	"A decommission is blocked":             {65, series{`narad_decommission_blocked{node="c",reason="no_leader"}`: raised}},
	"A partition copy is quarantined":       {15, series{`narad_quarantined_copies`: raised}},
	// It expires 14 days and 270 seconds after the start.
	"A certificate expires soon":                 {65, series{`narad_raft_tls_cert_not_after_seconds{kind="leaf"}`: "1209870x70"}},
	"The HTTPS certificate expires soon":         {65, series{`narad_http_tls_cert_not_after_seconds{kind="leaf"}`: "1209870x70"}},
	"A certificate cannot be reloaded":           {10, series{`narad_tls_cert_reload_failing{listener="http"}`: raised}},
	"The metastore has stopped applying changes": {6, series{`narad_metastore_apply_stopped`: raised}},
	"A message was lost to corruption":           {5, series{`narad_consumer_corrupt_skipped_total{topic="t",partition="0"}`: raised}},
	"A scrub has found damage": {5, series{
		`narad_scrub_damaged_partitions{instance="a",state="waiting"}`:  "0x4 1 0x70",
		`narad_scrub_damaged_partitions{instance="a",state="repaired"}`: "0x5 1x70",
		`narad_scrub_damaged_partitions{instance="b",state="settled"}`:  "1x70",
	}},
	"A scrub is overdue or incomplete": {15, series{
		`narad_scrub_overdue_seconds{instance="a"}`: "86130+60x70",
		`narad_scrub_overdue_seconds{instance="b"}`: "0+60x70",
	}},
	"The disk is nearly full": {15, series{
		`narad_data_dir_available_bytes{instance="a"}`:     "6e9x4 4e9x20",
		`narad_data_dir_capacity_bytes{instance="a"}`:      "1e11x20",
		`narad_data_dir_available_bytes{instance="small"}`: "4e9x20",
		`narad_data_dir_capacity_bytes{instance="small"}`:  "8e9x20",
	}},
	"Acked messages are pinned": {35, series{`narad_topic_problem{instance="a",topic="t",problem="pinned",level="warning"}`: appears}},
	// It hovers at the limit.
	"A topic is near its size limit": {10, series{
		`narad_topic_problem{instance="a",topic="t",problem="nearly_full",level="warning"}`: "_x5 1 1 stale",
		`narad_topic_problem{instance="a",topic="t",problem="full",level="severe"}`:         "_x7 1x20",
	}},
	// It loses 100 MB a minute, and is ignored for the first six hours.
	"The disk will be full in a day": {390, series{`narad_data_dir_available_bytes`: "100000000000-100000000x400"}},
	// Every node reports the verdict, and one restarts.
	"Consumers are behind": {15, series{
		`narad_topic_problem{instance="a",topic="t",problem="behind",level="warning"}`:     "_x5 1x4 stale _ 1x20",
		`narad_topic_problem{instance="b",topic="t",problem="behind",level="warning"}`:     appears,
		`narad_topic_problem{instance="a",topic="other",problem="paused",level="warning"}`: "1x30",
	}},
	"Jobs are failing":                   {20, series{`narad_topic_problem{instance="a",topic="t",problem="failing",level="warning"}`: appears}},
	"A scheduled run was missed":         {5, series{`narad_topic_problem{instance="a",topic="t",problem="missed_run",level="warning"}`: appears}},
	"A job has been running for an hour": {5, series{`narad_topic_problem{instance="a",topic="t",problem="long_job",level="warning"}`: appears}},
	"Retention is removing unconsumed messages": {15, series{
		`narad_topic_problem{instance="a",topic="t",problem="lost",level="severe"}`:       appears,
		`narad_topic_problem{instance="a",topic="unread",problem="lost",level="warning"}`: "1x30",
	}},
	"A paused topic is about to lose messages": {5, series{`narad_topic_problem{instance="a",topic="t",problem="expiring",level="severe"}`: appears}},
	"Consumers have skipped removed messages":  {5, series{`narad_consumer_retention_skipped_messages_total{topic="t",partition="0"}`: raised}},
	"Dead letters are arriving":                {5, series{`narad_dead_letters_total{topic="t",reason="rejected"}`: raised}},
	"Dying messages are stuck":                 {10, series{`narad_topic_problem{instance="a",topic="t",problem="dying",level="warning"}`: appears}},
	"A ledger cannot be written":               {6, series{`narad_ledger_failing{topic="t",partition="0"}`: raised}},
	"The WAL backlog is growing":               {10, series{`narad_ingress_dispatch_backlog_records`: "0+12000x20"}},
	"A partition is unavailable":               {10, series{`narad_parked_logs`: raised}},
	"A message matches no topic":               {5, series{`narad_dispatch_held_records_total`: raised}},
	"Consumer state syncs are lagging": {10, series{
		`narad_committer_oldest_unpersisted_ack_seconds{instance="a",stage="disk"}`: "1x4 11x20",
	}},
	"Consumer state is not being written":   {5, series{`narad_committer_stranded_partitions_total`: raised}},
	"A partition is blocked by one message": {6, series{`narad_topic_problem{instance="a",topic="t",problem="stalled",level="severe"}`: appears}},
	"A job has been open for a day": {5, series{
		`narad_topic_problem{instance="a",topic="t",problem="long_open",level="warning"}`: "1x4 stale",
		`narad_topic_problem{instance="a",topic="t",problem="long_open",level="severe"}`:  appears,
	}},
	"A poller is stuck": {6, series{`narad_poller_last_success_timestamp_seconds{loop="vitals"}`: "0+60x4 240x9"}},
	"High HTTP error rate": {15, series{
		`narad_http_requests_total{status="500"}`: counting,
		`narad_http_requests_total{status="503"}`: "0+60x20",
		`narad_http_requests_total{status="202"}`: "0+60x20",
	}},
	"A child has lost messages": {5, series{`narad_fanout_child_dropped_messages{parent="p",child="c"}`: raised}},
	"A remote child is about to lose messages": {10, series{
		`narad_fanout_remote_retention_headroom_seconds{parent="p",child="c",partition="0"}`: "43440-60x20",
	}},
	"A child is lagging":          {16, series{`narad_fanout_due_lag_seconds{parent="p",child="c",partition="0"}`: "0+60x20"}},
	"Log lines are being dropped": {5, series{`narad_log_lines_dropped_total`: raised}},
}

type doc = map[string]any

type alertRule struct{ Alert, Expr string }

func alertRules(t *testing.T) []alertRule {
	var rules struct{ Groups []struct{ Rules []alertRule } }
	require.NoError(t, yaml.Unmarshal([]byte(shipped(t, "alerts.yml")), &rules))
	require.Len(t, rules.Groups, 1)
	return rules.Groups[0].Rules
}

// alertTest returns a test for promtool. At each minute of firing, each of the alerts must fire
// once, or else not at all. No other may fire.
func alertTest(name string, input series, firing map[int]bool, alerts ...string) doc {
	var samples, fired, checks []doc
	for _, alert := range alerts {
		fired = append(fired, doc{"labels": fmt.Sprintf("{alertname=%q}", alert), "value": 1})
	}
	for name, values := range input {
		samples = append(samples, doc{"series": name, "values": values})
	}
	for minute, fires := range firing {
		check := doc{"expr": `count by (alertname) (ALERTS{alertstate="firing"})`, "eval_time": fmt.Sprint(minute, "m")}
		if fires {
			check["exp_samples"] = fired
		}
		checks = append(checks, check)
	}
	return doc{"name": name, "interval": "1m", "input_series": samples, "promql_expr_test": checks}
}

func runAlertTests(t *testing.T, tests []doc) {
	file, err := yaml.Marshal(doc{"rule_files": []string{"alerts.yml"}, "evaluation_interval": "1m", "tests": tests})
	require.NoError(t, err)
	dir := t.TempDir()
	write(t, dir+"/alerts.yml", shipped(t, "alerts.yml"))
	write(t, dir+"/cases.yml", string(file))
	_, err = run(dir, nil, "promtool", "test", "rules", "cases.yml")
	require.NoError(t, err)
}

// Each alert fires once for its fault, not a minute early, and alone.
func TestAlertRules(t *testing.T) {
	needs(t, "promtool")
	var tests []doc
	for _, rule := range alertRules(t) {
		c, ok := alertCases[rule.Alert]
		require.True(t, ok, "add a case for the alert %q", rule.Alert)
		firing := map[int]bool{c.minute - 1: false, c.minute: true}
		tests = append(tests, alertTest(rule.Alert, c.input, firing, rule.Alert))
	}
	require.Len(t, alertCases, len(tests), "a case names no alert")
	runAlertTests(t, tests)
}

// counterHistories are ways in which a counter's first sample can be above zero. Each gives the
// counter and the start of its process, by instance.
var counterHistories = map[string]struct {
	counts, starts series
	firing         map[int]bool
}{
	"the first scrape ever": {
		series{"a": "_x5 1x30"}, series{"a": "_x5 290x30"}, map[int]bool{4: false, 5: true, 19: true, 21: false},
	},
	"a new series in an old process": {
		series{"a": "_x5 1x30"}, series{"a": "-9000x35"}, map[int]bool{4: false, 5: true, 19: true, 21: false},
	},
	"back after 20 minutes": {
		series{"a": "0x4 stale _x19 1x30"}, series{"a": "-9000x4 stale _x19 1490x30"},
		map[int]bool{24: false, 25: true, 39: true, 41: false},
	},
	"counted during 20 minutes without a scrape": {
		series{"a": "1x19 stale _x19 2x20"}, series{"a": "-9000x19 stale _x19 -9000x20"},
		map[int]bool{39: false, 40: true, 56: false},
	},
	"another address after the restart": {
		series{"a": "0x4 stale", "b": "_x5 1x30"}, series{"a": "-9000x4 stale", "b": "_x5 290x30"},
		map[int]bool{4: false, 5: true, 21: false},
	},
	"the same count after a restart": {
		series{"a": "1x40"}, series{"a": "-9000x19 1190x20"}, map[int]bool{19: false, 20: true, 36: false},
	},
	"an old count and a failed scrape": {
		series{"a": "1x19 stale 1x20"}, series{"a": "-9000x19 stale -9000x20"},
		map[int]bool{21: false, 35: false, 36: false},
	},
	"a restart without a loss": {
		series{"a": "1x19 0x20"}, series{"a": "-9000x19 1190x20"}, map[int]bool{20: false, 30: false},
	},
}

// sustained are the alerts on counters that are about a rate, for which a first sample says nothing.
var sustained = []string{"High HTTP error rate"}

// An alert on a counter fires even if Prometheus has never seen that counter rise.
func TestAlertsOnCountersThatBeginAboveZero(t *testing.T) {
	needs(t, "promtool")
	counter := regexp.MustCompile(`(?:increase|rate)\((\w+)(?:\{(.*?)\})?\[`)
	var alerts, counters []string
	for _, rule := range alertRules(t) {
		if m := counter.FindStringSubmatch(rule.Expr); m != nil && !slices.Contains(sustained, rule.Alert) {
			alerts = append(alerts, rule.Alert)
			counters = append(counters, m[1]+`{job="narad",instance=%q,`+m[2]+"}")
		}
	}
	require.Contains(t, alerts, "Accepted messages are lost")

	var tests []doc
	for name, h := range counterHistories {
		input := series{}
		for instance, values := range h.counts {
			input[fmt.Sprintf(`process_start_time_seconds{job="narad",instance=%q}`, instance)] = h.starts[instance]
			for _, c := range counters {
				input[fmt.Sprintf(c, instance)] = values
			}
		}
		tests = append(tests, alertTest(name, input, h.firing, alerts...))
	}
	runAlertTests(t, tests)
}
