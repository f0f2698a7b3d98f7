//go:build integration

package systemtest

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"narad/client"
)

// editUnderWork gives a plain topic a concurrency while a worker runs long jobs, and sometimes a
// shorter visibility timeout too. Absent faults, the edit shortens none of their leases (LIM-07),
// and jobs that wait for their retries keep no place from the others (LIM-08).
func (r *run) editUnderWork(name string, rng *rand.Rand) {
	const (
		lease               = 6 * time.Second
		places              = 6
		long, failing, good = 2, 2 * places, places // numbers of jobs
	)
	ctx, stop := context.WithCancel(context.Background())
	var worker sync.WaitGroup
	defer worker.Wait()
	defer stop()

	began, api := r.now(), r.any().client
	spec := client.TopicSpec{Name: name, VisibilityMs: lease.Milliseconds()}
	if _, err := api.CreateTopic(ctx, r.withCopies(spec)); err != nil {
		return
	}
	var longStarted, longDone, goodDone atomic.Int64
	handle := func(_ context.Context, m *client.Message) error {
		switch string(m.Payload) {
		case "failing":
			return client.RetryAfter(time.Minute)
		case "long":
			longStarted.Add(1)
			time.Sleep(lease) // so that it is renewed after the edit
			longDone.Add(1)
		default:
			goodDone.Add(1)
		}
		return nil
	}
	options := client.WorkOptions{Workers: 2 * places, Report: func(error) {}}
	worker.Go(func() { _ = api.Work(ctx, name, options, handle) }) // the counts show a failure

	produce := func(kind string, n int) bool {
		for range n {
			if api.Produce(ctx, client.Outgoing{Topic: name, Payload: []byte(kind)}) != nil {
				return false
			}
		}
		return true
	}
	reaches := func(count *atomic.Int64, want int64) bool {
		for end := r.now() + lease; count.Load() < want && r.now() < end; {
			time.Sleep(100 * time.Millisecond)
		}
		return count.Load() >= want
	}
	if !produce("long", long) || !reaches(&longStarted, long) {
		return
	}
	patch := client.TopicPatch{LimitsPatch: client.LimitsPatch{Concurrency: new(places)}}
	if rng.IntN(2) == 0 {
		patch.Tracked, patch.VisibilityMs = true, new((lease / 6).Milliseconds())
	}
	if _, err := api.PatchTopic(ctx, name, patch); err != nil {
		return
	}
	if !produce("failing", failing) || !produce("good", good) {
		return
	}
	faultFree := func() bool { return len(r.during(began, r.now())) == 0 }
	if !reaches(&goodDone, good) && faultFree() {
		r.violation("%s has done only %d of %d jobs beside failing ones", name, goodDone.Load(), good)
	}
	if reaches(&longDone, long) && faultFree() && longStarted.Load() > long {
		r.violation("the %d jobs that ran during an edit of %s were started %d times",
			long, name, longStarted.Load())
	}
}
