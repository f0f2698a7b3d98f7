package client

import (
	"errors"
	"fmt"
	"slices"
	"time"
)

// A worker with a wrong address or a broken dependency fails every job, and at full speed it would
// turn a backlog into dead letters within seconds. But a run of bad jobs looks just the same, and
// must not stop the queue. So Work bounds the harm of either case: the failures count as always,
// but it starts fewer and fewer jobs, until one succeeds or WorkOptions.MaxSlowdown has passed.
//
// The slowdown spaces out the starts, and does not wait for a job to end. Otherwise one long job
// would stop the worker.

// ErrSlowdown is wrapped by the error that WorkOptions.Report gets when 20 different messages in a
// row have not succeeded. Work then starts jobs one by one, with a gap that grows from 10 ms to
// 5 s. That allows about 75 deliveries in the first 20 s, and 250 in 15 minutes. After [Later] or
// [ErrReject] the gap is at most 100 ms. The slowdown ends when a handler returns nil. It also
// ends after WorkOptions.MaxSlowdown, and then does not begin again before a success.
var ErrSlowdown = errors.New("no job succeeds, so the worker slows down")

// DefaultMaxSlowdown is the default of WorkOptions.MaxSlowdown.
const DefaultMaxSlowdown = 15 * time.Minute

const (
	slowdownAfter = 20 // messages
	// The gap between two starts grows by a tenth with each bad result.
	minSlowdownGap = 10 * time.Millisecond
	maxSlowdownGap = 5 * time.Second
	// maxVerdictGap applies after a handler has put a message off or rejected it. That is usually
	// about one tenant's messages, and a long gap would hold up the others. But a provider may be
	// throttling all of them, and some web frameworks reject every request that lacks a token.
	maxVerdictGap = 100 * time.Millisecond
	// maxSetbacks limits slowdown.seen. Messages that end at another worker stay in it.
	maxSetbacks = 10_000
)

// setback is a message's bad result.
type setback struct {
	position
	verb Verb // VerbNack, VerbReject, or VerbRelease if the handler has put it off
}

// slowdown decides how fast Work may start the jobs of one topic. work.mu guards it.
type slowdown struct {
	limit time.Duration // WorkOptions.MaxSlowdown

	// A message that has failed before says nothing new about the worker. Without seen, a few bad
	// messages that keep returning would slow down a healthy worker whenever it has no others.
	seen   map[setback]struct{}
	streak int // new setbacks since the last success

	until     time.Time // when the slowdown ends; zero if none has begun since the last success
	gap       time.Duration
	nextStart time.Time
}

func (s *slowdown) isActive(now time.Time) bool { return now.Before(s.until) }

// gapLeft returns how long the next job must wait, which may be negative.
func (s *slowdown) gapLeft(now time.Time) time.Duration {
	if !s.isActive(now) {
		return 0
	}
	return s.nextStart.Sub(now)
}

// tryStart reports whether a job may start now, and if so begins the gap that follows it.
func (s *slowdown) tryStart(now time.Time) bool {
	if s.gapLeft(now) > 0 {
		return false
	}
	s.nextStart = now.Add(s.gap)
	return true
}

// succeeded ends any slowdown, because a handler has finished the message at p.
func (s *slowdown) succeeded(p position) {
	s.streak, s.until, s.gap = 0, time.Time{}, 0
	if len(s.seen) > 0 {
		delete(s.seen, setback{p, VerbNack})
		delete(s.seen, setback{p, VerbRelease})
	}
}

// failed takes in a bad result, and whether it has used up a delivery. It reports whether a
// slowdown begins.
func (s *slowdown) failed(b setback, usedDelivery bool, now time.Time) (begins bool) {
	_, repeated := s.seen[b]
	if !repeated {
		if s.seen == nil || len(s.seen) >= maxSetbacks {
			s.seen = map[setback]struct{}{}
		}
		s.seen[b] = struct{}{}
		s.streak++
	}

	switch {
	case s.until.IsZero() && s.streak >= slowdownAfter && s.limit > 0:
		s.until, s.gap = now.Add(s.limit), minSlowdownGap
		return true
	case repeated && !usedDelivery:
		// Such a message can return without end, and in a plain topic it is ahead of all new ones.
		// If each of its turns took a gap, the job that would end the slowdown might never start.
		s.nextStart = now
	case b.verb != VerbNack:
		// A longer gap that failures have built up stays, for the starts after the next.
		s.gap = min(s.gap+s.gap/10, max(s.gap, maxVerdictGap))
		if soon := now.Add(maxVerdictGap); soon.Before(s.nextStart) {
			s.nextStart = soon
		}
	default:
		s.gap = min(s.gap+s.gap/10, maxSlowdownGap)
	}
	return false
}

// noteResult tells the slowdown about a handler that has not succeeded, and reports if one begins.
func (w *work) noteResult(j *job, result action) {
	t, begins := j.batch.topic, false
	w.mu.Lock()
	// A release without a delay is no result: the handler was interrupted or not ready.
	if released := result.verb == VerbRelease; !released || result.d != nil {
		begins = t.slowdown.failed(setback{j.position, result.verb}, j.tracked && !released, time.Now())
	}
	if begins && !slices.Contains(w.slowed, t) {
		w.slowed = append(w.slowed, t)
	}
	w.mu.Unlock()
	if begins {
		w.releaseQueued(0)
		w.reportTopic(t, fmt.Errorf("%w until one does, for at most %v; the last of %d errors: %s",
			ErrSlowdown, w.opts.MaxSlowdown, slowdownAfter, result.text))
	}
}

// countSlowedLocked returns how many topics are in a slowdown.
func (w *work) countSlowedLocked(now time.Time) int {
	w.slowed = slices.DeleteFunc(w.slowed, func(t *workTopic) bool { return !t.slowdown.isActive(now) })
	return len(w.slowed)
}
