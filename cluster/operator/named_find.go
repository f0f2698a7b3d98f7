package operator

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/ending"
	"narad/engine/private"
	"narad/env"
	"narad/internal/metastore"
	"narad/internal/phrase"
	"narad/internal/record"
)

// This file collects the messages of the jobs that have an ID or a key. named_fate.go concludes
// from them what became of each job.
//
// A job is a chain of messages: the one that was produced, its dead letter, the copy that a redrive
// makes of that, and so on. Each is accepted before the one before it is settled. There is no
// index, so a search takes these steps, in the topic and in its dead-letter topic:
//
//  1. Mark the end of each partition, and read backwards from there for a while.
//  2. Ask which of those messages are open, and how the others have ended.
//  3. Have every node pass on what it has accepted, and list the open messages, however old. In a
//     child, also read what it has yet to copy from its parent (named_pending.go).
//  4. Read what has been stored since the marks.
//
// If step 2 finds a message settled, its successor was accepted before step 3, and so step 1 or 4
// has it. So a job that has come back from its dead-letter topic is never taken for dead.
//
// A search that runs out of time can be continued (named_token.go). That takes only steps 1 and 2,
// which reach the open messages too.

const (
	// MaxJobs limits the open messages that a search lists in each topic, and the other jobs.
	MaxJobs = 50
	// maxSightings ends step 1 even if the messages belong to few jobs.
	maxSightings = 2000

	lookBackTime = 3 * time.Second // for step 1
	openScanTime = 8 * time.Second // for step 3, in each topic

	// Step 1 reads a partition in stretches that double, because messages may be large.
	firstStretch, maxStretch = 64, 8192

	// always is the reach of a search that has missed nothing.
	always = time.Duration(math.MaxInt64)
)

// FindRequest asks what became of the jobs that have an ID, a key, or both.
type FindRequest struct {
	Topic string
	ID    string
	Key   []byte
	Token string // [Findings.Next] of the search to continue, or ""
	// MayRead reports whether the search may include the topic's dead-letter topic, or its parent.
	MayRead func(topic string) bool
	// Latest ends the search at a job that is open or finished, without looking for other jobs.
	Latest bool
	// Interrupted is called between pages. An error ends the search, which returns it.
	Interrupted func() error
}

// Gap is a reason why a search may have missed a message.
type Gap struct {
	Text phrase.Phrase
	Err  error // the cause, or nil if Text says it all
}

// sighting is a message that a search has found.
type sighting struct {
	in      *searchedTopic
	name    private.MessageName
	id      string
	preview []byte
	job     string        // equal in all messages of a job
	age     time.Duration // when the search began

	isLetter, isRedriven bool
	origin               record.Origin

	state     private.MessageState // "" unless it was seen open
	ending    ending.Kind          // Unknown unless it was seen settled
	dueIn     time.Duration
	failures  int
	lastError string

	isLate bool // it was stored after the marks, so step 4 may lack its successor
}

// isOriginal reports whether m is the first message of its job.
func (m *sighting) isOriginal() bool { return !m.isLetter && !m.isRedriven }

// isConclusive reports whether m tells the fate of its job without the rest of the chain.
func (m *sighting) isConclusive() bool {
	final, _ := m.finalFate()
	return m.state != "" || final != ""
}

// searchedTopic is a topic or its dead-letter topic.
type searchedTopic struct {
	metastore.Topic
	filter    private.MessageFilter
	takeovers uint64 // when the search began
	parts     []*searchedPart
}

// searchedPart is one partition. Step 1 has read its offsets [low, mark).
type searchedPart struct {
	in        *searchedTopic
	at        dispatch.Address
	low, mark int64
	stretch   int64
	reach     time.Duration // all of its younger messages have been read
	intact    time.Duration // none of its younger messages has been removed
	failed    bool
}

// finder is the state of one search.
type finder struct {
	*Service
	FindRequest
	began  env.Instant
	failed failedOwners
	waited time.Duration // for new owners

	topics    []*searchedTopic // the topic, and then its dead-letter topic
	sightings []*sighting
	byName    map[sightingKey]*sighting

	lacksCopies bool // the topic has yet to copy messages from its parent
	pending     []pendingJob
	morePending bool

	start     position // where the search continues, or nil
	unread    position // of the pending jobs that there was no time for
	outOfTime bool

	gaps         []Gap
	doubtful     bool // a gap may hide the successor of a message
	takenOver    bool // an offset may now belong to another message
	lacksLetters bool // the user may not read the dead-letter topic
	moreOpen     bool
}

type sightingKey struct {
	topic string
	name  private.MessageName
}

