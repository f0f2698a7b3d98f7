package health

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"narad/cluster"
)

// longestStuck returns the message that has been stuck for longest. stalls selects those that stall
// a partition, or the others.
func longestStuck(all []cluster.StuckMessage, stalls bool) (worst cluster.StuckMessage, found bool) {
	for _, s := range all {
		if s.Stalls == stalls && (!found || s.Seconds > worst.Seconds) {
			worst, found = s, true
		}
	}
	return worst, found
}

// stuckProblem describes a message that holds back all others, or a job that never finishes.
func stuckProblem(s cluster.StuckMessage) TopicProblem {
	lasted := time.Duration(s.Seconds) * time.Second
	if s.Stalls {
		return TopicProblem{
			Kind: Stalled, Severe: true,
			Text: fmt.Sprintf("partition %d has been stalled for %s at its acked-ahead limit, waiting "+
				"for the ack of message %d", s.Partition, spanText(lasted), s.Offset),
			Remedy: `"narad topic edit ` + s.Topic + ` --tracked" removes the limit`,
		}
	}
	return TopicProblem{
		Kind: LongOpen, Severe: lasted > longOpenSevere,
		Text: "a job has been failing or put off for " + spanText(lasted),
		Remedy: fmt.Sprintf(`fix its worker or remove it: message %d in "narad message ls %s --partition %d"`,
			s.Offset, s.Topic, s.Partition),
	}
}

// stuckTopics repeats, for the cluster's status, what the topics' verdicts say of stuck messages.
func (c Cluster) stuckTopics(stalls bool) (all Problems) {
	byTopic := map[string][]cluster.StuckMessage{}
	for _, m := range c.Members {
		for _, s := range m.Report.Stuck {
			byTopic[s.Topic] = append(byTopic[s.Topic], s)
		}
	}
	for _, topic := range slices.Sorted(maps.Keys(byTopic)) {
		if s, found := longestStuck(byTopic[topic], stalls); found {
			p := stuckProblem(s)
			text := fmt.Sprintf("%s: %s; %s.", topic, p.Text, p.Remedy)
			all = append(all, Problem{Severe: p.Severe, Topic: topic, Text: text})
		}
	}
	return all
}

// spanText rounds a duration to words such as "3 hours".
func spanText(d time.Duration) string {
	return strings.TrimSpace(humanize.RelTime(time.Time{}, time.Time{}.Add(max(d, time.Second)), "", ""))
}
