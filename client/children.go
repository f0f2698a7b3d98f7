package client

import (
	"context"
	"net/http"
	"net/url"
	"time"
)

// Children lists the child topics of a parent. Each child gets a copy of the parent's messages.
type Children struct {
	Parent   string  `json:"parent"`
	Children []Child `json:"children"`
}

// Child is one child topic.
type Child struct {
	Name        string `json:"name"`
	DelayMs     int64  `json:"delay_ms"`     // how long copies are delayed
	Lag         int64  `json:"lag_messages"` // messages of the parent that are not copied yet
	LagComplete bool   `json:"lag_complete"` // Lag covers all partitions
	// Dropped counts the messages that the parent lost before they were copied.
	Dropped int64  `json:"dropped_messages,omitempty"`
	State   string `json:"state,omitempty"` // "running", "paused", or the name of a trouble
}

// Children returns the child topics of a topic.
func (c *Client) Children(ctx context.Context, name string) (k Children, err error) {
	return k, c.get(ctx, topicPath(name, "/children"), "", &k)
}

// Attach makes child get a copy of each message that is produced to parent from now on, after the
// delay. It returns the parent. After a try with an unknown outcome it may return [ErrExists]
// although it has made the link itself.
func (c *Client) Attach(ctx context.Context, parent, child string, delay time.Duration) (t Topic, err error) {
	op := call{method: http.MethodPost, path: topicPath(parent, "/children"), want: http.StatusOK}
	return t, c.change(ctx, op, map[string]any{"child": child, "delay_ms": delay.Milliseconds()}, &t)
}

// Detach ends a link. The child keeps its messages and gets no more.
func (c *Client) Detach(ctx context.Context, parent, child string) error {
	return c.delete(ctx, childPath(parent, child), 0)
}

// Pause stops the copies to a child until [Client.Resume]. Only administrators may call it.
func (c *Client) Pause(ctx context.Context, parent, child, reason string) error {
	op := call{method: http.MethodPost, path: childPath(parent, child) + "/pause", want: http.StatusOK}
	return c.change(ctx, op, map[string]string{"reason": reason}, nil)
}

// Resume lets a paused child catch up.
func (c *Client) Resume(ctx context.Context, parent, child string) error {
	op := call{method: http.MethodPost, path: childPath(parent, child) + "/resume", want: http.StatusOK}
	return c.change(ctx, op, struct{}{}, nil)
}

func childPath(parent, child string) string {
	return topicPath(parent, "/children/"+url.PathEscape(child))
}
