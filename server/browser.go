package server

import (
	"net/http"
	"net/url"
	"strings"

	"narad/server/broker"
	"narad/server/internal/httpfront"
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

// CheckHost wraps the handler of an auxiliary listener in the check against DNS rebinding.
func (s *Server) CheckHost(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := httpfront.CheckHost(r, s.opts.AllowedHosts); err != nil {
			setErrorHeaders(w.Header(), broker.Classify(err))
			http.Error(w, err.Error(), http.StatusForbidden)
			return
		}
		h.ServeHTTP(w, r)
	})
}
