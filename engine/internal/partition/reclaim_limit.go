package partition

import (
	"narad/engine/private"
)

// A topic's size limit stops producers that are ahead of their consumers. It must not stop those
// that are only ahead of the reclaimer, which takes a few seconds and whole segments. So in a topic
// that deletes acked messages, the limit does not count the ones below the frontier. It does count
// those that are acked while something keeps their payloads on disk, or nothing would bound them.
// A backup is the exception: while it holds the topic, no acked message counts.

// sealsPerLimit is how many times each partition's active segment fits in its part of a size limit.
const sealsPerLimit = 4

// sealSize returns the size at which an active segment is sealed early. A small size limit lowers
// it, so that the acked messages which wait for a seal take only a fraction of the limit.
func (p *Partition) sealSize() int64 {
	t := p.topic.Settings()
	if t.MaxSizeBytes == 0 {
		return sealBytes
	}
	part := t.MaxSizeBytes / int64(max(t.Partitions, 1))
	return min(max(part/sealsPerLimit, compactBytes), sealBytes)
}

// keepsPayloads reports whether a pin stops compaction as well as removal.
func keepsPayloads(pin private.DiskPin) bool {
	switch pin.By {
	case private.PinChild, private.PinMove, private.PinQuorum, private.PinError:
		return true
	}
	return false
}

// fillExempt adds to a view the bytes that the topic's size limit does not count. It requires
// p.queue.mu.
func (p *Partition) fillExempt(v *private.PartitionView) {
	t := p.topic.Settings()
	if t.MaxSizeBytes == 0 || !t.DeleteAcked || !v.LogKnown || !v.ConsumerKnown {
		return
	}
	from, info := v.Committed+1, p.reclaimInfo()
	isPinned := keepsPayloads(info.pin) || keepsPayloads(info.compactPin)
	if !isPinned {
		info.exemptBelow = from
	}
	switch from = min(from, info.exemptBelow); {
	case p.log != nil:
		v.ExemptBytes = max(v.Bytes-p.log.BytesFrom(from), 0)
	case from >= v.HighWatermark:
		v.ExemptBytes = v.Bytes
	}
	if info.wasHeld && !isPinned {
		v.ExemptBytes = max(v.ExemptBytes, v.PinnedBytes)
	}
}
