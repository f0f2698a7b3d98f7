package console

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"

	"narad/cluster/health"
	"narad/internal/metastore"
)

// verdicts judges every topic, for a scrape.
func (c *Console) verdicts() map[string]health.Verdict {
	all := map[string]health.Verdict{}
	c.withView(&c.scrapes, "", func(view *clusterView) {
		for i := range view.views {
			info := &view.views[i].Topic
			if v := view.verdict(info, view.topic(info, "")); len(v) > 0 {
				all[info.Name] = v
			}
		}
	})
	return all
}

// verdict judges a topic, given the sum of all members' reports on it.
func (c *clusterView) verdict(info *metastore.Topic, t *topicDetail) health.Verdict {
	facts := health.Topic{Settings: info, TakesDeadLetters: c.takesDeadLetters[info.Name], Consumers: t.Consumers}
	facts.Schedule, facts.Family = c.schedules[info.Name], c.families[info.Name]
	for i := range c.members {
		facts.Silent = facts.Silent || !c.members[i].current && c.members[i].Alive()
		// A member that does not know this incarnation yet has seen nothing of it.
		if r := c.members[i].topic(info); c.members[i].current && r.ID != "" {
			facts.Signs = append(facts.Signs, r.Signs)
		}
	}
	for i := range t.Parts {
		facts.Partitions = append(facts.Partitions, t.Parts[i].facts())
	}
	return facts.Verdict()
}

// facts returns what a verdict needs to know about the partition.
func (p *partitionStatus) facts() health.Partition {
	if p.StaleS > 0 {
		return health.Partition{Index: p.Partition, Unavailable: true}
	}
	facts := health.Partition{
		Backlog: health.Backlog{
			Waiting: p.Waiting, Leased: p.Leased, AckedAhead: p.Ahead, First: p.First,
			AtLimit: p.AtLimit, WaitingFor: p.WaitingFor,
		},
		Index:         p.Partition,
		Unavailable:   p.Unavailable > 0,
		Retrying:      p.Retrying,
		Dying:         p.Dying,
		Stranded:      p.Stranded,
		Age:           time.Duration(p.AgeS * float64(time.Second)),
		LeaseAge:      time.Duration(p.LeaseMs) * time.Millisecond,
		Bytes:         p.Bytes,
		PinnedBytes:   p.PinnedBytes,
		Missed:        p.Missed,
		Unread:        p.Missed == p.Oldest, // the gap begins at offset 0
		Expiring:      p.Expiring > 0,
		LedgerFailing: p.LedgerFailing,
	}
	if p.Replication != nil {
		facts.Missing = p.Replication.Missing
	}
	return facts
}

// severity is 0 for a topic without problems.
func (t *topicStatus) severity() int {
	switch {
	case len(t.Notes) == 0:
		return 0
	case t.Notes[0].Kind == health.Unavailable:
		return 4
	case t.Notes[0].Severe:
		return 3
	case t.canWait():
		return 1
	}
	return 2
}

// canWait reports whether a topic's only problem is messages that wait for a person, as dead
// letters do. However many there are, they must not hide a backlog that is growing unnoticed.
func (t *topicStatus) canWait() bool {
	isSetAside := t.TakesDeadLetters || t.Paused
	return isSetAside && !slices.ContainsFunc(t.Notes, func(p health.TopicProblem) bool {
		return p.Kind != health.DeadLetters && p.Kind != health.Paused && p.Kind != health.Behind
	})
}

// maxTopicsNamed limits how many topics the list of problems names.
const maxTopicsNamed = 3

// topicProblems has a line for each of the first topics, which are sorted by severity.
func topicProblems(topics []topicStatus) (all health.Problems) {
	var sum figures
	noted := 0
	for i := range topics {
		t := &topics[i]
		sum.add(t.figures)
		if len(t.Notes) == 0 {
			continue
		}
		if noted++; noted <= maxTopicsNamed {
			var texts []string
			for _, p := range t.Notes {
				texts = append(texts, p.Text)
			}
			text := t.Name + ": " + strings.Join(texts, "; ") + "."
			all = append(all, health.Problem{Severe: t.Notes[0].Severe, Text: text, Topic: t.Name})
		}
	}

	if more := noted - maxTopicsNamed; more > 0 {
		all.Warnf("The table marks %s.", english.Plural(more, "more topic", ""))
	}
	if sum.Unavailable > 0 {
		text := fmt.Sprintf("%d of %d partitions unavailable; totals may be incomplete.",
			sum.Unavailable, sum.Partitions)
		all = slices.Insert(all, 0, health.Problem{Severe: true, Text: text})
	}
	return all
}
