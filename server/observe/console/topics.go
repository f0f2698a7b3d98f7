package console

import (
	"cmp"
	"slices"

	"narad/cluster"
	"narad/cluster/health"
	"narad/engine/private"
	"narad/engine/schedule"
	"narad/internal/metastore"
)

// figures describe one partition, or the sum of several, in the words of narad server report.
type figures struct {
	Partitions  int     `json:"partitions"`
	Unavailable int     `json:"unavailable,omitzero"` // partitions
	Unknown     int     `json:"unknown,omitzero"`     // partitions whose owner has not reported them yet
	Waiting     int64   `json:"waiting"`
	Leased      int     `json:"leased,omitzero"`
	Delayed     int64   `json:"delayed,omitzero"`
	Retrying    int64   `json:"retrying,omitzero"`
	Dying       int64   `json:"dying,omitzero"`
	Ahead       int     `json:"acked_ahead,omitzero"`
	Missed      int64   `json:"missed,omitzero"` // removed by retention before they were consumed
	Spilled     int64   `json:"spilled,omitzero"`
	Consumers   int     `json:"consumers,omitzero"` // in a long poll
	Bytes       int64   `json:"bytes,omitzero"`
	AgeS        float64 `json:"age_s,omitzero"`           // of the oldest unacked message
	Expiring    int     `json:"paused_expiring,omitzero"` // paused partitions that are about to lose messages
	// WaitingFor is a limit that keeps messages waiting, if any.
	WaitingFor private.Limit `json:"waiting_for,omitempty"`
}

func (f *figures) add(more figures) {
	f.Partitions += more.Partitions
	f.Unavailable += more.Unavailable
	f.Unknown += more.Unknown
	f.Waiting += more.Waiting
	f.Leased += more.Leased
	f.Delayed += more.Delayed
	f.Retrying += more.Retrying
	f.Dying += more.Dying
	f.Ahead += more.Ahead
	f.Missed += more.Missed
	f.Spilled += more.Spilled
	f.Consumers += more.Consumers
	f.Bytes += more.Bytes
	f.Expiring += more.Expiring
	f.WaitingFor = cmp.Or(f.WaitingFor, more.WaitingFor)
	f.AgeS = max(f.AgeS, more.AgeS)
}

// series has samples, oldest first. The last is the current one, and earlier ones that it lacks
// are 0.
type series []float32

func (s series) latest() float32 {
	if len(s) == 0 {
		return 0
	}
	return s[len(s)-1]
}

// add adds more to s, aligned at their last samples. s never shares memory with more, which may
// belong to a cached report.
func (s *series) add(more series) {
	if short := len(more) - len(*s); short > 0 {
		*s = append(make(series, short, len(more)), *s...)
	}
	offset := len(*s) - len(more)
	for i, v := range more {
		(*s)[offset+i] += v
	}
}

// history is what the charts of a topic show.
type history struct {
	In      series `json:"in,omitempty"` // stored per second
	Acked   series `json:"acked,omitempty"`
	Failed  series `json:"failed,omitempty"`
	Waiting series `json:"waiting,omitempty"`
}

func (h *history) add(more history) {
	h.In.add(more.In)
	h.Acked.add(more.Acked)
	h.Failed.add(more.Failed)
	h.Waiting.add(more.Waiting)
}

// recent returns at most the last n samples of each series.
func (h history) recent(n int) history {
	cut := func(s series) series { return s[max(len(s)-n, 0):] }
	return history{In: cut(h.In), Acked: cut(h.Acked), Failed: cut(h.Failed), Waiting: cut(h.Waiting)}
}

type (
	topicStatus struct {
		Name     string `json:"name"`
		Paused   bool   `json:"delivery_paused,omitzero"`
		Replicas int32  `json:"replicas,omitzero"`
		figures
		History history  `json:"history"`
		Sources []string `json:"dead_letter_sources,omitempty"` // those that the user may read
		// TakesDeadLetters is set even if the user may read none of the sources.
		TakesDeadLetters bool           `json:"takes_dead_letters,omitzero"`
		Notes            health.Verdict `json:"notes,omitempty"`
	}
	topicDetail struct {
		topicStatus
		Settings metastore.Topic   `json:"settings"`
		Expires  bool              `json:"expires,omitzero"` // the retention removes open messages too
		Runs     *schedule.Status  `json:"runs,omitempty"`
		May      map[string]bool   `json:"may"` // which buttons to offer
		Parts    []partitionStatus `json:"parts"`
	}
	partitionStatus struct {
		Partition int32 `json:"partition"`
		figures
		Oldest int64  `json:"oldest_offset,omitzero"`
		First  int64  `json:"first_unconsumed_offset,omitzero"`
		High   int64  `json:"high_watermark,omitzero"`
		Note   string `json:"note,omitempty"` // why it is unavailable or blocked
		Owner  string `json:"owner,omitempty"`
		Target string `json:"target,omitempty"` // of a move
		// These are only for the verdict.
		AtLimit       string `json:"at_limit,omitempty"`
		LeaseMs       int64  `json:"oldest_lease_age_ms,omitzero"`
		PinnedBytes   int64  `json:"pinned_bytes,omitzero"`
		Stranded      int64  `json:"stranded_messages,omitzero"`
		LedgerFailing bool   `json:"ledger_failing,omitzero"`
		// Replication is nil unless the topic is replicated. Owner is then the leader.
		Replication *cluster.Replication `json:"replication,omitempty"`
		// Blockers are the keys of an ordered topic with the longest queues.
		Blockers []private.Blocker `json:"blocking_keys,omitempty"`
		// WaitingKeys are the keys of a fair topic with the most due messages.
		WaitingKeys []private.WaitingKey `json:"waiting_keys,omitempty"`
		// StaleS is the age of the figures if they are the last ones from an unresponsive owner. No
		// sum includes those.
		StaleS float64 `json:"stale_s,omitzero"`
	}
)

