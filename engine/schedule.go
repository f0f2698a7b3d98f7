package engine

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"narad/engine/event"
	"narad/engine/routing"
	"narad/internal/metastore"
)

// What the messages of a schedule have besides their payload; see [TopicSpec.Schedule].
const (
	ScheduleIDPrefix = "schedule-"     // of the ID, followed by the occurrence in UTC
	ScheduleHeader   = "scheduled-for" // has the occurrence in the schedule's zone
	ScheduleKey      = "schedule"      // in an ordered topic
)

var errTopicLags = fmt.Errorf("%w: this node has not applied the topic's settings yet", ErrUnavailable)

// scheduleHost implements the Host of package schedule.
type scheduleHost struct{ e *core }

func (h scheduleHost) Emit(v event.Event) { h.e.emit(v) }

func (h scheduleHost) SharedTime() (time.Time, bool) {
	if c := h.e.opts.Cluster; c != nil {
		return c.SharedTime()
	}
	return time.UnixMilli(h.e.env.Wall().UnixMilli()), true
}

// served returns the topic of a record, once the engine serves it with a schedule.
func (h scheduleHost) served(info *metastore.Topic) (*topic, error) {
	t, err := h.e.topic(info.Name)
	if err != nil || t.info.ID != info.ID || t.Settings().Schedule == "" {
		return nil, errTopicLags
	}
	return t, nil
}

// Choose lets the partitions take turns, but prefers local ones, whose owner is known to be up. A
// claim cannot change its partition, so the choice is probed first.
func (h scheduleHost) Choose(info *metastore.Topic) (partition int32, err error) {
	t, err := h.served(info)
	if err != nil {
		return 0, err
	}
	all := t.destinations()
	first := t.chooseLed()
	candidates := slices.Concat(all[first:], all[:first])
	if t.info.Ordered {
		first = PartitionOfKey([]byte(ScheduleKey), int32(len(all)))
		candidates = all[first : first+1]
	}
	for _, d := range candidates {
		var refused error
		if !t.info.Replicated() { // a group replaces a leader that is down
			_, refused = d.tryCommit(routing.Commit{At: d.Address()})
		}
		if refused == nil {
			h.e.MakeRoom()
			return d.p.Index(), nil
		}
		err = cmp.Or(err, refused)
	}
	return 0, err
}

// Store bypasses the WAL, where the message would wait if this node went down, and the size limit,
// since nobody could send the message again.
func (h scheduleHost) Store(info *metastore.Topic, claim metastore.Claim, at time.Time) error {
	if !h.e.gate.Enter() {
		return ErrClosed
	}
	defer h.e.gate.Leave()
	t, err := h.served(info)
	if err != nil || int(claim.Partition) >= len(t.Partitions()) {
		return errTopicLags
	}
	m := Message{
		ID:        ScheduleIDPrefix + at.UTC().Format(time.RFC3339),
		Headers:   map[string]string{ScheduleHeader: at.Format(time.RFC3339)},
		Payload:   info.Payload(),
		Partition: Pin(claim.Partition),
	}
	if t.info.Ordered {
		m.Key = []byte(ScheduleKey)
	}
	messages := []Message{m}
	return t.storeInOrder(messages, t.directRecords(messages, claim.SentMs))
}

// followSchedule wakes the scheduler if a topic has a schedule. While the engine opens, there is no
// scheduler yet.
func (e *core) followSchedule(info *metastore.Topic) {
	if s := e.scheduler.Load(); s != nil && info.Schedule != "" {
		s.Wake()
	}
}
