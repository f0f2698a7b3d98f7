package model

import "iter"

// Ending is how a lease ended.
type Ending uint8

// After any ending except NeverLeased, Live and Acked, the offset's next lease is a redelivery with
// that cause.
const (
	NeverLeased Ending = iota
	Live               // still leased: only a crash allows another lease
	Expired
	Nacked
	GivenBack
	Acked
	CrashedLeased // the owner died during the lease
	CrashedAcked  // the message was acked, and a crash undid the ack
	// the message could not be read; after a crash the offset may be leased and skipped again
	Skipped
	Moved // the partition changed owner during the lease
)

// String implements fmt.Stringer.
func (e Ending) String() string {
	return [...]string{
		"never leased", "live", "expired", "nacked", "given back", "acked", "leased at a crash",
		"ack undone by a crash", "skipped as corrupt before a crash", "leased at a move",
	}[e]
}

// offset is what the model knows about one offset. These are kept in a slice rather than a map
// because partitions hold tens of thousands of offsets and every event reads some.
type offset struct {
	returned int64  // true time when the newest accepted ack returned
	known    bool   // returned is set
	last     Ending // how the newest lease ended
	acked    bool   // acked in some process run
	skipped  bool   // never acked: the message is corrupt or below the retention floor
	settled  bool   // settled in the current process run, above the frontier

	// These three are read only in a tracked partition, and concern the current lease table.
	closed   bool  // settled
	leased   bool  // leased at least once
	frontier int64 // just after its ack
}

// maxOffsets is more than any run stores in one partition. A higher offset is an engine bug, and
// the model does not track it.
const maxOffsets = 1 << 24

// at returns an offset's state for modification. The pointer is valid until the next call.
func (p *Partition) at(o int64) *offset {
	if o < 0 || o >= maxOffsets {
		return new(offset)
	}
	if more := o + 1 - int64(len(p.offsets)); more > 0 {
		p.offsets = append(p.offsets, make([]offset, more)...)
	}
	return &p.offsets[o]
}

// of returns an offset's state.
func (p *Partition) of(o int64) offset {
	if uint64(o) < uint64(len(p.offsets)) {
		return p.offsets[o]
	}
	return offset{}
}

// above yields the offsets greater than o and their states.
func (p *Partition) above(o int64) iter.Seq2[int64, *offset] {
	return func(yield func(int64, *offset) bool) {
		for o = max(o+1, 0); o < int64(len(p.offsets)); o++ {
			if !yield(o, &p.offsets[o]) {
				return
			}
		}
	}
}

// Returned records that an accepted ack returned to the client. The delivery contract's time
// windows start here.
//
// In a tracked partition, consumer.ahead has only the frontier, so its windows start for the
// offsets that this ack has moved the frontier past. The journal has its own for the others.
func (p *Partition) Returned(offset, trueTime int64) {
	last := offset
	if e := p.of(offset); e.closed {
		last = e.frontier
	}
	for o := offset; o <= last; o++ {
		e := p.at(o)
		e.returned, e.known = trueTime, true
	}
}

// WasAcked reports whether an ack of the offset was ever accepted.
func (p *Partition) WasAcked(offset int64) bool { return p.of(offset).acked }

// LastEnding returns how the newest lease of an offset ended.
func (p *Partition) LastEnding(offset int64) Ending { return p.of(offset).last }

// lowest returns the lowest offset that is neither leased nor settled.
func (p *Partition) lowest() int64 {
	p.low = max(p.low, p.committed+1)
	for p.occupied(p.low) {
		p.low++
	}
	return p.low
}

// occupied reports whether an offset is leased or settled.
func (p *Partition) occupied(offset int64) bool {
	_, leased := p.leases[offset]
	return leased || p.IsSettled(offset)
}

// mark adds an offset to those that are settled above the frontier.
func (p *Partition) mark(o int64) {
	if e := p.at(o); !e.settled {
		e.settled = true
		p.settled++
	}
}

// pass records that an offset is no longer above the frontier.
func (p *Partition) pass(o int64) {
	if e := p.at(o); e.settled {
		e.settled = false
		p.settled--
	}
	delete(p.skips, o)
}
