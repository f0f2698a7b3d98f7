package systemtest

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"narad/client"
	"narad/sim/torture"
)

func (r *run) startsTracked() bool { return r.plan.has("tracked") && !r.plan.has("switch") }

// switchToTracked makes the parent a tracked topic under load. It counts as an operator action, so
// that no recovery rolls it back after the clients have begun to rely on it.
func (r *run) switchToTracked() {
	if !r.plan.has("switch") {
		return
	}
	time.Sleep(time.Duration(r.rng(4).Int64N(int64(faultPeriod / 2))))
	defer r.operating.hold()()
	s := torture.Retry()
	patch := client.TopicPatch{
		BackoffMs: s.BackoffMs, MaxDeliveries: &s.MaxDeliveries, DeadLetterTopic: &s.DeadLetterTopic,
		DedupWindowMs: &s.DedupWindowMs,
	}
	r.await("the parent to become tracked", healTimeout, func() error {
		_, err := r.any().client.PatchTopic(context.Background(), parent, patch)
		r.note("make %s tracked: %v", parent, err)
		return err
	})
	r.await("every node to know that the parent is tracked", healTimeout, func() error {
		for _, p := range r.latest() {
			if t, err := p.client.Topic(context.Background(), parent); err != nil || !t.Tracked {
				return fmt.Errorf("%s does not: %v", p.name, err)
			}
		}
		return nil
	})
	r.traffic.Track()
	if r.remote != nil {
		time.Sleep(2 * time.Second) // meanwhile the link must halt, and not strip any field
		if err := r.remote.node.call("PATCH", "/v1/topics/"+remoteTopic, object{"tracked": true}); err != nil {
			r.violation("cannot make the remote topic tracked: %v", err)
		}
	}
}

// checkRetryCounters compares the metrics of all nodes with the history, and with the numbers of
// duplicates and dead letters in the logs. reset is a fault that has reset counters, or "".
func (r *run) checkRetryCounters(metrics []byte, t torture.Tracking, duplicates, letters int64, reset string) {
	check := func(name string, want torture.Range, cause string) {
		got := sum(metrics, name+`\{.*topic="torture-.*"\}`)
		if !want.Contains(got) && !r.excuse(name+" differs", cause) {
			r.violation("%s adds up to %d, but should be in %+v", name, got, want)
		}
	}
	exactly := func(n int64) torture.Range { return torture.Range{Min: int(n), Max: int(n)} }
	outage := r.cause("", r.loaded, outages) // hides leases from clients, and reroutes dead letters
	check("narad_duplicates_dropped_total", exactly(duplicates), reset)
	check("narad_dead_letters_total", exactly(letters), cmp.Or(reset, outage))
	check("narad_message_failures_total", t.Failures, cmp.Or(reset, outage))
}
