package committer

import (
	"errors"
	"fmt"
	"time"

	"narad/env"
	"narad/env/vfs"
	"narad/internal/base"
)

// Key names a partition of this node.
type Key = base.Key

// State is the settled part of a partition: no consumer will get these offsets again.
type State struct {
	// Committed is the frontier: every offset up to and including it is settled; -1: none.
	Committed int64
	// Ahead holds the settled offsets above the frontier, ascending.
	Ahead []int64
	// Dir is the directory that seeded the lease table, or the zero ID if its owner does not know
	// it. If set, the state is never written into another directory.
	Dir vfs.ID
}

// Bounds and default of [Options.Interval], and the longest tick, which is its default.
const (
	DefaultInterval = time.Second
	MinInterval     = 10 * time.Millisecond
	MaxInterval     = time.Minute
	maxTick         = 100 * time.Millisecond
)

// OffsetFileEvery is the shortest time between two writes of a partition's consumer.offset.
// [Committer.Close] ignores it.
const OffsetFileEvery = 30 * time.Second

// Options configure a committer.
type Options struct {
	// Interval is the durability interval D: 1 s when zero, otherwise 10 ms to 60 s.
	Interval time.Duration
	// Tick bounds the tick T, which is the smaller one of D and Tick: 100 ms when zero, otherwise
	// 10 ms to 100 ms.
	Tick time.Duration
	// Root is the data directory. Each operation by path resolves the path below it anew. The
	// committer never closes it.
	Root vfs.Dir
	// Path returns the directory of a partition, relative to Root. It must always return the same
	// path for a key.
	Path func(Key) string
	// State returns the settled offsets of the live lease table of a partition, and the identity
	// for its slots, which is not zero. It appends the offsets above the frontier to dst, which is
	// empty.
	//
	// If ok is false, the partition has no lease table, and its state is not written. The identity
	// then names the slots that a [Committer.Resync] may sync; zero: none.
	//
	// The committer's task calls State without holding a lock of the committer. State must not
	// park.
	State func(k Key, dst []int64) (s State, identity uint64, ok bool)
	// Naming returns the lock of a partition's directory. The committer holds it from each change
	// of a name in the directory until the sync of the directory has returned, and every other task
	// that changes names there must do the same. Otherwise a failed sync may lose the name of
	// another task without an error there (vfs D4). Nil if no other task does so.
	Naming func(Key) *env.Mutex
	// MaxOpen is the number of consumer.ahead descriptors that stay open, at least 1.
	MaxOpen int
	// Event, if set, receives the committer's events. The committer's task calls it, and for a
	// [Forgotten] the caller of Forget. It must neither park nor call the committer.
	Event func(Event)
}

func (o Options) withDefaults() Options {
	if o.Interval == 0 {
		o.Interval = DefaultInterval
	}
	if o.Tick == 0 {
		o.Tick = maxTick
	}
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
		return fmt.Errorf("committer: %d descriptors to hold, want at least 1", o.MaxOpen)
	case o.Root == nil || o.Path == nil || o.State == nil:
		return errors.New("committer: Root, Path and State must be set")
	}
	return nil
}
