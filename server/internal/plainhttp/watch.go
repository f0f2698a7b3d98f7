package plainhttp

import (
	"context"
	"errors"
	"os"
	"time"
)

// watchedContext is the request context for a connection. It starts watching for a disconnect only
// once Done is called.
type watchedContext struct {
	context.Context
	conn *conn
}

func (w watchedContext) Done() <-chan struct{} {
	w.conn.watchClient()
	return w.Context.Done()
}

// watchClient reads from the connection while a handler runs. An error means the client has
// disconnected; any data belongs to the next request.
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
	} else if !errors.Is(err, os.ErrDeadlineExceeded) { // a timeout comes from unwatch
		c.cancel()
	}
}

var longAgo = time.Unix(1, 0)

// unwatch stops the watcher, if any, so that no other goroutine is reading. It must run before the
// response is sent, or the watcher could take the first byte of the next request.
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
	if len(c.early) > 0 { // fits in the space that the head occupied
		rest := c.buf[c.at:]
		c.begun = int64(len(rest)) == c.body.left
		c.buf, c.at = append(append(c.buf[:0], rest...), c.early...), 0
		c.early = c.early[:0]
	}
}
