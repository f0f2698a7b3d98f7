package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// MaxWorkTopics is the most topics that one call to [Client.WorkTopics] can serve.
const MaxWorkTopics = 256

// WeightedTopic is one topic of [Client.WorkTopics].
type WeightedTopic struct {
	Name string
	// Weight is the topic's share of the jobs that start, while the others have messages too. With
	// weights of 5 and 1, the first topic starts five jobs for each one of the second. Default 1.
	Weight int
	// Max is the most workers that the topic's jobs may occupy, so that long ones leave room for
	// the other topics. Unlike [Limits], it applies only to this call. Default: all of them.
	Max int
	// Timeout replaces [WorkOptions.Timeout] for the topic. If it is negative, there is none.
	Timeout time.Duration
	// Hold makes a handler's [Later] or [RetryAfter] apply to the whole topic, as suits a provider
	// that throttles all of its jobs. This call then starts none of them for that time, and reports
	// [ErrHeld]. Running jobs and the other topics go on, and so do other calls and processes.
	Hold bool
}

// ErrPaused is wrapped by the error with which [Client.WorkTopics] reports a paused topic.
var ErrPaused = errors.New("the topic is paused")

// WorkTopics is like [Client.Work] for up to [MaxWorkTopics] topics, which share o.Workers. A
// handler finds its job's topic in [Message.Topic].
//
// The topics that have messages take turns by weight, so none starves, and one that has none leaves
// its share to the others. Each keeps its own order, limits and lease length, and [ErrSlowdown] and
// [ErrNotReady] hold back only the topic of their jobs. A [Message.Isolated] delivery runs alone,
// as always. o.Visibility applies to the topics that are tracked. Work leases ahead only if every
// topic allows that; see o.Prefetch. o.Partition must be nil.
//
// While a backlog keeps all workers busy, and more than 24 topics have been empty for a second,
// those are checked in rotation. A new message in one of them can then miss its turn for 100 ms.
//
// A topic that is missing, paused or forbidden, or that no node can serve, is passed to o.Report at
// most once a minute, and is served as soon as it can be. WorkTopics returns an error only if all
// of its topics are missing or forbidden. A single topic is served as by Work.
func (c *Client) WorkTopics(
	ctx context.Context, topics []WeightedTopic, o WorkOptions, handle func(context.Context, *Message) error,
) error {
	if len(topics) == 0 || len(topics) > MaxWorkTopics {
		return fmt.Errorf("client: WorkTopics needs 1 to %d topics, not %d", MaxWorkTopics, len(topics))
	}
	if len(topics) > 1 && o.Partition != nil {
		return errors.New("client: WorkOptions.Partition needs a single topic")
	}
	var all []*workTopic
	for _, t := range topics {
		switch {
		case t.Name == "" || len(t.Name) > maxTopicBytes:
			return fmt.Errorf("client: %.40q is not the name of a topic", t.Name)
		case t.Weight < 0:
			return fmt.Errorf("client: the weight of topic %q is %d; it must not be negative", t.Name, t.Weight)
		case t.Max < 0:
			return fmt.Errorf("client: the Max of topic %q is %d; it must not be negative", t.Name, t.Max)
		case slices.ContainsFunc(all, func(other *workTopic) bool { return other.name == t.Name }):
			return fmt.Errorf("client: topic %q is listed twice", t.Name)
		}
		all = append(all, &workTopic{
			name: t.Name, weight: max(t.Weight, 1), timeout: t.Timeout, holds: t.Hold,
			places: places{max: t.Max},
		})
	}
	return c.work(ctx, all, o, handle)
}

// workTopic is one topic of a call to Work or WorkTopics. work.mu guards all but the first four
// fields, which are constant, and a part of its backoffs.
type workTopic struct {
	name    string
	weight  int
	timeout time.Duration // of a handler, if positive
	holds   bool          // WeightedTopic.Hold

	places    places
	heldUntil time.Time
	backoffs  backoffs
	slowdown  slowdown
	standby   standby // only if there are several topics
	supply    supply  // likewise
	isQuick   bool    // its latest handler has returned within paceWindow
	// served is the number of messages that the topic has delivered, divided by its weight. The
	// topic with the lowest number is next; see noteServed.
	served float64

	// What the server has last said about the topic, if there are several.
	tracked    bool
	isRejected bool // it is missing or forbidden
	problem    string
	reportedAt time.Time

	// acksAloneUntil is set once the server has refused to take an ack along with other topics.
	acksAloneUntil time.Time
}

