package server

import (
	"net/http"
	"slices"
	"strings"

	"narad/cluster"
)

// route is an entry in the route table. pattern uses [http.ServeMux] syntax.
type route struct {
	pattern string
	handle  handler
}

// newMux builds the mux. The mux itself produces two plain-text responses: 404 for an unknown
// route, and 405 with an Allow header.
func (s *Server) newMux() *http.ServeMux {
	mux := http.NewServeMux()
	for _, r := range s.table() {
		if strings.HasPrefix(r.pattern, "DELETE ") {
			r.handle = deleting(r.handle)
		}
		if changesMetadata(r.pattern) {
			r.handle = changing(r.handle)
		}
		mux.Handle(r.pattern, r.handle)
	}
	// Catch the other methods on the consume path, because the mux would list HEAD as allowed.
	consumePath := strings.TrimPrefix(patternConsume, "GET ")
	mux.Handle(consumePath, handler(rejectConsumeMethod))
	if s.opts.StatusPage != nil {
		mux.HandleFunc("/{$}", root)
	}
	return mux
}

// changesMetadata reports whether a route is neither a read nor part of the data plane.
func changesMetadata(pattern string) bool {
	dataPlane := slices.Contains(hotPatterns[:], pattern) || pattern == patternRedrive ||
		strings.Contains(pattern, messagesPath) || strings.Contains(pattern, jobsPath) ||
		strings.Contains(pattern, holdsPath)
	return !dataPlane && !strings.HasPrefix(pattern, "GET ")
}

// changing runs h as a metadata change. TestChangesAreGuarded fails for a handler that proposes a
// change without the call's guard.
func changing(h handler) handler {
	return func(x *exchange) error {
		return x.call.Change(func() error { return h(x) })
	}
}

// deleting rejects the parameters and fields that no DELETE takes. A client that sends a filter or
// dry_run means to delete less than h would.
func deleting(h handler) handler {
	return func(x *exchange) error {
		q, err := x.query()
		if err != nil {
			return err
		}
		for _, p := range q {
			if p.name != "force" {
				return badf("unknown parameter %.64q; nothing was deleted", p.name)
			}
		}
		if x.r.ContentLength != 0 {
			if err := x.noFields(); err != nil {
				return err
			}
		}
		return h(x)
	}
}

// table returns all routes.
func (s *Server) table() []route {
	return slices.Concat(
		s.nodeRoutes(), s.messageRoutes(), s.openMessageRoutes(), s.topicRoutes(), s.schemaRoutes(),
		s.userRoutes(), s.childRoutes(), s.clusterRoutes(), s.remoteRoutes(), s.backupRoutes(),
		s.scheduleRoutes(),
	)
}

// Routes returns the route patterns of a server with default options.
func Routes() (patterns []string) {
	for _, r := range new(Server).table() {
		patterns = append(patterns, r.pattern)
	}
	return patterns
}

const (
	mixedPath  = "/v1/produce"
	topicsPath = "/v1/consume"
	acksPath   = "/v1/ack"
)

const (
	patternProduce  = "POST /v1/topics/{topic}/produce"
	patternBatch    = "POST /v1/topics/{topic}/produce/batch"
	patternMixed    = "POST " + mixedPath
	patternConsume  = "GET /v1/topics/{topic}/consume"
	patternTopics   = "POST " + topicsPath
	patternAcks     = "POST " + acksPath
	patternDescribe = "GET /v1/topics/{topic}"
	patternDelete   = "DELETE /v1/topics/{topic}"
	patternAck      = "POST /v1/topics/{topic}/ack"
	patternRedrive  = "POST /v1/topics/{topic}/redrive"
)

func (s *Server) messageRoutes() []route {
	return []route{
		{patternProduce, s.produce},
		{patternBatch, s.produceBatch},
		{patternMixed, s.produceMixed},
		{patternConsume, s.consume},
		{patternTopics, s.consumeTopics},
		{patternAck, s.ack},
		{patternAcks, s.ackTopics},
		{patternRedrive, s.redrive},
		{"POST " + messagesPath + "/restore", s.restoreMessages},
	}
}

