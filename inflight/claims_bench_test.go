package inflight

import (
	"testing"
	"time"

	"narad/env"
)

// BenchmarkPERF04 measures the expiry of one delivery among 50,000 leased ones: with a queue that
// every expiry shifts, and with the lease table (PERF-04, BUG-88). Each lease has its own expiry
// time; one expires, one is taken.
func BenchmarkPERF04(b *testing.B) {
	const leases = 50_000
	type entry struct {
		offset int64
		_      [2]int64 // a nonce and an expiry: entries have their real size
	}
	b.Run("shift", func(b *testing.B) {
		queue := make([]entry, leases)
		for i := range b.N {
			copy(queue, queue[1:])
			queue[leases-1] = entry{offset: int64(i)}
		}
	})
	b.Run("table", func(b *testing.B) {
		s := New(Options{Visibility: leases * time.Microsecond, MaxInFlight: 2 * leases, MaxAckedAhead: leases})
		now := env.Instant(0)
		for range leases {
			now = now.Add(time.Microsecond)
			s.Reserve(now, 1<<60)
		}
		b.ReportAllocs()
		for b.Loop() {
			now = now.Add(time.Microsecond)
			n, _ := s.Expire(now)
			for range n {
				s.Reserve(now, 1<<60)
			}
		}
	})
}