// FindJobs says what became of the matching jobs of a topic. It changes nothing, and can take about
// 20 s in a large topic. A partition or node that cannot be asked is no error; see [Findings.Gaps].
func (o *Service) FindJobs(r FindRequest) (Findings, error) {
	f := &finder{
		Service: o, FindRequest: r, began: o.env.Now(),
		failed: failedOwners{}, byName: map[sightingKey]*sighting{}, unread: position{},
	}
	if err := f.chooseTopics(); err != nil {
		return Findings{}, err
	}
	if err := f.lookBack(); err != nil {
		return Findings{}, err
	}
	cut := f.keepLatestJobs()
	f.askStates(f.sightings)
	if !r.Latest || !slices.ContainsFunc(f.sightings, (*sighting).isConclusive) {
		if err := f.findRecent(); err != nil {
			return Findings{}, err
		}
	}
	f.checkUnchanged()
	return f.conclude(cut), r.Interrupted()
}

// findRecent takes steps 3 and 4, or what a continued search needs of them.
func (f *finder) findRecent() error {
	if f.start != nil {
		return f.readPending(f.topics[0])
	}
	for _, t := range f.topics {
		if err := f.listOpen(t); err != nil {
			return err
		}
	}
	if f.lacksCopies {
		if err := f.readPending(f.topics[0]); err != nil {
			return err
		}
	}
	for _, t := range f.topics {
		f.readSinceMarks(t)
	}
	return nil
}

func (f *finder) chooseTopics() error {
	// A node that lags may not know of the dead-letter topic yet.
	if err := f.member.CatchUp(); err != nil {
		f.doubt("this node may not know the topic's latest settings", err)
	}
	t, err := f.member.Topic(f.Topic)
	switch {
	case err != nil:
		return err
	case f.ID != "" && !t.Tracked:
		return errNoIDs(t.Name)
	}
	if f.start, err = parsePosition(f.Token, t.ID); err != nil {
		return err
	}
	f.topics = append(f.topics, f.newTopic(t, ""))
	if dead, linked := f.state().Topic(t.DeadLetterTopic); linked && f.MayRead(dead.Name) {
		f.topics = append(f.topics, f.newTopic(dead, t.Name))
	} else {
		f.lacksLetters = linked
	}
	return nil
}

func errNoIDs(topic string) error {
	text := fmt.Sprintf("topic %s is plain, so its messages have no IDs", topic)
	return private.WithText(text, engine.ErrNotTracked)
}

func (f *finder) newTopic(info metastore.Topic, source string) *searchedTopic {
	t := &searchedTopic{Topic: info, takeovers: f.takeovers(info.Name)}
	t.filter = private.MessageFilter{ID: f.ID, Key: f.Key, Source: source}
	for p := range info.Partitions {
		t.parts = append(t.parts, &searchedPart{
			in: t, at: dispatch.Address{Topic: info.Name, Incarnation: info.ID, Partition: p},
			low: f.start.of(info.ID, p), stretch: firstStretch, intact: always,
		})
	}
	return t
}

// doubt notes a gap that may hide the return of a dead job.
func (f *finder) doubt(text string, err error) {
	f.doubtful = true
	f.noteGap(text, err)
}

func (f *finder) noteGap(text string, err error) { f.addGap(Gap{phrase.Sprintf("%s", text), err}) }

func (f *finder) addGap(gap Gap) {
	if !slices.ContainsFunc(f.gaps, func(g Gap) bool { return slices.Equal(g.Text, gap.Text) }) {
		f.gaps = append(f.gaps, gap)
	}
}

func (f *finder) skipPartition(topic string, partition int32, err error) {
	f.doubt(fmt.Sprintf("partition %d of %s could not be searched", partition, topic), err)
}

// ask queries a partition, and reports whether that has worked. After a failure it asks no more.
func (f *finder) ask(p *searchedPart, q private.ListQuery) (_ private.ListResult, ok bool) {
	for !p.failed {
		page, err := f.listAt(p.at, f.failed, q)
		switch {
		case err == nil:
			return page, true
		case f.waited < ownerWait && f.expectsNewOwner(p.at, err):
			f.env.Sleep(ownerPoll)
			f.waited += ownerPoll
		default:
			p.failed, p.reach = true, always // the gap says it all
			f.skipPartition(p.at.Topic, p.at.Partition, err)
		}
	}
	return private.ListResult{}, false
}

// ageAtStart converts the age of a message from a query that was made at the given time. Unlike
// commit times, ages from different nodes can be compared.
func (f *finder) ageAtStart(m *private.OpenMessage, asked env.Instant) time.Duration {
	return m.Age - asked.Sub(f.began)
}

