package metrics

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil/promlint"
	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
	"github.com/stretchr/testify/require"

	"narad/cluster/fanout"
	"narad/committer"
	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/inflight"
	"narad/internal/base"
	"narad/internal/certs"
	"narad/internal/testutil/testcluster"
	"narad/segment"
	"narad/server"
	"narad/server/broker"
	"narad/wal"
)

//lint:ignore ST1012 it stands in many tables
var planted = errors.New("planted")

// workload returns a node that has seen a bit of everything.
func workload(t *testing.T) *rig {
	ca, dir := testcluster.NewAuthority(), t.TempDir()
	require.NoError(t, ca.Write(dir, ca.Issue(time.Now().Add(time.Hour))))
	files, err := certs.Load(certs.Files{Cert: dir + "/tls.crt", Key: dir + "/tls.key"})
	require.NoError(t, err)
	r := newRig(t, Config{
		ClientCerts: files, ClusterCerts: files,
		AuthQueued: func() int { return 2 },
		Raft: func() RaftStatus {
			return RaftStatus{State: "leader", Term: 3, HasLeader: true, Voters: 1, LastIndex: 9, ApplyErrors: map[string]uint64{"storage": 1}}
		},
	})
	r.join()
	r.topic("orders", 3)
	r.produce("orders", 1, 5)
	d := r.consume("orders", 1)
	require.NoError(t, r.e.Ack("orders", d.Handle))
	require.ErrorIs(t, r.e.Ack("orders", d.Handle), engine.ErrLeaseGone)
	d = r.consume("orders", 1)
	require.NoError(t, r.e.Extend("orders", d.Handle))
	require.NoError(t, r.e.Nack("orders", d.Handle))
	r.consume("orders", 1)
	ahead := r.consume("orders", 1)
	require.NoError(t, r.e.Ack("orders", ahead.Handle))
	r.dispatched()
	_, err = r.e.AlterTopic("orders", engine.TopicPatch{DeleteAcked: new(true)}) // its open messages pin it
	require.NoError(t, err)
	_, err = r.e.CreateTopic(engine.TopicSpec{Name: "jobs", Partitions: 1, Tracked: true, MaxSizeBytes: 1 << 20})
	require.NoError(t, err)
	r.fillLimitedTopic("limited")

	// Inject the events that would take too long or need a broken disk.
	key, ckey := engine.Key{Topic: "orders", Partition: 1}, base.Key{Topic: "orders", Partition: 1}
	for _, v := range []engine.Event{
		event.LeasesExpired{Key: key, Count: 2}, event.CorruptSkipped{Key: key, Offset: 4, Err: planted},
		event.FrontierJumped{Key: key, From: 3, Oldest: 10}, event.RetentionRemoved{Key: key, Records: 7, Bytes: 70, Segments: 1},
		event.Reclaimed{Key: key, Records: 2, Bytes: 20, Segments: 1},
		event.RetentionRun{Took: time.Second, Opened: 1}, dispatch.DispatchFailed{Key: key, Records: 1, Err: planted},
		event.Withheld{Key: key, Outcome: inflight.AllReserved}, event.Log{Key: key, Event: segment.Poisoned{Err: planted}},
		event.WAL{Event: wal.RollFailed{Err: planted}}, event.Consumer{Event: committer.Abandoned{Key: ckey}},
		event.Consumer{Event: committer.TickDone{Partitions: 1, Took: time.Second}},
	} {
		r.m.Listen(v)
	}
	r.m.Started()
	r.m.Finished(broker.Request{Protocol: "native", Route: "POST /v1/topics/{topic}/produce", Method: "POST", Status: 503, Took: time.Millisecond, In: 10, Out: 20})
	for outcome := broker.WaitHit; outcome <= broker.WaitNone; outcome++ {
		r.m.Waited("orders", outcome, 20*time.Millisecond)
	}
	r.m.ProduceRefused("orders", "schema")
	r.m.Refused("batch_bodies")
	r.m.SchemaStarted()
	r.m.SchemaFinished(time.Millisecond, "invalid")
	require.Eventually(t, func() bool { // acks reach the page cache and the disk
		m := gather(t, r)["narad_committer_trail_seconds"]
		return len(m.GetMetric()) == 2 && m.Metric[0].Histogram.GetSampleCount() > 0 && m.Metric[1].Histogram.GetSampleCount() > 0
	}, 20*time.Second, 20*time.Millisecond)
	r.learn()
	r.m.node.boot.Set(0.1)
	childEvents(r.m)
	return r
}

