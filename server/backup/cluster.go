package backup

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"narad/client"
	"narad/internal/metastore"
	"narad/server/broker"
	"narad/server/declare/terms"
)

// DefaultWait is a [Cluster.Wait] that outlasts the restart of a node.
const DefaultWait = time.Minute

// outagePoll is the wait between two attempts during an outage.
const outagePoll = 500 * time.Millisecond

// ErrInterrupted is returned by a call whose context has ended.
var ErrInterrupted = errors.New("interrupted")

// errUnsupported refuses nodes whose lists and descriptions could hide a missing message.
var errUnsupported = errors.New("a node runs a release that is too old for this command: " +
	"use the command of that release, or upgrade the nodes first")

// Cluster is the cluster that one command works on. Its methods must not run concurrently.
type Cluster struct {
	// Client must make no retries of its own if it is to store messages; see [Target.Store].
	Client *client.Client
	// Wait is how long each step waits for a node that is down.
	Wait time.Duration
	// Note, unless it is nil, gets what the user should know. Calls do not overlap.
	Note func(format string, args ...any)
	// NewProgress, unless it is nil, is called for each step that may take long.
	NewProgress func(inBytes bool) Progress

	noting sync.Mutex
	skew   time.Duration // how far the nodes' clocks are ahead of this machine's; set by learn
}

// Progress shows how far a step has got.
type Progress interface {
	Set(done, total int64)
	Clear()
}

type noProgress struct{}

func (noProgress) Set(int64, int64) {}
func (noProgress) Clear()           {}

func (c *Cluster) newProgress(inBytes bool) Progress {
	if c.NewProgress == nil {
		return noProgress{}
	}
	return c.NewProgress(inBytes)
}

func (c *Cluster) note(format string, args ...any) {
	c.noting.Lock()
	defer c.noting.Unlock()
	if c.Note != nil {
		c.Note(format, args...)
	}
}

// learn asks for the cluster's time, and checks that its release is supported.
func (c *Cluster) learn(ctx context.Context) error {
	return c.retry(ctx, func() error {
		var about struct {
			NowMs int64 `json:"now_ms"`
			Level int   `json:"feature_level"`
		}
		asked := time.Now()
		err := c.get(ctx, "/v1/about", nil, &about)
		if hasCode(err, "route_not_found") || err == nil && about.Level < metastore.OldestPeerLevel {
			return errUnsupported
		} else if err != nil {
			return err
		}
		// The node has read its clock at some time during the call. Of the skews that this allows,
		// the smallest is the most likely.
		read := time.UnixMilli(about.NowMs)
		lowest, highest := time.Until(read), read.Add(time.Millisecond).Sub(asked)
		c.skew = min(max(lowest, 0), highest)
		return nil
	})
}

// Skew returns how far the nodes' clocks were ahead of this machine's in the last command.
func (c *Cluster) Skew() time.Duration { return c.skew }

// now returns the nodes' time. Every time in a file is by their clocks, because the machines that
// write and read it need not agree with them, or with each other.
func (c *Cluster) now() time.Time { return time.Now().Add(c.skew) }

func (c *Cluster) get(ctx context.Context, path string, query url.Values, into any) error {
	return c.Client.Call(ctx, http.MethodGet, path, query, nil, into)
}

func topicPath(name string) string { return "/v1/topics/" + url.PathEscape(name) }

// retry repeats a call for up to c.Wait, for as long as its error may end with a restart, a
// failover or the progress of workers. It returns the last error, or ErrInterrupted.
func (c *Cluster) retry(ctx context.Context, call func() error) error {
	deadline := time.Now().Add(c.Wait)
	for attempt := 1; ; attempt++ {
		err := call()
		switch {
		case err != nil && ctx.Err() != nil:
			return ErrInterrupted
		case err == nil || !isOutage(err) || !time.Now().Before(deadline):
			return err
		}
		if attempt == 1 {
			c.note("retrying for up to %s: %v", terms.Duration(c.Wait), err)
		}
		if err := sleep(ctx, outagePoll); err != nil {
			return err
		}
	}
}

func isOutage(err error) bool {
	kinds := []error{
		client.ErrNoResponse, client.ErrUnavailable, client.ErrServer, client.ErrTooMany,
		client.ErrTopicFull,
	}
	return slices.ContainsFunc(kinds, func(kind error) bool { return errors.Is(err, kind) })
}

func hasCode(err error, code broker.Code) bool {
	e, ok := errors.AsType[*client.Error](err)
	return ok && e.Code == string(code)
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ErrInterrupted
	}
}

// concurrency is how many topics are worked on at once. Their requests mostly wait for other nodes.
// It also bounds the open files, and the pages in memory.
const concurrency = 4

// inParallel calls do for each item, and stops at the first error.
func inParallel[T any](ctx context.Context, items []T, do func(context.Context, T) error) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(concurrency)
	for _, item := range items {
		group.Go(func() error {
			if ctx.Err() != nil {
				return ErrInterrupted
			}
			return do(ctx, item)
		})
	}
	return group.Wait()
}