// see returns the sighting of m, which it adds if it is new.
func (f *finder) see(t *searchedTopic, m *private.OpenMessage, asked env.Instant) *sighting {
	key := sightingKey{t.Name, m.Name}
	if s := f.byName[key]; s != nil {
		return s
	}
	a := m.Fields.Attributes()
	s := &sighting{
		in: t, name: m.Name, id: a.ID, preview: m.Payload, age: f.ageAtStart(m, asked),
		isLetter: a.DeadLetter != nil, isRedriven: a.Redriven,
		job: cmp.Or(jobOf(m), fmt.Sprint(key)), origin: m.Origin, ending: ending.Unknown,
	}
	if s.isLetter {
		s.failures, s.lastError = a.DeadLetter.Failures, a.DeadLetter.Error
	}
	f.byName[key], f.sightings = s, append(f.sightings, s)
	return s
}

// jobOf identifies the job of a message, or returns "" if the message has no ID. An ID can be used
// again, but a dead letter, a redrive and a child's copy keep the time and the contents too.
func jobOf(m *private.OpenMessage) string {
	a := m.Fields.Attributes()
	if a.ID == "" {
		return ""
	}
	return fmt.Sprintf("%d %q %q %d %s", a.SentMs, a.ID, m.Key, m.Size, m.Payload)
}

// setOpen records that m, the message of s, is open.
func (s *sighting) setOpen(m *private.OpenMessage) {
	s.state, s.dueIn = m.State, m.DueIn
	if !s.isLetter {
		s.failures, s.lastError = int(m.Failures), m.LastError
	}
}

// lookBack is step 1. It always goes on in the partition that reaches back least, so that the
// search covers one span of time in all of them.
func (f *finder) lookBack() error {
	var parts []*searchedPart
	for _, t := range f.topics {
		parts = append(parts, t.parts...)
	}
	for _, p := range parts {
		end := private.ListQuery{From: math.MaxInt64, End: math.MaxInt64, Limit: 1, Settled: true}
		if page, ok := f.ask(p, end); ok {
			p.low, p.mark, p.reach = min(p.low, page.End), page.End, -always
		}
	}
	until := f.env.Now().Add(lookBackTime)
	for {
		if err := f.Interrupted(); err != nil {
			return err
		}
		p := slices.MinFunc(parts, func(a, b *searchedPart) int { return cmp.Compare(a.reach, b.reach) })
		if p.reach == always || f.hasEnough(p.reach) {
			return nil
		}
		if f.env.Now() >= until {
			f.outOfTime = true
			return nil
		}
		f.readStretch(p, until)
	}
}

// hasEnough reports whether the messages younger than reach answer the request: an ID stands for
// its latest job.
func (f *finder) hasEnough(reach time.Duration) bool {
	originals, all := 0, 0
	for _, s := range f.sightings {
		if s.age <= reach {
			all++
			if s.isOriginal() {
				originals++
			}
		}
	}
	return all >= maxSightings || originals >= MaxJobs || (originals > 0 && f.ID != "")
}

// readStretch extends the reach of p, unless the time runs out.
func (f *finder) readStretch(p *searchedPart, until env.Instant) {
	from := max(p.low-p.stretch, 0)
	first, ok := f.ask(p, private.ListQuery{From: from, End: p.low, Limit: 1, Settled: true})
	answered := f.env.Now() // a slow reply must not exaggerate the reach
	if !ok || !f.readStored(p, from, p.low, until) {
		return
	}
	p.low, p.stretch = from, min(2*p.stretch, maxStretch)
	if from == 0 || first.From > from {
		p.low, p.reach = 0, always
	} else if len(first.Messages) > 0 {
		p.reach = f.ageAtStart(&first.Messages[0], answered)
	}
}

// readStored adds the matching messages among the offsets [from, end), open or not. It reports
// whether it has read them all.
func (f *finder) readStored(p *searchedPart, from, end int64, until env.Instant) bool {
	for f.env.Now() < until {
		asked := f.env.Now()
		q := private.ListQuery{From: from, End: end, Limit: private.MaxNamed, Endings: true}
		q.Origins = f.state().Parent(p.in.Name) != ""
		page, ok := f.readPage(p, q)
		if !ok {
			return false
		}
		for i := range page.Messages {
			m := &page.Messages[i]
			f.see(p.in, m, asked).isLate = m.Name.Offset >= p.mark
		}
		if page.Intact != always {
			p.intact = min(p.intact, page.Intact-f.env.Now().Sub(f.began))
		}
		if from, end = page.Next, page.End; from >= end {
			return true
		}
	}
	return false
}

// readPage is ask for the matching messages, open or not.
func (f *finder) readPage(p *searchedPart, q private.ListQuery) (_ private.ListResult, ok bool) {
	q.Filter, q.Complete, q.Settled = p.in.filter, true, true
	page, ok := f.ask(p, q)
	if page.Corrupt > 0 {
		f.doubt(fmt.Sprintf("partition %d of %s has corrupt records", p.at.Partition, p.at.Topic), nil)
	}
	return page, ok
}

