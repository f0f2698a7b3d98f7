package realfs

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"narad/engine"
	"narad/internal/record"
)

// shape is a round's random engine and client configuration.
type shape struct {
	options              engine.Options
	topics               []engine.TopicSpec
	producers, consumers int
	size                 int
	pause                time.Duration
}

func randomShape(rng *rand.Rand) shape {
	s := shape{producers: 1 + rng.IntN(4), consumers: 1 + rng.IntN(4), size: 8 << rng.IntN(9), pause: time.Duration(rng.IntN(8)) * time.Millisecond}
	s.options = engine.Options{
		CommitInterval:  time.Duration(10<<rng.IntN(6)) * time.Millisecond,
		SegmentBytes:    4096 << rng.IntN(5),
		WALSegmentBytes: 4096 << rng.IntN(5),
		WALPreallocate:  rng.IntN(2) == 0,
		Codec:           [...]record.Codec{record.CodecNone, record.CodecZstd}[rng.IntN(2)],
	}
	for i := range 1 + rng.IntN(2) {
		s.topics = append(s.topics, engine.TopicSpec{
			Name: fmt.Sprintf("t%d", i), Partitions: 1 + rng.IntN(4), Visibility: 10 * time.Second, MaxAckedAhead: 16 << rng.IntN(6),
		})
	}
	return s
}

// traffic runs clients against the session for a while. It returns the first violation that a
// client saw.
func (r *round) traffic(s *Session) error {
	var (
		stop    atomic.Bool
		clients sync.WaitGroup
		mu      sync.Mutex
		first   error
	)
	client := func(step func(*rand.Rand) error) {
		rng := rand.New(rand.NewPCG(r.rng.Uint64(), 5))
		clients.Go(func() {
			for !stop.Load() {
				if err := step(rng); err != nil {
					mu.Lock()
					first = cmp.Or(first, err)
					mu.Unlock()
					return
				}
				time.Sleep(time.Duration(rng.Int64N(int64(r.shape.pause) + 1)))
			}
		})
	}
	for _, spec := range r.shape.topics {
		if err := s.CreateTopic(spec); err != nil {
			return err
		}
	}
	for range r.shape.producers {
		client(func(rng *rand.Rand) error { return r.produce(s, rng) })
	}
	for range r.shape.consumers {
		var held []Lease
		client(func(rng *rand.Rand) error { return r.consume(s, rng, &held) })
	}
	time.Sleep(r.config.Run)
	stop.Store(true)
	clients.Wait()
	return first
}

func (r *round) topic(rng *rand.Rand) engine.TopicSpec {
	return r.shape.topics[rng.IntN(len(r.shape.topics))]
}

func (r *round) produce(s *Session, rng *rand.Rand) error {
	topic, partition := r.topic(rng), engine.AnyPartition
	if rng.IntN(3) == 0 {
		partition = int32(rng.IntN(topic.Partitions))
	}
	sizes := []int{rng.IntN(r.shape.size)}
	for rng.IntN(4) == 0 {
		sizes = append(sizes, rng.IntN(2*r.shape.size))
	}
	return s.Produce(topic.Name, partition, sizes...)
}

// consume leases some messages and acks most of them, in random order. It nacks others, keeps them
// for later, or forgets them.
func (r *round) consume(s *Session, rng *rand.Rand, held *[]Lease) error {
	topic, partition := r.topic(rng), engine.AnyPartition
	if rng.IntN(4) == 0 {
		partition = int32(rng.IntN(topic.Partitions))
	}
	got, err := s.Consume(topic.Name, partition, time.Duration(rng.IntN(10))*time.Millisecond, 1+rng.IntN(8))
	if err != nil {
		return err
	}
	*held = append(*held, got...)
	rng.Shuffle(len(*held), func(i, j int) { (*held)[i], (*held)[j] = (*held)[j], (*held)[i] })
	for _, t := range slices.Clone(*held) {
		switch n := rng.IntN(20); {
		case n < 12:
			err = s.Ack(t)
		case n < 13:
			err = s.Nack(t)
		case n < 14:
			if err := s.Extend(t); err != nil {
				return err
			}
			continue
		case n < 15: // forgotten: the lease will expire
		default:
			continue // kept for later
		}
		*held = slices.DeleteFunc(*held, func(h Lease) bool { return h == t })
		if err != nil {
			return err
		}
	}
	return err
}
