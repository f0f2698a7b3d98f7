package operator

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"narad/engine/ending"
	"narad/engine/private"
	"narad/internal/phrase"
)

// This file concludes what became of a job from the messages that named_find.go has collected. A
// partition records how each settled message has ended (package ending), so an ack or a deletion
// speaks for itself. A death is the job's fate only if the job cannot have come back unnoticed.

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

// NotePaused is the [Job.Note] of a job that waits in a paused topic.
const NotePaused = "the topic is paused"

// Job describes a job by its open message, or else by its last one.
type Job struct {
	Fate Fate
	Note string // qualifies Fate, or is empty

	Topic     string
	Name      private.MessageName
	ID        string
	Preview   []byte // the first private.PreviewBytes of its payload
	Age       time.Duration
	DueIn     time.Duration // what is left of its delay, backoff or lease
	Failures  int           // 0 once it has finished
	LastError string
}

// Findings is the result of [Service.FindJobs].
type Findings struct {
	Jobs []Job // the latest first
	// Searched says in sentences what the search has covered, and how far back.
	Searched phrase.Phrase
	Gaps     []Gap
	// Next continues a search that has run out of time, and is otherwise "". The continued search
	// may list a job again.
	Next string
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
			jobs = append(jobs, f.settledJobs(chain)...)
		}
	}
	if f.lacksLetters && (f.ID == "" || len(jobs) == 0) { // a letter can outlast its source's record
		f.noteGap("the dead-letter topic was not searched, because you may not read it", nil)
	}
	found := Findings{Jobs: jobs, Searched: f.describeSearch(cut), Gaps: f.gaps}
	if cut == always { // otherwise it has as many jobs as a search lists
		found.Next = f.next()
	}
	return found
}

func (s *sighting) as(fate Fate, note string) Job {
	return Job{
		Fate: fate, Note: note, Topic: s.in.Name, Name: s.name, ID: s.id, Preview: s.preview, Age: max(s.age, 0),
		DueIn: s.dueIn, Failures: s.failures, LastError: s.lastError,
	}
}

func (s *sighting) openFate() (_ Fate, note string) {
	if s.in.DeliveryPaused {
		note = NotePaused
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

// settledJobs describes a job of which no message was seen open. It has several fates only if it
// was stored twice, and its copies have ended differently.
func (f *finder) settledJobs(chain []*sighting) (jobs []Job) {
	if f.takenOver {
		return []Job{chain[0].as(FateUnknown, "a partition was taken over during the search; ask again")}
	}
	var rest []*sighting // those that may have a successor
	unexplained := 0     // deaths, less redrives
	for _, s := range chain {
		fate, note := s.finalFate()
		if fate == "" {
			rest = append(rest, s)
		} else if !slices.ContainsFunc(jobs, func(j Job) bool { return j.Fate == fate }) {
			jobs = append(jobs, s.as(fate, note))
		}
		if fate == "" && !s.isLetter {
			unexplained++
		}
		if s.isRedriven {
			unexplained--
		}
	}
	if len(jobs) == 0 || unexplained > 0 {
		jobs = append(jobs, f.unfinishedJob(rest))
	}
	return jobs
}

// finalFate returns the fate of a settled message that has no successor, and otherwise "".
func (s *sighting) finalFate() (_ Fate, note string) {
	switch {
	case s.isLetter: // a redrive acks or deletes it too
	case s.ending == ending.Deleted:
		return FateDeleted, ""
	case s.ending == ending.Acked && s.in.FanoutOnly:
		return FateFinished, "handed to the children, or acked before the topic became fanout-only"
	case s.ending == ending.Acked:
		return FateFinished, ""
	}
	return "", ""
}

// unfinishedJob describes a job whose settled messages have died, or may have.
func (f *finder) unfinishedJob(chain []*sighting) Job {
	has := func(is func(*sighting) bool) bool { return slices.ContainsFunc(chain, is) }
	source, last := f.topics[0], chain[0]
	letter := slices.IndexFunc(chain, func(s *sighting) bool { return s.isLetter })
	untold := slices.IndexFunc(chain, func(s *sighting) bool { return !s.isLetter && s.ending != ending.Dead })
	// A letter proves that the original has died, but not that a redriven copy has.
	if untold >= 0 && (letter < 0 || has(func(s *sighting) bool { return s.isRedriven })) {
		return chain[untold].as(FateUnknown, f.whyUntold(chain[untold]))
	}
	if letter >= 0 {
		last = chain[letter]
	}

	switch {
	case has(func(s *sighting) bool { return s.isLate }):
		return last.as(FateUnknown, "it has moved on during the search; ask again")
	case last.isLetter && (last.in == source || last.id == ""):
		return last.as(FateUnknown, "it was dead, and was then redriven, acked or deleted")
	case last.id == "":
		return last.as(FateUnknown, "it has died, and has no ID by which to follow it further")
	case f.doubtful || f.start != nil || chain[0].age > min(source.readBack(), source.intact()):
		return last.as(FateUnknown, "it has died, but this search may have missed a redrive")
	case source.intact() == always && !has(func(s *sighting) bool { return s.in == source }):
		// The source has removed nothing, so the letter predates its purge, creation or restore.
		return last.as(FateUnknown, "it has died, but "+source.Name+" has lost any record of a redrive")
	case last.isLetter:
		return last.as(FateDead, "its dead letter was acked or deleted, or has moved on to another topic")
	}
	return last.as(FateDead, "this search has not found its dead letter")
}

// whyUntold says why the ending of a settled message is not known.
func (f *finder) whyUntold(s *sighting) string {
	switch {
	case s.in.parts[s.name.Partition].failed:
		return "its partition has stopped responding"
	case s.ending == ending.Removed:
		return "it has been removed from " + s.in.Name + ", perhaps unfinished"
	}
	return "it has left " + s.in.Name + ", which has no record of how"
}

// intact returns the age up to which t still stores every message, as far as the search has read.
func (t *searchedTopic) intact() time.Duration {
	return slices.MinFunc(t.parts, func(a, b *searchedPart) int { return cmp.Compare(a.intact, b.intact) }).intact
}

// readBack returns the age up to which the search has read the messages that t still stores.
func (t *searchedTopic) readBack() time.Duration {
	return slices.MinFunc(t.parts, func(a, b *searchedPart) int { return cmp.Compare(a.reach, b.reach) }).reach
}

func (f *finder) wallAtStart() time.Time {
	return time.UnixMilli(f.env.Wall().UnixMilli()).Add(-f.env.Now().Sub(f.began))
}

// describeSearch returns [Findings.Searched].
func (f *finder) describeSearch(cut time.Duration) phrase.Phrase {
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
	created := f.wallAtStart().Sub(time.Unix(source.CreatedAt, 0))
	switch {
	case f.start != nil && cut != always:
		text += fmt.Sprintf(" further, back to %s.", since(cut))
	case f.start != nil:
		text += " further, back to the oldest stored message."
	case cut != always:
		text += fmt.Sprintf(" for open jobs, and for others back to %s.", since(cut))
	case source.intact() != always:
		text += " back to the oldest stored message. Some have been removed, by the retention or after " +
			"their ack."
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
	return phrase.Sprintf("%s%v", text, f.describeChildren())
}

// describeChildren says where else to look. What became of a parent's job says nothing of its
// copies.
func (f *finder) describeChildren() phrase.Phrase {
	var children phrase.Phrase
	for i, link := range f.state().Children(f.Topic) {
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
