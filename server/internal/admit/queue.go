package admit

import (
	"math" // unsimulated: one tenant never waits for a CPU
	"slices"
)

// This file decides which waiting claim is served next, and which is evicted from a full queue.

// link adds c to the share's list as its newest claim.
func (s *share) link(c *Claim) {
	c.share = s
	c.older = s.newest
	if s.newest != nil {
		s.newest.newer = c
	} else {
		s.oldest = c
	}
	s.newest = c
}

// unlink removes c from the share's list.
func (s *share) unlink(c *Claim) {
	if c.older != nil {
		c.older.newer = c.newer
	} else {
		s.oldest = c.newer
	}
	if c.newer != nil {
		c.newer.older = c.older
	} else {
		s.newest = c.older
	}
	c.share, c.older, c.newer = nil, nil, nil
}

func (s *share) isFirst(c *Claim) bool { return len(s.waiting) > 0 && s.waiting[0] == c }

// more returns what the share's first waiting claim lacks.
func (s *share) more() int64 { return s.waiting[0].wanted - s.waiting[0].held }

// next returns the share to serve next (rule S3), or nil.
func (p *Pool) next() (next *share) {
	least := int64(math.MaxInt64)
	for _, s := range p.queued {
		if s.held < least && !p.capped(s.held, s.more()) {
			next, least = s, s.held
		}
	}
	return next
}

// serve grants waiting claims until the next one does not fit.
func (p *Pool) serve() {
	for {
		s := p.next()
		if s == nil || !p.fits(p.total, s.held, s.more()) {
			break
		}
		c := s.waiting[0]
		p.set(c, s, c.wanted)
		p.dequeue(c, s)
		c.wake.Unpark()
	}
	if contended := len(p.queued) > 0; contended != p.contended.Load() {
		p.contended.Store(contended)
	}
}

// enqueue makes c wait until it can hold n units, and returns its share.
func (p *Pool) enqueue(c *Claim, n int64) *share {
	c.wanted = p.clamp(n)
	c.wake = p.Env.NewWaiter()
	s := p.shareOf(c.Tenant)
	s.waiting = append(s.waiting, c)
	if len(s.waiting) == 1 {
		p.queued = append(p.queued, s)
	}
	return s
}

// dequeue ends c's wait. If it was first, its tenant goes to the back of the line.
func (p *Pool) dequeue(c *Claim, s *share) {
	c.wanted = 0
	if i := slices.Index(s.waiting, c); i > 0 {
		s.waiting = slices.Delete(s.waiting, i, i+1)
		return
	}
	s.waiting[0] = nil
	s.waiting = s.waiting[1:]
	p.queued = slices.DeleteFunc(p.queued, func(o *share) bool { return o == s })
	if len(s.waiting) > 0 {
		p.queued = append(p.queued, s)
		s.waiting[0].wake.Unpark() // it takes over the eviction timer
	}
}

// evictFor evicts claims until c is served or no more can be evicted (rule S4).
func (p *Pool) evictFor(c *Claim, s *share) {
	for {
		p.serve()
		// Evicting others cannot help a claim that waits for its own tenant's claims or cap.
		if c.wanted == 0 || !s.isFirst(c) || p.capped(s.held, s.more()) {
			return
		}
		from := p.largest()
		if from == nil {
			return
		}
		if !c.Replace && !p.outweighs(from, s, s.more()) {
			return
		}
		if !p.evictOne(from) {
			return
		}
	}
}

// evictOne evicts the oldest of a share's claims whose holder agrees, and reports whether there was
// one. It spares claims that are waiting for more.
func (p *Pool) evictOne(from *share) bool {
	for victim := from.oldest; victim != nil; victim = victim.newer {
		if victim.wanted > 0 || victim.Holder == nil {
			continue
		}
		if victim.Holder.Evict(p.Name) {
			p.set(victim, from, 0)
			p.count()
			return true
		}
	}
	return false
}

// weight returns what s would count for with more units (rule S5).
func (p *Pool) weight(s *share, more int64) int64 {
	if s.tenant.Anonymous {
		return anonymousWeight * (p.anonymous + more)
	}
	return s.held + more
}

// outweighs reports whether a, which may be nil, holds more than b would with more units.
func (p *Pool) outweighs(a, b *share, more int64) bool {
	if a == nil {
		return false
	}
	if a.tenant.Anonymous && b.tenant.Anonymous {
		return a.held > b.held+more // their weights are pooled, and would not tell them apart
	}
	return p.weight(a, 0) > p.weight(b, more)
}

// largest returns the share that holds the most, or nil.
func (p *Pool) largest() (largest *share) {
	for _, s := range p.shares { // order-free: a simulated node has one tenant
		if s.held > 0 && (largest == nil || p.outweighs(s, largest, 0)) {
			largest = s
		}
	}
	return largest
}
