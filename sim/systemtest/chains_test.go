//go:build integration

package systemtest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"narad/client"
)

// A chain is work that passes from one job to the next: a worker produces the next step, and then
// acks its own. So each chain has an open job at every instant, which every backup must have. The
// steps go round the stations below, which are the ways on which a job can escape a list.

const (
	chainQueue   = "chain-queue"   // deletes acked messages, as an SQS queue does
	chainPlain   = "chain-plain"   // so does this
	chainKeyed   = "chain-keyed"   // ordered
	chainEvents  = "chain-events"  // a parent, which is fanout-only in half of the runs
	chainMail    = "chain-mail"    // its child, which goes on with the chain
	chainLater   = "chain-later"   // its delay child
	chainFailing = "chain-failing" // whose jobs all die
	chainDead    = "chain-dead"    // whose worker goes on with them
	chainReply   = "chain-reply-"  // begins the name of a topic that lives for one job
	chainClock   = "chain-clock"   // has a schedule and no worker, and is no station

	chainCount = 12
	chainLease = 15 * time.Second
	// chainPace is the longest time that a worker takes for a job. Stations are often idle for long
	// enough to remove their acked messages.
	chainPace = 6 * time.Second
)

var (
	stations           = []string{chainQueue, chainEvents, chainPlain, chainReply, chainKeyed, chainFailing}
	lastingChainTopics = []string{
		chainQueue, chainPlain, chainKeyed, chainEvents, chainMail, chainLater, chainFailing, chainDead,
	}
)

// chainJob names a job, which is also its payload. A dead letter is the job that has died.
type chainJob struct {
	topic       string
	chain, step int
}

const chainFormat = "chain %d step %d"

func chainJobOf(topic string, payload []byte) chainJob {
	j := chainJob{topic: strings.Replace(topic, chainDead, chainFailing, 1)}
	must(fmt.Sscanf(string(payload), chainFormat, &j.chain, &j.step))
	return j
}

// chainRecord is the history of a job. Times are forever until the event.
type chainRecord struct {
	accepted         time.Duration // when a produce first succeeded
	ackSent, acked   time.Duration // when the first ack began, and when one first succeeded
	delivered        time.Duration // the last time, or 0
	offset           int64         // of that delivery
	isClaimed        bool          // a worker has begun to produce it
	mayBeStoredTwice bool          // a produce was repeated without a response
}

// chains runs the workers, and records what they see.
type chains struct {
	*run
	ctx          context.Context
	stop         context.CancelFunc
	workers      sync.WaitGroup
	isEnding     chan struct{} // closed once the chains get no further steps
	isFanoutOnly bool

	history sync.Mutex // guards the fields below
	jobs    map[chainJob]*chainRecord
	deleted map[string]time.Duration // when the deletion of a topic began
}

// startChains creates the topics before any fault, and starts the chains.
func (r *run) startChains() *chains {
	c := &chains{
		run: r, isEnding: make(chan struct{}),
		jobs: map[chainJob]*chainRecord{}, deleted: map[string]time.Duration{},
	}
	c.ctx, c.stop = context.WithCancel(context.Background())
	// An ID would keep its message for the deduplication window.
	brief := client.Retry{Tracked: true, DedupWindowMs: 1}
	c.isFanoutOnly = r.rng(133).IntN(2) == 0
	for _, spec := range []client.TopicSpec{
		{Name: chainQueue, Partitions: 2, DeleteAcked: true, Retry: brief},
		{Name: chainPlain, DeleteAcked: true},
		{Name: chainKeyed, Partitions: 1, Retry: client.Retry{Ordered: true}},
		{
			Name: chainEvents, Partitions: 2, DeleteAcked: true,
			Retry: client.Retry{FanoutOnly: c.isFanoutOnly, DedupWindowMs: 1},
		},
		{Name: chainMail, Parent: chainEvents, DeleteAcked: true},
		{Name: chainLater, Parent: chainEvents, FanoutDelayMs: 4000, Partitions: 1, Replicas: 1, Retry: brief},
		{Name: chainDead, Partitions: 1, Retry: brief},
		{Name: chainFailing, Partitions: 1, Retry: client.Retry{MaxDeliveries: 1, DeadLetterTopic: chainDead}},
		{Name: chainClock, Partitions: 1, Scheduling: client.Scheduling{Schedule: "* * * * *"}},
	} {
		spec.VisibilityMs = chainLease.Milliseconds()
		r.create(spec)
		if spec.Name != chainClock && !spec.FanoutOnly {
			c.workers.Go(func() { c.serve(spec.Name) })
		}
	}
	for chain := range chainCount {
		c.workers.Go(func() { c.send(chain, 0) })
	}
	return c
}

// isReplicatedStation chooses the chains' replicated topics in a run that has some. The child that
// is not delayed has as many copies as its parent.
func (r *run) isReplicatedStation(topic string) bool {
	drawn := []string{chainQueue, chainPlain, chainKeyed, chainEvents}
	i := slices.Index(drawn, strings.Replace(topic, chainMail, chainEvents, 1))
	return i >= 0 && r.rng(134).Uint64()>>i&1 == 0
}

