package broker

import (
	"sync"

	"narad/engine/private"
	"narad/env"
	"narad/internal/metastore"
	"narad/server/broker/auth"
)

// checkRevoked repeats [Call.Authorize] and checks the credential, if the metadata has changed
// since the call was authenticated. Any goroutine may call it while the call is parked.
func (c *Call) checkRevoked() error {
	if !c.b.Secured() {
		return nil
	}
	now := c.b.state()
	if now == c.principal.asOf {
		return nil
	}
	if !c.principal.validIn(now) {
		return ErrCredentials
	}
	if c.receive.sources == nil {
		return c.checkIn(now, c.action, c.topic)
	}
	for _, topic := range c.receive.granted {
		if err := c.checkIn(now, auth.Consume, topic); err != nil {
			return err
		}
	}
	return nil
}

// polls ends waiting receives whose user has lost the right to them. Each node watches its own
// replica, and cancelling a receive also cancels what was forwarded for it.
type polls struct {
	env     *env.Env
	mu      sync.Mutex
	parked  map[*Call]struct{}
	pending bool             // a recheck is about to run
	seen    *metastore.State // by the last stateChanged
}

// add watches a call until remove is called.
func (p *polls) add(c *Call) {
	p.mu.Lock()
	p.parked[c] = struct{}{}
	p.mu.Unlock()
	// No recheck covers a revocation from before the call was added.
	if c.checkRevoked() != nil {
		c.receive.poll.Cancel()
	}
}

func (p *polls) remove(c *Call) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.parked, c)
}

// stateChanged is called for each new metastore state, and must not block.
func (p *polls) stateChanged(store metastore.Store) {
	p.mu.Lock()
	defer p.mu.Unlock()
	before := p.seen
	p.seen = store.State()
	// Credentials and the right to consume depend on the users alone.
	if len(p.parked) > 0 && !p.pending && !p.seen.SameUsers(before) {
		p.pending = true
		p.env.Go("recheck polls", p.recheck)
	}
}

func (p *polls) recheck() {
	// A call may be reused once it has been removed, so it is read only under the lock. Its request
	// is never reused.
	var revoked []*private.ConsumeRequest
	p.mu.Lock()
	p.pending = false
	for c := range p.parked { // order-free: empty without security, which is not simulated
		if c.checkRevoked() != nil {
			revoked = append(revoked, c.receive.poll)
		}
	}
	p.mu.Unlock()

	for _, req := range revoked {
		req.Cancel()
	}
}
