package backup

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"narad/client"
	"narad/server/backup/messagefile"
)

const (
	// shortPass is how long a pass may take without being followed by another.
	shortPass = time.Second
	// minRounds is how many rounds are tried even if they take longer than [Cluster.Wait].
	minRounds = 5
	// maxExtensions bounds how often a round marks and reads the ends again; see [snapshot.round].
	maxExtensions = 3
)

// snapshot writes the files of some topics. The package comment describes how.
type snapshot struct {
	*reader
	// topics returns the names of the topics, which may come and go.
	topics  func(context.Context) ([]string, error)
	newFile func(topic string) (*topicFile, error)
	// isBackup adds what only a restore needs. check, unless it is nil, can refuse a round.
	isBackup bool
	check    func() error
	// isSingle is set for the export of one topic, which needs no instant. It has one round, which
	// lists the open messages that match filter.
	isSingle bool
	filter   client.MessageFilter

	began, instant time.Time
	sources        map[string]*source // nil until the first refresh
	isLastRound    bool
	isDisturbed    atomic.Bool // a topic has been deleted or purged since the ends were last marked
}

// source is a topic of a snapshot. One goroutine at a time works on it.
type source struct {
	name string
	file *topicFile

	topic *description // the latest; nil until it has been described
	// oldID is the ID of the incarnation that existed when the snapshot began. Only that can have
	// messages that had finished by then. isNew means that there was none.
	oldID     string
	isNew     bool
	isGone    bool
	mayRemove bool // it has had DeleteAcked
	schemas   []client.SchemaVersion

	// listed is where the last pass has ended, or nil. The file keeps the lines below it.
	listed marks
	// copied has, by partition of its parent, the offset after the last copy listed by a pass.
	copied map[int]int64

	// These belong to a round.
	readsParent bool  // see snapshot.readsParent
	link        *link // set if it has found the link
	isRead      bool  // the file has all that the topic had at the instant
	read        marks // where the file ends, if further lines may simply follow
}

// errRound makes a round fail, so that another is tried.
type errRound struct{ omission }

// take writes the files, and returns their topics in the order of their names.
func (s *snapshot) take(ctx context.Context) ([]*source, error) {
	s.began = s.now()
	defer func() {
		for _, t := range s.sources {
			_ = t.file.close() // only after another error is one still open
		}
	}()
	if err := s.pass(ctx, false); err != nil { // the long first pass needs no hold
		return nil, err
	}
	defer s.hold(ctx)()

	var deadline time.Time
	for round := 1; ; round++ {
		s.isLastRound = round >= minRounds && time.Now().After(deadline)
		err := s.passes(ctx)
		if err == nil {
			err = s.round(ctx)
		}
		failed, mayRepeat := errors.AsType[errRound](err)
		if !mayRepeat {
			return s.end(ctx, err)
		}
		if round == 1 {
			deadline = time.Now().Add(s.Wait)
			s.note("trying again: %v", failed)
		}
		if err := cmp.Or(s.undoRound(), sleep(ctx, outagePoll)); err != nil {
			return nil, err
		}
	}
}

// end writes the trailers, unless err is set.
func (s *snapshot) end(ctx context.Context, err error) ([]*source, error) {
	if err != nil {
		return nil, err
	}
	// A job that one file lacks may belong to any of the topics, so all get the same omissions.
	omissions := s.omissionTexts()
	all := s.sorted()
	return all, s.each(ctx, all, func(_ context.Context, t *source) error {
		return t.file.end(omissions)
	})
}

func (s *snapshot) omissionTexts() (texts []string) {
	for _, o := range s.omissions {
		if _, isOwn := s.sources[o.topic]; s.isSingle && isOwn {
			texts = append(texts, o.cause)
		} else {
			texts = append(texts, o.Error())
		}
	}
	return texts
}

func (s *snapshot) sorted() []*source {
	byName := func(a, b *source) int { return cmp.Compare(a.name, b.name) }
	return slices.SortedFunc(maps.Values(s.sources), byName)
}

// each takes a step for some of the topics.
func (s *snapshot) each(
	ctx context.Context, all []*source, step func(context.Context, *source) error,
) error {
	return inParallel(ctx, all, func(ctx context.Context, t *source) error {
		return cmp.Or(step(ctx, t), t.file.close())
	})
}

