package https

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"narad/internal/phrase"
)

const maxURLBytes = 2048

// Policy is the operator's restriction on destinations. Administrators set URLs through the HTTP
// API, and must not be able to reach the node's own network that way.
type Policy struct {
	Hosts     []string       // names, or *.domain; empty: any
	Ports     []string       // empty: none
	Addresses []netip.Prefix // allowed even though they are not public

	// Dial, if set, replaces the operating system's sockets, and with them the check of resolved
	// addresses. It is for simulated networks.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
}

// Restricted implements [remote.Connector].
func (p Policy) Restricted() bool { return len(p.Hosts) > 0 }

// checkURL checks a URL's form, host and port. Its errors never repeat the URL, which may contain a
// password.
func (p Policy) checkURL(text string) error {
	u, err := url.Parse(text)
	if err != nil || len(text) > maxURLBytes || u.Scheme != "https" || u.Hostname() == "" ||
		u.User != nil || strings.ContainsAny(text, "?#") {
		return phrase.Errorf("{url} must be https://host[:port][/path], in at most %d bytes", maxURLBytes)
	}
	host, port := u.Hostname(), cmp.Or(u.Port(), "443")
	matches := func(pattern string) bool { return hostMatches(host, pattern) }
	if p.Restricted() && !slices.ContainsFunc(p.Hosts, matches) {
		return fmt.Errorf("the host %s is not in remotes.allowed_hosts", host)
	}
	if !slices.Contains(p.Ports, port) {
		return fmt.Errorf("the port %s is not in remotes.allowed_ports", port)
	}
	if addr, err := netip.ParseAddr(host); err == nil {
		return p.checkAddress(addr)
	}
	return nil
}

// dnsName matches the names that net/http dials as written. It maps non-ASCII names to others.
var dnsName = regexp.MustCompile(`^[\w-]+(\.[\w-]+)*\.?$`)

// hostMatches compares the host that would be dialled with an entry of the allowlist. An IP address
// matches only the same address, never a wildcard, because its zone can be any text.
func hostMatches(host, pattern string) bool {
	if addr, err := netip.ParseAddr(host); err == nil {
		allowed, err := netip.ParseAddr(strings.Trim(pattern, "[]"))
		return err == nil && allowed.Unmap() == addr.Unmap()
	}
	if !dnsName.MatchString(host) {
		return false
	}
	canonical := func(name string) string { return strings.ToLower(strings.TrimSuffix(name, ".")) }
	host = canonical(host)
	pattern = canonical(pattern)
	if host == pattern {
		return true
	}
	isWildcard := strings.HasPrefix(pattern, "*.")
	return isWildcard && strings.HasSuffix(host, pattern[1:])
}

var errAddress = errors.New("the address is not public, and not in remotes.allow_addresses")

// special lists the networks that package netip considers global but that are not public. The IPv6
// ones can embed any IPv4 address.
var special = func() (all []netip.Prefix) {
	for _, text := range []string{
		"0.0.0.0/8", "100.64.0.0/10", "192.0.0.0/24", "198.18.0.0/15", "240.0.0.0/4",
		"::/96", "64:ff9b::/32", "2001::/32", "2002::/16", "fec0::/10",
	} {
		all = append(all, netip.MustParsePrefix(text))
	}
	return all
}()

// checkAddress accepts an address that is public or explicitly allowed.
func (p Policy) checkAddress(addr netip.Addr) error {
	addr = addr.Unmap().WithZone("")
	has := func(network netip.Prefix) bool { return network.Contains(addr) }
	public := addr.IsGlobalUnicast() && !addr.IsPrivate() && !slices.ContainsFunc(special, has)
	if public || slices.ContainsFunc(p.Addresses, has) {
		return nil
	}
	return errAddress
}

func (p Policy) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	if p.Dial != nil {
		return p.Dial(ctx, addr)
	}
	return (&net.Dialer{Control: p.control}).DialContext(ctx, network, addr)
}

// control checks each connection's address after DNS resolution, which defeats DNS rebinding.
func (p Policy) control(_, address string, _ syscall.RawConn) error {
	at, err := netip.ParseAddrPort(address)
	if err != nil {
		return err
	}
	return p.checkAddress(at.Addr())
}