// topic adds up what the members report about a topic, or only what node reports if it is set.
func (c *clusterView) topic(info *metastore.Topic, node string) *topicDetail {
	t := &topicDetail{topicStatus: topicStatus{Name: info.Name}, Parts: []partitionStatus{}}
	t.Paused = info.DeliveryPaused
	t.Replicas = info.Replicas

	// Any member can have consumers, and can spill messages for any partition.
	spilled := map[int32]int64{}
	for _, m := range c.members {
		r := m.topic(info)
		if !m.current {
			continue
		}
		for p, n := range r.Spilled {
			spilled[p] += n
		}
		if node == "" || node == m.ID {
			t.Consumers += r.Consumers
			t.History.add(r.History)
		}
	}

	for i := range info.Partitions {
		a := c.assignment(info.Name, i)
		owner := cmp.Or(a.Owner, c.soleOwner)
		if node != "" && node != owner {
			continue
		}
		p := c.partition(info, i, owner)
		p.Partition = i
		p.Partitions = 1
		p.Owner = owner
		p.Target = a.Target
		p.Spilled = spilled[i]
		if a.Replicated() {
			c.addReplication(&p, a)
		}

		if p.StaleS > 0 {
			t.add(figures{Partitions: 1, Unavailable: 1, Spilled: p.Spilled})
		} else {
			t.add(p.figures)
		}
		t.Parts = append(t.Parts, p)
	}
	return t
}

// addReplication describes the copies of a replicated partition.
func (c *clusterView) addReplication(p *partitionStatus, a metastore.Assignment) {
	p.Replication = cluster.ReplicationOf(c.state, a)
	if a.Group > len(c.groups) { // the reports are older than the groups
		return
	}
	g := c.groups[a.Group-1]
	p.Replication.Missing, p.Replication.Lag = g.Missing, g.Lag
	if g.Leader == "" {
		p.Unavailable, p.Unknown = 1, 0
		p.Note = health.WhyUnavailable[cluster.OwnerLeaderless]
	}
}

// partition returns the owner's report. Ignoring the others counts a moving partition only once.
func (c *clusterView) partition(info *metastore.Topic, i int32, owner string) partitionStatus {
	at := slices.IndexFunc(c.members, func(m member) bool { return m.ID == owner })
	if at < 0 {
		return partitionStatus{
			figures: figures{Unavailable: 1},
			Note:    health.WhyUnavailable[cluster.OwnerUnassigned],
		}
	}
	m := &c.members[at]
	p, found := m.topic(info).Parts[i]
	switch {
	case m.down() || m.Dead: // no request is sent to a dead member, even if it responds
		p.Unavailable = 1
		p.Note = health.WhyUnavailable[cluster.OwnerUnreachable]
		if m.Dead {
			p.Note = health.WhyUnavailable[cluster.OwnerDead]
		}
		if found {
			p.StaleS = m.staleS()
		}
	case !found || !m.current:
		p = partitionStatus{figures: figures{Unknown: 1}}
	}
	return p
}

// readableTopics are the topics that one user may read.
type readableTopics struct {
	may     rights
	topics  []*metastore.Topic
	byName  map[string]*metastore.Topic
	sources map[string][]string // by dead-letter topic
}

func (c *clusterView) readable(may rights) readableTopics {
	r := readableTopics{may: may, byName: map[string]*metastore.Topic{}, sources: map[string][]string{}}
	for i := range c.views {
		if t := &c.views[i].Topic; may.read(t) {
			r.topics = append(r.topics, t)
			r.byName[t.Name] = t
			r.sources[t.DeadLetterTopic] = append(r.sources[t.DeadLetterTopic], t.Name)
		}
	}
	return r
}

// describe adds a topic's settings, and what the user may do with it.
func (r readableTopics) describe(t *topicDetail, info *metastore.Topic) {
	t.Settings, t.Expires = info.Public(), info.Expires()
	if !r.may.browse(info) { // a key is part of its message
		for i := range t.Parts {
			t.Parts[i].Blockers = private.WithoutKeys(t.Parts[i].Blockers)
			t.Parts[i].WaitingKeys = private.WithoutNames(t.Parts[i].WaitingKeys)
		}
	}
	// Do not reveal the name of a topic that the user may not read.
	if r.byName[info.DeadLetterTopic] == nil {
		t.Settings.DeadLetterTopic = ""
	}

	mayProduceTo := func(source string) bool { return r.may.produce(r.byName[source]) }
	t.May = map[string]bool{
		"peek":     r.may.browse(info),
		"send":     r.may.produce(info),
		"delivery": r.may.manage(info),
		"purge":    r.may.purge(info),
		"redrive":  r.may.consume(info) && slices.ContainsFunc(t.Sources, mayProduceTo),
	}
}
