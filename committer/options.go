package committer

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"narad/env"
	"narad/env/vfs"
	"narad/internal/base"
)

// Key identifies a partition by its Topic (a string) and Partition (an int32).
type Key = base.Key

// State is the set of a partition's settled offsets, which will not be delivered again.
type State struct {
	// Committed is the frontier: every offset up to and including it is settled. It is -1, not 0,
	// if nothing is settled.
	Committed int64
	// Ahead holds the settled offsets above the frontier, in strictly ascending order.
	Ahead []int64
	// Dir optionally identifies the directory that the lease table was recovered from. If it is
	// set, the state is never written to any other directory.
	Dir vfs.ID
}

// The default and bounds of [Options.Interval].
const (
	DefaultInterval = time.Second
	MinInterval     = 10 * time.Millisecond
	MaxInterval     = time.Minute
)

// maxTick is both the default and the upper bound of Options.Tick.
const maxTick = 100 * time.Millisecond

// DefaultMaxOpen is the default for [Options.MaxOpen].
const DefaultMaxOpen = 128

// OffsetFileEvery is the minimum time between writes of a partition's consumer.offset.
// [Committer.Close] ignores it.
const OffsetFileEvery = 30 * time.Second

// Options configures a [Committer]. Root, Path and State are required. The zero value of any other
// field selects its default.
type Options struct {
	// Interval is the durability interval D: how long an ack can remain unsynced. It ranges from 10
	// ms to 60 s. The default is 1 s.
	Interval time.Duration
	// Tick is how often changes are written to the page cache. It ranges from 10 ms to 100 ms and
	// is capped at Interval. The default is 100 ms.
	Tick time.Duration
	// Root is the data directory, against which paths are resolved on every use. The committer does
	// not close it.
	Root vfs.Dir
	// Path returns a partition's directory relative to Root. It must always return the same path
	// for the same key, and the directory must exist.
	Path func(Key) string
	// State returns the settled offsets from a partition's live lease table, and the nonzero
	// identity to store with them, which [Recover] must later be given. It should build s.Ahead by
	// appending to dst, which is empty. The committer reuses that slice.
	//
	// If ok is false, the partition has no lease table and nothing is written. identity then
	// selects the slots that [Committer.Resync] may sync, or is zero for none.
	//
	// State is called from the committer's task, with no committer lock held. It must not park.
	State func(k Key, dst []int64) (s State, identity uint64, ok bool)
	// Naming returns the lock for a partition's directory. Every task that changes the directory,
	// including the committer, must hold it from the change until the directory sync returns.
	// Otherwise one task could replace a state file while another is rewriting it.
	// Leave it nil if nothing else modifies these directories.
	//
	// Calls may be concurrent. Partitions that share a lock are primed one at a time.
	Naming func(Key) *env.Mutex
	// MaxOpen is the number of consumer.ahead files kept open. The default is [DefaultMaxOpen].
	MaxOpen int
	// Event, if set, receives the committer's events. It is called from the committer's task, or
	// from Forget for a [Forgotten]. It must not park or call into the committer.
	Event func(Event)
}

func (o Options) withDefaults() Options {
	o.Interval = cmp.Or(o.Interval, DefaultInterval)
	o.Tick = cmp.Or(o.Tick, maxTick)
	o.MaxOpen = cmp.Or(o.MaxOpen, DefaultMaxOpen)
	if o.Event == nil {
		o.Event = func(Event) {}
	}
	return o
}

func (o Options) validate() error {
	switch {
	case o.Interval < MinInterval || o.Interval > MaxInterval:
		return fmt.Errorf("committer: interval %v is outside %v to %v", o.Interval, MinInterval, MaxInterval)
	case o.Tick < MinInterval || o.Tick > maxTick:
		return fmt.Errorf("committer: tick %v is outside %v to %v", o.Tick, MinInterval, maxTick)
	case o.MaxOpen < 1:
		return fmt.Errorf("committer: MaxOpen is %d, want at least 1", o.MaxOpen)
	case o.Root == nil || o.Path == nil || o.State == nil:
		return errors.New("committer: Root, Path and State must be set")
	}
	return nil
}