// keepLatestJobs forgets all but the latest MaxJobs jobs. It returns the age of the latest that it
// has forgotten, or always.
func (f *finder) keepLatestJobs() (cut time.Duration) {
	slices.SortStableFunc(f.sightings, func(a, b *sighting) int { return cmp.Compare(a.age, b.age) })
	cut, kept := always, map[string]bool{}
	f.sightings = slices.DeleteFunc(f.sightings, func(s *sighting) bool {
		if kept[s.job] || len(kept) < MaxJobs {
			kept[s.job] = true
			return false
		}
		cut = min(cut, s.age)
		delete(f.byName, sightingKey{s.in.Name, s.name})
		return true
	})
	return cut
}

// askStates is step 2.
func (f *finder) askStates(sightings []*sighting) {
	for _, s := range sightings {
		if s.state != "" {
			continue
		}
		offset := s.name.Offset
		q := private.ListQuery{From: offset, End: offset + 1, Limit: 1, Complete: true, Endings: true}
		switch page, ok := f.ask(s.in.parts[s.name.Partition], q); {
		case len(page.Messages) > 0 && page.Messages[0].Name == s.name:
			s.setOpen(&page.Messages[0])
		case ok && len(page.Messages)+page.Corrupt == 0:
			s.ending = page.Endings.Of(offset)
		}
	}
}

// listOpen is step 3.
func (f *finder) listOpen(t *searchedTopic) error {
	found := 0
	err := f.scanOpen(t.Name, t.filter, openScanTime, func(page MessagePage) (more bool, _ error) {
		for i := range page.Messages {
			f.see(t, &page.Messages[i], f.env.Now()).setOpen(&page.Messages[i])
		}
		for _, s := range page.Skipped {
			if s.Err != errUncopied {
				f.skipPartition(t.Name, s.Partition, s.Err)
			} else if t == f.topics[0] { // its dead letters do not come from a parent
				f.lacksCopies = true
			}
		}
		for _, omission := range page.Omissions {
			f.doubtful = true
			f.addGap(Gap{Text: omission})
		}
		if found += len(page.Messages); found >= MaxJobs && page.Next != "" {
			f.moreOpen = true
			return false, nil
		}
		return true, f.Interrupted()
	})
	if errors.Is(err, errTooManyOpen) {
		f.noteGap(t.Name+` has too many open messages to search them all; "narad message ls" does`, nil)
		f.outOfTime = true
		return nil
	}
	return err
}

var errTooManyOpen = fmt.Errorf("%w: the topic has too many open messages to search them all",
	private.ErrWrongState)

// scanOpen passes the pages of a complete list to visit, while that asks for more. It returns
// errTooManyOpen if the pages after the first take longer than limit.
func (o *Service) scanOpen(
	topic string, filter private.MessageFilter, limit time.Duration, visit func(MessagePage) (bool, error),
) error {
	r := ListRequest{Topic: topic, Filter: filter, Limit: MaxJobs, Complete: true}
	for until := env.Forever; o.env.Now() < until; {
		page, err := o.ListMessages(r)
		if err != nil {
			return err
		}
		if more, err := visit(page); err != nil || !more || page.Next == "" {
			return err
		}
		r.Token, until = page.Next, min(until, o.env.Now().Add(limit))
	}
	return errTooManyOpen
}

// readSinceMarks is step 4. A busy key has ever more jobs, so a search by key drops those that have
// just begun, unless step 3 has seen them open. A child keeps some, which may have waited in its
// parent.
func (f *finder) readSinceMarks(t *searchedTopic) {
	known := len(f.sightings)
	jobs := map[string]bool{}
	for _, s := range f.sightings {
		jobs[s.job] = true
	}
	for _, p := range t.parts {
		if !f.readStored(p, p.mark, math.MaxInt64, f.env.Now().Add(lookBackTime)) && !p.failed {
			f.doubt(t.Name+" has got messages faster than they could be searched", nil)
		}
	}
	begun := 0
	late := slices.DeleteFunc(f.sightings[known:], func(s *sighting) bool {
		if f.ID != "" || !s.isOriginal() || jobs[s.job] {
			return false
		}
		begun++
		return !f.lacksCopies || begun > MaxJobs
	})
	f.sightings = f.sightings[:known+len(late)]
	f.askStates(late[:min(len(late), MaxJobs)])
}

// checkUnchanged notes the changes during the search that can put a message out of its sight.
func (f *finder) checkUnchanged() {
	for _, t := range f.topics {
		now, _ := f.state().Topic(t.Name)
		same := now.ID == t.ID && now.Partitions == t.Partitions && now.DeadLetterTopic == t.DeadLetterTopic
		takenOver := f.takeovers(t.Name) != t.takeovers
		if f.takenOver = f.takenOver || takenOver; takenOver || !same {
			f.doubt(t.Name+" was changed, purged or taken over during the search", nil)
		}
	}
}
