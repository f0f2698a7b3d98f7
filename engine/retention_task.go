package engine

import (
	"iter"
	"sync/atomic"
	"time"

	"narad/engine/event"
	"narad/env"
	"narad/env/vfs"
	"narad/internal/age"
)

// This file is the task that removes expired messages (RET-03…RET-05). It looks at open
// logs once a minute, and at closed logs in every fifth round. It opens a closed log only if a
// segment in it is known to have expired, and closes it again.
//
// A message lives at least for the retention of its topic, and is gone at most about twice that
// time after it was written. A segment can be removed when its last record is that old, and it is
// sealed when its first record is that old.

// retainedPartition is a partition whose messages expire.
type retainedPartition interface {
	// Retain removes the segments whose records were all committed before the cutoff. It looks at a
	// closed log only in a cold round, and reports whether it opened the log.
	Retain(cutoffMs int64, cold bool) (opened bool)
}

// retentionOptions configure the task. All fields are needed.
type retentionOptions struct {
	Env          *env.Env
	Root         vfs.Dir       // the data directory, for the file of the age clock
	Interval     time.Duration // between two rounds
	ColdInterval time.Duration // between two cold rounds; at least Interval
	// Partitions lists the partitions, each with its retention in milliseconds.
	Partitions iter.Seq2[retainedPartition, int64]
	Emit       func(event.Event)
}

// retentionTask runs the rounds.
type retentionTask struct {
	o      retentionOptions
	loop   *env.Loop
	ages   age.Clock
	shown  atomic.Pointer[age.Clock] // a copy of ages for other tasks
	rounds int64
}

// startRetention starts the task. The first round comes after one interval.
func startRetention(o retentionOptions) *retentionTask {
	r := &retentionTask{o: o, loop: o.Env.NewLoop()}
	if err := r.ages.Load(o.Root, o.Env.Now(), o.Env.Wall().UnixMilli()); err != nil {
		o.Emit(event.ClockMarkIgnored{Err: err})
	}
	r.readClocks()
	r.loop.Every("retention", o.Interval, r.round)
	return r
}

// Stop ends the task and saves the age clock.
func (r *retentionTask) Stop() {
	r.loop.Stop()
	r.readClocks()
}

// Clock returns a copy of the age clock as it is now. Any task may call it.
func (r *retentionTask) Clock() *age.Clock {
	clock := r.shown.Load().Clone()
	clock.Observe(r.o.Env.Now(), r.o.Env.Wall().UnixMilli())
	return clock
}

// readClocks looks for a jump of the wall clock, and saves the result if any message can expire.
func (r *retentionTask) readClocks() {
	r.ages.Observe(r.o.Env.Now(), r.o.Env.Wall().UnixMilli())
	r.shown.Store(r.ages.Clone())
	for range r.o.Partitions {
		r.ages.Save(r.o.Root)
		break
	}
}

func (r *retentionTask) round() {
	r.readClocks()
	r.rounds++
	cold := r.rounds%int64(r.o.ColdInterval/r.o.Interval) == 0
	begun, opened := r.o.Env.Now(), 0
	for p, retentionMs := range r.o.Partitions {
		if r.loop.Stopped() {
			break
		}
		cutoff := r.ages.Cutoff(retentionMs)
		if p.Retain(cutoff, cold) {
			opened++
		}
	}
	r.o.Emit(event.RetentionRun{Took: r.o.Env.Now().Sub(begun), Cold: cold, Opened: opened})
}
