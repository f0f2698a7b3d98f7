package committer

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sort"

	"narad/env/vfs"
)

// finishRounds is the number of ticks that Close runs before giving up on failed operations. One
// tick is enough if nothing fails; the others are retries.
const finishRounds = 3

// finish makes all state durable on behalf of Close, and closes the descriptors. Its error names
// the partitions that could not be persisted.
func (c *Committer) finish() error {
	c.force = true
	var failed error
	for range finishRounds {
		c.tick()
		failed = cmp.Or(c.stats.Err, failed) // a later tick may have had nothing to retry
		if c.stats.Err == nil && !c.anyLeft() {
			break
		}
	}

	left := c.leftovers()
	handles := c.stop()
	for _, f := range handles {
		f.Close()
	}
	if len(left) == 0 {
		return nil
	}

	err := errors.Join(failed, c.abandonedErr(left))
	if err == nil {
		err = errors.New("acks continued during shutdown")
	}
	return fmt.Errorf("committer: stopped with unpersisted state in partitions %v: %w", left, err)
}

// anyLeft reports whether any partition is waiting to be primed or written.
func (c *Committer) anyLeft() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.schedule.dirty)+len(c.schedule.resyncs) > 0
}

// leftovers returns the partitions whose files are not durably up to date, sorted.
func (c *Committer) leftovers() []Key {
	c.mu.Lock()
	var left []Key
	var unwritten []Key // have acks that were never written
	// State left by an unclean shutdown may exist only in the page cache.
	for _, t := range c.schedule.resyncs {
		left = append(left, t.key)
	}
	for _, d := range c.schedule.dirty {
		unwritten = append(unwritten, d.key)
	}
	for k, p := range c.schedule.files { // order-free: sorted below
		switch {
		case p.abandoned:
			unwritten = append(unwritten, k)
		case !p.idle() || p.offsetFileBehind():
			left = append(left, k)
		}
	}
	c.mu.Unlock()

	// Unwritten acks are owed only while their lease table is live. Options.State must be called
	// without the lock, and in an order that the simulator can replay.
	sortKeys(unwritten)
	for _, k := range unwritten {
		if _, _, alive := c.o.State(k, c.ahead[:0]); alive {
			left = append(left, k)
		}
	}

	sortKeys(left)
	return slices.Compact(left)
}

// abandonedErr returns ErrAbandoned if any of the partitions was abandoned.
func (c *Committer) abandonedErr(keys []Key) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, k := range keys {
		if p := c.schedule.files[k]; p != nil && p.abandoned {
			return ErrAbandoned
		}
	}
	return nil
}

// stop turns Dirty and Resync into no-ops, and returns the descriptors to close.
func (c *Committer) stop() (handles []vfs.File) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.stopped = true

	keys := make([]Key, 0, len(c.schedule.files))
	for k := range c.schedule.files { // order-free: sorted below
		keys = append(keys, k)
	}
	sortKeys(keys)
	for _, k := range keys {
		if f := c.schedule.takeHandle(c.schedule.files[k]); f != nil {
			handles = append(handles, f)
		}
	}
	return handles
}

func sortKeys(keys []Key) {
	sort.Slice(keys, func(i, j int) bool {
		if keys[i].Topic != keys[j].Topic {
			return keys[i].Topic < keys[j].Topic
		}
		return keys[i].Partition < keys[j].Partition
	})
}
