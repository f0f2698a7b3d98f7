package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"narad/engine/private"
	"narad/internal/phrase"
)

// This file concludes what became of a job from the messages that named_find.go has collected. A
// partition records that a message is settled, but not how. So a job has finished if its last
// message is settled and no successor can have been missed, and otherwise its fate is unknown.

// Fate is what became of a job. The values are part of the HTTP API.
type Fate string

// Values of Fate.
const (
	FateWaiting  Fate = "waiting"
	FateDelayed  Fate = "delayed"
	FateRunning  Fate = "running"
	FateRetrying Fate = "retrying"
	FateDead     Fate = "dead"
	FateFinished Fate = "finished"
	FateDeleted  Fate = "deleted"
	FateUnknown  Fate = "unknown"
)

// Job describes a job by its open message, or else by its last one.
type Job struct {
	Fate Fate
	Note string // qualifies Fate, or is empty

	Topic     string
	Name      private.MessageName
	ID        string
	Age       time.Duration
	DueIn     time.Duration // what is left of its delay, backoff or lease
	Failures  int           // 0 once it has finished
	LastError string
}

// Findings is the result of [Node.FindJobs].
type Findings struct {
	Jobs []Job // the latest first
	// Searched says in sentences what the search has covered, and how far back.
	Searched phrase.Phrase
	Gaps     []Gap
}

// conclude returns the findings. Jobs that are older than cut were left out, unless they are open.
func (f *finder) conclude(cut time.Duration) Findings {
	slices.SortStableFunc(f.sightings, func(a, b *sighting) int { return cmp.Compare(a.age, b.age) })
	var chains [][]*sighting // each has the messages of one job, the latest first
	index := map[string]int{}
	for _, s := range f.sightings {
		if _, known := index[s.job]; !known {
			index[s.job], chains = len(chains), append(chains, nil)
		}
		chains[index[s.job]] = append(chains[index[s.job]], s)
	}

	jobs := f.stillPending()
	for _, chain := range chains {
		before := len(jobs)
		for _, s := range chain { // several are open while the job moves, or after a crash
			if s.state != "" {
				jobs = append(jobs, s.as(s.openFate()))
			}
		}
		if len(jobs) == before {
			jobs = append(jobs, f.settledJob(chain))
		}
	}
	return Findings{Jobs: jobs, Searched: f.describeSearch(cut, jobs), Gaps: f.gaps}
}

func (s *sighting) as(fate Fate, note string) Job {
	return Job{
		Fate: fate, Note: note, Topic: s.in.Name, Name: s.name, ID: s.id, Age: max(s.age, 0),
		DueIn: s.dueIn, Failures: s.failures, LastError: s.lastError,
	}
}

func (s *sighting) openFate() (_ Fate, note string) {
	if s.in.DeliveryPaused {
		note = "the topic is paused"
	}
	switch {
	case s.isLetter:
		return FateDead, ""
	case s.state == private.StateDying:
		return FateDead, "on its way to the dead-letter topic"
	case s.state == private.StateLeased:
		return FateRunning, ""
	case s.state == private.StateBlocked:
		return FateWaiting, "behind another job of its key"
	case s.state == private.StateRetrying:
		return FateRetrying, note
	case s.state == private.StateDelayed:
		return FateDelayed, note
	}
	return FateWaiting, note
}

// settledJob describes a job of which no message was seen open.
func (f *finder) settledJob(chain []*sighting) Job {
	source, dead := f.topics[0], f.topics[len(f.topics)-1]
	last := f.lastOf(chain)
	switch part := last.in.parts[last.name.Partition]; {
	case part.failed:
		return last.as(FateUnknown, "its partition has stopped responding")
	case slices.ContainsFunc(chain, func(s *sighting) bool { return s.isLate }):
		return last.as(FateUnknown, "it has moved on during the search; ask again")
	case part.deleted[last.name.Offset]:
		return last.as(FateDeleted, "")
	case f.doubtful:
		return last.as(FateUnknown, "it has left "+last.in.Name+", but the search is incomplete")
	case last.isLetter && (last.in == source || last.age > f.reach(source)):
		return last.as(FateUnknown, "it was dead, and was then redriven, acked or deleted")
	case last.isLetter:
		return last.as(FateDead, "its dead letter was acked, deleted or redriven to another topic")
	case dead != source && last.age > f.reach(dead):
		return last.as(FateUnknown, fmt.Sprintf(
			"it has left %s, but the search of %s does not reach back so far", source.Name, dead.Name))
	case last.isIdempotent:
		return last.as(FateFinished, "")
	}
	return last.as(FateFinished, "or deleted, which leaves no record for this message")
}

