package main

import (
	"context"
	"slices"

	"narad/client"
)

// Jobs move between a topic and its dead-letter topic in both directions. Whichever of the two is
// listed first, a job can move from the second to the first in between, and be in neither list. So
// an export of both takes these steps:
//
//  1. Mark the end of each partition of the dead-letter topics.
//  2. List their open messages below the marks.
//  3. List the other topics.
//  4. List all that the dead-letter topics have stored from the marks on, finished or not.
//
// A job is accepted by its new topic before it is finished in the old one. If it enters any
// dead-letter topic after step 1, step 4 has it, however often it has moved since. Otherwise it
// stays in a dead-letter topic throughout step 2, or it is in its source before step 3 begins, and
// stays there. This also holds for a dead-letter topic that has several sources, or is itself one.

// writeTopics writes the messages and the trailer of each topic. After an error, a topic may have
// no trailer.
func (e *exporter) writeTopics(ctx context.Context, topics []*topicExport) (err error) {
	e.readsParent = map[string]bool{}
	var dead, others []*topicExport
	for _, t := range parentsFirst(topics) {
		e.readsParent[t.topic.Name] = t.topic.FanoutDelayMs > 0 || t.topic.LinkPaused
		isDead, err := t.isDeadLetterTopic(ctx, topics)
		if err != nil {
			return err
		}
		if isDead {
			dead = append(dead, t)
		} else {
			others = append(others, t)
		}
	}

	for _, t := range dead {
		if t.marks, err = e.markEnds(ctx, t.topic.Name); err != nil {
			return err
		}
	}
	for _, t := range slices.Concat(dead, others) {
		if err := t.writeMessages(ctx); err != nil {
			return err
		}
	}
	for _, t := range dead {
		removed, err := e.listSince(ctx, t.marks, t.add)
		if err != nil {
			return err
		}
		if len(removed) > 0 {
			e.omitRemoved(t.topic)
		}
	}

	// A job that one file lacks may belong to any of the topics, so all get the same omissions.
	for _, t := range topics {
		if err := t.w.End(e.omissions); err != nil {
			return err
		}
	}
	return nil
}

// parentsFirst puts the children last. An import gives them no copies, so a message that is in the
// file of their parent must be in theirs too, unless they have finished it.
func parentsFirst(topics []*topicExport) []*topicExport {
	isChild := func(t *topicExport) bool { return t.topic.Parent != "" }
	isNoChild := func(t *topicExport) bool { return !isChild(t) }
	return slices.Concat(slices.DeleteFunc(slices.Clone(topics), isChild),
		slices.DeleteFunc(slices.Clone(topics), isNoChild))
}

// isDeadLetterTopic reports whether jobs may be redriven from t to another of the topics. Its
// source need not name it any longer: the dead letters that it has can still be redriven.
func (t *topicExport) isDeadLetterTopic(ctx context.Context, topics []*topicExport) (bool, error) {
	diesHere := func(s *topicExport) bool { return s.topic.DeadLetterTopic == t.topic.Name }
	if slices.ContainsFunc(topics, diesHere) {
		return true, nil
	}
	if len(topics) == 1 || !t.topic.Tracked {
		return false, nil
	}
	// The oldest messages decide. If they cannot be seen just now, a yes is the safe answer.
	var page client.MessagePage
	err := t.retryOutage(ctx, t.wait, func() (err error) {
		all := client.MessageFilter{All: true}
		page, err = t.client.ListMessages(ctx, t.topic.Name, all, client.PageOptions{})
		return err
	})
	isDown := func(p client.UnavailablePartition) bool { return !p.Arriving }
	inDoubt := slices.ContainsFunc(page.Unavailable, isDown) || len(page.Messages) == 0 && page.Next != ""
	isDeadLetter := func(m client.OpenMessage) bool { return m.Message.DeadLetter != nil }
	return inDoubt || slices.ContainsFunc(page.Messages, isDeadLetter), err
}