// refresh adds the topics that have been created.
func (s *snapshot) refresh(ctx context.Context) error {
	names, err := s.topics(ctx)
	if err != nil {
		return err
	}
	isFirst := s.sources == nil
	if isFirst {
		s.sources = map[string]*source{}
	}
	for _, name := range names {
		if s.sources[name] != nil {
			continue
		}
		file, err := s.newFile(name)
		if err != nil {
			return err
		}
		s.sources[name] = &source{name: name, file: file, isNew: !isFirst, copied: map[int]int64{}}
		if err := file.begin(name, s.began); err != nil {
			return err
		}
	}
	return nil
}

// dropGone forgets the topics that have been deleted, unless this round has read them before.
func (s *snapshot) dropGone() {
	maps.DeleteFunc(s.sources, func(_ string, t *source) bool {
		isDropped := t.isGone && !t.isRead && t.file.stream == nil
		if isDropped {
			_ = os.Remove(t.file.path) // it goes with its stage at the latest
		}
		return isDropped
	})
}

// update describes t again, and empties its file if that is of other logs. It returns errGone if
// there is no such topic.
func (s *snapshot) update(ctx context.Context, t *source) error {
	now, err := s.describe(ctx, t.name, s.filter)
	if err == errGone && !t.isGone {
		t.isGone, t.isNew = true, true
		s.isDisturbed.Store(true)
	}
	if err != nil {
		return err
	}
	was := t.topic
	if was == nil && !t.isNew {
		t.oldID = now.ID
	}
	t.topic, t.isGone, t.mayRemove = now, false, t.mayRemove || now.DeleteAcked
	if was == nil || hasSameLogs(was, now) && was.FanoutOnly == now.FanoutOnly {
		return nil
	}
	s.isDisturbed.Store(true)
	return s.restart(t)
}

// restart forgets all that has been read of t.
func (s *snapshot) restart(t *source) error {
	t.listed, t.read, t.isRead, t.schemas = nil, nil, false, nil
	return s.checkRewound(t, t.file.empty())
}

func (s *snapshot) checkRewound(t *source, err error) error {
	if err == errWritten {
		return s.omit(omission{t.name, "it has changed during the export; export again"})
	}
	return err
}

// passes precedes a round. It repeats a pass for as long as each halves the time, which a mere
// request for each topic may prevent.
func (s *snapshot) passes(ctx context.Context) error {
	for previous := time.Duration(math.MaxInt64); ; {
		began := time.Now()
		err := s.pass(ctx, true)
		took := time.Since(began)
		if err != nil || took < shortPass || took > previous/2 {
			return err
		}
		previous = took
	}
}

// pass lists the open messages that have arrived since the last one. An ordered topic has only one
// pass (snapshot_ordered.go), so it should be a late one.
func (s *snapshot) pass(ctx context.Context, withOrdered bool) error {
	if err := s.refresh(ctx); err != nil {
		return err
	}
	defer s.dropGone()
	return s.each(ctx, s.sorted(), func(ctx context.Context, t *source) error {
		if err := s.update(ctx, t); err != nil {
			return unlessGone(err)
		}
		if s.isListedInRound(t) || t.topic.Ordered && (!withOrdered || t.listed != nil) {
			return nil
		}
		if err := s.writeOpen(ctx, t, t.listed, t.noteCopy); err == errChanged {
			return s.restart(t)
		} else if err != nil {
			return err
		}
		ends := t.topic.ends()
		for p := range ends {
			ends[p] = max(ends[p], t.listed.at(p)) // it may be unavailable
		}
		t.listed = ends
		t.file.keep()
		return nil
	})
}

func unlessGone(err error) error {
	if err == errGone {
		return nil
	}
	return err
}

// isListedInRound reports whether the round lists t's open messages, in place of all its new ones.
func (s *snapshot) isListedInRound(t *source) bool { return s.isSingle || t.topic.FanoutOnly }

