package remote

import (
	"cmp"
	"slices"
	"sync"

	"narad/cluster/fanout"
	"narad/engine"
	"narad/env"
	"narad/internal/metastore"
	"narad/internal/transport/rpc"
)

// Settings are the choices of an operator.
type Settings struct {
	// Connector is nil while security is off. The node then opens no password and sends nothing.
	Connector Connector
	// Secret seals and opens passwords. PreviousSecret only opens them.
	Secret, PreviousSecret string
	// HopEncrypted is the operator's word that clients reach this node through TLS.
	HopEncrypted bool
	// HeldBytes bounds the records that wait for all remotes in memory. Default 256 MiB.
	HeldBytes int64
	// Event hears each [Event]. It must not block, and may be nil.
	Event func(Event)
}

// Options connect remote children to the other parts of their node.
type Options struct {
	Settings
	Env    *env.Env
	Engine *engine.Engine
	// Calls reaches the other nodes, and must not serve yet. It is nil on a lone node.
	Calls *rpc.Endpoint
	Node  string
}

// Remotes is the part of one node in all remote children. Any task may call its methods.
type Remotes struct {
	opts   Options
	env    *env.Env
	store  metastore.Store
	fanout *fanout.Fanout
	quotas quotas

	loop    *env.Loop
	unwatch func()
	checks  *env.Group
	scope   scope // of checks

	mu      sync.Mutex       // guards the fields below, and the state of peers, targets and sinks
	state   *metastore.State // peers and targets fit it
	peers   []*peer
	targets []*target
	held    int64
}

// New prepares remote children. Pass [Remotes.NewSink] to fan-out, and then call [Remotes.Start].
func New(o Options) *Remotes {
	o.HeldBytes = cmp.Or(o.HeldBytes, 256<<20)
	if o.Event == nil {
		o.Event = func(Event) {}
	}
	return &Remotes{
		opts: o, env: o.Env, store: o.Engine.Metastore(), loop: o.Env.NewLoop(), checks: o.Env.NewGroup(),
	}
}

// Start begins to check the targets of this node's cursors.
func (m *Remotes) Start(f *fanout.Fanout) {
	m.fanout = f
	if m.opts.Calls != nil {
		m.serve()
	}
	m.unwatch = m.store.Watch(m.loop.Wake)
	m.loop.Start("remote checks", m.round)
}

// Close ends all checks. Call it after fan-out has closed.
func (m *Remotes) Close() {
	m.unwatch()
	m.loop.Stop()
	m.scope.close()
	m.checks.Wait()
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, p := range m.peers {
		p.close()
	}
}

// followLocked makes peers and targets fit the metastore. A change begins without back-off.
func (m *Remotes) followLocked() {
	state := m.store.State()
	if state == m.state {
		return
	}
	m.state = state
	m.peers = slices.DeleteFunc(m.peers, func(p *peer) bool {
		now := state.Remote(p.Name)
		if now == nil {
			m.opts.Event(Removed{p.Name})
		} else if now.ID == p.ID && now.Revision == p.Revision {
			return false
		}
		p.close()
		return true
	})
	for _, r := range state.Remotes() {
		if m.peerLocked(r.Name) == nil {
			m.peers = append(m.peers, m.newPeer(r))
		}
	}
	for _, t := range m.targets {
		t.followLocked()
	}
}

func (m *Remotes) peerLocked(name string) *peer {
	if at := slices.IndexFunc(m.peers, func(p *peer) bool { return p.Name == name }); at >= 0 {
		return m.peers[at]
	}
	return nil
}

// round starts the checks that are due.
func (m *Remotes) round() env.Instant {
	now, next := m.env.Now(), env.Forever
	var due []func()
	m.mu.Lock()
	m.followLocked()
	for _, t := range m.targets {
		if at := t.dueLocked(); at <= now {
			due = append(due, t.beginCheckLocked())
		} else {
			next = min(next, at)
		}
	}
	m.mu.Unlock()
	for _, check := range due {
		m.checks.Go("remote check", check)
	}
	return next
}

// hold counts records in memory. It refuses them above the budget, unless they are the only ones.
func (m *Remotes) hold(bytes int64) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if bytes > 0 && m.held > 0 && m.held+bytes > m.opts.HeldBytes {
		return false
	}
	m.held += bytes
	return true
}

func (m *Remotes) unixNow() int64 { return m.env.Wall().UnixMilli() / 1000 }

func (m *Remotes) unseal(r *metastore.Remote) (string, *Failure) {
	return unseal(r, secret(m.opts.Secret), secret(m.opts.PreviousSecret))
}
