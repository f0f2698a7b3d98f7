package consume

import (
	"cmp"
	"errors"
	"time"

	"narad/engine"
	"narad/engine/private"
	"narad/engine/waitqueue"
	"narad/env"
)

// A multi-topic consume takes messages from a list of topics (CON-50). It repeats three steps until
// it has a message or its time is up:
//
//  1. Find out where messages may be. A topic needs no look on this node while its wait queue is
//     quiet (package waitqueue), and none at another owner while that has an unspent token.
//  2. Take turns among the other topics, with an ordinary consume that does not wait.
//  3. Wait until any token of any topic is spent.
//
// It never probes an owner: it registers a token, and asks only after the notification. A hundred
// topics thus cost one frame for each owner instead of a hundred calls, and an owner that is silent
// delays nothing. multi_remote.go has that part.

// Source is one topic of a multi-topic consume.
type Source struct {
	Topic string
	// Weight is how many messages the topic gets in each of its turns. It must be at least 1.
	Weight int
	// Max, if positive, limits the topic's messages.
	Max int
	// Visibility is as in [private.ConsumeRequest].
	Visibility time.Duration
	// Err is set to the reason why the topic, or this node's part of it, could not be served. The
	// topic may have delivered messages even so. If the caller sets Err, the topic is left out.
	Err error
}

// localRetry is how long a request leaves out this node's part of a topic after an error.
const localRetry = 250 * time.Millisecond

// multiRequest is one multi-topic consume. It is owned by a single task.
type multiRequest struct {
	*Service
	client   *private.ConsumeRequest
	count    int
	fit      func(*engine.Delivery) bool // may be nil
	deadline env.Instant
	members  []member
	woken    env.Waiter

	taken   []*engine.Delivery
	bytes   int         // of taken
	firstAt env.Instant // when the first message was taken
	isFull  bool        // no further message may be taken
	silent  []string    // owners that have not answered this request
}

// member is the state of one source in a request.
type member struct {
	*Source
	taken int

	queue   *waitqueue.Queue // nil while this node's part is left out
	retryAt env.Instant      // when that ends
	local   bool             // this node may have messages
	watcher waitqueue.Watcher
	hold    *waitqueue.Hold // has woken the request, and has not ended

	remoteMember
}

func (m *member) mayHaveMessages() bool {
	return (m.local || len(m.owners) > 0) && (m.Max == 0 || m.taken < m.Max)
}

// ConsumeTopics returns between one and count messages of the sources, or an error. The topics take
// turns in the order of sources, and a topic's messages of one turn are adjacent. An isolated
// delivery comes alone, so it waits until no earlier topic has a message.
//
// It waits until deadline. Of client, it ignores the topic, partition, wait and visibility. An
// error of one topic goes into its source; if no topic is left, the result is ErrEmpty at once.
func (s *Service) ConsumeTopics(
	client *private.ConsumeRequest, sources []Source, count int, fit func(*engine.Delivery) bool,
	deadline env.Instant,
) ([]*engine.Delivery, error) {
	r := &multiRequest{
		Service: s, client: client, count: min(count, engine.MaxConsumeBatch), fit: fit,
		deadline: deadline, members: make([]member, 0, len(sources)),
	}
	r.woken.Init(s.env)
	for i := range sources {
		if sources[i].Err == nil {
			r.members = append(r.members, member{Source: &sources[i]})
		}
	}
	if len(r.members) == 0 {
		return nil, engine.ErrEmpty
	}
	return r.run()
}

func (r *multiRequest) run() ([]*engine.Delivery, error) {
	// A request that does not wait cannot rely on the pump, which may lag behind a commit.
	waits := r.deadline > r.env.Now()
	for first := true; ; first = false {
		r.locate(waits)
		if registered := r.locateRemote(); registered && first {
			r.awaitNotifications()
		}
		r.takeTurns()
		r.endHolds()

		switch {
		case len(r.taken) > 0:
			return r.taken, nil
		case r.client.Cancelled():
			return nil, private.ErrCancelled
		case r.engine.IsClosed():
			return nil, engine.ErrClosed
		case r.env.Now() >= r.deadline:
			return nil, engine.ErrEmpty
		}
		r.wait()
	}
}

// locate finds the topics that may have messages on this node.
func (r *multiRequest) locate(trustsTokens bool) {
	now := r.env.Now()
	for i := range r.members {
		m := &r.members[i]
		if now < m.retryAt {
			continue
		}
		if m.queue, m.Err = r.engine.WatchQueue(m.Topic); m.Err != nil {
			r.leaveOut(m, m.Err)
			continue
		}
		m.local = m.hold != nil || !trustsTokens || !m.queue.IsQuiet()
	}
}

// leaveOut reports an error of this node's part of a topic, and skips that for a while.
func (r *multiRequest) leaveOut(m *member, err error) {
	m.Err, m.queue, m.local = err, nil, false
	m.retryAt = r.env.Now().Add(localRetry)
}

