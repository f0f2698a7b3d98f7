package health

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"narad/cluster"
	"narad/engine/private"
)

// maxFindingsShown limits how many findings of one node get a sentence.
const maxFindingsShown = 10

// scrubOutcomes says what has become of a finding, and what to do about it.
var scrubOutcomes = map[private.ScrubState]string{
	private.ScrubLost: "The topic has one copy, so the messages there cannot be delivered. " +
		`Scrub again once consumers have passed them, and consider replacing the disk`,
	private.ScrubSettled: "The topic has one copy, but all the messages there are settled",
	private.ScrubWaiting: "It is repaired from the other copies as soon as its group has three " +
		"current replicas",
	private.ScrubNoIntactCopy: "The other copies have lost the same data, so it is not repaired. Wipe no " +
		"node. The topic is served until a damaged message is needed",
	private.ScrubRepaired: "It has been repaired from the other copies",
}

// LastScrub says when each member last completed a scrub, or returns "" if none has.
func (c Cluster) LastScrub() string {
	var parts []string
	completed := false
	for _, m := range c.Members {
		if s := m.Report.Scrub; s != nil {
			parts = append(parts, m.ID+" "+lastPass(s))
			completed = completed || s.Last != nil || s.Running != nil
		}
	}
	if !completed {
		return ""
	}
	return "Last scrub: " + strings.Join(parts, "; ") + "."
}

func lastPass(s *cluster.ScrubStatus) string {
	text := "none yet"
	if p := s.Last; p != nil {
		text = "at " + time.UnixMilli(p.EndedMs).UTC().Format(time.RFC3339) + ", " + ScrubResult(p)
	}
	if p := s.Running; p != nil {
		text += fmt.Sprintf(" (now at %d of %d partitions)", p.Partitions, p.Total)
	}
	return text
}

// ScrubResult says in a few words what a pass has found.
func ScrubResult(p *cluster.ScrubPass) string {
	text := "no damage"
	if p.Damaged > 0 {
		text = fmt.Sprintf("%d damaged", p.Damaged)
	}
	if p.Unread > 0 {
		text += fmt.Sprintf(", %d not read", p.Unread)
	}
	return text
}

// ScrubFindings describes what the members' scrubs have found. The problems are damage that
// remains, and that may cost messages. The notices are the rest.
func (c Cluster) ScrubFindings() (problems, notices Problems) {
	isProblem := func(f cluster.ScrubFinding) bool { return f.State.NeedsAttention() }
	isNotice := func(f cluster.ScrubFinding) bool { return !isProblem(f) }
	for _, m := range c.Members {
		s := m.Report.Scrub
		if s == nil {
			continue
		}
		urgent := slices.DeleteFunc(slices.Clone(s.Findings), isNotice)
		problems.AddNode(m.ID, describeFindings(m.ID, urgent))
		own := describeFindings(m.ID, slices.DeleteFunc(slices.Clone(s.Findings), isProblem))
		if p := s.Last; p != nil && p.Unread > 0 {
			own.Warnf(`The last scrub of %s could not read %d of its partitions (%s). `+
				`Check the disk, and run "narad cluster scrub".`, m.ID, p.Unread, p.Error)
		}
		notices.AddNode(m.ID, own)
	}
	return problems, notices
}

// costsMessages reports whether damage has hit open messages, and no copy can repair it.
func costsMessages(s private.ScrubState) bool {
	return s == private.ScrubLost || s == private.ScrubNoIntactCopy
}

func describeFindings(node string, findings []cluster.ScrubFinding) (all Problems) {
	for i, f := range findings {
		if i == maxFindingsShown {
			all.Warnf(`A scrub found %d more damaged partitions on %s. `+
				`"narad cluster members --detail" lists them.`, len(findings)-i, node)
			break
		}
		text := fmt.Sprintf("A scrub found damage in partition %d of %s on %s: %s. %s.",
			f.Partition, f.Topic, node, f.Detail, scrubOutcomes[f.State])
		all = append(all, Problem{Severe: costsMessages(f.State), Topic: f.Topic, Text: text})
	}
	return all
}
