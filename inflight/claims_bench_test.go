package inflight

import (
	"testing"
	"time"

	"narad/env"
)

// BenchmarkPERF04 measures expiring one of 50,000 leases, comparing a queue that shifts on every
// expiry with the lease table (PERF-04). Expiry times are distinct, and each iteration
// expires one lease and takes another.
func BenchmarkPERF04(b *testing.B) {
	const leases = 50_000
	type entry struct {
		offset int64
		_      [2]int64 // a nonce and an expiry, for a realistic entry size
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