// round chooses the instant, and completes the files.
//
// A topic that is deleted or purged before the round has read it takes its jobs along. But a worker
// may have handed them on first, to a topic whose end had been marked by then. So the round is then
// extended: it marks and reads all ends again. While topics keep going, no extension may be the
// last that is needed. But after n of them, work is missed only if it has passed through n such
// topics.
func (s *snapshot) round(ctx context.Context) error {
	time.Sleep(time.Millisecond) // so that the instant follows the pass even if it is rounded down
	s.instant = s.now().Truncate(time.Millisecond)
	for range 1 + maxExtensions {
		s.isDisturbed.Store(false)
		if err := s.refresh(ctx); err != nil {
			return err
		}
		if err := s.each(ctx, s.sorted(), s.markEnd); err != nil {
			return err
		}
		if err := s.markChildren(ctx); err != nil {
			return err
		}
		served := s.servedChildren()
		err := s.each(ctx, s.sorted(), func(ctx context.Context, t *source) error {
			return s.readRest(ctx, t, served[t.name])
		})
		if err != nil {
			return err
		}
		if s.dropGone(); !s.isDisturbed.Load() && !s.lacksLinkedTopic() {
			break
		}
	}
	if s.check == nil {
		return nil
	}
	return s.check()
}

// lacksLinkedTopic reports whether a backup has a topic without its parent or dead-letter topic,
// which has then been created or deleted during the round.
func (s *snapshot) lacksLinkedTopic() bool {
	lacks := func(name string) bool { return name != "" && s.sources[name] == nil }
	return s.isBackup && slices.ContainsFunc(s.sorted(), func(t *source) bool {
		return !t.isGone && (lacks(t.topic.Parent) || lacks(t.topic.DeadLetterTopic))
	})
}

// failRound has the round repeated, unless it is the last.
func (s *snapshot) failRound(topic, cause string) error {
	if s.isLastRound || s.isIncomplete() {
		return s.omit(omission{topic, cause})
	}
	return errRound{omission{topic, cause}}
}