// takeTurns goes round the topics that may have messages, until the request is full or none is
// left.
func (r *multiRequest) takeTurns() {
	for {
		topics, weights := 0, 0
		for i := range r.members {
			if m := &r.members[i]; m.mayHaveMessages() {
				topics++
				weights += m.Weight
			}
		}
		if topics == 0 {
			return
		}
		// Several rounds in one give the same shares with fewer calls. The last topic takes all
		// that is left in one turn, so its messages are ordered like those of an ordinary batch.
		room := r.count - len(r.taken)
		rounds := max(room/weights, 1)
		if topics == 1 {
			rounds = room
		}
		for i := range r.members {
			if r.mustStop() {
				return
			}
			if m := &r.members[i]; m.mayHaveMessages() {
				r.takeTurn(m, rounds*m.Weight)
			}
		}
	}
}

// mustStop reports whether the request may take no more. The leases that it has are running, so it
// does not go on for long.
func (r *multiRequest) mustStop() bool {
	hasWaited := len(r.taken) > 0 && r.env.Now().Sub(r.firstAt) > ProbeTimeout
	isFull := r.isFull || len(r.taken) >= r.count || r.bytes >= engine.MaxConsumeBytes
	return isFull || hasWaited || r.client.Cancelled()
}

// takeTurn takes up to count messages of a topic from one node. If it gets fewer, the topic has one
// place less to look at, which is what ends takeTurns.
func (r *multiRequest) takeTurn(m *member, count int) {
	count = min(count, r.count-len(r.taken))
	if m.Max > 0 {
		count = min(count, m.Max-m.taken)
	}
	c := r.client
	one := &request{
		Service: r.Service, topic: m.Topic, count: count, fit: r.fits, deadline: r.deadline,
		client: &private.ConsumeRequest{
			Topic: m.Topic, Visibility: m.Visibility, Tentative: c.Tentative, Fair: c.Fair,
			Waiting: c.Waiting, Continues: len(r.taken) > 0,
		},
	}
	if c.Holding != nil {
		one.client.Holding = func(bytes int) { c.Holding(r.bytes + bytes) }
	}

	var ds []*engine.Delivery
	if len(m.owners) > 0 {
		ds = r.takeAnywhere(m, one)
	} else {
		ds = r.takeLocal(m, one)
	}
	r.add(m, ds)
}

func (r *multiRequest) takeLocal(m *member, one *request) []*engine.Delivery {
	ds, err := take(r.engine, one.local(0), one.count, one.fit)
	if m.hold != nil {
		m.hold.Claimed()
		m.hold = nil
	}
	switch {
	case err == nil:
		// The topic stays without a token. While it is busy, a look costs less than a notification.
		m.local = len(ds) == one.count
		if m.route != nil {
			m.route.backlogs.attend(r.env.Now())
		}
	case errors.Is(err, engine.ErrEmpty):
		m.local = false
		m.queue.NoteEmpty()
	default:
		r.leaveOut(m, err)
	}
	return ds
}

// fits is the fit function of each turn. The first message that does not fit ends the request.
func (r *multiRequest) fits(d *engine.Delivery) bool {
	r.isFull = r.isFull || r.fit != nil && !r.fit(d)
	return !r.isFull
}

// add adds the messages of a turn to the result.
func (r *multiRequest) add(m *member, ds []*engine.Delivery) {
	for _, d := range ds {
		r.firstAt = cmp.Or(r.firstAt, r.env.Now())
		r.taken = append(r.taken, d)
		r.bytes += d.Size()
		r.isFull = r.isFull || d.Isolated
	}
	m.taken += len(ds)
}

// endHolds passes on the holds that the request has not used.
func (r *multiRequest) endHolds() {
	for i := range r.members {
		m := &r.members[i]
		if m.hold != nil {
			m.hold.Pass()
			m.hold = nil
		}
		r.passOnNotification(m)
	}
}

// wait blocks until a topic may have a message, the request is cancelled, or it is time to look
// again.
func (r *multiRequest) wait() {
	if r.client.Waiting != nil {
		r.client.Waiting()
	}
	r.client.ReportBytes(0)
	wake := hook(r.woken.Unpark)
	r.client.Attach(wake)
	defer r.client.Attach(nil)

	until := min(r.deadline, r.env.Now().Add(waitqueue.WatchRefresh))
	for i := range r.members {
		if m := &r.members[i]; m.queue == nil {
			until = min(until, m.retryAt)
		} else if !m.queue.Watch(&m.watcher, wake) {
			wake()
		}
	}
	until = r.enterRemote(until)
	if !r.client.Cancelled() && !r.engine.IsClosed() {
		r.woken.ParkUntil(until)
	}
	r.env.Point("consume: wait for several topics over, still watching")

	r.leaveRemote()
	for i := range r.members {
		if m := &r.members[i]; m.queue != nil {
			m.hold = m.queue.Unwatch(&m.watcher)
		}
	}
}
