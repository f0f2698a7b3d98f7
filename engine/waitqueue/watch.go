package waitqueue

import (
	"container/list"
	"time"
)

// A request for several topics cannot be an entry in each of their queues: the pump would lease it
// a message of each, which may be more than it has room for. So it only watches them, and takes its
// own leases once it is woken.
//
// The watchers of a queue share one token, like the consumers of another node. When that token is
// spent, the first watcher gets the hold. The token outlasts the requests, so a later one can skip
// every topic that still has it, and pays only for the topics that have had messages.

// Watchers is the holder of the watchers' token. No node can have this ID.
const Watchers = "(watchers)"

const (
	// WatchRefresh is how long the watchers rely on their token before they look at the topic
	// again. The token reports only messages, and not, for example, a partition that has failed.
	WatchRefresh = 2 * time.Second
	// watchTTL lets a watcher that has just relied on the token wait for another WatchRefresh.
	watchTTL = 3 * WatchRefresh
)

// Watcher is a request's place among the watchers of one queue. Queue.mu guards it.
type Watcher struct {
	party Party
	elem  *list.Element
	hold  *Hold
}

// IsQuiet reports whether the watchers' token is recent and unspent. The topic then has no message
// for them, or the pump is about to find it.
func (q *Queue) IsQuiet() bool {
	now := q.pump.env.Now()
	q.mu.Lock()
	defer q.mu.Unlock()
	t := q.tokens[Watchers]
	return t != nil && t.until.Sub(now) > watchTTL-WatchRefresh
}

// NoteEmpty registers the watchers' token, because one of them has found no message.
func (q *Queue) NoteEmpty() { q.Register(Watchers, watchTTL, q.wakeWatcher) }

// Watch has party woken when a message is held for it, the topic is gone or the engine closes. It
// returns false if the topic is gone already. The caller must call Unwatch in either case, and
// within [WatchRefresh].
func (q *Queue) Watch(w *Watcher, party Party) bool {
	q.mu.Lock()
	*w = Watcher{party: party, elem: q.watchers.PushBack(w)}
	retired := q.retired
	q.mu.Unlock()
	if !q.IsQuiet() {
		q.NoteEmpty()
	}
	return !retired
}

// Unwatch ends a watch. It returns the hold that has woken the watcher, or nil. The caller must
// take a message and call [Hold.Claimed], or call [Hold.Pass].
func (q *Queue) Unwatch(w *Watcher) *Hold {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.watchers.Remove(w.elem)
	return w.hold
}

// wakeWatcher gives a hold to the first watcher. The pump calls it when it has spent their token.
func (q *Queue) wakeWatcher(h *Hold) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.watchers.Len() == 0 {
		h.endLocked(HoldPassed) // the next request looks at the topic, since it is no longer quiet
		return
	}
	w := q.watchers.Remove(q.watchers.Front()).(*Watcher)
	w.hold = h
	w.party.Wake()
	q.pump.env.Go("hold", h.Await)

	if q.watchers.Len() > 0 && q.tokens[Watchers] == nil && !q.retired {
		q.addToken(Watchers, q.pump.env.Now().Add(watchTTL), q.wakeWatcher)
		q.Mark()
	}
}
