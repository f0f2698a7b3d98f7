package permit

import (
	"math"
	"time"

	"narad/engine/internal/pace"
	"narad/env"
)

// A release below metastore.LevelTopicLimits knows no grantor, and lets each partition use a fixed
// share of the limits. While the cluster has such a member, the newer ones must do the same. This
// file can go once that level is the oldest supported.

func (l *Limiter) shareOfRate() pace.Limit {
	return pace.Limit{Interval: l.limits.Interval * time.Duration(len(l.parts)), Burst: l.limits.Burst}
}

// shareOfPlaces returns how many more leases a partition's share of the concurrency allows. The
// lowest partitions get the remainder.
func (l *Limiter) shareOfPlaces(partition int32) int {
	if l.limits.Concurrency == 0 {
		return math.MaxInt32
	}
	n := len(l.parts)
	return (l.limits.Concurrency+n-1-int(partition))/n - l.parts[partition].Leases
}

// leftOfShare returns how many more leases a partition's shares allow. If there is none, it has the
// consumers notified when that may have changed.
func (l *Limiter) leftOfShare(partition int32, now env.Instant) int {
	pacer := l.parts[partition].pacer
	tokens := pacer.Tokens(l.shareOfRate(), now)
	if tokens == 0 {
		l.host.Schedule(max(pacer.NextAt(l.shareOfRate()), now.Add(minAlarmGap)))
	}
	return max(min(tokens, l.shareOfPlaces(partition)), 0)
}

// LeftOfShare returns how many more leases a partition's shares allow, or a large number if the
// topic is not limited by shares.
func (l *Limiter) LeftOfShare(partition int32) int {
	if !l.IsActive() {
		return math.MaxInt
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.byShares || int(partition) >= len(l.parts) {
		return math.MaxInt
	}
	return l.leftOfShare(partition, l.host.Now())
}

// leaseFromShare is Lease for a topic that is limited by shares.
func (l *Limiter) leaseFromShare(partition int32, now env.Instant, reserve Reserve) (allowed bool) {
	if l.leftOfShare(partition, now) == 0 {
		return false
	}
	p := &l.parts[partition]
	var nonce uint64
	if nonce, p.Leases = reserve(); nonce != 0 {
		p.pacer.Take(l.shareOfRate(), now)
		l.leftOfShare(partition, now) // for the consumers that were waiting for the same token
	}
	return true
}
