package remote

import (
	"errors"
	"time"

	"narad/env"
	"narad/internal/metastore"
)

const (
	minBackoff = 250 * time.Millisecond
	maxBackoff = 30 * time.Second // also used for failures that need an operator
	// maxStrikes is how many consecutive requests may find the remote unavailable before the gate
	// closes.
	maxStrikes = 3

	// Requests get smaller and fewer after a timeout, so that a slow link still makes progress.
	maxChunkBytes = 960 << 10
	minChunkBytes = 64 << 10
	growAfter     = 20 // accepted requests
	// slowFailure is the time after which any failure counts as a timeout. A remote or a proxy that
	// tires of reading a request responds with an error, or just closes the connection.
	slowFailure = 5 * time.Second
)

// ErrInsecure is returned for any use of remotes on a node with security disabled.
var ErrInsecure = Failf(NodeInsecure, "remotes need security.enabled")

// peer is one revision of a remote on this node.
type peer struct {
	*metastore.Remote
	m        *Remotes
	conn     Conn
	password string
	unusable *Failure       // if set, conn is nil
	inFlight *env.Semaphore // a permit for each produce request

	// Remotes.mu guards the rest.
	gate       gate
	outage     outage // lasts while the gate is closed
	window     int64  // the limit on inFlight, at most Limits.MaxInFlight
	chunkBytes int
	accepted   int // requests accepted since chunkBytes last changed
	contact    Contact
}

// gate is a circuit breaker that stops records from going to a failing remote (M4).
type gate struct {
	closedBy *Failure      // nil while records may pass
	until    env.Instant   // no check starts before then
	backoff  time.Duration // the current backoff
	strikes  int           // failed requests since the last accepted one
	probing  bool          // a check is running that no other may overlap
	// proven is set once the remote has responded to a check. Until then checks run serially, in
	// case the password is wrong.
	proven bool
}

// newPeer decrypts a remote's password and prepares its connection. A failure is kept in unusable.
func (m *Remotes) newPeer(r *metastore.Remote) *peer {
	p := &peer{
		Remote: r, m: m, unusable: ErrInsecure,
		inFlight: m.env.NewSemaphore(int(r.Limits.MaxInFlight)),
		window:   r.Limits.MaxInFlight, chunkBytes: maxChunkBytes,
	}
	if m.opts.Connector == nil {
		return p
	}
	p.password, p.unusable = m.decrypt(r)
	if p.unusable != nil {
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

// request returns an authenticated request.
func (p *peer) request(path string, body []byte) Request {
	return Request{Path: path, Username: p.Username, Password: p.password, Body: body}
}

// do sends a request. It returns a failure only if there was no response.
func (p *peer) do(in *scope, q Request) (r Response, f *Failure) {
	do, cancel := p.conn.Prepare(q)
	defer cancel()
	var err error = errStopping // remains if the scope is closed already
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

// noteLocked records the outcome of a produce request, and how long it took.
func (p *peer) noteLocked(f *Failure, took time.Duration) {
	p.noteContactLocked(f)
	if f == nil {
		p.noteAcceptedLocked()
		return
	}
	p.shrinkLocked(f, took)
	if f.Class.ofRemote() && p.gate.closedBy == nil {
		p.strikeLocked(f)
	}
}

// shrinkLocked halves the size of requests if a failure suggests that they are too large. After a
// timeout it also halves their number.
func (p *peer) shrinkLocked(f *Failure, took time.Duration) {
	timedOut := f.TimedOut || took >= slowFailure
	bodyTooLarge := f.Class == RecordTooLarge && f.message == 0 // the remote named no record
	if timedOut {
		p.setWindowLocked(p.window / 2)
	}
	if timedOut || bodyTooLarge {
		p.chunkBytes = max(p.chunkBytes/2, minChunkBytes)
		p.accepted = 0
	}
}

func (p *peer) setWindowLocked(requests int64) {
	p.window = min(max(requests, 1), p.Limits.MaxInFlight)
	p.inFlight.SetLimit(int(p.window))
}

// strikeLocked counts a failure of the whole remote against the open gate. Unavailability may be
// brief, so it takes maxStrikes to close the gate. Any other such failure closes it at once.
func (p *peer) strikeLocked(f *Failure) {
	p.gate.strikes++
	if f.Class.state() != Unavailable || p.gate.strikes >= maxStrikes {
		p.closeGateLocked(f)
	}
}

// noteAcceptedLocked resets the backoff, and gradually restores the size and number of requests.
func (p *peer) noteAcceptedLocked() {
	p.gate.strikes, p.gate.backoff = 0, 0
	p.accepted++
	if p.accepted == growAfter {
		p.accepted = 0
		p.chunkBytes = min(2*p.chunkBytes, maxChunkBytes)
		p.setWindowLocked(2 * p.window)
	}
}

// openGateLocked ends an outage. Each link still needs a check of its own before it sends.
func (p *peer) openGateLocked() {
	p.gate.closedBy = nil
	p.gate.proven = true
	p.outage = outage{}
}

// noteContactLocked records the outcome of a request or check for operators.
func (p *peer) noteContactLocked(f *Failure) {
	if f == nil {
		p.contact.LastOKAt = p.m.unixNow()
		p.contact.LastError = ""
	} else {
		p.contact.LastError = f.Error()
	}
}

// closeGateLocked closes the gate. Only accepted records reset its backoff, because a remote may
// pass its checks and still reject them.
func (p *peer) closeGateLocked(f *Failure) {
	g := &p.gate
	g.backoff = min(max(2*g.backoff, minBackoff), maxBackoff)
	if f.Class == AuthFailed {
		g.backoff = maxBackoff // faster retries would lock the user out
	}
	p.outage.extend(f, p.m.env.Now())
	g.closedBy = f
	g.until = p.m.env.Now().Add(max(g.backoff, f.after))
	for _, t := range p.m.targets {
		if t.peer == p {
			t.verified, t.checkAt = false, 0 // the topic may have been replaced during the outage
		}
	}
}