// charge counts jobs against the topic's share. A job that goes back without having started is
// refunded with a count of -1.
func (t *workTopic) charge(jobs int) { t.served += float64(jobs) / float64(t.weight) }

// waitLeft returns how long a slowdown, a standby or a hold keeps the topic's next job from
// starting, which may be negative.
func (t *workTopic) waitLeft(now time.Time) time.Duration {
	return max(t.slowdown.gapLeft(now), t.standby.until.Sub(now), t.heldUntil.Sub(now))
}

func (w *work) hasSeveralTopics() bool { return len(w.topics) > 1 }

// reportTopic passes an error to WorkOptions.Report. It names the topic if there are several.
func (w *work) reportTopic(t *workTopic, err error) {
	if w.hasSeveralTopics() {
		err = fmt.Errorf("topic %s: %w", t.name, err)
	}
	w.opts.Report(err)
}

// quickTurn multiplies the weights while Work prefetches. Longer turns cost the server less, and
// with such short jobs the other topics do not notice them.
const quickTurn = 16

// chooseSources lists the topics that f asks for, in the order in which they are due. A topic that
// is full is left out. So is one that must wait, and f then waits no longer than that.
func (w *work) chooseSources(f *fetch) {
	w.mu.Lock()
	defer w.mu.Unlock()
	slices.SortStableFunc(w.order, func(a, b *workTopic) int {
		return cmp.Or(cmp.Compare(a.served, b.served), cmp.Compare(b.weight, a.weight))
	})
	factor := 1
	if f.size > w.opts.Workers {
		factor = quickTurn
	}
	f.sources = make([]source, 0, len(w.order))
	for _, t := range w.order {
		weight := min(factor*min(t.weight, maxFetch), maxFetch)
		s := source{topic: t.name, weight: weight, supply: &t.supply}
		switch {
		case t.slowdown.isActive(f.began):
			s.max = 1
		case !t.isQuick && f.size > w.opts.Workers: // the prefetch is for the jobs of other topics
			s.max = w.opts.Workers
		}
		if left := t.waitLeft(f.began); left > 0 {
			f.wait = min(f.wait, left)
		} else if t.places.free() > 0 {
			f.claimPlacesLocked(t, &s)
			f.sources = append(f.sources, s)
		}
	}
	f.describes = time.Since(w.permit.at) >= describeEvery
	f.shortlist = w.shortlist(f)
}

// maxLag is how many rounds of turns a topic can fall behind, and make up for later.
const maxLag = 2

