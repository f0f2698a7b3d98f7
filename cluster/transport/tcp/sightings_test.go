package tcp

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// routedPort returns a port whose DNS has 10.0.0.1 for every name, and which reaches the given
// ports under made-up IP addresses.
func routedPort(t *testing.T, routes map[string]*Port) *Port {
	c := member
	c.Lookup = func(context.Context, string) ([]string, error) { return []string{"10.0.0.1"}, nil }
	c.Dial = func(_ context.Context, addr string) (net.Conn, error) {
		ip, _, _ := net.SplitHostPort(addr)
		if routes[ip] == nil {
			return nil, net.ErrClosed
		}
		return net.Dial("tcp", routes[ip].addr())
	}
	return open(t, "a", c)
}

func from(ip string) net.Addr { return &net.TCPAddr{IP: net.ParseIP(ip), Port: 50000} }

func requireWelcome(t *testing.T, p *Port) {
	stream, err := p.DialStream("b.example:7943", time.Minute)
	require.NoError(t, err)
	require.Equal(t, "welcome", string(rest(t, stream)))
}

func TestSightingOverridesStaleDNS(t *testing.T) {
	routes := map[string]*Port{"10.0.0.2": startWelcomeNode(t, member)}
	a, third := routedPort(t, routes), routedPort(t, routes)
	_, err := a.DialStream("b.example:7943", time.Minute)
	require.Error(t, err)

	a.Sightings().Saw("b.example:7943", "b", from("10.0.0.2"))
	requireWelcome(t, a)
	a.Sightings().Hear(map[string]string{"b.example:7943": "b@10.0.0.9"}) // out of date
	requireWelcome(t, a)

	third.Sightings().Hear(a.Sightings().Report())
	requireWelcome(t, third)
	require.Empty(t, third.Sightings().Report(), "hearsay is not passed on")
}

// Behind a proxy, a peer's connections come from an address at which something else listens.
func TestWrongSightingFallsBackOnDNS(t *testing.T) {
	otherNode := open(t, "c", member)
	otherNode.services[forStreams].started.Store(true)
	impostor := startWelcomeNode(t, Config{Secret: "another"})
	for _, atSighting := range []*Port{nil, otherNode, impostor} {
		a := routedPort(t, map[string]*Port{"10.0.0.1": startWelcomeNode(t, member), "10.0.0.2": atSighting})
		a.Sightings().Saw("b.example:7943", "b", from("10.0.0.2"))
		requireWelcome(t, a)

		a.Sightings().Saw("b.example:7943", "b", from("10.0.0.2"))
		_, found := a.Sightings().find("b.example:7943")
		require.False(t, found, "it has just failed")
	}
}
