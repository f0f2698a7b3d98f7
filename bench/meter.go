package bench

import (
	"slices"
	"sync"
	"time"
)

// meter measures how long acks take to reach the page cache and the disk, for any design.
type meter struct {
	mu    sync.Mutex
	parts []partMeter

	windows  int     // state writes across all partitions
	ticks    []int64 // tick durations; all samples are in nanoseconds
	outs     []int64 // per-partition sync durations
	latePage []int64 // time from ack to page cache
	lateDisk []int64 // time from ack to disk
}

// partMeter holds the time of the oldest ack in each stage, or 0 if there is none:
//
//	acked (in memory) → taken (being written) → written (in the page cache) → on the disk
type partMeter struct {
	frontier int64
	acked    int64
	taken    int64
	written  int64
}

func newMeter(partitions int) *meter { return &meter{parts: make([]partMeter, partitions)} }

var epoch = time.Now()

// now returns the monotonic time in nanoseconds. It is never 0.
func now() int64 { return int64(time.Since(epoch)) + 1 }

// oldest returns the earlier of two times, where 0 means none.
func oldest(a, b int64) int64 {
	if a == 0 || (b != 0 && b < a) {
		return b
	}
	return a
}

func (m *meter) ack(i int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	p := &m.parts[i]
	p.frontier++
	p.acked = oldest(p.acked, now())
}

// snapshot returns a partition's frontier, which the caller is about to write.
func (m *meter) snapshot(i int) int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	p := &m.parts[i]
	p.taken = oldest(p.taken, p.acked)
	p.acked = 0
	return p.frontier
}

// windowWritten records that a partition's last snapshot has reached the page cache.
func (m *meter) windowWritten(i int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	p := &m.parts[i]
	m.windows++
	if p.taken == 0 {
		return
	}
	m.latePage = append(m.latePage, now()-p.taken)
	p.written = oldest(p.written, p.taken)
	p.taken = 0
}

// writtenOut records that a partition's state is durable.
func (m *meter) writtenOut(i int, took time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	p := &m.parts[i]
	m.outs = append(m.outs, int64(took))
	if p.written == 0 {
		return
	}
	m.lateDisk = append(m.lateDisk, now()-p.written)
	p.written = 0
}

func (m *meter) tickDone(took time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.ticks = append(m.ticks, int64(took))
}

// reset discards all samples but keeps tracking acks that are not yet durable.
func (m *meter) reset() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.ticks, m.outs, m.latePage, m.lateDisk = nil, nil, nil, nil
}

// windowCount returns the number of state writes so far.
func (m *meter) windowCount() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.windows
}

// longestTick returns the longest tick so far.
func (m *meter) longestTick() time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.ticks) == 0 {
		return 0
	}
	return time.Duration(slices.Max(m.ticks))
}
