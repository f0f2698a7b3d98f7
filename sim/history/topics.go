package history

import (
	"cmp"
	"slices"
	"time"
)

// rank orders the kinds of topic by what they promise.
func (k Kind) rank() int {
	switch k {
	case Tracked:
		return 1
	case DurableLeases:
		return 2
	case Ordered:
		return 3
	}
	return 0
}

// topic is what a history says about one topic's name.
type topic struct {
	name     string
	versions []Topic // by Start
	// drained is the Start of its last Drained call, or beginning if it has none.
	drained time.Duration
	// letters are the topics between which its messages may move as dead letters, with itself.
	letters []*topic
	// reach are those, and the children that may have a copy of its messages.
	reach    []*topic
	children []*topic
	redrives []*Call // of this topic's messages, back to their sources
	purges   []*Call // without the refused ones
	consumes []*Call // those of the operation Consume
	asked    terms   // the lengths of the leases that calls have asked for, or 0
	// stored has its copies. A place has several if a purge or a loss has let it be used again.
	stored     map[place][]*storedCopy
	hasOffsets bool // a recorder may leave them all out
	// schedules are the calls that may have set its schedule, by Start, and ran what came of them.
	schedules []*Call
	ran       []scheduledRun
}

// place is where in its topic a copy is stored.
type place struct {
	partition int
	offset    int64
}

// beginning is a time before every other.
const beginning = -Never

// until returns the time after which version i is certainly no longer in effect.
func (t *topic) until(i int) time.Duration {
	if i+1 == len(t.versions) {
		return Never
	}
	return t.versions[i+1].End
}

// during returns the versions that may have been in effect at some time between from and to. There
// is at least one.
func (t *topic) during(from, to time.Duration) []Topic {
	first := 0
	for t.until(first) < from {
		first++
	}
	last := first
	for last+1 < len(t.versions) && t.versions[last+1].Start <= to {
		last++
	}
	return t.versions[first : last+1]
}

// terms are the weakest settings that a call may have met.
type terms struct {
	kind       Kind
	replicated bool
	// The default length of a lease was between these.
	shortest, longest time.Duration
}

func (t *topic) termsDuring(from, to time.Duration) terms {
	weakest := terms{kind: Ordered, replicated: true, shortest: Never}
	for i, all := 0, t.during(from, to); i < len(all); i++ {
		v := &all[i]
		if v.Kind.rank() < weakest.kind.rank() {
			weakest.kind = v.Kind
		}
		weakest.replicated = weakest.replicated && v.Replicas > 1
		weakest.shortest = min(weakest.shortest, v.Visibility)
		weakest.longest = max(weakest.longest, v.Visibility)
	}
	return weakest
}

// leaseLengths returns terms with the shortest and the longest lease that t's settings or its
// clients have ever asked for.
func (t *topic) leaseLengths() terms {
	all := t.termsDuring(beginning, Never)
	all.shortest, all.longest = min(all.shortest, cmp.Or(t.asked.shortest, Never)), max(all.longest, t.asked.longest)
	return all
}

// backoff returns the shortest wait that may have followed a message's nth failure.
func (t *topic) backoff(failure int, from, to time.Duration) time.Duration {
	shortest := Never
	for _, v := range t.during(from, to) {
		if len(v.Backoff) == 0 || failure < 1 {
			return 0
		}
		shortest = min(shortest, v.Backoff[min(failure, len(v.Backoff))-1])
	}
	return shortest
}

// longestBackoff returns the longest wait that t's settings have ever given a failure, with its
// jitter of up to a tenth.
func (t *topic) longestBackoff() (longest time.Duration) {
	for _, v := range t.versions {
		for _, backoff := range v.Backoff {
			longest = max(longest, backoff+backoff/10)
		}
	}
	return longest
}

// lastDelivery returns the lowest delivery count at which a failure may ever have made a dead
// letter, or 0 if the topic has never had a dead-letter topic.
func (t *topic) lastDelivery() (count int) {
	for _, v := range t.versions {
		if v.DeadLetterTopic != "" {
			count = min(cmp.Or(count, v.MaxDeliveries), v.MaxDeliveries)
		}
	}
	return count
}

// attachedTo returns the time from which t has certainly been a child of parent until the end of
// the history, or Never.
func (t *topic) attachedTo(parent *topic) time.Duration {
	since := Never
	for i := len(t.versions) - 1; i >= 0 && t.versions[i].Parent == parent.name; i-- {
		since = t.versions[i].End
	}
	return since
}

// linkDelay returns the shortest delay with which t has ever been a child of parent.
func (t *topic) linkDelay(parent *topic) time.Duration {
	shortest := Never
	for _, v := range t.versions {
		if v.Parent == parent.name {
			shortest = min(shortest, v.ParentDelay)
		}
	}
	return shortest
}

// topicsOf returns the topics of a history, by name and in the order of their first appearance.
func topicsOf(h *History) (byName map[string]*topic, all []*topic) {
	byName = map[string]*topic{}
	for _, v := range h.Topics {
		if byName[v.Name] == nil {
			byName[v.Name] = &topic{name: v.Name, drained: beginning, stored: map[place][]*storedCopy{}}
			all = append(all, byName[v.Name])
		}
		byName[v.Name].versions = append(byName[v.Name].versions, v)
	}
	for i := range h.Calls {
		c := &h.Calls[i]
		if c.Op != Drained && c.Op != Redrive && c.Op != SetSchedule && c.Op != Purge {
			continue
		}
		switch t := byName[c.Topic]; {
		case t == nil:
		case c.Op == Drained:
			t.drained = max(t.drained, c.Start)
		case c.Outcome == Refused:
		case c.Op == SetSchedule:
			t.schedules = append(t.schedules, c)
		case c.Op == Purge:
			t.purges = append(t.purges, c)
		default:
			t.redrives = append(t.redrives, c)
		}
	}

	letters := map[*topic][]*topic{} // the topics to which each may pass a message as a dead letter
	for _, t := range all {
		slices.SortStableFunc(t.versions, func(a, b Topic) int { return cmp.Compare(a.Start, b.Start) })
		slices.SortStableFunc(t.schedules, byStart)
		for _, v := range t.versions {
			if dead := byName[v.DeadLetterTopic]; dead != nil {
				letters[t] = append(letters[t], dead)
				if len(dead.redrives) > 0 {
					letters[dead] = append(letters[dead], t)
				}
			}
			if parent := byName[v.Parent]; parent != nil && !slices.Contains(parent.children, t) {
				parent.children = append(parent.children, t)
			}
		}
	}
	for _, t := range all {
		t.letters = closure(t, func(from *topic) []*topic { return letters[from] })
		t.reach = closure(t, func(from *topic) []*topic { return slices.Concat(letters[from], from.children) })
	}
	return byName, all
}

// closure returns start, and then every topic that next leads to in any number of steps.
func closure(start *topic, next func(*topic) []*topic) []*topic {
	found := []*topic{start}
	for i := 0; i < len(found); i++ {
		for _, t := range next(found[i]) {
			if !slices.Contains(found, t) {
				found = append(found, t)
			}
		}
	}
	return found
}
