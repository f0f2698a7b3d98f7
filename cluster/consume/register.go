package consume

import (
	"cmp"
	"slices"
	"time"

	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/env"
)

// frame batches the registrations for one owner into one call (TOK-31).
type frame struct {
	owner string
	body  wire.Register
}

// frames collects the registrations of one round, to be sent after keeper.mu is released.
type frames []*frame

func (fs *frames) add(owner string, t wire.Token) {
	for _, f := range *fs {
		if f.owner == owner && len(f.body.Tokens) < wire.MaxTokens {
			f.body.Tokens = append(f.body.Tokens, t)
			return
		}
	}
	*fs = append(*fs, &frame{owner, wire.Register{Tokens: []wire.Token{t}}})
}

// renew records a registration and adds it to out. The TTL covers all current waiters and those
// that will share it (TOK-17). k.mu must be held.
func (k *keeper) renew(l *topicWaiters, t *token, now env.Instant, out *frames) {
	step := Registered
	if t.registered {
		step = Refreshed
	}
	ttl := max(l.until.Sub(now), 0) + ShareWindow
	if l.idle || now < l.watchedUntil {
		ttl = max(ttl, idleTTL)
	}
	t.registered = true
	t.sent, t.refreshAt = now, now.Add(Refresh)
	t.until = now.Add(ttl)
	k.opts.Listener(Event{step, l.topic, t.owner, ttl})
	out.add(t.owner, wire.Token{Topic: l.topic, Incarnation: l.route.incarnation, TTL: ttl})
}

// register sends a frame. A separate task awaits the response, so that an unresponsive owner does
// not delay the others.
func (k *keeper) register(f *frame) {
	c := k.calls.Start(rpc.Call{
		Peer: f.owner, Op: wire.OpRegister, Body: &f.body, Budget: CallBudget, PlusRoundTrip: true,
	})
	k.tasks.Go("registration", func() {
		var reply wire.Registered
		err := c.Wait(&reply)
		k.registered(f, reply, err)
	})
}

// registered handles the response to a frame. A response never marks a token as registered
// (TOK-26).
func (k *keeper) registered(f *frame, reply wire.Registered, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, sent := range f.body.Tokens {
		l := k.byTopic[sent.Topic]
		switch t := l.token(f.owner); {
		case t == nil: // the topic or the owner was dropped in the meantime
		case err != nil || slices.Contains(reply.Unknown, sent.Topic):
			t.retry = min(max(2*t.retry, minRetry), maxRetry)
			t.failingSince = cmp.Or(t.failingSince, k.env.Now())
			k.retryAfter(l, t, t.retry)
		default:
			t.retry, t.failingSince = 0, 0
			t.polled = reply.Unreachable
			if t.polled {
				k.mark(l)
				l.wakeMulti()
			}
		}
	}
}

// retryAfter schedules t to be registered again after delay. k.mu must be held.
func (k *keeper) retryAfter(l *topicWaiters, t *token, delay time.Duration) {
	t.registered = false
	t.notBefore = k.env.Now().Add(delay)
	k.emit(CallFailed, l.topic, t.owner)
	k.mark(l)
}
