package check

import (
	"errors"
	"maps"
	"slices"
	"syscall"
	"time"

	"narad/engine"
	"narad/engine/event"
	"narad/env"
	"narad/internal/base"
	"narad/internal/dispatch"
	"narad/sim/model"
)

// incKey identifies a partition of one incarnation.
type incKey struct {
	engine.Key
	incarnation base.Incarnation
}

// topicShadow is the knowledge of one incarnation of a topic, across lives.
type topicShadow struct {
	key    topicKey
	born   int64 // true time of its creation, -1 when unknown
	gone   bool  // durably deleted or purged
	goneAt int64
	aside  bool // its directory was set aside
	// it was deleted while the disk was full or failing: its directory may not record the deletion,
	// and be kept
	silent bool
	life   int // the life in which the engine last announced it

	topic    engine.Topic // its last known settings
	doubtful bool         // an alteration without an answer may take effect at the next start
}

// lifecycle is the knowledge of all incarnations (INV-01, INV-25, INV-26).
type lifecycle struct {
	all   map[incKey]*partition
	next  map[engine.Key]*partition // successors of partitions that are not dropped yet
	known map[topicKey]*topicShadow
	order []*topicShadow
	open  map[string]int // number of unanswered changes of a name
	// names with a change of unknown outcome in this life; it may take effect at the next start
	doubt map[string]bool

	altering map[string]*alteration // by name
	absent   map[string]*absence    // by name
	failed   map[engine.Key]failure // failed commits that were not stored since
	messes   map[string]int64       // true time of the last failed removal of a directory, by name
	// true time of the last event of the task that removes directories
	tidiedAt int64

	recordOf  map[uint64]topicKey // destinations of the accepted records of the ingress log
	discarded map[uint64]bool
}

func newLifecycle() lifecycle {
	return lifecycle{
		all: map[incKey]*partition{}, next: map[engine.Key]*partition{}, known: map[topicKey]*topicShadow{}, open: map[string]int{}, doubt: map[string]bool{},
		altering: map[string]*alteration{}, absent: map[string]*absence{}, messes: map[string]int64{}, failed: map[engine.Key]failure{},
		recordOf: map[uint64]topicKey{}, discarded: map[uint64]bool{},
	}
}

// Topic records a topic before its first event, or a higher number of partitions.
func (n *Node) Topic(t engine.Topic) { n.topic(t, -1) }

func (n *Node) topic(t engine.Topic, born int64) *topicShadow {
	c := &n.cycle
	key := topicKey{t.Name, t.ID}
	n.absence(t.Name).end(n.now())
	s := c.known[key]
	if s == nil {
		s = &topicShadow{key: key, born: born, topic: t}
		c.known[key] = s
		c.order = append(c.order, s)
	}
	s.life = n.life
	for i := range t.Partitions {
		if at := (engine.Key{Topic: t.Name, Partition: i}); c.all[incKey{at, t.ID}] == nil {
			n.addPart(newPart(at, t))
		}
	}
	return s
}

// addPart adds a partition. Its key refers to it once its predecessor was dropped.
func (n *Node) addPart(p *partition) {
	n.cycle.all[incKey{p.key, p.topic.ID}] = p
	n.order = append(n.order, p)
	if n.isGone(topicKey{p.key.Topic, p.topic.ID}) { // a replica lags
		p.endHistory(n.now())
	}
	old := n.parts[p.key]
	p.succeeds = old != nil
	if old != nil && !old.dropped {
		n.cycle.next[p.key] = p
		return
	}
	n.parts[p.key] = p
}

// Changing records that an operator sent a change of a topic name, perhaps to a process that has
// not started yet.
func (n *Node) Changing(name string) { n.cycle.open[name]++ }

// Changed records the end of a change after [Node.Changing]. A change of unknown outcome may take
// effect at the next start.
func (n *Node) Changed(name string, known bool) {
	n.cycle.open[name]--
	if !known {
		n.cycle.doubt[name] = true
	}
}