// fillLimitedTopic creates a topic whose only place is taken, and in which another job waits.
func (r *rig) fillLimitedTopic(name string) {
	_, err := r.e.CreateTopic(engine.TopicSpec{Name: name, Concurrency: 1, Visibility: time.Hour})
	require.NoError(r.t, err)
	r.produce(name, 0, 2)
	r.consume(name, 0)
	r.dispatched()
}

// An operator can tell that a topic waits for its limit, and that the job in its place is old.
func TestLimitedTopicShowsItsOldestLease(t *testing.T) {
	r := newRig(t, Config{})
	r.fillLimitedTopic("t")
	require.Eventually(t, func() bool {
		r.learn()
		all := gather(t, r)
		ages := all["narad_oldest_lease_age_seconds"].GetMetric()
		return len(all["narad_partition_waiting_for_limit"].GetMetric()) == 1 &&
			len(ages) == 1 && ages[0].GetGauge().GetValue() > 0
	}, time.Minute, 10*time.Millisecond)
}

// childEvents reports a delayed child that is lagging and has lost records.
func childEvents(o *Metrics) {
	cursor := fanout.Cursor{Parent: dispatch.Address{Topic: "parent"}, Child: "audit"}
	o.ListenChildren(fanout.Copied{Cursor: cursor, From: 0, Below: 4, Bytes: 40})
	o.ListenChildren(fanout.Dropped{Cursor: cursor, From: 4, Below: 7, Records: 2})
	child := fanout.Child{Parent: "parent", Partitions: []fanout.Progress{{Of: &fanout.Partition{End: 10}}}}
	child.Child, child.DelayMs = "audit", 1000
	child.Partitions[0].Next, child.Partitions[0].AgeMs = 7, 2500
	o.children.polled.set([]fanout.Child{child})
}

func gather(t *testing.T, r *rig) map[string]*dto.MetricFamily {
	parser := expfmt.NewTextParser(model.LegacyValidation)
	families, err := parser.TextToMetricFamilies(scrape(r.m, "/metrics", nil).Body)
	require.NoError(t, err)
	all := map[string]*dto.MetricFamily{}
	for _, f := range families {
		if strings.HasPrefix(f.GetName(), "narad_") {
			all[f.GetName()] = f
		}
	}
	return all
}

