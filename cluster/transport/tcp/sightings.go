package tcp

import (
	"net"
	"strings"
	"sync"
	"time"
)

// A node that restarts on Kubernetes keeps its DNS name, but gets another IP address. DNS caches
// return the old one for half a minute or more. The node can still reach its peers, so they learn
// its address from its connections, and try that first.
//
// A sighting is only a hint. It counts only if the node of that name completes the handshake there,
// and otherwise the dial goes on with DNS. So a source address that a proxy or NAT has changed
// costs some time, and reaches no wrong node.

// distrustFor is how long an IP address is not tried again after it has failed.
const distrustFor = 30 * time.Second

// Sightings has the IP addresses at which verified peers were last seen, by the addresses that they
// advertise. It is safe for concurrent use.
type Sightings struct {
	mu     sync.Mutex
	byAddr map[string]sighting
}

type sighting struct {
	node, ip  string
	firstHand bool
	failedAt  time.Time // zero unless the last dial has failed
}

// Saw records the other end of a connection with the node that advertises addr. Call it only once
// the node's identity is verified.
func (s *Sightings) Saw(addr, node string, at net.Addr) {
	if ip, _, err := net.SplitHostPort(at.String()); err == nil {
		s.record(addr, sighting{node: node, ip: ip, firstHand: true})
	}
}

// Report returns this node's own sightings, for a peer's [Sightings.Hear].
func (s *Sightings) Report() map[string]string {
	s.mu.Lock()
	defer s.mu.Unlock()
	report := map[string]string{}
	for addr, seen := range s.byAddr {
		if seen.firstHand && seen.failedAt.IsZero() {
			report[addr] = seen.node + "@" + seen.ip
		}
	}
	return report
}

// Hear takes the report of a verified peer. Two nodes that have restarted one after the other may
// each have the other's old address, and then find each other through a third.
func (s *Sightings) Hear(report map[string]string) {
	for addr, text := range report {
		if node, ip, ok := strings.Cut(text, "@"); ok {
			s.record(addr, sighting{node: node, ip: ip})
		}
	}
}

func (s *Sightings) record(addr string, seen sighting) {
	host, _, err := net.SplitHostPort(addr)
	if err != nil || net.ParseIP(host) != nil || net.ParseIP(seen.ip) == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	old := s.byAddr[addr]
	hasJustFailed := old.ip == seen.ip && time.Since(old.failedAt) < distrustFor
	hasBetter := old.firstHand && old.failedAt.IsZero() && !seen.firstHand
	if hasJustFailed || hasBetter {
		return
	}
	if s.byAddr == nil {
		s.byAddr = map[string]sighting{}
	}
	s.byAddr[addr] = seen
}

// find returns the sighting to try for addr, if there is one.
func (s *Sightings) find(addr string) (_ sighting, found bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	seen, found := s.byAddr[addr]
	return seen, found && seen.failedAt.IsZero()
}

// fail stops the use of a sighting, unless a newer one has replaced it.
func (s *Sightings) fail(addr string, tried sighting) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if now := s.byAddr[addr]; now.ip == tried.ip {
		now.failedAt = time.Now()
		s.byAddr[addr] = now
	}
}
