package health

import (
	"fmt"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"narad/cluster"
)

// worstStuck returns, for each topic, the message that has been stuck for longest. stalls selects
// those that stall a partition, or the others.
func (c Cluster) worstStuck(stalls bool) (worst []cluster.StuckMessage) {
	at := map[string]int{}
	for _, m := range c.Members {
		for _, s := range m.Report.Stuck {
			switch i, known := at[s.Topic]; {
			case s.Stalls != stalls:
			case !known:
				at[s.Topic], worst = len(worst), append(worst, s)
			case s.Seconds > worst[i].Seconds:
				worst[i] = s
			}
		}
	}
	return worst
}

// stalledPartitions describes the plain topics in which one message holds back all others.
func (c Cluster) stalledPartitions() (all Problems) {
	for _, s := range c.worstStuck(true) {
		text := fmt.Sprintf(`Partition %d of %s has been stalled for %s at its acked-ahead limit, waiting `+
			`for the ack of message %d. "narad topic edit %[2]s --tracked" removes the limit.`,
			s.Partition, s.Topic, spanText(s.Seconds), s.Offset)
		all = append(all, Problem{Severe: true, Topic: s.Topic, Text: text})
	}
	return all
}

// longOpenJobs describes the topics in which a job never finishes.
func (c Cluster) longOpenJobs() (all Problems) {
	for _, s := range c.worstStuck(false) {
		text := fmt.Sprintf(`A job of %s has been failing or put off for %s, and stays until it is acked or `+
			`removed: message %d in "narad message ls %[1]s --partition %[4]d".`,
			s.Topic, spanText(s.Seconds), s.Offset, s.Partition)
		all = append(all, Problem{Topic: s.Topic, Text: text})
	}
	return all
}

// spanText rounds a number of seconds to words such as "3 hours".
func spanText(seconds int64) string {
	return strings.TrimSpace(humanize.RelTime(time.Unix(0, 0), time.Unix(max(seconds, 1), 0), "", ""))
}
