package httpfront

import (
	"net"
	"net/http"
	"slices"
	"strings"

	"narad/server/broker"
)

// privateDomains cannot be registered in the public DNS.
var privateDomains = []string{"*.localhost", "*.local", "*.internal", "*.home.arpa", "*.svc"}

// CheckHost blocks DNS rebinding, in which a page points its own domain name at the server to
// become same-origin with it. Only credentials would stop such a page, so without them the server
// accepts only host names that an attacker cannot register, and those in allowed, where a leading
// * matches any prefix.
func CheckHost(r *http.Request, allowed []string) error {
	host := r.Host
	if i := strings.LastIndexByte(host, ':'); i >= 0 {
		host = host[:i]
	}
	singleLabel := !strings.Contains(host, ".")
	if singleLabel || isIPLiteral(host) {
		return nil
	}

	host = canonicalHost(host)
	matches := func(pattern string) bool { return matchHost(canonicalHost(pattern), host) }
	if host == "localhost" || slices.ContainsFunc(privateDomains, matches) ||
		slices.ContainsFunc(allowed, matches) {
		return nil
	}
	return broker.Errorf(broker.CodePermissionDenied,
		"the host name %.255q is not allowed without a login, to block DNS rebinding: "+
			"add it to http.allowed_hosts (NARAD_HTTP_ALLOWED_HOSTS), or use an IP address", host)
}

// isIPLiteral reports whether host is an IP address. An IPv6 address is in brackets.
func isIPLiteral(host string) bool {
	return strings.HasPrefix(host, "[") || net.ParseIP(host) != nil
}

// canonicalHost returns host in lower case and without a trailing dot.
func canonicalHost(host string) string { return strings.ToLower(strings.TrimSuffix(host, ".")) }

// matchHost reports whether host matches pattern, in which a leading * stands for any prefix.
func matchHost(pattern, host string) bool {
	if suffix, wild := strings.CutPrefix(pattern, "*"); wild {
		return strings.HasSuffix(host, suffix)
	}
	return host == pattern
}
