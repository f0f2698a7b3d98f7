package remote

import (
	"errors"
	"slices"
	"time"

	"narad/env"
	"narad/internal/metastore"
)

const (
	pauseLeast = 250 * time.Millisecond
	pauseMost  = 30 * time.Second // also the pause after a failure that needs an operator
	// requests in a row that may be unavailable before the gate closes
	strikesMax = 3

	// A request shrinks after a time-out, so that a slow line still makes progress.
	chunkBytesMost  = 960 << 10
	chunkBytesLeast = 64 << 10
	growAfter       = 20 // accepted requests
)

// ErrInsecure refuses all use of remotes on a node without security.
var ErrInsecure = Failf(NodeInsecure, "remotes need security.enabled")

// peer is one revision of a remote on this node.
type peer struct {
	*metastore.Remote
	m        *Remotes
	conn     Conn
	password string
	unusable *Failure // set: there is no conn

	// Remotes.mu guards the rest.
	gate       gate
	inFlight   int64
	line       []*env.Event // of lanes that wait for a place
	chunkBytes int
	accepted   int // since chunkBytes changed
	contact    Contact
}

// gate keeps records from a remote that fails (M4).
type gate struct {
	closedBy *Failure // nil: open
	until    env.Instant
	pause    time.Duration
	strikes  int
	probing  bool
	proven   bool // a check has passed; until then checks take turns, as the password may be wrong
}

func (m *Remotes) newPeer(r *metastore.Remote) *peer {
	p := &peer{Remote: r, m: m, chunkBytes: chunkBytesMost, unusable: ErrInsecure}
	if m.opts.Connector == nil {
		return p
	}
	if p.password, p.unusable = m.unseal(r); p.unusable != nil {
		return p
	}
	m.opts.Event(Opened{r.Name})
	var err error
	if p.conn, err = m.opts.Connector.Connect(r); err != nil {
		p.unusable = Failf(DestinationRefused, "%v", err)
	}
	return p
}

func (p *peer) close() {
	if p.unusable == nil {
		p.conn.Close()
	}
}

// request returns a request with the credentials.
func (p *peer) request(path string, body []byte) Request {
	return Request{Path: path, Username: p.Username, Password: p.password, Body: body}
}

// do sends a request. A failure means that there was no answer.
func (p *peer) do(in *scope, q Request) (r Response, f *Failure) {
	do, cancel := p.conn.Prepare(q)
	defer cancel()
	var err error = errStopping
	open := in.run(func() { r, err = do() }, cancel)
	switch {
	case err == nil:
		return r, nil
	case !open:
		return r, errStopping
	case errors.As(err, &f):
		return r, f
	}
	return r, Failf(Unavailable, "%v", err)
}

// enter waits for a place among the requests in flight. After true the caller must call leave.
func (p *peer) enter(in *scope) bool {
	mine := p.m.env.NewEvent()
	p.m.mu.Lock()
	p.line = append(p.line, mine)
	p.admitLocked()
	p.m.mu.Unlock()
	if in.wait(mine) {
		return true
	}
	p.m.mu.Lock()
	defer p.m.mu.Unlock()
	if at := slices.Index(p.line, mine); at >= 0 {
		p.line = slices.Delete(p.line, at, at+1)
	} else {
		p.inFlight--
		p.admitLocked()
	}
	return false
}

func (p *peer) leave() {
	p.m.mu.Lock()
	defer p.m.mu.Unlock()
	p.inFlight--
	p.admitLocked()
}

func (p *peer) admitLocked() {
	if len(p.line) > 0 && p.inFlight < p.Limits.MaxInFlight {
		p.line[0].Set()
		p.line, p.inFlight = p.line[1:], p.inFlight+1
	}
}

// noteLocked takes the outcome of a request with records.
func (p *peer) noteLocked(f *Failure) {
	p.touchLocked(f)
	switch {
	case f == nil:
		if p.accepted++; p.accepted == growAfter {
			p.chunkBytes, p.accepted = min(2*p.chunkBytes, chunkBytesMost), 0
		}
		p.gate.strikes, p.gate.pause = 0, 0
		return
	case f.TimedOut, f.Class == RecordTooLarge && f.message == 0:
		p.chunkBytes, p.accepted = max(p.chunkBytes/2, chunkBytesLeast), 0
	}
	if !f.Class.wide() || p.gate.closedBy != nil {
		return
	}
	if p.gate.strikes++; f.Class.state() != Unavailable || p.gate.strikes >= strikesMax {
		p.shutLocked(f)
	}
}

func (p *peer) touchLocked(f *Failure) {
	if f == nil {
		p.contact.LastOKAt, p.contact.LastError = p.m.unixNow(), ""
	} else {
		p.contact.LastError = f.Error()
	}
}

// shutLocked closes the gate. Only accepted records reset its pause, because a remote may pass its
// checks and still refuse them.
func (p *peer) shutLocked(f *Failure) {
	g := &p.gate
	if g.pause = min(max(2*g.pause, pauseLeast), pauseMost); f.Class == AuthFailed {
		g.pause = pauseMost // quicker tries would lock the user out
	}
	g.closedBy, g.until = f, p.m.env.Now().Add(max(g.pause, f.after))
	for _, t := range p.m.targets {
		if t.peer == p {
			t.verified, t.checkAt = false, 0 // the topic may be another one after the outage
		}
	}
}
