//go:build integration

package systemtest

import (
	"context"
	"slices"
	"sync"
	"time"

	"narad/client"
)

// The limits of the topics that limitAndLift creates.
const (
	limitedPlaces    = 5
	limitedKeyPlaces = 4
	limitedInterval  = 500 * time.Millisecond
)

// limitAndLift has consumers at all nodes lease from a new topic with limits, and ack nothing. The
// rate holds through crashes (LIM-02). Absent faults, they get just what the concurrencies allow
// (LIM-01), a key behind a flood included (LIM-03), and more once the limits are gone (LIM-07).
func (r *run) limitAndLift(name string, pause func()) {
	ctx, began := context.Background(), r.now()
	spec := client.TopicSpec{Name: name, VisibilityMs: time.Hour.Milliseconds()}
	spec.Limits = client.Limits{Concurrency: limitedPlaces, KeyConcurrency: limitedKeyPlaces, Rate: "2/s"}
	if _, err := r.any().client.CreateTopic(ctx, r.withCopies(spec)); err != nil {
		return
	}
	for _, key := range append(slices.Repeat([]string{"flood"}, 10), "late") {
		m := client.Outgoing{Topic: name, Key: []byte(key), Payload: []byte("x")}
		if r.any().client.Produce(ctx, m) != nil {
			return
		}
	}
	pause()

	asked := r.now()
	keys := r.leaseEverywhere(name, 4*time.Second, 2*time.Second)
	// These faults can let two nodes serve one partition.
	split := slices.ContainsFunc([]string{"clone", "isolate", "cut-link"}, r.plan.enables)
	for i, at := range keys.times {
		if took := at - asked; !split && time.Duration(i)*limitedInterval > took+200*time.Millisecond {
			r.violation("%s has granted %d leases in %v", name, i+1, took)
		}
	}
	calm := func() bool { return len(r.during(began, r.now())) == 0 }
	if calm() && (keys.count["flood"] != limitedKeyPlaces || keys.count["late"] != 1) {
		r.violation("the leases of %s are %v", name, keys.count)
	}

	lift := client.LimitsPatch{Concurrency: new(0), KeyConcurrency: new(0), Rate: new("none")}
	if _, err := r.any().client.PatchTopic(ctx, name, client.TopicPatch{LimitsPatch: lift}); err != nil {
		return
	}
	if rest := r.leaseEverywhere(name, 0, 2*time.Second); calm() && len(rest.times) != 11-limitedPlaces {
		r.violation("%s has delivered %v after its limits were removed", name, rest.count)
	}
}

// leasedKeys describes the leases that some consumers have got.
type leasedKeys struct {
	count map[string]int
	times []time.Duration // ascending
}

// leaseEverywhere consumes at every node for at least a time, and then until a long poll is empty.
func (r *run) leaseEverywhere(topic string, atLeast, wait time.Duration) leasedKeys {
	var mu sync.Mutex
	var polls sync.WaitGroup
	got, until := leasedKeys{count: map[string]int{}}, r.now()+atLeast
	for _, p := range r.latest() {
		polls.Go(func() {
			for {
				m, err := p.client.Consume(context.Background(), topic, client.ConsumeOptions{Wait: wait})
				if err != nil && r.now() >= until {
					return
				}
				if err != nil {
					time.Sleep(100 * time.Millisecond)
					continue
				}
				mu.Lock()
				got.count[string(m.Key)]++
				got.times = append(got.times, r.now())
				mu.Unlock()
			}
		})
	}
	polls.Wait()
	return got
}
