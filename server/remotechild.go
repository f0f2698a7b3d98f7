package server

import (
	"errors"
	"net/http"
	"slices"
	"strings"

	"narad/cluster/fanout"
	"narad/cluster/remote"
	"narad/engine"
	"narad/internal/base"
	"narad/internal/metastore"
)

// The API presents a remote child as a "stub": a topic without partitions, unknown to the engine.

// remoteLinkBody is the wire form of a link's remote settings. Only admins see the user names.
type remoteLinkBody struct {
	Name        string            `json:"name"`
	Topic       string            `json:"topic"`
	TargetID    string            `json:"target_id"`
	From        string            `json:"from"`
	Lanes       int               `json:"lanes"`
	Paused      bool              `json:"paused"`
	PauseReason string            `json:"pause_reason,omitempty"`
	PausedBy    string            `json:"paused_by,omitempty"`
	PausedAtMs  int64             `json:"paused_at_ms,omitempty"`
	Skip        map[int32][]int64 `json:"skip,omitempty"`
	CreatedBy   string            `json:"created_by,omitempty"`
}

func (x *exchange) remoteLinkBodyOf(l *metastore.Link) *remoteLinkBody {
	r := l.Remote
	b := &remoteLinkBody{
		Name: r.Name, Topic: r.Topic, TargetID: r.TargetID, From: r.From, Lanes: r.Lanes,
		Paused: l.Pause.Paused, PauseReason: l.Pause.Reason, PausedAtMs: l.Pause.AtMs,
		Skip: map[int32][]int64{},
	}
	for _, skip := range r.Skips {
		b.Skip[skip.Partition] = append(b.Skip[skip.Partition], skip.Offset)
	}
	if x.may(ActionAdmin, "", "") == nil {
		b.PausedBy, b.CreatedBy = l.Pause.By, r.CreatedBy
	}
	return b
}

func (x *exchange) remoteChildBody(t metastore.ParentLink) topicBody {
	b := topicBody{Name: t.Child, ID: base.Incarnation(t.Epoch), CreatedAt: t.Remote.CreatedAt}
	b.linksBody = x.hideLinks(childLinks(t.Parent, &t.Link))
	b.Remote = x.remoteLinkBodyOf(&t.Link)
	return b
}

// remoteChild looks up a remote child by name.
func (s *Server) remoteChild(name string) (metastore.ParentLink, bool) {
	if s.opts.Remotes == nil {
		return metastore.ParentLink{}, false
	}
	return s.queue.Metastore().State().RemoteChild(name)
}

// pathRemoteChild returns the child named in the path, if it is remote.
func (x *exchange) pathRemoteChild() (metastore.ParentLink, bool) {
	t, found := x.s.remoteChild(x.r.PathValue("child"))
	return t, found && t.Parent == x.topic
}

// editRemoteChild applies a change to a remote child and responds with its new state.
func (x *exchange) editRemoteChild(t metastore.ParentLink, change func(*remote.Remotes) error) error {
	if err := x.mayUseRemotes(); err != nil {
		return err
	}
	if err := change(x.s.opts.Remotes); err != nil {
		return remoteError(err)
	}
	if now, found := x.s.remoteChild(t.Child); found { // else it was detached after the change
		t = now
	}
	return x.value(http.StatusOK, x.remoteChildBody(t))
}

func (x *exchange) detachRemoteChild(t metastore.ParentLink) error {
	force, err := x.flagParam("force")
	if err != nil {
		return err
	}
	if _, err := x.managed(t.Parent); err != nil {
		return err
	}
	if err := x.s.opts.Remotes.Detach(t, force, x.guard); err != nil {
		return remoteError(err)
	}
	x.s.opts.Logger.Info("remote child detached",
		"topic", t.Parent, "child", t.Child, "force", force, "user", x.user)
	return x.noContent()
}

