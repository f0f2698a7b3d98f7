package client

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"time"
)

// Link manages the copying from a parent to one child, which may be in another cluster. Its changes
// return the server's response, which the reference of the HTTP API describes.
type Link struct {
	client        *Client
	parent, child string
}

// Link names a link, which need not exist. It sends no request.
func (c *Client) Link(parent, child string) Link { return Link{c, parent, child} }

// AttachOptions configures [Link.Attach]. The pointers need Remote, and nil selects their defaults.
type AttachOptions struct {
	Delay       time.Duration `json:"-"`                      // before each message is copied
	Remote      string        `json:"remote,omitempty"`       // the cluster to copy to, if not this one
	RemoteTopic *string       `json:"remote_topic,omitempty"` // default: the parent's name
	From        *string       `json:"from,omitempty"`         // "attach", "unconsumed" or "earliest"
	Lanes       *int          `json:"lanes,omitempty"`        // concurrent requests, 1 to 8
	DryRun      *bool         `json:"dry_run,omitempty"`      // only makes the checks
	// Force accepts a child in this cluster that has fewer copies than its parent.
	Force bool `json:"-"`
}

// Attach creates the link; see [Client.Attach].
func (l Link) Attach(ctx context.Context, o AttachOptions) (response json.RawMessage, err error) {
	var query url.Values
	if o.Force {
		query = url.Values{"force": {"true"}}
	}
	err = l.client.Call(ctx, http.MethodPost, topicPath(l.parent, "/children"), query, struct {
		Child   string `json:"child"`
		DelayMs int64  `json:"delay_ms,omitempty"`
		AttachOptions
	}{l.child, o.Delay.Milliseconds(), o}, &response)
	return response, err
}

// Pause stops the copying until [Link.Resume]. It requires an admin.
func (l Link) Pause(ctx context.Context, reason string) (json.RawMessage, error) {
	return l.post(ctx, childPath(l.parent, l.child)+"/pause", struct {
		Reason string `json:"reason"`
	}{reason})
}

// Resume restarts the copying where it left off. With acceptTarget it does so even if the remote
// topic was recreated. It requires an admin.
func (l Link) Resume(ctx context.Context, acceptTarget bool) (json.RawMessage, error) {
	return l.post(ctx, childPath(l.parent, l.child)+"/resume", struct {
		AcceptTarget bool `json:"accept_target"`
	}{acceptTarget})
}

// Position is the place of a message in a parent.
type Position struct {
	Partition int   `json:"partition"`
	Offset    int64 `json:"offset"`
}

// Skip drops the message that blocks a remote child. It requires an admin.
func (l Link) Skip(ctx context.Context, at Position) (json.RawMessage, error) {
	return l.post(ctx, childPath(l.parent, l.child)+"/skip", at)
}

func (l Link) post(ctx context.Context, path string, body any) (response json.RawMessage, err error) {
	err = l.client.Call(ctx, http.MethodPost, path, nil, body, &response)
	return response, err
}

// LinkStatus is the progress of a link.
type LinkStatus struct {
	Child
	Paused bool `json:"paused"`
	// SourceDrained means that the parent's consumers have acked all messages from before a remote
	// child was attached.
	SourceDrained bool      `json:"source_drained"`
	BlockedAt     *Position `json:"blocked_at"` // the message that a remote child rejects, or nil
}

// Status returns the link's progress, or [ErrNotFound].
func (l Link) Status(ctx context.Context) (LinkStatus, error) {
	var list struct {
		Children []LinkStatus `json:"children"`
	}
	if err := l.client.get(ctx, topicPath(l.parent, "/children"), "", &list); err != nil {
		return LinkStatus{}, err
	}
	for _, s := range list.Children {
		if s.Name == l.child {
			return s, nil
		}
	}
	return LinkStatus{}, fmt.Errorf("%w: %s is not a child of %s", ErrNotFound, l.child, l.parent)
}

// ChildrenJSON is like [Client.Children], but returns the server's whole response. With partitions,
// that has each child's cursors.
func (c *Client) ChildrenJSON(ctx context.Context, name string, partitions bool) (json.RawMessage, error) {
	var q params
	if partitions {
		q.add("partitions", "true")
	}
	var response json.RawMessage
	err := c.get(ctx, topicPath(name, "/children"), q.String(), &response)
	return response, err
}
