package server

import (
	"errors"
	"net/http"
	"strings"
	"unicode"

	"narad/cluster/remote"
	"narad/internal/metastore"
	"narad/internal/phrase"
	"narad/server/broker"
	"narad/server/internal/httpfront"
)

var (
	errOwnChild   = badRequest("a topic cannot be its own child")
	errNotBlocked = rejection(broker.CodeConflict, "this child is not blocked on a record")
)

func (s *Server) childRoutes() []route {
	return []route{
		{"POST /v1/topics/{topic}/children", s.withLongDeadline(s.attachChild)},
		{"GET /v1/topics/{topic}/children", s.listChildren},
		{"DELETE /v1/topics/{topic}/children/{child}", s.withLongDeadline(s.detachChild)},
		{"POST /v1/topics/{topic}/children/{child}/pause", s.pauseChild},
		{"POST /v1/topics/{topic}/children/{child}/resume", s.withLongDeadline(s.resumeChild)},
		{"POST /v1/topics/{topic}/children/{child}/skip", s.skipRecord},
	}
}

// attachRequest is the body of POST /v1/topics/{topic}/children.
type attachRequest struct {
	Child       string  `json:"child"`
	DelayMs     int64   `json:"delay_ms"`
	Remote      string  `json:"remote"`
	RemoteTopic *string `json:"remote_topic"`
	From        *string `json:"from"`
	Lanes       *int    `json:"lanes"`
	DryRun      *bool   `json:"dry_run"`
}

// maxDelayMs is the maximum fan-out delay, one year, in milliseconds.
const maxDelayMs = metastore.MaxDelayMs

func badDelay(field string, ms int64) error {
	return badf("%v is %v, must be between 0 and %v",
		phrase.Field(field), phrase.Millis(ms), phrase.Millis(maxDelayMs))
}

// childRequest decodes the body of a children route. These routes respond 400 rather than 413 to an
// oversized body.
func (x *exchange) childRequest(into any) error {
	body, err := x.body(maxBody)
	if errors.Is(err, httpfront.ErrBodyTooLarge) {
		return badf("%s", err)
	}
	if err != nil || len(body) == 0 {
		return err
	}
	return decodeStrict(body, into)
}

// attachChild links an existing topic, or a topic in another cluster, to the parent in the path.
func (s *Server) attachChild(x *exchange) error {
	var req attachRequest
	if err := x.childRequest(&req); err != nil {
		return err
	}
	if err := req.check(x.topic); err != nil {
		return err
	}
	if req.Remote != "" {
		return s.attachRemote(x, &req)
	}
	force, err := x.flagParam("force")
	if err != nil {
		return err
	}
	link := broker.NewLink{Parent: x.topic, DelayMs: req.DelayMs, FewerCopies: force}
	parent, err := x.call.AttachChild(req.Child, link)
	if err != nil {
		return err
	}
	return x.value(http.StatusOK, x.topicBodyOf(&parent))
}

// check validates the request without looking at any topic.
func (q *attachRequest) check(parent string) error {
	hasRemoteSettings := q.RemoteTopic != nil || q.From != nil || q.Lanes != nil || q.DryRun != nil
	switch {
	case q.Child == "":
		return badf("child is required")
	case q.Child == parent && q.Remote == "":
		return errOwnChild
	case q.DelayMs < 0 || q.DelayMs > maxDelayMs:
		return badDelay("delay_ms", q.DelayMs)
	case q.Remote == "" && hasRemoteSettings:
		return badf("{remote_topic}, {from}, {lanes} and {dry_run} require {remote}")
	}
	if err := metastore.ValidateName(q.Child); err != nil {
		return badf("child: %s", err)
	}
	return nil
}

// detachChild removes a fan-out link.
func (s *Server) detachChild(x *exchange) error {
	force, err := x.flagParam("force")
	if err != nil {
		return err
	}
	if link, found := x.pathRemoteChild(); found {
		return x.detachRemoteChild(link)
	}
	if err := x.call.DetachChild(x.topic, x.r.PathValue("child"), force); err != nil {
		return err
	}
	return x.noContent()
}

// adminChildRequest decodes an admin-only request about a child and returns the parent topic.
func (s *Server) adminChildRequest(x *exchange, request any) (metastore.Topic, error) {
	if err := x.call.RequireAdmin(); err != nil {
		return metastore.Topic{}, err
	}
	if err := x.childRequest(request); err != nil {
		return metastore.Topic{}, err
	}
	parent, err := s.node.Topic(x.topic)
	if err != nil {
		return metastore.Topic{}, err
	}
	if s.children == nil {
		return metastore.Topic{}, metastore.ErrNotAttached
	}
	return parent, nil
}

func (s *Server) pauseChild(x *exchange) error {
	var req struct {
		Reason string `json:"reason"`
	}
	parent, err := s.adminChildRequest(x, &req)
	if err != nil {
		return err
	}
	unprintable := func(r rune) bool { return !unicode.IsPrint(r) }
	if len(req.Reason) > metastore.MaxPauseReason || strings.ContainsFunc(req.Reason, unprintable) {
		return badf("{reason} must be at most %d bytes of printable text", metastore.MaxPauseReason)
	}
	return s.setPause(x, parent, metastore.Pause{
		Paused: true, Reason: req.Reason, By: x.call.User(), AtMs: x.s.broker.Env().Time().UnixMilli(),
	})
}

func (s *Server) resumeChild(x *exchange) error {
	var req struct {
		AcceptTarget bool `json:"accept_target"` // remote children only
	}
	parent, err := s.adminChildRequest(x, &req)
	if err != nil {
		return err
	}
	if t, found := x.pathRemoteChild(); found {
		return x.editRemoteChild(t, func(m *remote.Remotes) error {
			return m.Resume(t, req.AcceptTarget, x.call.Guard)
		})
	}
	return s.setPause(x, parent, metastore.Pause{})
}

// setPause pauses or resumes a link and responds with the child topic.
func (s *Server) setPause(x *exchange, parent metastore.Topic, pause metastore.Pause) error {
	if t, found := x.pathRemoteChild(); found {
		return x.editRemoteChild(t, func(m *remote.Remotes) error {
			return m.Pause(t, pause, x.call.Guard)
		})
	}
	name := x.r.PathValue("child")
	if err := s.children.SetPause(parent, name, pause, x.call.Guard); err != nil {
		return err
	}
	child, err := s.node.Topic(name)
	if err != nil { // the change succeeded, even if the child has been deleted since
		child = metastore.Topic{Name: name}
	}
	return x.value(http.StatusOK, x.topicBodyOf(&child))
}

// skipRecord skips a record that a remote child keeps rejecting. Local children never reject
// records.
func (s *Server) skipRecord(x *exchange) error {
	var req struct {
		Partition *int32 `json:"partition"`
		Offset    *int64 `json:"offset"`
	}
	parent, err := s.adminChildRequest(x, &req)
	if err != nil {
		return err
	}
	if _, ok := s.state().Link(parent.Name, x.r.PathValue("child")); !ok {
		return metastore.ErrNotAttached
	}
	t, found := x.pathRemoteChild()
	switch {
	case !found:
		return errNotBlocked
	case req.Partition == nil || req.Offset == nil:
		return badf("partition and offset are required")
	}
	record := metastore.Skip{Partition: *req.Partition, Offset: *req.Offset}
	return x.editRemoteChild(t, func(m *remote.Remotes) error {
		return m.Skip(t, record, x.call.Guard)
	})
}
