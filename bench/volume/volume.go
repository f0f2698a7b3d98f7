// Package volume models a cloud provider's block storage, so that a machine with a fast local disk
// can measure what most deployments run on.
//
// The volume is journaled ext4 on a loop device, whose image is in memory behind FUSE. Each read
// and write takes a fixed time, and they overlap up to a cap on their number and their bytes, which
// reads and writes share. As in the cloud there is no volatile cache, and so no flush. A read that
// the page cache serves never reaches the volume, and is free.
//
// This package is not a stable API.
package volume

import (
	"fmt"
	"sync"
	"time"
)

// Model describes a volume.
type Model struct {
	Latency time.Duration // of each read and write
	IOPS    int           // reads and writes per second
}

// Default is the baseline of AWS's gp3, as are bytesPerSecond and maxRequest.
var Default = Model{Latency: time.Millisecond, IOPS: 3000}

const (
	bytesPerSecond = 125e6
	maxRequest     = 256 << 10
	// burst is how much unused capacity a volume saves up.
	burst = 20 * time.Millisecond
)

// Validate returns an error for the first invalid field, named as its flag.
func (m Model) Validate() error {
	switch {
	case m.Latency < 0 || m.Latency > time.Second:
		return fmt.Errorf("--volume-latency is %v, but must be from 0 to 1s", m.Latency)
	case m.IOPS < 100:
		return fmt.Errorf("--volume-iops is %d, but must be at least 100", m.IOPS)
	}
	return nil
}

func (m Model) String() string {
	return fmt.Sprintf("a modelled volume (%v per read or write, %d IOPS, %v MB/s)",
		m.Latency, m.IOPS, bytesPerSecond/1e6)
}

// throttle decides when requests complete. It is safe for concurrent use.
type throttle struct {
	Model

	mu sync.Mutex
	// The requests so far have used up each of the two caps until this time.
	requests, bytes time.Duration
}

// delay returns how long a request of size bytes takes that arrives at now.
func (t *throttle) delay(now time.Duration, size int) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.requests = max(t.requests, now-burst) + time.Second/time.Duration(t.IOPS)
	t.bytes = max(t.bytes, now-burst) + time.Second*time.Duration(size)/bytesPerSecond
	return max(now, t.requests, t.bytes) - now + t.Latency
}
