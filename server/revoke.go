package server

import (
	"bytes"
	"sync"

	"narad/internal/private"
)

// stillMay repeats a data-plane request's authorization if the metadata has changed since the
// request arrived. It reads only fields that are fixed by then, so any goroutine may call it.
func (x *exchange) stillMay(a Action) error {
	if x.state == nil {
		return nil
	}
	now := x.s.users().State()
	if now == x.state {
		return nil
	}
	before, _ := x.state.User(x.user)
	if after, _ := now.User(x.user); !bytes.Equal(before.PasswordHash, after.PasswordHash) {
		return errCredentials
	}
	if !x.mayIn(now, a, x.topic) {
		return x.forbidden(a, x.topic)
	}
	return nil
}

// polls ends long polls whose user has lost the right to them. Each node watches its own replica,
// and cancelling a poll also cancels what was forwarded for it.
type polls struct {
	mu      sync.Mutex
	parked  map[*exchange]*private.ConsumeRequest
	pending bool // a recheck is about to run
}

func (p *polls) add(x *exchange, req *private.ConsumeRequest) {
	p.mu.Lock()
	p.parked[x] = req
	p.mu.Unlock()
	if x.stillMay(ActionConsume) != nil {
		req.Cancel()
	}
}

func (p *polls) remove(x *exchange) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.parked, x)
}

// changed is called for each new metastore state, and must not block.
func (p *polls) changed() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.parked) > 0 && !p.pending {
		p.pending = true
		go p.recheck()
	}
}

func (p *polls) recheck() {
	var revoked []*private.ConsumeRequest
	p.mu.Lock()
	p.pending = false
	for x, req := range p.parked {
		if x.stillMay(ActionConsume) != nil {
			revoked = append(revoked, req)
		}
	}
	p.mu.Unlock()
	for _, req := range revoked {
		req.Cancel()
	}
}