// lastOf returns the last message of a job. A message can die so soon that the ages do not tell its
// order, so they decide only if the chain may lack its beginning.
func (f *finder) lastOf(chain []*sighting) *sighting {
	reach := min(f.reach(f.topics[0]), f.reach(f.topics[len(f.topics)-1]))
	isWhole, deaths, redrives := false, 0, 0
	for _, s := range chain {
		switch {
		case s.isLetter:
			deaths++
		case s.isRedriven:
			redrives++
		case s.age <= reach:
			isWhole = true
		}
	}
	isLast := func(s *sighting) bool {
		if deaths > redrives {
			return s.isLetter
		}
		return !s.isLetter && s.isRedriven == (redrives > 0)
	}
	if isWhole || redrives == 0 {
		return chain[slices.IndexFunc(chain, isLast)]
	}
	return chain[0]
}

// reach returns the age up to which the search has seen every message that t ever had.
func (f *finder) reach(t *searchedTopic) time.Duration {
	reach := t.readBack()
	wasUsed := slices.ContainsFunc(t.parts, func(p *searchedPart) bool { return p.mark > 0 })
	if wasUsed && t.DeleteAcked {
		return -always
	}
	if wasUsed && t.RetentionMs > 0 {
		reach = min(reach, time.Duration(t.RetentionMs)*time.Millisecond)
	}
	if t.CreatedAt > f.topics[0].CreatedAt { // earlier dead letters may have gone elsewhere
		reach = min(reach, f.wallAtStart().Sub(time.Unix(t.CreatedAt, 0)))
	}
	return reach
}

// readBack returns the age up to which the search has read the messages that t still stores.
func (t *searchedTopic) readBack() time.Duration {
	return slices.MinFunc(t.parts, func(a, b *searchedPart) int { return cmp.Compare(a.reach, b.reach) }).reach
}

func (f *finder) wallAtStart() time.Time {
	return time.UnixMilli(f.n.env.Wall().UnixMilli()).Add(-f.n.env.Now().Sub(f.began))
}

// describeSearch returns [Findings.Searched].
func (f *finder) describeSearch(cut time.Duration, jobs []Job) phrase.Phrase {
	source := f.topics[0]
	var names []string
	for _, t := range f.topics {
		names, cut = append(names, t.Name), min(cut, t.readBack())
	}
	since := func(age time.Duration) string {
		return f.wallAtStart().Add(-max(age, 0)).UTC().Format(time.RFC3339)
	}
	text := "Searched " + strings.Join(names, " and ")
	if len(f.gaps) > 0 {
		text += ", with gaps,"
	}
	retention := time.Duration(source.RetentionMs) * time.Millisecond
	created := f.wallAtStart().Sub(time.Unix(source.CreatedAt, 0))
	switch {
	case cut != always:
		text += fmt.Sprintf(" for open jobs, and for others back to %s.", since(cut))
	case retention > 0 && retention < created:
		text += fmt.Sprintf(" for open jobs, and for others back to %s, as far as the retention keeps them.",
			since(retention))
	case source.BackupMs != 0:
		text += fmt.Sprintf(" back to the topic's restore at %s, or its last purge.", since(created))
	default:
		text += fmt.Sprintf(" back to the topic's creation at %s, or its last purge.", since(created))
	}
	if source.BackupMs != 0 {
		began := time.UnixMilli(source.BackupMs).UTC().Format(time.RFC3339)
		text += " The topic was restored from a backup of " + began +
			", which lacks the jobs that had finished by then, and those that came later."
	}
	if source.DeleteAcked {
		text += " The topic deletes acked messages, so a finished job soon leaves no trace."
	}
	if f.moreOpen {
		text += ` More jobs may be open; "narad message ls" lists all.`
	}
	if f.morePending {
		text += " More jobs may wait in its parent."
	}
	if source.Tracked && slices.ContainsFunc(jobs, func(j Job) bool { return j.Fate == FateFinished }) {
		text += " A job also looks finished if its dead letter was purged, or is in a former dead-letter topic."
	}
	return phrase.Sprintf("%s%v", text, f.describeChildren())
}

// describeChildren says where else to look. A parent often has no workers, so that its jobs seem to
// wait forever while their copies are done.
func (f *finder) describeChildren() phrase.Phrase {
	var children phrase.Phrase
	for i, link := range f.n.State().Children(f.Topic) {
		if i > 0 {
			children = phrase.Sprintf("%v, ", children)
		}
		children = append(children, phrase.Topic(link.Child)...)
		if link.Remote != nil {
			children = phrase.Sprintf("%v (in another cluster)", children)
		}
	}
	if children == nil {
		return nil
	}
	return phrase.Sprintf(" The children of %s run their own copies; look for those in %v.",
		f.Topic, children)
}