// OBS-01…OBS-04, OBS-09, OBS-10: the series that the contract names have the values that the
// workload implies. TestReferencePageOfMetrics pins the names, types and labels of all series.
func TestValues(t *testing.T) {
	families := gather(t, workload(t))
	for _, c := range []struct {
		name   string
		labels string
		value  float64
	}{
		{"narad_messages_produced_total", "partition=1 topic=orders", 5},
		{"narad_fanout_committed_total", "child=audit parent=parent", 4},
		{"narad_fanout_child_dropped_messages", "child=audit parent=parent", 2},
		{"narad_fanout_lag_messages", "child=audit parent=parent partition=0", 3},
		{"narad_fanout_due_lag_seconds", "child=audit parent=parent partition=0", 1.5},
		{"narad_bytes_produced_total", "partition=1 topic=orders", 5 * 12},
		{"narad_messages_consumed_total", "partition=1 topic=orders", 4},
		{"narad_messages_acked_total", "partition=1 topic=orders", 2},
		{"narad_consumer_corrupt_skipped_total", "partition=1 topic=orders", 1},
		{"narad_consumer_retention_skipped_messages_total", "partition=1 topic=orders", 6},
		{"narad_storage_retention_messages_deleted_total", "partition=1 reason=age topic=orders", 7},
		{"narad_nack_total", "topic=orders", 1},
		{"narad_ack_extended_total", "topic=orders", 1},
		{"narad_ack_rejected_total", "reason=lease_gone topic=orders", 1},
		{"narad_leases_ended_total", "cause=expired topic=orders", 2},
		{"narad_reserve_withheld_total", "outcome=all_reserved topic=orders", 1},
		{"narad_consumer_lag_messages", "partition=1 topic=orders", 4},
		{"narad_consumer_lag_messages", "partition=0 topic=orders", 0},
		{"narad_inflight_size", "partition=1 topic=orders", 1},
		{"narad_acked_ahead_size", "partition=1 topic=orders", 1},
		{"narad_consumer_frontier", "partition=1 topic=orders", 0},
		{"narad_high_watermark", "partition=1 topic=orders", 5},
		{"narad_ingress_wal_failed", "", 0},
		{"narad_ingress_dispatch_backlog_records", "", 0},
		{"narad_topics_total", "", 3},
		{"narad_partitions_total", "", 5},
		{"narad_errors_total", "component=http kind=5xx", 1},
		{"narad_errors_total", "component=storage kind=fsync_poisoned", 1},
		{"narad_consume_empty_total", "topic=orders", 2},
		{"narad_raft_state", "state=leader", 1},
		{"narad_raft_state", "state=follower", 0},
		{"narad_http_requests_total", "method=POST protocol=native route=POST /v1/topics/{topic}/produce status=503", 1},
		{"narad_produce_rejections_total", "reason=schema topic=orders", 1},
		{"narad_schema_rejections_total", "reason=invalid", 1},
	} {
		require.Equal(t, c.value, value(t, families, c.name, c.labels), "%s{%s}", c.name, c.labels)
	}
	require.Positive(t, value(t, families, "narad_data_dir_available_bytes", ""))
	require.Greater(t, value(t, families, "narad_data_dir_size_bytes", ""), 100.0)
	age := value(t, families, "narad_oldest_unconsumed_message_age_seconds", "partition=1 topic=orders")
	require.Greater(t, age, 0.0)
	require.Less(t, age, 120.0)
}

// value returns the sample with the given labels.
func value(t *testing.T, families map[string]*dto.MetricFamily, name, labels string) float64 {
	t.Helper()
	require.Contains(t, families, name)
	for _, m := range families[name].GetMetric() {
		var pairs []string
		for _, l := range m.GetLabel() {
			pairs = append(pairs, l.GetName()+"="+l.GetValue())
		}
		if strings.Join(pairs, " ") != labels {
			continue
		}
		return m.GetCounter().GetValue() + m.GetGauge().GetValue() + float64(m.GetHistogram().GetSampleCount())
	}
	t.Fatalf("%s has no series {%s}: %v", name, labels, families[name])
	return 0
}

// A deleted topic's series disappear, and no late event brings them back.
func TestSeriesEndWithTheirTopic(t *testing.T) {
	r := workload(t)
	r.topic("kept", 3)
	require.NoError(t, r.e.DeleteTopic("orders"))
	late := engine.Key{Topic: "orders", Partition: 1}
	r.m.Listen(dispatch.Stored{Key: late, Records: 1})
	r.m.Listen(event.LeaseEnded{Key: late, Cause: event.CauseNack})
	r.m.Waited("orders", broker.WaitHit, time.Second)
	r.m.ProduceRefused("orders", "schema")
	for range 2 { // immediately, and after the next poll
		for name, f := range gather(t, r) {
			for _, m := range f.GetMetric() {
				require.NotContains(t, fmt.Sprint(m.GetLabel()), "orders", name)
			}
		}
		r.poll()
	}
	require.Equal(t, 0.0, value(t, gather(t, r), "narad_messages_produced_total", "partition=0 topic=kept"))
}

