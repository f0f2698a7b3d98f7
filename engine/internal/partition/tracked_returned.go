package partition

import "time"

// OldestReturned is [ledger.Ledger.OldestReturned]. It finds nothing while the ledger is closed.
func (p *Partition) OldestReturned() (offset int64, age time.Duration, found bool) {
	p.queue.mu.Lock()
	defer p.queue.mu.Unlock()
	if t := p.queue.tracker; t != nil && p.queue.holder == p {
		return t.ledger.OldestReturned(p.shared.env.Now())
	}
	return 0, 0, false
}
