package torture

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"

	"narad/client"
)

// A volley is several produces that reach one node at once, each in a request of its own, so that
// they share a round of its event loop and a sync. The engine refuses some of them in that round.
// Each request must get its own result.

type refusalKey struct{}

// MustBeRefused reports whether ctx is that of a request in a volley that is invalid on purpose.
func MustBeRefused(ctx context.Context) bool { return ctx.Value(refusalKey{}) != nil }

func (r *run) volley(rng *rand.Rand) {
	l := r.now()
	var callers sync.WaitGroup
	defer callers.Wait()
	for range 3 + rng.IntN(6) {
		topic := topicName(rng.IntN(r.Topics))
		if rng.IntN(3) == 0 {
			size := 1 + rng.IntN(3)
			bad := rng.IntN(size)
			callers.Go(func() { r.sendRefused(l, topic, size, bad) })
			continue
		}
		m, number := r.newMessageTo(topic, rng)
		single := rng.IntN(2) == 0 // the client may merge these, but never batches
		callers.Go(func() {
			var err error
			call := r.clock()
			if single {
				err = l.client.Produce(context.Background(), m)
			} else {
				err = l.client.ProduceBatch(context.Background(), topic, []client.Outgoing{m})
			}
			if errors.Is(err, client.ErrBadRequest) {
				r.violate("message %d is valid, but its produce returned: %v", number, err)
			}
			r.noteProduce(l, call, err, number)
		})
	}
}

// sendRefused produces a batch in which the message at index bad names a partition that does not
// exist. The history knows none of its payloads, so delivering one is a violation too.
func (r *run) sendRefused(l *server, topic string, size, bad int) {
	batch := make([]client.Outgoing, size)
	for i := range batch {
		batch[i].Payload = []byte("in a refused batch")
	}
	batch[bad].Partition = new(r.Partitions)
	ctx := context.WithValue(context.Background(), refusalKey{}, true)
	if l.client.ProduceBatch(ctx, topic, batch) == nil {
		r.violate("WAL-02: a produce to %s/%d, which does not exist, got a 202", topic, r.Partitions)
	}
}