// Clients cannot increase the number of series.
func TestSeriesAreBounded(t *testing.T) {
	r := workload(t)
	series := func() (n int) {
		for _, f := range gather(t, r) {
			n += len(f.GetMetric())
		}
		return n
	}
	r.m.Finished(broker.Request{Protocol: "native", Route: "unmatched", Method: "BREW", Status: 404})
	r.m.Finished(broker.Request{Protocol: "native", Route: "unmatched", Method: "GET", Status: 9999})
	r.m.ProduceRefused("orders", "made up")
	before := series()
	for i := range 10_000 {
		r.m.Finished(broker.Request{Protocol: "native", Route: "unmatched", Method: fmt.Sprint("M", i), Status: 404})
		r.m.Finished(broker.Request{Protocol: "native", Route: "unmatched", Method: "GET", Status: 1000 + i})
		r.m.Waited(fmt.Sprint("topic", i), broker.WaitHit, 0)
		r.m.ProduceRefused("orders", fmt.Sprint("reason", i))
		r.m.SchemaStarted()
		r.m.SchemaFinished(0, fmt.Sprint("reason", i))
	}
	require.Equal(t, before+1, series(), "plus the second schema reason")
	require.Less(t, len(r.m.requests.byKey), 5)
}

// A new topic's counters start at zero, even if it reuses a deleted topic's name. They continue
// across a purge.
func TestSeriesOfSuccessors(t *testing.T) {
	r := newRig(t, Config{})
	r.topic("t", 3)
	r.produce("t", 0, 3)
	r.dispatched()
	_, err := r.e.PurgeTopic("t")
	require.NoError(t, err)
	r.poll()
	require.Equal(t, 3.0, value(t, gather(t, r), "narad_messages_produced_total", "partition=0 topic=t"))
	require.NoError(t, r.e.DeleteTopic("t"))
	r.topic("t", 4)
	r.poll()
	require.Equal(t, 0.0, value(t, gather(t, r), "narad_messages_produced_total", "partition=0 topic=t"))
	require.Equal(t, 0.0, value(t, gather(t, r), "narad_messages_produced_total", "partition=3 topic=t"))
}

func TestPausedGauge(t *testing.T) {
	r := newRig(t, Config{})
	r.topic("t", 1)
	for _, paused := range []bool{true, false} {
		_, err := r.e.AlterTopic("t", engine.TopicPatch{DeliveryPaused: &paused})
		require.NoError(t, err)
		r.poll()
		require.Equal(t, boolValue(paused), value(t, gather(t, r), "narad_topic_paused", "topic=t"))
	}
}

// After a restart, lag is reported for partitions that have no consumer and no open log (OBS-10).
func TestLagOfClosedPartitions(t *testing.T) {
	r := newRig(t, Config{})
	r.topic("t", 3)
	r.produce("t", 2, 4)
	r.dispatched()
	require.NoError(t, r.e.Close())
	r.open(engine.Options{})
	r.learn()
	families := gather(t, r)
	require.Equal(t, 4.0, value(t, families, "narad_consumer_lag_messages", "partition=2 topic=t"))
	require.Equal(t, 0.0, value(t, families, "narad_open_partition_logs", ""))
	require.Greater(t, value(t, families, "narad_oldest_unconsumed_message_age_seconds", "partition=2 topic=t"), 0.0)
	require.Equal(t, -1.0, value(t, families, "narad_consumer_frontier", "partition=2 topic=t"))
}

// The metrics pass Prometheus's linter.
func TestLint(t *testing.T) {
	r := workload(t)
	s := r.serve(server.Options{MetricsOpen: true})
	resp, err := http.Get(s.URL + "/metrics")
	require.NoError(t, err)
	defer resp.Body.Close()
	require.Equal(t, 200, resp.StatusCode)
	body, err := io.ReadAll(resp.Body)
	require.NoError(t, err)
	problems, err := promlint.New(strings.NewReader(string(body))).Lint()
	require.NoError(t, err)
	for _, p := range problems {
		// These names are fixed by the interface, and dashboards already use them.
		if p.Metric == "narad_topics_total" || p.Metric == "narad_partitions_total" ||
			p.Metric == "narad_fanout_child_dropped_messages" {
			continue
		}
		t.Errorf("%s: %s", p.Metric, p.Text)
	}
	for _, name := range []string{"go_goroutines", "process_open_fds"} {
		require.Contains(t, string(body), "\n"+name+" ")
	}
}
