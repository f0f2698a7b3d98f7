package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"narad/client"
	"narad/cmd/internal/login"
	"narad/engine"
	"narad/engine/private"
	"narad/server/backup/messagefile"
	"narad/server/broker/schema"
)

// produceTarget is the topic to which an import, a restore or a salvage produces. They check all
// their messages first.
type produceTarget struct {
	client.Topic
	client   *client.Client
	children []client.Topic // those that the user may read
	checker  *schema.Checker
	isAdmin  bool // the user may send [client.Restored] messages
	// copiesAll gives the children copies even of the messages that have been in this topic before.
	copiesAll bool
}

// targetClient returns a client that makes no retries; see storeBatch.
func (a *app) targetClient() (*client.Client, error) {
	l, err := a.login()
	if err != nil {
		return nil, err
	}
	return a.clientWithAttempts(l, 1)
}

// openTarget describes a topic, and waits out an outage for up to wait.
func (a *app) openTarget(
	ctx context.Context, name string, wait time.Duration,
) (*produceTarget, error) {
	c, err := a.targetClient()
	if err != nil {
		return nil, err
	}
	t := &produceTarget{client: c, checker: schema.NewChecker(schema.CheckerOptions{})}
	err = a.retryOutage(ctx, wait, func() (err error) {
		if t.Topic, err = describeFully(ctx, c, name); err != nil {
			return err
		}
		_, err = c.Users(ctx) // only an admin may
		if t.isAdmin = err == nil; errors.Is(err, client.ErrForbidden) {
			return nil
		}
		return err
	})
	if errors.Is(err, client.ErrNotFound) {
		return nil, fmt.Errorf(`there is no topic %s: choose another, or run "narad topic add %[1]s"`, name)
	}
	if err != nil {
		return nil, err
	}
	for _, name := range t.Children {
		if child, err := c.Topic(ctx, name); err == nil {
			t.children = append(t.children, child)
		}
	}
	return t, nil
}

// describeFully returns a topic, after waiting briefly for the statistics of all its partitions. A
// node leaves out those of one that it is opening, whose messages a salvage would produce again.
func describeFully(ctx context.Context, c *client.Client, name string) (client.Topic, error) {
	for deadline := time.Now().Add(3 * time.Second); ; time.Sleep(50 * time.Millisecond) {
		t, err := c.Topic(ctx, name)
		if err != nil || reportOf(t).Unavailable == 0 || time.Now().After(deadline) {
			return t, err
		}
	}
}

// outgoing returns the message of a line, with all that the user and the topic let it keep.
func (t *produceTarget) outgoing(line *messagefile.Line) client.Restored {
	m := client.Restored{Outgoing: line.Outgoing(time.Now())}
	m.NoCopies = t.Role == "parent" && !t.copiesAll && line.WasIn(t.Name)
	if t.isAdmin && t.Tracked && t.staysDead(line) && line.DeadLetter.Topic != "" {
		m.DeadLetter = line.DeadLetter
	}
	if t.Ordered && !t.isAdmin {
		m.Delay = 0
	}
	return m
}

// staysDead reports whether a line is a dead letter that is not returning to where it has failed.
func (t *produceTarget) staysDead(line *messagefile.Line) bool {
	return line.DeadLetter != nil && line.DeadLetter.Topic != t.Name
}

// needsAdmin reports whether a produce would refuse m, or lose a part of it.
func (t *produceTarget) needsAdmin(m client.Restored) bool {
	return m.DeadLetter != nil || m.NoCopies || m.Token != "" || m.Dedup != nil ||
		t.FanoutDelayMs > 0 || t.Ordered && (m.Delay > 0 || len(m.Key) == 0)
}

// send stores a batch, as a plain produce if that will do.
func (t *produceTarget) send(ctx context.Context, batch []client.Restored) error {
	if slices.ContainsFunc(batch, t.needsAdmin) {
		return t.client.RestoreBatch(ctx, t.Name, batch)
	}
	plain := make([]client.Outgoing, len(batch))
	for i := range batch {
		plain[i] = batch[i].Outgoing
	}
	return t.client.ProduceBatch(ctx, t.Name, plain)
}

