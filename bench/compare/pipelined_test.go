package compare

import (
	"context"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// pipelineHook runs instead of each pipeline's round trip.
type pipelineHook func()

func (pipelineHook) DialHook(next redis.DialHook) redis.DialHook          { return next }
func (pipelineHook) ProcessHook(next redis.ProcessHook) redis.ProcessHook { return next }

func (h pipelineHook) ProcessPipelineHook(redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(context.Context, []redis.Cmder) error { h(); return nil }
}

// Pipelines that overlap each dial a connection, whose cost the comparison would charge to Redis.
func TestPipelinesOfAcksDoNotOverlap(t *testing.T) {
	var sent, running, overlaps atomic.Int32
	client := redis.NewClient(&redis.Options{})
	defer client.Close()
	client.AddHook(pipelineHook(func() {
		sent.Add(1)
		if running.Add(1) > 1 {
			overlaps.Add(1)
		}
		runtime.Gosched()
		running.Add(-1)
	}))

	q := &pipelinedQueue{plain: redisQueue{client: client}}
	var consumers sync.WaitGroup
	for range 100 {
		consumers.Go(func() {
			q.ack(t.Context(), redisMessage{stream: "jobs", id: "1-0"})
			assert.NoError(t, q.flushAcks(t.Context()))
		})
	}
	consumers.Wait()
	require.Positive(t, sent.Load())
	require.Zero(t, overlaps.Load())
}