func (s *snapshot) undoRound() error {
	for _, t := range s.sorted() {
		t.link, t.read, t.isRead = nil, nil, false
		err := s.checkRewound(t, t.file.undo())
		if err == nil && t.mayRemove && t.topic.Ordered {
			err = s.restart(t) // no pass can take it past a gap
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// markEnd describes t once all that it has accepted before the call lies below its ends.
func (s *snapshot) markEnd(ctx context.Context, t *source) error {
	if err := s.update(ctx, t); err != nil {
		return unlessGone(err)
	}
	t.link, t.readsParent = nil, s.readsParent(t.topic)
	if err := s.awaitArrivals(ctx, t.topic, s.filter, !t.readsParent); err != nil {
		return err
	}
	return unlessGone(s.update(ctx, t))
}

// readRest writes what t's file lacks below the ends. served is for [snapshot.strandedIn].
func (s *snapshot) readRest(ctx context.Context, t *source, served []string) error {
	if t.isGone {
		return nil
	}
	if t.read == nil || t.link != nil {
		t.read, t.isRead = nil, false
		if err := s.checkRewound(t, t.file.undo()); err != nil {
			return err
		}
	}
	err := s.writeRest(ctx, t, served)
	if err == nil && s.isBackup {
		err = s.readSchemas(ctx, t)
	}
	if err == errChanged {
		return s.noteChanged(ctx, t)
	}
	if t.isRead = true; t.link == nil && !s.isListedInRound(t) {
		t.read = t.topic.ends()
	}
	return err
}

// noteChanged deals with a topic whose logs have changed while the round was reading them.
func (s *snapshot) noteChanged(ctx context.Context, t *source) error {
	id := t.topic.ID
	if err := s.update(ctx, t); err != nil {
		return unlessGone(err)
	}
	if t.topic.ID == id { // its jobs have not gone, and this may be the last extension
		return s.failRound(t.name, errChanged.Error())
	}
	return nil
}

func (s *snapshot) writeRest(ctx context.Context, t *source, served []string) (err error) {
	keep := t.link.isBeforeCut
	if t.topic.FanoutOnly {
		if keep, err = s.strandedIn(ctx, t.topic, served); err != nil {
			return err
		}
	}
	if s.isListedInRound(t) {
		err = s.writeOpen(ctx, t, nil, keep)
		if err == nil {
			_, err = s.confirmLogs(ctx, t.topic)
		}
	} else {
		err = s.writeStored(ctx, t, keep)
	}
	if err != nil || t.link == nil {
		return err
	}
	return s.writePending(ctx, t)
}

// confirmLogs follows the lists of a topic, whose first pages could have been of other logs.
func (s *snapshot) confirmLogs(ctx context.Context, d *description) (now *description, _ error) {
	err := s.retry(ctx, func() (err error) {
		now, err = s.checkSameLogs(ctx, d)
		return err
	})
	if err == nil && now.FanoutOnly != d.FanoutOnly {
		err = errChanged
	}
	return now, err
}

// selector says whether a message belongs into a file.
type selector func(*client.OpenMessage) bool

func keepAll(*client.OpenMessage) bool { return true }

// writeOpen writes t's open messages between some marks and its ends.
func (s *snapshot) writeOpen(ctx context.Context, t *source, from marks, keep selector) error {
	if t.topic.Ordered {
		return s.writeInOrder(ctx, t, keep)
	}
	return s.listOpen(ctx, t.topic, from, true, s.writer(t, keep))
}

// listOpen visits the open messages between some marks and d's ends.
func (s *snapshot) listOpen(
	ctx context.Context, d *description, from marks, whole bool, visit visitor,
) error {
	for p, log := range d.logs {
		if max(from.at(p), log.Oldest) >= log.End || !covers(s.filter, p) {
			continue
		}
		l := inPartition(d, p, s.filter)
		l.Whole, l.OpenFrom = whole, from.at(p)
		if _, err := s.list(ctx, l, log.End, visit); err != nil {
			return err
		}
	}
	return nil
}

// writeStored writes the messages that t has stored since its last pass, finished or not.
func (s *snapshot) writeStored(ctx context.Context, t *source, keep selector) error {
	from := t.read
	if from == nil {
		from = t.listed
	}
	if from == nil && t.topic.ID == t.oldID {
		if err := s.failRound(t.name, errChanged.Error()); err != nil {
			return err
		}
		return s.writeOpen(ctx, t, nil, keep)
	}
	return s.listStored(ctx, t.topic, from, s.writer(t, keep))
}

// listStored visits all messages between some marks and d's ends. It fails the round if one has
// been removed.
func (s *snapshot) listStored(ctx context.Context, d *description, from marks, visit visitor) error {
	hasListed, hasGap := false, false
	for p, log := range d.logs {
		if from.at(p) >= log.End {
			continue
		}
		l := inPartition(d, p, everything)
		l.StoredFrom, hasListed = new(from.at(p)), true
		found, err := s.list(ctx, l, log.End, visit)
		if err != nil {
			return err
		}
		hasGap = hasGap || found < log.End-from.at(p)
	}
	if !hasListed {
		return nil
	}

	if _, err := s.confirmLogs(ctx, d); err != nil || !hasGap {
		return err
	}
	return s.failRound(d.Name, "it keeps removing finished messages before they are read, "+
		"because a disk is nearly full, or nodes keep failing")
}

// writer returns a visitor that adds whole messages to t's file.
func (s *snapshot) writer(t *source, keep selector) visitor {
	return func(m *client.OpenMessage, listedAt time.Time) error {
		if !keep(m) {
			return nil
		}
		encoded, err := s.encode(m, listedAt)
		if err != nil {
			return err
		}
		return t.file.lines.Add(encoded)
	}
}

func (s *snapshot) encode(m *client.OpenMessage, listedAt time.Time) ([]byte, error) {
	line := messagefile.OpenLine(m, listedAt)
	if s.isBackup { // an import has no use for it
		line.Dedup = m.Dedup
	}
	return line.Encode()
}

// readSchemas gets the versions of t's schema that its description counts.
func (s *snapshot) readSchemas(ctx context.Context, t *source) error {
	if len(t.schemas) >= t.topic.SchemaVersion {
		return nil
	}
	return s.retry(ctx, func() error {
		schemas, err := s.Client.Schemas(ctx, t.name)
		if errors.Is(err, client.ErrNotFound) {
			return errChanged
		}
		t.schemas = schemas.Versions
		return err
	})
}
