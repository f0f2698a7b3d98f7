package cluster

import (
	"cmp"
	"math"
	"slices"
	"time"

	"narad/engine/private"
	"narad/env"
	"narad/internal/metastore"
)

// The jobs of a delay child wait in its parent until they are due, as do those of any child that is
// paused or behind. They are the parent's records that the child's cursors have not passed, whether
// or not the parent's own workers have finished them.
//
// A search reads them between its steps 3 and 4. A job that is copied after step 3 is then either
// still ahead of the cursor, or in the child for step 4.

// pendingJob is a job that the searched topic has yet to copy from its parent.
type pendingJob struct {
	Job
	job string // as in the sighting of its copy, or "" if nothing identifies that
}

// readPending finds the matching jobs that child has yet to copy.
func (f *finder) readPending(child *searchedTopic) error {
	state := f.n.State()
	info, _ := state.Topic(state.Parent(child.Name))
	link, attached := state.Link(info.Name, child.Name)
	if !attached {
		return nil
	}
	if !f.MayRead(info.Name) {
		f.noteGap("jobs that wait in the parent were not searched: you lack its consume grant", nil)
		return nil
	}
	if spilled, _ := f.n.flushEverywhere(flushRequest{topic: info.Name}); len(spilled) > 0 {
		f.noteGap(info.Name+" may lack jobs", errSpilled)
	}
	cursors, until := f.n.copier.Cursors(child.Name), f.n.env.Now().Add(openScanTime)
	for _, p := range f.newTopic(info, "").parts {
		from, known := cursors[p.at.Partition]
		if !known {
			f.skipPartition(info.Name, p.at.Partition, nil)
		} else if err := f.readPendingFrom(p, link, from, until); err != nil {
			return err
		}
	}
	return nil
}

func (f *finder) readPendingFrom(
	p *searchedPart, link metastore.Link, from int64, until env.Instant,
) error {
	for end := int64(math.MaxInt64); from < end; {
		if len(f.pending) >= maxJobs {
			f.morePending = true
			return nil
		}
		asked := f.n.env.Now()
		if asked >= until {
			f.noteGap(f.Topic+" has too many jobs waiting in its parent to search them all", nil)
			return nil
		}
		q := private.ListQuery{From: from, End: end, Limit: maxJobs - len(f.pending)}
		page, ok := f.readPage(p, q)
		if !ok {
			return nil
		}
		for i := range page.Messages {
			if m := &page.Messages[i]; !m.Fields.Redriven() { // children skip a redriven one
				f.pending = append(f.pending, f.pendingJobOf(p.in.Name, link, m, asked))
			}
		}
		if err := f.Interrupted(); err != nil {
			return err
		}
		from, end = page.Next, page.End
	}
	return nil
}

func (f *finder) pendingJobOf(
	parent string, link metastore.Link, m *private.OpenMessage, asked env.Instant,
) pendingJob {
	a := m.Fields.Attributes()
	// The message's own delay begins when that of the link ends.
	delay := time.Duration(link.DelayMs+a.DelayMs) * time.Millisecond
	j := pendingJob{Job: Job{
		Fate: FateWaiting, Note: "not yet copied to " + f.Topic,
		Topic: parent, Name: m.Name, ID: a.ID,
		Age: max(f.ageAtStart(m, asked), 0), DueIn: max(delay-m.Age, 0),
	}}
	if j.DueIn > 0 {
		j.Fate = FateDelayed
	}
	if link.Pause.Paused {
		j.Note += ", whose link is paused"
	}
	if a.ID != "" {
		j.job = jobWithID(a.ID, a.SentMs)
	}
	return j
}

// stillPending returns the pending jobs whose copies the search has not seen, the latest first.
func (f *finder) stillPending() (jobs []Job) {
	for _, j := range f.pending {
		if !slices.ContainsFunc(f.sightings, func(s *sighting) bool { return s.job == j.job }) {
			jobs = append(jobs, j.Job)
		}
	}
	slices.SortStableFunc(jobs, func(a, b Job) int { return cmp.Compare(a.Age, b.Age) })
	return jobs
}