// noteServed charges the topics for the batches of one fetch, as in start-time fair queuing. A
// topic without messages is kept level with the one that was first in line. It would otherwise save
// up turns, and later shut the others out.
func (w *work) noteServed(batches []*batch) {
	if len(batches) == 0 || !w.hasSeveralTopics() {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	first, last := batches[0].topic.served, batches[0].topic.served
	for _, b := range batches {
		first, last = min(first, b.topic.served), max(last, b.topic.served)
	}
	// A topic with a trickle of messages is first in every fetch, and yet uses less than its share.
	level := max(first, last-maxLag)
	for _, b := range batches {
		b.topic.charge(len(b.jobs))
	}
	for _, t := range w.topics {
		t.served = max(t.served, level)
	}
}

// consumeTopics is [work.consume] for several topics. Their terms come with the response, so none
// needs to be described.
func (w *work) consumeTopics(f *fetch) error {
	if f.notReady = !w.passesProbe(); f.notReady || w.leasing.ended() {
		return nil
	}
	r := w.topicsRequest(f)
	if f.shortlist != nil {
		short := r
		short.sources, short.wait = f.shortlist, min(r.wait, shortlistWait)
		if _, err := w.askTopics(f, short); err != nil || f.got() > 0 || w.leasing.ended() {
			return err
		}
	}
	states, err := w.askTopics(f, r)
	if err != nil {
		return err
	}
	return w.checkAnyTopicLeft(f, states)
}

// askTopics sends one request of a fetch, and takes in the response.
func (w *work) askTopics(f *fetch, r topicsRequest) ([]topicState, error) {
	got := new(topicsResponse)
	op := r.call(got)
	op.retryCtx, op.avoidNode = w.leasing.ctx, &f.avoidNode
	if _, err := w.client.do(w.awaiting.ctx, op); err != nil {
		return nil, err
	}
	w.addBatches(f, got)
	w.noteTopics(f, got.Topics)
	w.noteSupplies(got)
	return got.Topics, nil
}

func (w *work) topicsRequest(f *fetch) topicsRequest {
	return topicsRequest{
		sources: f.sources, max: f.size, wait: w.client.isolator.shorten(f.wait),
		visibility: min(w.opts.Visibility, maxVisibility), tentative: w.opts.isolates(), describe: f.describes,
	}
}

// addBatches makes a batch of each run of messages that have one topic.
func (w *work) addBatches(f *fetch, got *topicsResponse) {
	for rest := got.messages; len(rest) > 0; {
		n := 1
		for n < len(rest) && rest[n].Topic == rest[0].Topic {
			n++
		}
		run := rest[:n]
		rest = rest[n:]

		state := got.stateOf(run[0].Topic)
		terms := leaseTerms{length: time.Duration(state.VisibilityMs) * time.Millisecond, tracked: state.Tracked}
		becameTracked := !terms.tracked && run[0].DeliveryCount > 0
		if becameTracked {
			terms = w.termsFor(terms.length, true)
		}
		w.client.noteDeliveries(run)
		f.batches = append(f.batches, w.newBatch(f, w.byName[run[0].Topic], terms, run, becameTracked))
	}
}

// reportTopicEvery is how often Work repeats that a topic cannot be served.
const reportTopicEvery = time.Minute

// noteTopics takes in the states of a response, and reports the topics that cannot be served.
func (w *work) noteTopics(f *fetch, states []topicState) {
	var problems []error
	now, prefetches := time.Now(), true
	w.mu.Lock()
	for _, state := range states {
		t := w.byName[state.Topic]
		t.tracked = state.Tracked
		prefetches = prefetches && w.opts.mayPrefetch(state.MaxDeliveries, state.HasBackoff)

		kind, problem := state.problem()
		t.isRejected = isRejection(problem)
		if problem != nil && (kind != t.problem || now.Sub(t.reportedAt) >= reportTopicEvery) {
			t.problem, t.reportedAt = kind, now
			problems = append(problems, fmt.Errorf("topic %s: %w", t.name, problem))
		}
	}
	if f.describes {
		w.permit = permit{granted: prefetches, expires: true, at: now}
	} else if !prefetches {
		w.permit.granted = false
	}
	w.mu.Unlock()
	for _, err := range problems {
		w.opts.Report(err)
	}
}

// checkAnyTopicLeft returns an error if the server rejects Work for every topic.
func (w *work) checkAnyTopicLeft(f *fetch, states []topicState) error {
	var rejections []error
	for _, state := range states {
		if _, err := state.problem(); isRejection(err) {
			rejections = append(rejections, err)
		}
	}
	if len(rejections) < len(f.sources) {
		return nil
	}

	// A node does not ask the leader about the topics of this request, so it may not know yet of
	// one that has just been created. A describe does ask.
	isRejected := func(t *workTopic) bool {
		_, err := w.client.Topic(w.leasing.ctx, t.name)
		if err == nil { // any grant allows a describe
			return errors.Is(stateProblem(states, t.name), ErrForbidden)
		}
		return isRejection(err) || errors.Is(err, ErrBadRequest) // no topic can have such a name
	}
	if len(f.sources) == len(w.topics) && !slices.ContainsFunc(w.topics, func(t *workTopic) bool { return !isRejected(t) }) {
		return fmt.Errorf("none of the %d topics can be served: %w", len(w.topics), rejections[0])
	}
	sleep(w.leasing.ctx, f.wait) // the server has not waited
	return nil
}

func isRejection(err error) bool { return errors.Is(err, ErrNotFound) || errors.Is(err, ErrForbidden) }

func stateProblem(states []topicState, topic string) error {
	i := slices.IndexFunc(states, func(s topicState) bool { return s.Topic == topic })
	_, err := states[i].problem()
	return err
}
