package server

import (
	"fmt"
	"net/http"
	"runtime/debug"
	"strings"
	"time"
)

// clientHeader may have any value. It proves that the request does not come from a form on a web
// page.
const clientHeader = "X-Narad-Client"

// ServeHTTP implements [http.Handler]. Each request passes authentication, then the check of its
// headers, then the routes. So 401 comes before 415, and 415 before 404 and 405.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	defer crashOnPanic()
	x := exchanges.Get().(*exchange)
	x.ResponseWriter, x.r, x.s = w, r, s
	if s.opts.Observer != nil {
		x.began = time.Now()
		s.opts.Observer.Started()
	}
	if !carriesBody(r.Method) {
		x.noStore()
	}
	if err := x.admit(); err != nil {
		x.fail(err)
	} else if h := x.hotHandler(); h != nil {
		x.run(h)
	} else {
		s.routes.ServeHTTP(x, r)
	}
	if s.opts.Observer != nil {
		x.observe()
	}
	x.releaseAll()
	*x = exchange{held: x.held[:0]}
	exchanges.Put(x)
}

// admit checks a request before it is routed.
func (x *exchange) admit() error {
	if auth := x.s.opts.Auth; auth != nil && !x.isOpen() {
		user, err := auth.Authenticate(x.r)
		if err != nil {
			return err
		}
		x.user = user
	}
	if carriesBody(x.r.Method) && !contentAllowed(x.r.Header) {
		return errContent
	}
	return nil
}

// isOpen reports whether the request never needs credentials.
func (x *exchange) isOpen() bool {
	switch x.r.URL.Path {
	case "/healthz", "/readyz":
		return true
	case "/metrics":
		return x.s.opts.MetricsOpen
	}
	return false
}

// observe reports a finished request to the observer.
func (x *exchange) observe() {
	route := x.r.Pattern
	if route == "" {
		route = "unmatched"
	}
	if x.status == 0 { // net/http answers 200 if the handler wrote nothing
		x.status = http.StatusOK
	}
	x.s.opts.Observer.Finished(Request{
		Route: route, Method: methodLabel(x.r.Method), Status: x.status, Took: time.Since(x.began), In: x.in, Out: x.out,
	})
}

// methodLabel returns the method for metrics. Clients can send any method, so unknown ones share a
// label.
func methodLabel(method string) string {
	switch method {
	case http.MethodGet, http.MethodHead, http.MethodPost, http.MethodPut, http.MethodPatch, http.MethodDelete, http.MethodOptions:
		return method
	}
	return "OTHER"
}

func carriesBody(method string) bool {
	return method == http.MethodPost || method == http.MethodPut || method == http.MethodPatch
}

// contentAllowed reports whether the headers prove that the request is not from a page of another
// site. Browsers ask the server before they send such headers to another site.
func contentAllowed(h http.Header) bool {
	if len(h[clientHeader]) > 0 {
		return true
	}
	kind, _, _ := strings.Cut(h.Get("Content-Type"), ";")
	kind = strings.TrimSpace(kind)
	return strings.EqualFold(kind, "application/json") || strings.EqualFold(kind, "application/octet-stream")
}

// crashOnPanic ends the process if the handler panics. Otherwise net/http would go on while locks
// are held for ever. It raises the panic again in a goroutine without a recover.
func crashOnPanic() {
	v := recover()
	if v == nil {
		return
	}
	if v == http.ErrAbortHandler {
		panic(v)
	}
	stack := debug.Stack()
	go func() { panic(fmt.Sprintf("%v\n\n%s", v, stack)) }()
	select {}
}