// targetLosses counts the messages of which a produce cannot keep everything.
type targetLosses struct{ deadLetters, dueTimes, copies int }

func (a *app) noteLosses(t *produceTarget, l targetLosses) {
	if l.deadLetters > 0 {
		a.note("%d messages are produced without their dead-letter details, which need an admin, "+
			"a tracked topic and the name of their source", l.deadLetters)
	}
	if l.dueTimes > 0 {
		a.note("%d messages with a delay or backoff are due at once, because %s is ordered and "+
			"the user is no admin", l.dueTimes, t.Name)
	}
	if l.copies > 0 {
		a.note("the children of %s get no copies of the %d messages that have been in it before: "+
			"import the children's own exports, or pass --copy-to-children", t.Name, l.copies)
	}
}

// check returns the reason for which the server would reject a message, with the remedy.
func (t *produceTarget) check(ctx context.Context, line *messagefile.Line, losses *targetLosses) error {
	m := t.outgoing(line)
	if t.staysDead(line) && m.DeadLetter == nil {
		losses.deadLetters++
	}
	if m.Delay == 0 && line.DueMs > time.Now().UnixMilli() {
		losses.dueTimes++
	}
	if m.NoCopies {
		losses.copies++
	}
	if err := checkMessage(m); err != nil {
		return err
	}
	switch {
	case !t.Tracked && needsTracked(m.Outgoing):
		return fmt.Errorf(`a message with an ID, a header or a due time needs a tracked topic: `+
			`run "narad topic edit %s --tracked"`, t.Name)
	// Only a dead letter or a redriven job can have got into an ordered topic without a key.
	case t.Ordered && len(m.Key) == 0 && !(t.isAdmin && line.WasIn(t.Name)):
		return fmt.Errorf("a message has no key, and %s is ordered: choose another topic", t.Name)
	}
	if m.Delay > 0 {
		receivers := []client.Topic{t.Topic}
		if !m.NoCopies {
			receivers = append(receivers, t.children...)
		}
		for _, topic := range receivers {
			if expiresWithin(topic, m.Delay) {
				return fmt.Errorf("a message is due in %v: raise the retention of %s, or turn its --expire off",
					m.Delay.Round(time.Second), topic.Name)
			}
		}
	}
	if t.SchemaVersion == 0 {
		return nil
	}
	key := schema.Key{Topic: t.Name, ID: t.ID, Version: t.SchemaVersion}
	if err := t.checker.Check(ctx, new(schema.Request), key, t.Schema, m.Payload); err != nil {
		return fmt.Errorf("the schema of %s rejects a message (%w): choose another topic", t.Name, err)
	}
	return nil
}

func needsTracked(m client.Outgoing) bool {
	return m.ID != "" || m.Delay > 0 || len(m.Headers) > 0 || len(m.Attributes) > 0
}

// expiresWithin reports whether t would remove a message before a delay is over.
func expiresWithin(t client.Topic, delay time.Duration) bool {
	// The server rounds a delay up.
	return t.Expires() && (delay+time.Millisecond-1).Milliseconds() >= t.RetentionMs
}

// checkMessage applies the limits that all topics have.
func checkMessage(m client.Restored) error {
	if d := m.DeadLetter; d != nil {
		if _, err := private.ParseDeadLetter(d.Topic, d.Reason, d.Failures, d.Error); err != nil {
			return err
		}
	}
	stored := engine.Message{Key: m.Key, Payload: m.Payload, ID: m.ID, Headers: m.Headers, Delay: m.Delay}
	for _, a := range m.Attributes {
		stored.Attributes = append(stored.Attributes, engine.Attribute{Name: a.Name, Type: a.Type, Value: string(a.Value)})
	}
	return engine.Private.CheckMessage(&stored)
}

// openInConfigDir opens or creates a private file next to the user's contexts.
func openInConfigDir(name string) (*os.File, error) {
	contexts, err := login.ContextsPath()
	if err != nil {
		return nil, err
	}
	dir := filepath.Dir(contexts)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	return os.OpenFile(filepath.Join(dir, name), os.O_RDWR|os.O_CREATE, 0o600)
}