// record calls f with the history of a job.
func (c *chains) record(j chainJob, f func(*chainRecord)) {
	c.history.Lock()
	defer c.history.Unlock()
	if c.jobs[j] == nil {
		c.jobs[j] = &chainRecord{accepted: forever, ackSent: forever, acked: forever}
	}
	f(c.jobs[j])
}

// repeat calls any node until that succeeds, and reports false if the chains are stopped first.
func (c *chains) repeat(call func(*client.Client) error) bool {
	for ; c.ctx.Err() == nil; time.Sleep(time.Second) {
		if call(c.any().client) == nil {
			return true
		}
	}
	return false
}

// send produces a step of a chain, unless it has been accepted before.
func (c *chains) send(chain, step int) bool {
	j := chainJob{stations[(chain+step)%len(stations)], chain, step}
	if j.topic == chainReply {
		j.topic = fmt.Sprint(chainReply, chain, "-", step)
	}
	// A job that is delivered twice must not fork its chain.
	var isAccepted, isFirst bool
	c.record(j, func(h *chainRecord) {
		isAccepted, isFirst, h.isClaimed = h.accepted != forever, !h.isClaimed, true
	})
	if !isFirst {
		return isAccepted
	}
	if strings.HasPrefix(j.topic, chainReply) && !c.openReply(j.topic) {
		return false
	}

	key := fmt.Append(nil, chain%2)
	batch := []client.Outgoing{{Key: key, Payload: fmt.Appendf(nil, chainFormat, chain, step)}}
	topics := []string{j.topic}
	if j.topic == chainEvents {
		topics = append(topics, chainMail, chainLater)
	}
	return c.repeat(func(api *client.Client) error {
		err := api.ProduceBatch(c.ctx, j.topic, batch)
		e, _ := errors.AsType[*client.Error](err)
		for _, j.topic = range slices.Backward(topics) {
			c.record(j, func(h *chainRecord) {
				if err == nil {
					h.accepted = c.now()
				} else if e != nil && !e.NotDone() {
					h.mayBeStoredTwice = true
				}
			})
		}
		return err
	})
}

// openReply creates a short-lived topic, whose worker deletes it after one job.
func (c *chains) openReply(name string) bool {
	spec := client.TopicSpec{
		Name: name, Partitions: 1, VisibilityMs: chainLease.Milliseconds(), Retry: client.Retry{Tracked: true},
	}
	if !c.repeat(func(api *client.Client) error { return unless(client.ErrExists)(api.CreateTopic(c.ctx, spec)) }) {
		return false
	}
	c.workers.Go(func() {
		for isDone := false; !isDone && c.ctx.Err() == nil; {
			for _, m := range c.poll(name) {
				isDone = c.work(m)
			}
		}
		c.history.Lock()
		c.deleted[name] = c.now()
		c.history.Unlock()
		c.repeat(func(api *client.Client) error {
			return unless(client.ErrNotFound)(client.Topic{}, api.DeleteTopic(c.ctx, name))
		})
	})
	return true
}

func unless(harmless error) func(client.Topic, error) error {
	return func(_ client.Topic, err error) error {
		if errors.Is(err, harmless) {
			return nil
		}
		return err
	}
}

func (c *chains) poll(topic string) []client.Message {
	o := client.ConsumeOptions{Max: chainCount, Wait: 5 * time.Second}
	batch, err := c.any().client.ConsumeBatch(c.ctx, topic, o)
	if err != nil && !errors.Is(err, client.ErrEmpty) {
		time.Sleep(time.Second)
	}
	return batch
}

func (c *chains) serve(topic string) {
	for c.ctx.Err() == nil {
		for _, m := range c.poll(topic) {
			c.workers.Go(func() { c.work(m) })
		}
	}
}

// work does a job, and reports whether it has been acked.
func (c *chains) work(m client.Message) bool {
	j := chainJobOf(m.Topic, m.Payload)
	c.record(j, func(h *chainRecord) { h.delivered, h.offset = c.now(), m.Offset })
	if m.Topic == chainFailing {
		_ = c.any().client.Nack(c.ctx, m.Topic, m.Handle) // or else its lease expires
		return false
	}

	select {
	case <-c.isEnding:
	case <-time.After(rand.N(chainPace >> rand.N(6))):
		if m.Topic != chainEvents && m.Topic != chainLater && !c.send(j.chain, j.step+1) {
			return false
		}
	}
	c.record(j, func(h *chainRecord) { h.ackSent = min(h.ackSent, c.now()) })
	if c.any().client.Ack(c.ctx, m.Topic, m.Handle) != nil {
		return false
	}
	c.record(j, func(h *chainRecord) { h.acked = min(h.acked, c.now()) })
	return true
}

// finish has the workers do what is left, and so shows which jobs have been open again.
func (c *chains) finish() {
	close(c.isEnding)
	isDrained := func() (err error) {
		for _, topic := range lastingChainTopics {
			err = errors.Join(err, c.any().isEmpty(topic))
		}
		return err
	}
	c.await("the chains to end", healTimeout, isDrained)
	c.stop()
	c.workers.Wait()
}