// hotRoute identifies one of the data-plane routes, which serve nearly all requests.
type hotRoute int

const (
	notHot hotRoute = iota
	hotProduce
	hotBatch
	hotMixed
	hotConsume
	hotTopics
	hotAck
	hotAcks
	hotDescribe // a worker begins with it, and would otherwise need another TLS handshake
	hotRoutes   // the length of an array indexed by hotRoute
)

var hotPatterns = [hotRoutes]string{
	hotProduce:  patternProduce,
	hotBatch:    patternBatch,
	hotMixed:    patternMixed,
	hotConsume:  patternConsume,
	hotTopics:   patternTopics,
	hotAck:      patternAck,
	hotAcks:     patternAcks,
	hotDescribe: patternDescribe,
}

// findHot matches a hot route and extracts its topic, saving the microsecond and the allocation
// that the mux would cost. path must not contain escapes.
func findHot(method, path string) (topic string, route hotRoute) {
	if method == http.MethodPost {
		switch path {
		case mixedPath:
			return "", hotMixed
		case topicsPath:
			return "", hotTopics
		case acksPath:
			return "", hotAcks
		}
	}
	rest, ok := strings.CutPrefix(path, "/v1/topics/")
	topic, action, _ := strings.Cut(rest, "/")
	if !ok || topic == "" || topic[0] == '.' { // the mux redirects /./ and /../
		return "", notHot
	}
	switch {
	case action == "produce" && method == http.MethodPost:
		return topic, hotProduce
	case action == "produce/batch" && method == http.MethodPost:
		return topic, hotBatch
	case action == "consume" && method == http.MethodGet:
		return topic, hotConsume
	case action == "ack" && method == http.MethodPost:
		return topic, hotAck
	case rest == topic && method == http.MethodGet:
		return topic, hotDescribe
	}
	return "", notHot
}

// isHot reports whether package plainhttp may serve the request.
func isHot(method, path string) bool {
	_, route := findHot(method, path)
	return route != notHot
}

// hotHandler returns the handler for a hot route, or nil if the request must go through the mux.
func (x *exchange) hotHandler() handler {
	if x.r.URL.RawPath != "" { // the path has escapes
		return nil
	}
	topic, route := findHot(x.r.Method, x.r.URL.Path)
	if route == notHot {
		return nil
	}
	x.topic = topic
	x.r.Pattern = hotPatterns[route]
	return x.s.hot[route]
}

func (s *Server) topicRoutes() []route {
	return []route{
		{"POST /v1/topics", s.withLongDeadline(s.createTopic)},
		{"GET /v1/topics", s.listTopics},
		{"POST /v1/apply", s.withLongDeadline(s.apply)},
		{patternDescribe, s.getTopic},
		{"GET /v1/topics/{topic}/backlog", s.getBacklog},
		{"PATCH /v1/topics/{topic}", s.patchTopic},
		{patternDelete, s.withLongDeadline(s.deleteTopic)},
		{"POST /v1/topics/{topic}/purge", s.withLongDeadline(s.purgeTopic)},
		{"POST /v1/topics/{topic}/pause", s.withLongDeadline(s.setDeliveryPaused(true))},
		{"POST /v1/topics/{topic}/resume", s.withLongDeadline(s.setDeliveryPaused(false))},
	}
}

// withLongDeadline extends the write deadline so that h can wait for an unresponsive member to be
// declared dead.
func (s *Server) withLongDeadline(h handler) handler {
	return func(x *exchange) error {
		until := x.s.broker.Env().Time().Add(cluster.EndWait + s.front.WriteTimeout)
		_ = http.NewResponseController(x).SetWriteDeadline(until) // not all writers support deadlines
		return h(x)
	}
}
