package observe

import (
	"cmp"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"narad/cluster"
	"narad/cluster/health"
	"narad/engine/ledger"
	"narad/engine/private"
)

const (
	// limitWindow is the least time between two log lines about one limit, and how long a refusal
	// stays in the status.
	limitWindow = time.Minute
	// maxHeld is the most limits of topics that one poll reports.
	maxHeld = 20
)

// limits names the limits that refuse or hold back work, in the log and in the node's status.
type limits struct {
	logger *slog.Logger

	mu      sync.Mutex
	refused map[string]time.Time   // the latest refusal of each limit
	held    []cluster.ReachedLimit // as of the latest poll
	logged  map[cluster.ReachedLimit]time.Time
}

func newLimits(logger *slog.Logger) *limits {
	return &limits{
		logger: logger, refused: map[string]time.Time{}, logged: map[cluster.ReachedLimit]time.Time{},
	}
}

// noteRefusal records that a limit has refused or evicted a request.
func (l *limits) noteRefusal(name string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.refused[name] = time.Now()
	if r := (cluster.ReachedLimit{Name: name}); l.tryLogLocked(r) {
		l.logger.Warn("a limit is refusing or delaying requests",
			"limit", name, "remedy", health.Remedy(r))
	}
}

// noteTopics records the limits that hold back messages of the node's partitions.
func (l *limits) noteTopics(topics []private.TopicView) {
	var held []cluster.ReachedLimit
	for i := range topics {
		t := &topics[i]
		for k := range t.Partitions {
			r := cluster.ReachedLimit{Name: limitOf(t, &t.Partitions[k]), Topic: t.Topic.Name}
			if r.Name != "" && len(held) < maxHeld && !slices.Contains(held, r) {
				held = append(held, r)
			}
		}
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.held = held
	maps.DeleteFunc(l.logged, func(_ cluster.ReachedLimit, at time.Time) bool { return !isRecent(at) })
	for _, r := range held {
		// The engine logs the acked-ahead limit, with the message that it waits for.
		if r.Name != health.LimitAckedAhead && l.tryLogLocked(r) {
			l.logger.Warn("a limit is holding back messages",
				"limit", r.Name, "topic", r.Topic, "remedy", health.Remedy(r))
		}
	}
}

// limitOf returns the name of the limit that holds back a partition's messages, or "".
func limitOf(t *private.TopicView, p *private.PartitionView) string {
	if p.Elsewhere {
		return ""
	}
	limit := health.BacklogOf(p).Limit(health.LimitsOf(&t.Topic))
	if limit == "" && p.Dying >= ledger.DyingLimit {
		return health.LimitDying
	}
	return limit
}

func isRecent(at time.Time) bool { return time.Since(at) < limitWindow }

// tryLogLocked reports whether a line about r is due, and counts it as written.
func (l *limits) tryLogLocked(r cluster.ReachedLimit) bool {
	if isRecent(l.logged[r]) {
		return false
	}
	l.logged[r] = time.Now()
	return true
}

// reached returns the limits for the node's status.
func (l *limits) reached() []cluster.ReachedLimit {
	l.mu.Lock()
	defer l.mu.Unlock()
	all := slices.Clone(l.held)
	for name, at := range l.refused {
		if isRecent(at) {
			all = append(all, cluster.ReachedLimit{Name: name})
		}
	}
	slices.SortFunc(all, func(a, b cluster.ReachedLimit) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Name, b.Name))
	})
	return all
}
