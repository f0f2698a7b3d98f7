package client

import (
	"context"
	"fmt"
	"net/http"
	"time"
)

// Children lists a parent's child topics, each of which receives a copy of its messages.
type Children struct {
	Parent   string  `json:"parent"`
	Children []Child `json:"children"`
}

// Child is one child topic.
type Child struct {
	Name        string `json:"name"`
	DelayMs     int64  `json:"delay_ms"`     // delay before a message is copied
	Lag         int64  `json:"lag_messages"` // parent messages not yet copied
	LagComplete bool   `json:"lag_complete"` // Lag covers all partitions
	// Dropped counts messages that the parent lost before they could be copied.
	Dropped int64  `json:"dropped_messages,omitempty"`
	State   string `json:"state,omitempty"` // "running", "paused", or a failure state
}

// Children returns the child topics of a topic.
func (c *Client) Children(ctx context.Context, name string) (k Children, err error) {
	err = c.get(ctx, topicPath(name, "/children"), "", &k)
	return k, err
}

// Cursor is how far a child has copied one partition of its parent.
type Cursor struct {
	Partition int   `json:"partition"`
	Next      int64 `json:"next_offset"` // the first record that it has not copied
}

// Cursors returns a child's cursor in each partition of its parent. The error matches
// [ErrUnavailable] if a node has not reported in time, and [ErrNotFound] if there is no such link.
func (c *Client) Cursors(ctx context.Context, parent, child string) ([]Cursor, error) {
	var list struct {
		Children []struct {
			Child
			Partitions []Cursor `json:"partitions"`
		} `json:"children"`
	}
	if err := c.get(ctx, topicPath(parent, "/children"), "partitions=true", &list); err != nil {
		return nil, err
	}
	for _, k := range list.Children {
		if k.Name == child && !k.LagComplete {
			return nil, fmt.Errorf("%w: the state of some partitions of %s is not known", ErrUnavailable, parent)
		}
		if k.Name == child {
			return k.Partitions, nil
		}
	}
	return nil, fmt.Errorf("%w: %s is not a child of %s", ErrNotFound, child, parent)
}

// Attach links child to parent, so that it receives a copy of every message produced from now on,
// after the given delay. It returns the parent. If an attempt with an unknown outcome is retried,
// Attach may return [ErrExists] for the link it created. It also does for a child with fewer copies
// than its parent; see [AttachOptions.Force].
func (c *Client) Attach(
	ctx context.Context, parent, child string, delay time.Duration,
) (t Topic, err error) {
	op := call{method: http.MethodPost, path: topicPath(parent, "/children"), want: http.StatusOK}
	err = c.change(ctx, op, map[string]any{"child": child, "delay_ms": delay.Milliseconds()}, &t)
	return t, err
}

// Detach removes a link. The child keeps the messages it already has. Detach fails with [ErrExists]
// if the child still lacks some of its parent's.
func (c *Client) Detach(ctx context.Context, parent, child string) error {
	return c.delete(ctx, childPath(parent, child), lossQuery(false), 0)
}

// ForceDetach is like [Client.Detach], but abandons the messages that the child lacks.
func (c *Client) ForceDetach(ctx context.Context, parent, child string) error {
	return c.delete(ctx, childPath(parent, child), lossQuery(true), 0)
}

// Pause stops copying to a child until [Client.Resume]. It requires an admin.
func (c *Client) Pause(ctx context.Context, parent, child, reason string) error {
	_, err := c.Link(parent, child).Pause(ctx, reason)
	return err
}

// Resume restarts copying to a paused child from where it left off. It requires an admin.
func (c *Client) Resume(ctx context.Context, parent, child string) error {
	_, err := c.Link(parent, child).Resume(ctx, false)
	return err
}
