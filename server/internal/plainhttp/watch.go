package plainhttp

import (
	"context"
	"errors"
	"os"
	"time"
)

// watchedContext is the context of the requests of a connection. The connection is watched for a
// client that leaves only after somebody has called Done.
type watchedContext struct {
	context.Context
	conn *conn
}

func (w watchedContext) Done() <-chan struct{} {
	w.conn.watchClient()
	return w.Context.Done()
}

// watchClient reads from the connection while a handler runs. An error means that the client has
// left. Bytes belong to the next request.
func (c *conn) watchClient() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.inside || c.watch != nil {
		return
	}
	c.watch = make(chan struct{})
	c.readBy.arm(time.Time{})
	go c.watchUntil(c.watch)
}

func (c *conn) watchUntil(ended chan struct{}) {
	defer close(ended)
	var room [1]byte
	n, err := c.Read(room[:])
	if n > 0 {
		c.early = append(c.early, room[0])
	} else if !errors.Is(err, os.ErrDeadlineExceeded) { // this error comes from unwatch
		c.cancel()
	}
}

var longAgo = time.Unix(1, 0)

// unwatch ends the watch, if there is one. Afterwards no other goroutine reads. It must run before
// the answer is sent. Otherwise the watch would take the first byte of the next request.
func (c *conn) unwatch() {
	c.mu.Lock()
	c.inside = false
	watch := c.watch
	c.watch = nil
	c.mu.Unlock()
	if watch != nil {
		c.readBy.arm(longAgo)
		<-watch
	}
	if len(c.early) > 0 { // there is room where the head was
		rest := c.buf[c.at:]
		c.begun = int64(len(rest)) == c.body.left
		c.buf, c.at = append(append(c.buf[:0], rest...), c.early...), 0
		c.early = c.early[:0]
	}
}
