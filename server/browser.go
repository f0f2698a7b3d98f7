package server

import (
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"narad/internal/broker"
)

var (
	errCrossSite = denied("cross-site requests cannot change state")
	errPrefetch  = denied("a consume cannot be prefetched")
	errBrowser   = denied("a consume from a browser requires the " + clientHeader + " header")
)

// checkSite refuses a request that a browser reports as coming from another origin.
func checkSite(r *http.Request) error {
	if site := r.Header["Sec-Fetch-Site"]; len(site) > 0 {
		if site[0] != "same-origin" && site[0] != "none" {
			return errCrossSite
		}
		return nil
	}
	if origin := r.Header["Origin"]; len(origin) > 0 && !sameHost(origin[0], r.Host) {
		return errCrossSite
	}
	return nil
}

// checkConsumeSite is checkSite for the one GET that changes state. Over plain HTTP, a browser
// sends neither Sec-Fetch-Site nor Origin with an image, and the page can suppress Referer, so a
// browser has to prove that the request does not come from an image.
func checkConsumeSite(r *http.Request) error {
	h := r.Header
	if len(h["Sec-Purpose"]) > 0 { // a prefetch can claim Sec-Fetch-Site: none, whoever asked for it
		return errPrefetch
	}
	if err := checkSite(r); err != nil {
		return err
	}
	// An image cannot set the first header, and checkSite has accepted the second.
	if len(h[clientHeader]) > 0 || len(h["Sec-Fetch-Site"]) > 0 {
		return nil
	}

	if referer := h["Referer"]; len(referer) > 0 && !sameHost(referer[0], r.Host) {
		return errCrossSite
	}
	// Firefox lets a page replace User-Agent, but only after a preflight.
	if agent := h["User-Agent"]; len(agent) > 0 && isBrowser(agent[0]) {
		return errBrowser
	}
	return nil
}

// isBrowser reports whether a User-Agent is a browser's. PowerShell also calls itself Mozilla.
func isBrowser(agent string) bool {
	return strings.HasPrefix(agent, "Mozilla/") && !strings.Contains(agent, "PowerShell/")
}

// sameHost reports whether the URL of a page has the given host and port.
func sameHost(page, host string) bool {
	u, err := url.Parse(page)
	return err == nil && u.Host != "" && strings.EqualFold(u.Host, host)
}

// privateDomains cannot be registered in the public DNS.
var privateDomains = []string{"*.localhost", "*.local", "*.internal", "*.home.arpa", "*.svc"}

// checkHost blocks DNS rebinding, in which a page points its own domain name at the server to
// become same-origin with it. Only credentials would stop such a page, so without them the server
// accepts only host names that an attacker cannot register.
func (s *Server) checkHost(r *http.Request) error {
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
		slices.ContainsFunc(s.opts.AllowedHosts, matches) {
		return nil
	}
	return denied(fmt.Sprintf("the host name %.255q is not allowed without a login, to block DNS rebinding: "+
		"add it to http.allowed_hosts (NARAD_HTTP_ALLOWED_HOSTS), or use an IP address", host))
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

// CheckHost wraps the handler of an auxiliary listener in the check against DNS rebinding.
func (s *Server) CheckHost(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := s.checkHost(r); err != nil {
			setErrorHeaders(w.Header(), broker.Classify(err))
			http.Error(w, err.Error(), http.StatusForbidden)
			return
		}
		h.ServeHTTP(w, r)
	})
}
