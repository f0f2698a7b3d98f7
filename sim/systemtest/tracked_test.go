//go:build integration

package systemtest

import (
	"context"
	"fmt"
	"slices"
	"time"

	"narad/client"
	"narad/sim/history"
)

func (r *run) startsTracked() bool { return r.plan.has("tracked") && !r.plan.has("switch") }

func (r *run) operateTracked() {
	if r.plan.has("switch") {
		r.switchToTracked()
	}
	if r.plan.has("spills") && r.now() < r.loaded+faultPeriod && !r.gaveUp.Load() {
		r.traffic.SendDelayed(history.Partition{Topic: parent, Index: r.rng(5).IntN(partitions)},
			32, r.loaded+faultPeriod+10*time.Second-r.now())
	}
}

// switchToTracked makes the parent a tracked topic under load. It counts as an operator action, so
// that no recovery rolls it back after the clients have begun to rely on it.
func (r *run) switchToTracked() {
	time.Sleep(time.Duration(r.rng(4).Int64N(int64(faultPeriod / 2))))
	defer r.operating.hold()()
	tracked := r.plainTopic(parent).WithRetries(deadLetterTopic)
	tracked.Start = r.now()
	s := tracked.Spec()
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
	tracked.End = r.now()
	r.traffic.SetTopic(tracked)
	if r.remote != nil {
		time.Sleep(2 * time.Second) // meanwhile the link must halt, and not strip any field
		if err := r.remote.node.call("PATCH", "/v1/topics/"+remoteTopic, object{"tracked": true}); err != nil {
			r.violation("cannot make the remote topic tracked: %v", err)
		}
	}
}

// checkRetryCounters compares the metrics of all nodes with the numbers of duplicates and dead
// letters in the logs. A restart resets counters, so it explains a low count.
func (r *run) checkRetryCounters(metrics []byte, duplicates, letters int64) {
	check := func(name string, want int64, tooLow ...string) {
		got, causes := sum(metrics, name+`\{.*topic="torture-.*"\}`), divergences
		if got < want {
			causes = slices.Concat(causes, tooLow,
				[]string{"crash", "power-loss", "stop", "stop with full-disk", "stop with disk-errors"})
		}
		if got != want && !r.waive(name+" differs", r.cause("", r.loaded, causes)) {
			r.violation("%s adds up to %d, but should be %d", name, got, want)
		}
	}
	check("narad_duplicates_dropped_total", duplicates)
	// A dead letter that is forwarded or stored again counts once.
	check("narad_dead_letters_total", letters, append(slices.Clip(outages), "move")...)
}

// awaitNoDelays checks that the gauge of delayed messages returns to 0. An empty queue is not
// enough for that: the gauge is sampled, and the copy in a child may be due a little later.
func (r *run) awaitNoDelays() {
	r.await("the delayed messages to become due", healTimeout, func() error {
		for _, p := range r.latest() {
			if n := sum(p.get("/metrics"), `narad_(?:delayed|retrying)_messages\{.*\}`); n != 0 {
				return fmt.Errorf("%s still counts %d", p.name, n)
			}
		}
		return nil
	})
}
