package raft

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// The library drops committed entries that still wait for the replica when it ends. Their callers
// return, and no goroutine stays behind: the bubble would report it.
func TestEndAnswersQueuedEntries(t *testing.T) {
	withMachines(t, func(t *testing.T, c *cluster) {
		var delay atomic.Int64
		c.tune = func(_ int, cfg *Config) {
			cfg.failWrite = func() error { time.Sleep(time.Duration(delay.Load())); return nil }
		}
		c.start(0, 1, 2)
		c.agree()
		leader := c.leader()
		l := c.store(leader).now()
		delay.Store(int64(time.Second))
		var callers sync.WaitGroup
		callers.Go(func() { _ = c.try(leader, "a") })
		for range 30 {
			time.Sleep(10 * time.Millisecond)
			callers.Go(func() { _ = l.await(l.raft.Barrier(enqueueTimeout)) })
		}
		c.crash(leader)
		callers.Wait()
	})
}