// changing reports whether a topic of this name may appear or disappear.
func (n *Node) changing(name string) bool { return n.cycle.open[name] > 0 || n.cycle.doubt[name] }

// seeTopic handles the events of a topic's life cycle. It returns false for other events.
func (n *Node) seeTopic(v engine.Event) bool {
	switch v := v.(type) {
	case event.TopicCreated:
		for _, s := range n.cycle.order {
			if s.key.name == v.Topic.Name && s.gone {
				n.Goal("S-45") // deleted and created again under load
				break
			}
		}
		n.topic(v.Topic, n.now())
	case event.TopicOpened:
		n.topicOpened(v.Topic)
	case event.TopicAltered:
		n.altered(v.Topic)
	case event.TopicDeleted:
		n.forgive(v.Name)
		n.topicGone(topicKey{v.Name, v.Incarnation})
		n.cycle.known[topicKey{v.Name, v.Incarnation}].silent = n.excused(syscall.ENOSPC)
		n.absence(v.Name).here = false
	case event.TopicPurged:
		n.Goal("purged under load")
		n.forgive(v.Topic.Name)
		n.purged(topicKey{v.Topic.Name, v.Old}, v.Topic)
		n.topicGone(topicKey{v.Topic.Name, v.Old})
		n.topic(v.Topic, n.now())
	case event.SetAside:
		for _, s := range n.cycle.order {
			s.aside = s.aside || s.gone && s.key.name == v.Name
		}
	case event.RetireFailed:
		if n.excused(v.Err) {
			n.Goal("the directory of a topic that is gone could not be set aside")
			break
		}
		n.fail(model.Violate("INV-25", "the directory of %s %s could not be set aside on a healthy disk: %v", v.Name, v.Incarnation, v.Err))
	case event.TidyFailed:
		n.untidy(v)
		if n.excused(v.Err) {
			break
		}
		n.fail(model.Violate("INV-32", "directory %s could not be removed on a healthy disk: %v", v.Name, v.Err))
	case event.LeaseTableDropped:
		n.tableDropped(v)
	case event.LimitsSet:
		n.limitsSet(v)
	case event.OpenRefused:
		n.Goal("S-20 drop first") // a lease table was opened after the drop that raced with it
	case event.ReportedLate:
		n.Goal("S-19") // a drop happened between an ack and its report
	case dispatch.RecordDiscarded:
		n.recordDiscarded(v.Seq)
	case event.StaleRemoved, event.Tidied:
		n.untidy(v)
	default:
		return false
	}
	return true
}

func (n *Node) topicOpened(t engine.Topic) {
	if !n.hasLeft() {
		n.foundNewest(t)
	}
	n.settingsReopened(n.topic(t, -1), t)
	n.refuseAll(t.Name, false) // as far as this life knows
}

// foundNewest checks that a start has found no ended incarnation, and ends all others of the name.
func (n *Node) foundNewest(t engine.Topic) {
	if s := n.cycle.known[topicKey{t.Name, t.ID}]; s != nil && s.gone {
		n.fail(model.Violate("INV-25", "topic %s, incarnation %s, was deleted durably and exists again", t.Name, t.ID))
	}
	for _, s := range n.cycle.order { // a crash interrupted a purge after its commit point
		if s.key.name == t.Name && s.key.incarnation != t.ID && !s.gone {
			n.vanished(s)
		}
	}
}

// refuseAll notes of all partitions of a topic whether they are refused.
func (n *Node) refuseAll(topic string, refused bool) {
	for _, p := range n.order {
		if p.key.Topic == topic {
			p.refused = refused
			p.movedAt = n.now()
		}
	}
}

// refusedTopic checks that only a disk that fails costs a topic its directory: no crash does.
func (n *Node) refusedTopic(v event.TopicRefused) {
	n.refuseAll(v.Topic.Name, true)
	if !errors.Is(v.Err, syscall.EIO) && !errors.Is(v.Err, syscall.ENOSPC) {
		n.fail(model.Violate("INV-25", "%v", v.Err))
	}
}

