//go:build integration

package systemtest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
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
	faultFree := func() bool { return len(r.during(began, r.now())) == 0 }
	if faultFree() && (keys.count["flood"] != limitedKeyPlaces || keys.count["late"] != 1) {
		r.violation("the leases of %s are %v", name, keys.count)
	}

	lift := client.LimitsPatch{Concurrency: new(0), KeyConcurrency: new(0), Rate: new("none")}
	if _, err := r.any().client.PatchTopic(ctx, name, client.TopicPatch{LimitsPatch: lift}); err != nil {
		return
	}
	if rest := r.leaseEverywhere(name, 0, 2*time.Second); faultFree() && len(rest.times) != 11-limitedPlaces {
		r.violation("%s has delivered %v after its limits were removed", name, rest.count)
	}
}

// limitUnevenBacklog adds a concurrency or a rate to a topic whose backlog is mostly in one
// partition, and has workers at all nodes. Their handlers see that the limit is never exceeded
// (LIM-01, LIM-02), and absent faults that nine tenths of it are used (LIM-05).
func (r *run) limitUnevenBacklog(name string, rng *rand.Rand) {
	const (
		jobTime = 500 * time.Millisecond
		warmUp  = time.Second
		watched = 4 * time.Second
	)
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	began, api := r.now(), r.any().client
	spec := client.TopicSpec{Name: name, Partitions: 3, VisibilityMs: time.Minute.Milliseconds()}
	if _, err := api.CreateTopic(ctx, r.withCopies(spec)); err != nil {
		return
	}
	heavy := fmt.Sprint("tenant-", rng.IntN(10))
	for _, key := range append(slices.Repeat([]string{heavy}, 70), "a", "b", "c") {
		if api.Produce(ctx, client.Outgoing{Topic: name, Key: []byte(key), Payload: []byte("x")}) != nil {
			return
		}
	}

	var limits client.LimitsPatch
	var places, rate int
	var perSecond float64 // the jobs that the limit allows
	if rng.IntN(2) == 0 {
		places = 1 + rng.IntN(5)
		limits.Concurrency, perSecond = &places, float64(places)/jobTime.Seconds()
	} else {
		rate = 8 + rng.IntN(4)
		limits.Rate, perSecond = new(fmt.Sprintf("%d/s", rate)), float64(rate)/1.1 // see Rate.Interval
	}
	if _, err := api.PatchTopic(ctx, name, client.TopicPatch{LimitsPatch: limits}); err != nil {
		return
	}
	time.Sleep(warmUp) // for the edit to reach every node

	var mu sync.Mutex
	var starts []time.Duration
	var running, peak int
	handle := func(context.Context, *client.Message) error {
		mu.Lock()
		running++
		starts, peak = append(starts, r.now()), max(peak, running)
		mu.Unlock()
		time.Sleep(jobTime)
		mu.Lock()
		defer mu.Unlock()
		running--
		return nil
	}
	var workers sync.WaitGroup
	for _, p := range r.latest() {
		options := client.WorkOptions{Workers: 8, Report: func(error) {}}
		workers.Go(func() { _ = p.client.Work(ctx, name, options, handle) }) // the counts show a failure
	}
	from := r.now() + warmUp
	time.Sleep(warmUp + watched)
	stop()
	workers.Wait()

	// A fault can cost a running job its lease, or deliver several leases at the same moment.
	if len(r.during(began, r.now())) > 0 {
		return
	}
	if places > 0 && peak > places {
		r.violation("%s has run %d jobs at once, with a concurrency of %d", name, peak, places)
	}
	const jitter = 100 * time.Millisecond
	for i := 0; rate > 0 && i+rate < len(starts); i++ {
		if took := starts[i+rate] - starts[i]; took < time.Second-jitter {
			r.violation("%s has started %d jobs in %v, with a rate of %d/s", name, rate+1, took, rate)
			break
		}
	}
	starts = slices.DeleteFunc(starts, func(at time.Duration) bool { return at < from || at > from+watched })
	if allowed := perSecond * watched.Seconds(); float64(len(starts)+1) < 0.9*allowed {
		r.violation("%s has started %d jobs in %v, but its limit allows %.0f", name, len(starts), watched, allowed)
	}
}

// fillAndDrain produces to a topic with a size limit, through all nodes. Absent faults, it is full
// at about its limit (LIM-09), and accepts messages again once it is drained (LIM-10).
func (r *run) fillAndDrain(name string) {
	const limit, payloadBytes = 1 << 20, 64 << 10
	ctx, began := context.Background(), r.now()
	spec := client.TopicSpec{Name: name, DeleteAcked: true, MaxSizeBytes: new(int64(limit))}
	if _, err := r.any().client.CreateTopic(ctx, r.withCopies(spec)); err != nil {
		return
	}
	faultFree := func() bool { return len(r.during(began, r.now())) == 0 }
	job := client.Outgoing{Topic: name, Payload: make([]byte, payloadBytes)}
	random := rand.NewChaCha8([32]byte{}) // the nodes may compress
	produce := func() error {
		_, _ = random.Read(job.Payload) // it never fails
		return r.any().client.Produce(ctx, job)
	}

	accepted := 0
	for ; accepted < 2*limit/payloadBytes; accepted++ {
		if err := produce(); errors.Is(err, client.ErrTopicFull) {
			break
		} else if err != nil {
			return
		}
	}
	if stored := accepted * payloadBytes; faultFree() && (stored < limit*3/4 || stored > limit*3/2) {
		r.violation("%s has accepted %d bytes, with a limit of %d", name, stored, limit)
	}

	for until := r.now() + 30*time.Second; faultFree() && produce() != nil; {
		messages, _ := r.any().client.ConsumeBatch(ctx, name, client.ConsumeOptions{Max: 100, Wait: time.Second})
		for _, m := range messages {
			_ = r.any().client.Ack(ctx, name, m.Handle) // a failure shows in the size
		}
		if r.now() > until && faultFree() {
			r.violation("%s is still full, although it was drained", name)
			return
		}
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
