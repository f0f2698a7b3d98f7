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
	"narad/server/broker"
	"narad/server/broker/auth"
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

func (x *exchange) remoteLinkBodyOf(parent string, l *metastore.Link) *remoteLinkBody {
	r := l.Remote
	b := &remoteLinkBody{
		Name:        r.Name,
		Topic:       r.Topic,
		TargetID:    r.TargetID,
		From:        r.From,
		Lanes:       r.Lanes,
		Paused:      l.Pause.Paused,
		PauseReason: l.Pause.Reason,
		PausedAtMs:  l.Pause.AtMs,
		Skip:        map[int32][]int64{},
	}
	if r.Topic == parent && !x.call.MaySee(parent) { // by default the target has the parent's name
		b.Topic = ""
	}
	for _, skip := range r.Skips {
		b.Skip[skip.Partition] = append(b.Skip[skip.Partition], skip.Offset)
	}
	if x.call.RequireAdmin() == nil {
		b.PausedBy = l.Pause.By
		b.CreatedBy = r.CreatedBy
	}
	return b
}

// remoteChildBody returns the stub for a remote child. The link's epoch serves as its ID.
func (x *exchange) remoteChildBody(t metastore.ParentLink) topicBody {
	var b topicBody
	b.Name, b.ID, b.CreatedAt = t.Child, base.Incarnation(t.Epoch), t.Remote.CreatedAt
	b.linksBody = x.hideLinks(childLinks(t.Parent, &t.Link))
	b.Remote = x.remoteLinkBodyOf(t.Parent, &t.Link)
	return b
}

// remoteChild looks up a remote child by name.
func (s *Server) remoteChild(name string) (metastore.ParentLink, bool) {
	if s.remotes == nil {
		return metastore.ParentLink{}, false
	}
	return s.state().RemoteChild(name)
}

// pathRemoteChild returns the child named in the path, if it is remote.
func (x *exchange) pathRemoteChild() (metastore.ParentLink, bool) {
	t, found := x.s.remoteChild(x.r.PathValue("child"))
	return t, found && t.Parent == x.topic
}

// editRemoteChild applies a change to a remote child and responds with its new state.
func (x *exchange) editRemoteChild(t metastore.ParentLink, edit func(*remote.Remotes) error) error {
	if err := x.mayUseRemotes(); err != nil {
		return err
	}
	if err := edit(x.s.remotes); err != nil {
		return broker.RemoteError(err)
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
	if _, err := x.call.Managed(t.Parent); err != nil {
		return err
	}
	if err := x.s.remotes.Detach(t, force, x.call.Guard); err != nil {
		return broker.RemoteError(err)
	}
	x.s.logger.Info("remote child detached",
		"topic", t.Parent, "child", t.Child, "force", force, "user", x.call.User())
	return x.noContent()
}

// asRemoteChild handles ErrTopicNotFound for a name that belongs to a remote child: a delete
// detaches the child, a describe returns its stub, and other requests are refused. Any other error
// is returned unchanged.
func (x *exchange) asRemoteChild(err error) error {
	if err == nil || !errors.Is(err, engine.ErrTopicNotFound) {
		return err
	}
	t, found := x.s.remoteChild(x.topic)
	if !found {
		return err
	}
	if x.r.Pattern == patternDelete {
		return x.detachRemoteChild(t)
	}
	if err := x.call.Require(auth.Read, t.Child, ""); err != nil {
		return err
	}
	if x.r.Pattern == patternDescribe {
		stub := describedBody{topicBody: x.remoteChildBody(t), PartitionStats: []partitionBody{}}
		return x.value(http.StatusOK, stub)
	}
	return x.call.RefuseRemoteChild(t)
}

// topicsAfter returns up to limit topics and remote children that the user may read, sorted by
// name.
func (x *exchange) topicsAfter(after string, limit int) (all []topicBody, err error) {
	topics, remoteChildren, err := x.call.ListTopics(after, limit)
	if err != nil {
		return nil, err
	}
	for _, t := range topics {
		all = append(all, x.topicBodyOf(t))
	}
	for _, link := range remoteChildren {
		all = append(all, x.remoteChildBody(link))
	}
	slices.SortFunc(all, func(a, b topicBody) int { return strings.Compare(a.Name, b.Name) })
	return all[:min(len(all), limit)], nil
}

// attachRemote attaches a topic in another cluster as a child. A dry run only reports the checks.
func (s *Server) attachRemote(x *exchange, q *attachRequest) error {
	parent, err := x.call.Managed(x.topic)
	if err != nil {
		return err
	}
	if err := x.mayUseRemotes(); err != nil {
		return err
	}

	spec := remote.Spec{Child: q.Child, DelayMs: q.DelayMs, DryRun: orZero(q.DryRun)}
	spec.RemoteLink = metastore.RemoteLink{
		Name:      q.Remote,
		Topic:     valueOr(q.RemoteTopic, parent.Name),
		From:      valueOr(q.From, remote.FromAttach),
		Lanes:     valueOr(q.Lanes, 1),
		CreatedBy: x.call.User(),
	}
	a, err := s.remotes.Attach(parent, spec, x.call.Guard)
	if err != nil {
		return broker.RemoteError(err)
	}

	stub := x.remoteChildBody(a.ParentLink)
	if spec.DryRun {
		return x.value(http.StatusOK, map[string]any{
			"dry_run":        true,
			"attach_offsets": stub.AttachOffsets,
			"checks":         a.Checks,
			"warnings":       a.Warnings,
			"capabilities":   a.Checks[0].Can,
		})
	}
	s.logger.Info("remote child attached",
		"topic", parent.Name, "child", q.Child, "remote", q.Remote, "user", x.call.User())
	return x.value(http.StatusCreated, struct {
		topicBody
		Warnings []string `json:"warnings,omitempty"`
	}{stub, a.Warnings})
}

// addRemote fills in the fields specific to a remote child.
func (x *exchange) addRemote(b *childBody, c *fanout.Child) {
	if c.Remote == nil || x.s.remotes == nil {
		return
	}
	b.Remote = x.remoteLinkBodyOf(x.topic, &c.Link)
	b.Status = new(x.s.remotes.StatusOf(c))
	b.State = string(b.Status.State)
	for i, p := range c.Partitions {
		cursor := remote.CursorOf(c, p)
		b.Partitions[i].Cursor = &cursor
		b.Partitions[i].State = string(cursor.State)
	}
}
