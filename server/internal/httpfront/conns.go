package httpfront

import (
	"context"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"narad/server/broker"
)

// connKey is the context key for a request's connection.
type connKey struct{}

// withConn returns the context for a connection's requests. It ends on eviction, because neither
// transport watches for a disconnect while a body is unread.
func withConn(ctx context.Context, c net.Conn) context.Context {
	if secure, ok := c.(*tlsConn); ok {
		c = secure.raw.Conn
	}
	if c, ok := c.(*broker.Conn); ok {
		ctx = c.Context()
	}
	return context.WithValue(ctx, connKey{}, c)
}

// ConnOf returns a request's connection, or nil if it did not come through Serve.
func ConnOf(r *http.Request) *broker.Conn {
	c, _ := r.Context().Value(connKey{}).(*broker.Conn)
	return c
}

// Address implements [broker.Client].
func (x *Exchange) Address() string {
	proxies := x.opts.TrustedProxies
	if x.conn != nil && len(proxies) == 0 {
		return x.conn.Address()
	}
	return clientAddress(x.r, proxies)
}

// clientAddress returns the last address on a request's path that is not a trusted proxy. Entries
// of X-Forwarded-For to the left of that address may have been forged by the client.
func clientAddress(r *http.Request, proxies []netip.Prefix) string {
	trusted := func(text string) bool {
		ip := broker.ParseIP(text)
		return slices.ContainsFunc(proxies, func(p netip.Prefix) bool { return p.Contains(ip) })
	}
	from := r.RemoteAddr
	hops := strings.Join(r.Header["X-Forwarded-For"], ",")
	for hops != "" && trusted(from) { // each proxy appends its peer, so walk from the right
		i := strings.LastIndexByte(hops, ',')
		hop := strings.TrimSpace(hops[i+1:])
		if !broker.ParseIP(hop).IsValid() {
			break
		}
		from = hop
		hops = hops[:max(i, 0)]
	}
	return broker.AddressOf(from)
}
