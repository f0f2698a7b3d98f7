package consume

import (
	"slices"
	"time"

	"narad/env"
)

// An idle worker polls once a second, each time at the next node. Every poll would probe each owner
// and then register with it. So once a fair consume has waited in vain, its topic counts as idle on
// that node until a message turns up. The tokens of an idle topic last until the worker is back. An
// owner that has not spent its token has no message, so the poll only parks.

// idleTTL is the shortest TTL of an idle topic's token.
const idleTTL = 10 * time.Second

// isIdle reports whether a topic is idle, and each owner has a token that lasts until deadline.
func (k *keeper) isIdle(topic string, r *route, deadline env.Instant) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	l := k.byTopic[topic]
	lacking := func(t *token) bool { return !t.registered || t.polled || t.until < deadline }
	return l != nil && l.idle && l.route == r && !slices.ContainsFunc(l.tokens, lacking)
}

// gatherRefresh puts off t's refresh until the next multiple of ShareWindow, so that the idle
// topics share one frame.
func (t *token) gatherRefresh(now env.Instant) {
	const window = env.Instant(ShareWindow)
	at := max(t.sent.Add(Refresh), now)
	t.refreshAt = at + (window-at%window)%window
}
