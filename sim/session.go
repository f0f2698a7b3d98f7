package sim

import (
	"bytes"
	"time"

	"narad/env"
)

// window is the number of unread bytes at which Write blocks.
const window = 1 << 20

type packetKind uint8

const (
	packetData   packetKind = iota
	packetOpen              // a dial, like TCP's SYN
	packetAccept            // the response to it
	packetEnd               // the last packet in its direction
)

type packet struct {
	kind packetKind
	at   int64 // the earliest arrival
	data []byte
}

// session is one end of an [env.Session].
type session struct {
	w             *World
	p             *Process // nil until a process owns this end
	local, remote string
	other         *session
	link          *linkState // link to the other end

	inFlight []packet // in flight to the other end, in order
	timer    timer    // arrival of inFlight[0]
	held     bool     // in-flight packets are held at a cut link
	hungUp   bool     // no more packets will be sent
	unacked  int      // bytes written here that the peer has not read

	unread         [][]byte
	established    bool // the dial was accepted
	peerClosed     bool // the peer's final packet has arrived
	closed         bool
	reader, writer env.Waiter
}

// newSession creates both ends of a session and returns the dialling end.
func (n *Network) newSession(from, to string) *session {
	end := func(local, remote string) *session {
		s := &session{w: n.w, local: local, remote: remote, link: n.link(local, remote)}
		s.timer = timer{kind: timerPacket, session: s}
		return s
	}
	a, b := end(from, to), end(to, from)
	a.other, b.other = b, a
	return a
}

// adopt gives this end to p, so that it is closed when p ends.
func (s *session) adopt(p *Process) {
	s.p = p
	p.sessions = append(p.sessions, s)
}

// Peer implements [env.Session].
func (s *session) Peer() string { return s.remote }

// Read implements [env.Session].
func (s *session) Read(b []byte) (int, error) {
	s.w.self("Read")
	for len(s.unread) == 0 {
		if err := s.failure(); err != nil {
			return 0, err
		}
		s.w.park(s.p, &s.reader, env.Forever, "receive")
	}
	n := copy(b, s.unread[0])
	s.unread[0] = s.unread[0][n:]
	if len(s.unread[0]) == 0 {
		s.unread[0] = nil // lets the buffer be collected
		s.unread = s.unread[1:]
	}
	s.other.unacked -= n
	s.wake(&s.other.writer)
	return n, nil
}

// Write implements [env.Session].
func (s *session) Write(b []byte) (int, error) {
	s.w.self("Write")
	for s.unacked >= window && s.failure() == nil {
		s.w.park(s.p, &s.writer, env.Forever, "send")
	}
	if err := s.failure(); err != nil || len(b) == 0 {
		return 0, err
	}
	s.w.stats.Sent++
	s.unacked += len(b)
	s.post(packet{data: bytes.Clone(b)})
	return len(b), nil
}

// Close implements [env.Session].
func (s *session) Close() error {
	if s.closed || s.w.isUnwinding() {
		return nil
	}
	s.closed = true
	s.unread = nil
	s.p.sessions = without(s.p.sessions, s)
	if s.held {
		s.loseSuffix() // a real kernel eventually gives up retransmitting
	}
	s.hangUp()
	s.wake(&s.reader)
	s.wake(&s.writer)
	return nil
}

// failure returns the reason why the session can carry no more data, or nil.
func (s *session) failure() error {
	switch {
	case s.closed:
		return errNetClosed
	case s.peerClosed:
		return errReset
	}
	return nil
}

// wake wakes the task parked on waiter, if any, without leaving a permit.
func (s *session) wake(waiter *env.Waiter) {
	if waiter.Sim.Task != nil {
		s.w.unpark(waiter)
	}
}

// delay returns a packet's travel time, from parts 0 to 2 of its choice. It is never 0.
func (s *session) delay(choice uint32) int64 {
	c := s.link.config
	delay := c.Delay.at(part(choice, 0))
	if odds(part(choice, 1), c.Slow) {
		delay += c.SlowBy.at(part(choice, 2))
	}
	return max(1, int64(delay))
}

// post sends a packet.
func (s *session) post(p packet) {
	if s.hungUp {
		return
	}
	choice := s.w.draw(1 << 32)
	p.at = s.w.now + s.delay(choice)
	if len(s.inFlight) > 0 { // packets do not overtake each other
		p.at = max(p.at, s.inFlight[len(s.inFlight)-1].at)
	}
	if rate := s.link.config.BytesPerSecond; rate > 0 {
		p.at += int64(len(p.data)) * int64(time.Second) / rate
	}
	if delay := time.Duration(p.at - s.w.now); delay > healthyPacketDelay {
		s.w.report(Incident{Kind: PacketDelayed, Machine: s.local, Peer: s.remote, For: delay})
	}
	s.inFlight = append(s.inFlight, p)
	s.schedule(s.w.now)
	if p.kind == packetData && odds(part(choice, 3), s.link.config.Break) {
		s.reset()
	}
}

// schedule arms the timer for the first packet, unless it is already armed.
func (s *session) schedule(earliest int64) {
	if len(s.inFlight) > 0 && !s.held && s.timer.index == 0 {
		s.w.timers.arm(&s.timer, max(earliest, s.inFlight[0].at))
	}
}

// hangUp sends the final packet, unless that was done already.
func (s *session) hangUp() {
	s.post(packet{kind: packetEnd})
	s.hungUp = true
}

// reset breaks the session. Each end sees the reset after any data that still gets through.
func (s *session) reset() {
	s.w.stats.Broken++
	s.w.report(Incident{Kind: SessionBroken, Machine: s.local, Peer: s.remote})
	if s.w.Logging() {
		s.w.Notef(SessionBreakLine, "network: a session of %s and %s breaks", s.local, s.remote)
	}
	for _, end := range []*session{s, s.other} {
		end.loseSuffix()
		end.hangUp()
	}
}

// loseSuffix drops a random suffix of the data in flight.
func (s *session) loseSuffix() {
	if s.hungUp || len(s.inFlight) == 0 {
		return
	}
	kept := len(s.inFlight) - s.w.Choose(len(s.inFlight)+1)
	if kept == len(s.inFlight) {
		return
	}
	// A byte stream can break anywhere, so keep a part of the first lost packet.
	if torn := &s.inFlight[kept]; len(torn.data) > 1 {
		torn.data = torn.data[:1+s.w.Choose(len(torn.data)-1)]
		kept++
	}
	s.inFlight = s.inFlight[:kept]
	if kept == 0 {
		s.w.timers.disarm(&s.timer)
	}
}

// arrive delivers the first packet to the other end, unless the link is cut.
func (s *session) arrive() {
	if s.link.cut {
		s.held = true
		s.w.network.held = append(s.w.network.held, s)
		return
	}
	p := s.inFlight[0]
	s.inFlight[0] = packet{} // lets the buffer be collected
	s.inFlight = s.inFlight[1:]
	s.schedule(s.w.now)
	s.w.mix(uint64(s.w.now) ^ uint64(len(p.data)))
	s.other.receive(p)
}

// receive handles a packet that has arrived at this end.
func (s *session) receive(p packet) {
	switch {
	case s.closed:
		s.hangUp()
	case p.kind == packetOpen:
		s.w.network.admit(s)
	case p.kind == packetAccept:
		s.established = true
	case p.kind == packetEnd:
		s.peerClosed = true
		s.wake(&s.writer)
	default:
		s.w.stats.Delivered++
		s.unread = append(s.unread, p.data)
	}
	s.wake(&s.reader)
}
