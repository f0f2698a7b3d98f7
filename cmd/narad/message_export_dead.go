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
//
// The parents are cut between steps 2 and 3, so a job that is redriven to one before step 2 has
// listed it lies before the cut. But the list of a child's pending copies needs the cut. If such a
// child is a dead-letter topic, it is listed afterwards, and the parents keep their late messages.

// writeTopics writes the messages and the trailer of each topic. After an error, a topic may have
// no trailer.
func (e *exporter) writeTopics(ctx context.Context, topics []*topicExport) (err error) {
	e.readsParent = map[string]bool{}
	var dead, beforeCut, others []*topicExport
	for _, t := range topics {
		e.readsParent[t.topic.Name] = t.topic.FanoutDelayMs > 0 || t.topic.LinkPaused
		isDead, err := t.isDeadLetterTopic(ctx, topics)
		if err != nil {
			return err
		}
		switch {
		case !isDead:
			others = append(others, t)
		case e.readsParent[t.topic.Name]:
			dead, others, e.keepsLate = append(dead, t), slices.Insert(others, 0, t), true
		default:
			dead, beforeCut = append(dead, t), append(beforeCut, t)
		}
	}

	for _, t := range dead {
		if t.marks, err = e.markEnds(ctx, t.topic.Name); err != nil {
			return err
		}
	}
	for _, t := range beforeCut {
		if err := t.writeMessages(ctx); err != nil {
			return err
		}
	}
	if err := e.markCuts(ctx, topics); err != nil {
		return err
	}
	for _, t := range others {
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
	for _, t := range topics {
		if err := t.checkCut(ctx); err != nil {
			return err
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