// asRemoteChild handles ErrTopicNotFound for a name that belongs to a remote child. Any other error
// is returned unchanged.
func (x *exchange) asRemoteChild(err error) error {
	if err == nil || !errors.Is(err, engine.ErrTopicNotFound) {
		return err
	}
	t, found := x.s.remoteChild(x.topic)
	switch pattern := x.r.Pattern; {
	case !found:
		return err
	case pattern == patternDelete:
		return x.detachRemoteChild(t)
	case x.may(ActionRead, t.Child, "") != nil:
		return x.forbidden(ActionRead, t.Child)
	case pattern == patternDescribe:
		return x.value(http.StatusOK, describedBody{topicBody: x.remoteChildBody(t), PartitionStats: []partitionBody{}})
	case (pattern == patternProduce || pattern == patternBatch) && x.s.opts.Observer != nil:
		x.s.opts.Observer.ProduceRefused(t.Parent, "remote_child")
	}
	return &Error{Status: http.StatusConflict, Text: t.Child + " is a remote child of " + t.Parent +
		"; its messages are in another cluster"}
}

// topicsAfter returns up to limit topics and remote children that the user may read, sorted by
// name. It filters first, because a page token, or even a gap, would reveal the other names.
func (x *exchange) topicsAfter(after string, limit int) (all []topicBody) {
	state := x.s.users().State()
	for t := range state.AllTopics() {
		if len(all) == limit {
			break
		}
		if t.Name > after && x.may(ActionRead, t.Name, t.Owner) == nil {
			all = append(all, x.topicBodyOf(t))
		}
	}
	for _, t := range state.RemoteChildren() {
		if t.Child > after && x.may(ActionRead, t.Child, "") == nil {
			all = append(all, x.remoteChildBody(t))
		}
	}
	slices.SortFunc(all, func(a, b topicBody) int { return strings.Compare(a.Name, b.Name) })
	return all[:min(len(all), limit)]
}

func valueOr[T any](given *T, fallback T) T {
	if given == nil {
		return fallback
	}
	return *given
}

func (s *Server) attachRemote(x *exchange, parent metastore.Topic, q *attachRequest) error {
	if err := x.mayUseRemotes(); err != nil {
		return err
	}
	spec := remote.Spec{Child: q.Child, DelayMs: q.DelayMs, DryRun: valueOr(q.DryRun, false)}
	spec.RemoteLink = metastore.RemoteLink{
		Name: q.Remote, Topic: valueOr(q.RemoteTopic, parent.Name), CreatedBy: x.user,
		From: valueOr(q.From, remote.FromAttach), Lanes: valueOr(q.Lanes, 1),
	}
	a, err := s.opts.Remotes.Attach(parent, spec, x.guard)
	if err != nil {
		return remoteError(err)
	}
	stub := x.remoteChildBody(a.ParentLink)
	if spec.DryRun {
		return x.value(http.StatusOK, map[string]any{
			"dry_run": true, "attach_offsets": stub.AttachOffsets, "checks": a.Checks,
			"warnings": a.Warnings, "capabilities": a.Checks[0].Can,
		})
	}
	s.opts.Logger.Info("remote child attached",
		"topic", parent.Name, "child", q.Child, "remote", q.Remote, "user", x.user)
	return x.value(http.StatusCreated, struct {
		topicBody
		Warnings []string `json:"warnings,omitempty"`
	}{stub, a.Warnings})
}

// addRemote fills in the fields specific to a remote child.
func (x *exchange) addRemote(b *childBody, c *fanout.Child) {
	if c.Remote == nil || x.s.opts.Remotes == nil {
		return
	}
	b.Remote, b.Status = x.remoteLinkBodyOf(&c.Link), new(x.s.opts.Remotes.StatusOf(c))
	b.State = string(b.Status.State)
	for i, p := range c.Partitions {
		cursor := remote.CursorOf(c, p)
		b.Partitions[i].Cursor, b.Partitions[i].State = &cursor, string(cursor.State)
	}
}
