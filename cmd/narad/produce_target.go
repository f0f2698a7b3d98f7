package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"narad/client"
	"narad/cmd/internal/login"
	"narad/cmd/narad/messagefile"
	"narad/engine"
	"narad/server/broker/schema"
)

// produceTarget is the topic to which an import or a salvage produces. Both check all their
// messages against it first.
type produceTarget struct {
	client.Topic
	client   *client.Client
	children []client.Topic // those that the user may read
	checker  *schema.Checker
}

// openTarget describes a topic, and waits out an outage for up to wait.
func (a *app) openTarget(
	ctx context.Context, name string, wait time.Duration,
) (*produceTarget, error) {
	l, err := a.login()
	if err != nil {
		return nil, err
	}
	c, err := a.clientWithAttempts(l, 1) // see storeBatch
	if err != nil {
		return nil, err
	}
	var topic client.Topic
	err = a.retryOutage(ctx, wait, func() (err error) {
		topic, err = describeFully(ctx, c, name)
		return err
	})
	if errors.Is(err, client.ErrNotFound) {
		return nil, fmt.Errorf(`there is no topic %s: choose another, or run "narad topic add %[1]s"`, name)
	}
	if err != nil {
		return nil, err
	}
	t := &produceTarget{Topic: topic, client: c, checker: schema.NewChecker(schema.CheckerOptions{})}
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

func (t *produceTarget) outgoing(line *messagefile.Line) client.Outgoing {
	m := line.Outgoing(time.Now())
	if t.Ordered {
		m.Delay = 0
	}
	return m
}

// targetLosses counts the messages of which a produce cannot keep everything.
type targetLosses struct{ deadLetters, dueTimes int }

func (a *app) noteLosses(t *produceTarget, l targetLosses) {
	if l.deadLetters > 0 {
		a.note("%d messages are produced without their dead-letter details", l.deadLetters)
	}
	if l.dueTimes > 0 {
		a.note("%d messages with a delay or backoff are due at once, because %s is ordered", l.dueTimes, t.Name)
	}
}

// check returns the reason for which the server would reject a message, with the remedy.
func (t *produceTarget) check(ctx context.Context, line *messagefile.Line, losses *targetLosses) error {
	if line.DeadLetter != nil {
		losses.deadLetters++
	}
	if t.Ordered && line.DueMs > time.Now().UnixMilli() {
		losses.dueTimes++
	}
	m := t.outgoing(line)
	if err := checkMessage(m); err != nil {
		return err
	}
	switch {
	case !t.Tracked && (m.ID != "" || m.Delay > 0 || len(m.Headers) > 0 || len(m.Attributes) > 0):
		return fmt.Errorf(`a message with an ID, a header or a due time needs a tracked topic: `+
			`run "narad topic edit %s --tracked"`, t.Name)
	case t.Ordered && len(m.Key) == 0:
		return fmt.Errorf("a message has no key, and %s is ordered: choose another topic", t.Name)
	}
	if m.Delay > 0 {
		for _, topic := range append([]client.Topic{t.Topic}, t.children...) {
			if topic.Expires() && m.Delay.Milliseconds() >= topic.RetentionMs {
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

// checkMessage applies the limits that all topics have.
func checkMessage(m client.Outgoing) error {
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
