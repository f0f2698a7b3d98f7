package server

import (
	"net/http"
	"slices"
	"strings"

	"narad/server/broker"
)

func (s *Server) nodeRoutes() []route {
	routes := []route{
		{"GET /healthz", s.health},
		{"GET /readyz", s.ready},
		{"GET /v1/openapi.yaml", serveOpenAPI},
	}
	if s.opts.Metrics != nil && !s.opts.MetricsAway {
		routes = append(routes, route{"GET /metrics", s.metrics})
	}
	if s.opts.StatusPage != nil {
		routes = append(routes, route{"GET /status", s.statusPage}, route{"GET /status/", s.statusPage})
	}
	return routes
}

var bodyHealthy = []byte(`{"status":"ok"}`)

// health responds 200 until graceful shutdown begins, and 503 afterwards.
func (s *Server) health(x *exchange) error {
	if s.broker.Stopping() {
		return rejection(broker.CodeShuttingDown, "shutting down")
	}
	return x.json(http.StatusOK, slices.Clip(bodyHealthy)) // json must not append to shared memory
}

// ready responds 200 if a load balancer should route requests to this node.
func (s *Server) ready(x *exchange) error {
	if s.broker.Stopping() {
		return rejection(broker.CodeShuttingDown, "shutting down")
	}
	err := s.node.Ready()
	if err == nil {
		err = s.node.CopiesCurrent()
	}
	if err == nil && s.opts.Ready != nil {
		err = s.opts.Ready()
	}
	if err != nil {
		return rejection(broker.CodeUnavailable, "not ready: "+err.Error())
	}
	return x.value(http.StatusOK, readyBody{
		Status:        "ready",
		TopicsRefused: s.node.RefusedTopics(),
		Degraded:      s.node.Degraded(),
	})
}

type readyBody struct {
	Status        string   `json:"status"`
	TopicsRefused int      `json:"topics_refused,omitempty"` // all other topics are still served
	Degraded      []string `json:"degraded,omitempty"`
}

func (s *Server) metrics(x *exchange) error {
	listed := slices.Contains(s.opts.MetricsUsers, x.call.User())
	if !s.opts.MetricsOpen && !listed && x.call.RequireAdmin() != nil {
		return denied("/metrics is restricted to admins and the users in http.metrics_users")
	}
	if err := x.call.ReserveRead(broker.LargestRead); err != nil {
		return err
	}
	x.Header()["X-Content-Type-Options"] = headerNosniff
	s.opts.Metrics.ServeHTTP(x, x.r)
	return nil
}

func (s *Server) statusPage(x *exchange) error {
	if err := x.call.ReserveRead(broker.LargestRead / 4); err != nil {
		return err
	}
	x.Header()["X-Content-Type-Options"] = headerNosniff
	s.opts.StatusPage(x, x.r, x.call.May)
	return nil
}

// root leads a browser to the console. For any other client, / is an unknown route.
func root(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodGet || !strings.Contains(r.Header.Get("Accept"), "text/html") {
		r.Pattern = "" // counted as unmatched
		http.NotFound(w, r)
		return
	}
	w.Header().Set("Location", "status") // relative, because a proxy may add a prefix
	w.WriteHeader(http.StatusFound)
}

// OpsHandler serves the health routes and /metrics without authentication, for use on a separate
// listener.
func (s *Server) OpsHandler() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /healthz", bare(s, s.health))
	mux.Handle("GET /readyz", bare(s, s.ready))
	if metrics := s.opts.Metrics; metrics != nil {
		if !s.broker.Secured() {
			metrics = s.CheckHost(metrics)
		}
		mux.Handle("GET /metrics", metrics)
	}
	return mux
}

// bare adapts a health handler for use outside the route table. The request is not authenticated,
// limited or counted.
func bare(s *Server, h handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header()["Cache-Control"] = headerNoStore
		x := &exchange{ResponseWriter: w, r: r, s: s}
		x.call.BeginProbe(s.broker, x)
		h.ServeHTTP(x, r)
	})
}
