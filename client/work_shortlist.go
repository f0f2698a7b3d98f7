package client

import "time"

// The server looks at every topic that a fetch names. While a backlog keeps all workers busy, a
// fetch therefore names only a shortlist: the topics that are next in turn, and a few of the quiet
// ones in rotation. Its cost then does not grow with the number of topics. If the shortlist has
// nothing, the fetch asks for all topics, so no worker idles beside a message.

const (
	// shortlistSlack is about how many quiet topics a shortlist has, and how many others beyond
	// those that should fill the fetch.
	shortlistSlack = 24
	// quietAfter is how long an empty topic must have delivered nothing to count as quiet. One
	// that waits for a limit is often empty for a moment, and must not lose its share by that.
	quietAfter = time.Second
	// maxUnasked is how long a quiet topic can be left out, however few fetches there are.
	maxUnasked = 100 * time.Millisecond
	// shortlistWait is not zero, because that would make the server examine the partitions of
	// topics that it knows to be empty.
	shortlistWait = time.Millisecond
)

// supply is what the fetches have shown of a topic.
type supply struct {
	empty       bool // when the server last looked at it
	lookedAt    time.Time
	deliveredAt time.Time
}

func (s *supply) isQuiet(now time.Time) bool { return s.empty && now.Sub(s.deliveredAt) >= quietAfter }

// shortlist returns those of a fetch's sources that it should try first, or nil if that would save
// nothing. It requires w.mu.
func (w *work) shortlist(f *fetch) (listed []source) {
	if !w.backlog || f.describes || len(f.sources) <= shortlistSlack {
		return nil
	}
	quiet := 0
	for _, s := range f.sources {
		if s.supply.isQuiet(f.began) {
			quiet++
		}
	}
	period := (quiet + shortlistSlack - 1) / shortlistSlack
	w.shortlists++

	promising, turn := 0, w.shortlists
	for _, s := range f.sources {
		if s.supply.isQuiet(f.began) {
			turn++
			if turn%period != 0 && f.began.Sub(s.supply.lookedAt) < maxUnasked {
				continue
			}
		}
		if !s.supply.empty {
			promising++
		}
		if promising > f.size+shortlistSlack {
			break
		}
		listed = append(listed, s)
	}
	if len(listed) == len(f.sources) {
		return nil
	}
	return listed
}

// noteSupplies records which topics a response shows to be empty.
func (w *work) noteSupplies(got *topicsResponse) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	delivered := map[string]bool{}
	for i := range got.messages {
		delivered[got.messages[i].Topic] = true
	}

	// Once a response is full, the server looks no further.
	isFull, left := len(got.messages) >= got.request.max, len(delivered)
	for _, s := range got.request.sources {
		if isFull && left == 0 {
			break
		}
		s.supply.empty, s.supply.lookedAt = !delivered[s.topic], now
		if !s.supply.empty {
			s.supply.deliveredAt = now
			left--
		}
	}
}