// opened runs after the engine has found all topics. It checks that no topic is missing without a
// cause.
func (n *Node) opened() {
	for _, s := range n.cycle.order {
		if !s.gone && s.life != n.life && (!n.hasLeft() || n.isGone(s.key)) {
			n.vanished(s)
		}
	}
	clear(n.cycle.doubt)
	clear(n.cycle.messes)
}

// vanished handles an incarnation that is missing after a start: a change must have been in
// progress.
func (n *Node) vanished(s *topicShadow) {
	if !n.changing(s.key.name) && !n.isGone(s.key) {
		n.fail(model.Violate("INV-02", "topic %s, incarnation %s, is gone, and no client was changing it", s.key.name, s.key.incarnation))
	}
	n.topicGone(s.key)
	s.silent = n.excused(syscall.ENOSPC)
	n.endGone()
	if n.cycle.known[topicKey{s.key.name, n.Incarnation(s.key.name)}].gone {
		n.absence(s.key.name).here = false
	}
}

// forgive removes the failed commits of a topic that disappears: they are not tried again.
func (n *Node) forgive(name string) {
	maps.DeleteFunc(n.cycle.failed, func(k engine.Key, _ failure) bool { return k.Topic == name })
}

// absence records when a topic name was last free.
type absence struct {
	here  bool
	until int64 // true time
}

func (n *Node) absence(name string) *absence {
	a := n.cycle.absent[name]
	if a == nil {
		a = &absence{}
		n.cycle.absent[name] = a
	}
	return a
}

func (a *absence) end(now int64) {
	if !a.here {
		a.here, a.until = true, now
	}
}

// NotFound checks an answer "no such topic" to a request that was sent at asked (true time). During
// a purge, or after a creation that followed a completed deletion, this answer is never true
//
func (n *Node) NotFound(name string, asked env.Instant) error {
	a := n.absence(name)
	existed := a.here && a.until < int64(asked)
	if n.cluster != nil { // API-12
		existed = n.cluster.name(name).taken < asked
	}
	if existed {
		return model.Violate("INV-02", "%s: a request to %s that was sent at %v got the answer \"no such topic\", although the topic existed all the time", n.name, name, time.Duration(asked))
	}
	return nil
}

// topicGone records that an incarnation is durably removed.
func (n *Node) topicGone(key topicKey) {
	s := n.cycle.known[key]
	s.gone, s.goneAt = true, n.now()
	n.Messages.topicGone(n.name, key.name, n.now())
	for _, p := range n.order {
		if p.is(key) {
			p.gone = true
			p.endHistory(n.now())
		}
	}
}

func (p *partition) is(key topicKey) bool {
	return p.key.Topic == key.name && p.topic.ID == key.incarnation
}

// recordDiscarded checks that only records for deleted incarnations are discarded (WAL-20).
func (n *Node) recordDiscarded(seq uint64) {
	n.log.dispatched(seq)
	n.Goal("a record of a deleted topic was discarded")
	n.cycle.discarded[seq] = true
	n.mayDiscard(seq)
}

func (n *Node) mayDiscard(seq uint64) {
	key, accepted := n.cycle.recordOf[seq]
	if !accepted || !n.cycle.discarded[seq] {
		return
	}
	if !n.isGone(key) {
		n.fail(model.Violate("INV-02", "record %d was accepted for %s, incarnation %s, which exists, and was discarded", seq, key.name, key.incarnation))
	}
}

// acceptedFor records the destination of a record.
func (n *Node) acceptedFor(v event.Accepted) {
	n.cycle.recordOf[v.Seq] = topicKey{v.Key.Topic, v.Incarnation}
	n.mayDiscard(v.Seq)
}

// Incarnation returns the ID of the newest known incarnation of a name, "" for none.
func (n *Node) Incarnation(name string) base.Incarnation {
	for _, s := range slices.Backward(n.cycle.order) {
		if s.key.name == name {
			return s.key.incarnation
		}
	}
	return ""
}
