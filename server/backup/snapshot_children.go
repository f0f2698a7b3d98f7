package backup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	"narad/client"
)

// A restore gives the children no copies, so each child's file must have its own. Those that it has
// yet to get are the records of the parent that its cursors have not passed, whether or not the
// parent's workers have finished them. A round therefore takes these steps, in this order:
//
//  1. Mark the ends of the parent.
//  2. Note the child's cursors, but not beyond those ends. This is the child's cut.
//  3. Mark the ends of the child, which then has all copies from before the cut.
//
// The file gets the child's copies from before the cut, and the parent's records from the cut to
// its ends. It thus has each once and in order, however far the child lags, and all files of a
// family end at the same message (B3). Otherwise an order could be mailed, and never billed.
//
// A child can have copies beyond its cursor, since a batch reaches its partitions one by one.
// Step 2 waits for a batch from which a pass has listed some. Those of a stalled batch count as
// before the cut.

// link is what a round knows of a child's link.
type link struct {
	parent      *description // with its ends
	cut         marks
	ahead       map[int]copiedAhead // by partition of the parent
	pauseReason string
}

// hasCopied reports whether a message of the parent lies before the cut.
func (l *link) hasCopied(partition int, offset int64) bool {
	return offset < l.cut.at(partition) ||
		l.ahead[partition].has(offset) && offset < l.parent.logs[partition].End
}

// isBeforeCut is the selector of a child's own messages. l may be nil.
func (l *link) isBeforeCut(m *client.OpenMessage) bool {
	return l == nil || m.CopyOf == nil || l.hasCopied(m.CopyOf.Partition, m.CopyOf.Offset)
}

// readsParent reports whether a topic's pending copies are taken from its parent. Otherwise the
// round waits for them, which needs no right to the parent.
func (s *snapshot) readsParent(d *description) bool {
	isWithParent := s.isBackup || s.sources[d.Parent] != nil
	return d.Parent != "" && (isWithParent || d.FanoutDelayMs > 0 || d.LinkPaused)
}

// markChildren takes steps 2 and 3, once the ends of all topics have been marked.
func (s *snapshot) markChildren(ctx context.Context) error {
	marked := map[string]*description{}
	var children []*source
	for _, t := range s.sorted() {
		if t.isGone {
			continue
		}
		// One that has been detached since has caught up before its ends were marked.
		if marked[t.name] = t.topic; t.readsParent && t.topic.Parent != "" {
			children = append(children, t)
		}
	}
	return s.each(ctx, children, func(ctx context.Context, t *source) error {
		return unlessGone(s.markChild(ctx, t, marked[t.topic.Parent]))
	})
}

// markChild sets t.link, unless the link has ended or the parent has been purged. Either lets the
// child catch up first, or abandons its copies. parent is nil if it has no file.
func (s *snapshot) markChild(ctx context.Context, t *source, parent *description) (err error) {
	if s.filter.Partition != nil {
		return fmt.Errorf("%s is a delay child or a paused one, whose jobs get their partitions only "+
			"when they are copied: export it without --partition", t.name)
	}
	if parent == nil {
		parent, err = s.markEnds(ctx, t.topic.Parent)
	}
	var links map[string]childLink
	if err == nil {
		links, err = s.linksAfterBatches(ctx, parent, t)
	}
	if unlessGone(err) != nil {
		return err
	}
	if t.topic.Replicas > 1 { // a cursor passes a copy before the child's leader has applied it
		if err := s.awaitArrivals(ctx, t.topic, everything, false); err != nil {
			return err
		}
	}
	epoch := t.topic.AttachEpoch
	if err := s.update(ctx, t); err != nil {
		return err
	}

	l, isLinked := links[t.name]
	if !isLinked || t.topic.AttachEpoch != epoch {
		return nil
	}
	t.link = &link{parent: parent, cut: parent.ends(), pauseReason: l.PauseReason}
	t.link.ahead = map[int]copiedAhead{}
	for _, c := range l.Cursors {
		if c.Partition < len(t.link.cut) {
			t.link.cut[c.Partition] = min(t.link.cut[c.Partition], c.Next)
			t.link.ahead[c.Partition] = c.Ahead
		}
	}
	return nil
}

// linksAfterBatches returns the links once no running cursor of t is behind a copy that its file
// has. If that takes too long, the file gets such a copy twice.
func (s *snapshot) linksAfterBatches(
	ctx context.Context, parent *description, t *source,
) (map[string]childLink, error) {
	const poll, patience = 20 * time.Millisecond, 10 * time.Second
	isBehind := func(c cursor) bool {
		return c.State == "running" && c.Next < min(t.copied[c.Partition], c.End)
	}
	for deadline := time.Now().Add(patience); ; {
		links, err := s.linksOf(ctx, parent)
		if err != nil || !slices.ContainsFunc(links[t.name].Cursors, isBehind) || time.Now().After(deadline) {
			return links, err
		}
		if err := sleep(ctx, poll); err != nil {
			return nil, err
		}
	}
}

// noteCopy is the selector of a pass, which keeps every message.
func (t *source) noteCopy(m *client.OpenMessage) bool {
	if of := m.CopyOf; of != nil {
		t.copied[of.Partition] = max(t.copied[of.Partition], of.Offset+1)
	}
	return true
}

// childLink is an entry in the server's list of a topic's children.
type childLink struct {
	Name        string   `json:"name"`
	PauseReason string   `json:"pause_reason"`
	Cursors     []cursor `json:"partitions"`
}

// cursor is how far a child has copied one partition of its parent.
type cursor struct {
	Partition int         `json:"partition"`
	Start     int64       `json:"start_offset"`
	Next      int64       `json:"next_offset"`
	End       int64       `json:"high_watermark"`
	State     string      `json:"state"`
	Starting  bool        `json:"starting"`
	Ahead     copiedAhead `json:"copied_ahead"`
}

// copiedAhead is the set of offsets beyond a cursor that its child has.
type copiedAhead struct {
	First int64  `json:"first_offset"`
	Bits  []byte `json:"bits"` // big-endian
}

func (a copiedAhead) has(offset int64) bool {
	i, size := offset-a.First, int64(len(a.Bits))
	return 0 <= i && i < 8*size && a.Bits[size-1-i/8]>>(i%8)&1 == 1
}

// linksOf returns the links of a parent by child, or errGone if it has been deleted or purged.
func (s *snapshot) linksOf(ctx context.Context, parent *description) (map[string]childLink, error) {
	var links map[string]childLink
	err := s.await(ctx, parent.Name, func() (causes []string, _ error) {
		var list struct {
			ParentID string      `json:"parent_id"`
			Children []childLink `json:"children"`
		}
		err := s.get(ctx, topicPath(parent.Name)+"/children", url.Values{"partitions": {"true"}}, &list)
		if errors.Is(err, client.ErrNotFound) || err == nil && list.ParentID != parent.ID {
			return nil, errGone
		}
		links = map[string]childLink{}
		for _, l := range list.Children {
			links[l.Name] = l
			isStarting := slices.ContainsFunc(l.Cursors, func(c cursor) bool { return c.Starting })
			if isStarting || len(l.Cursors) < parent.Partitions {
				causes = append(causes, "it is not known how far "+l.Name+" has copied it")
			}
		}
		return causes, err
	})
	return links, err
}

// writePending writes the copies that t has yet to get, as its delayed jobs.
func (s *snapshot) writePending(ctx context.Context, t *source) error {
	if states := s.filter.States; len(states) > 0 && !slices.Contains(states, client.StateDelayed) {
		return nil
	}
	parent, from := t.link.parent, slices.Clone(t.link.cut)
	for p, log := range parent.logs { // a parent that expires messages does not wait for its children
		from[p] = max(from[p], log.Oldest)
	}
	write := s.writer(t, func(m *client.OpenMessage) bool {
		isPending := !m.NoCopies && !t.link.hasCopied(m.Message.Partition, m.Message.Offset)
		return isPending && selectsPending(s.filter, &m.Message)
	})
	delay := time.Duration(t.topic.FanoutDelayMs) * time.Millisecond
	err := s.listStored(ctx, parent, from,
		func(m *client.OpenMessage, listedAt time.Time) error {
			// The message's own delay begins when that of the link ends.
			m.State, m.DueIn = client.StateDelayed, delay+m.Delay-m.Age
			m.Dedup = nil // a copy is not its producer's
			return write(m, listedAt)
		})
	if err == errChanged { // the child may have got them after its ends were marked
		return s.failRound(parent.Name, err.Error())
	}
	return err
}

// selectsPending applies a filter to a job that is still in the parent. The server could do that,
// but [snapshot.listStored] would take the messages that it leaves out for removed ones.
func selectsPending(f client.MessageFilter, m *client.Message) bool {
	letter := cmp.Or(m.DeadLetter, &client.DeadLetter{})
	return (len(f.Key) == 0 || bytes.Equal(f.Key, m.Key)) && (f.ID == "" || f.ID == m.ID) &&
		(f.Source == "" || f.Source == letter.Topic) && strings.Contains(letter.Error, f.Error)
}

// servedChildren returns the children of each parent whose files get all their copies.
func (s *snapshot) servedChildren() map[string][]string {
	served := map[string][]string{}
	for _, t := range s.sources {
		if t.link != nil && !t.isGone {
			served[t.link.parent.Name] = append(served[t.link.parent.Name], t.name)
		}
	}
	return served
}

// strandedIn returns the selector of a fanout-only parent. Its open messages are no jobs of its
// own, but wait for its children. The files of the served children have them already, and a copy in
// the parent would never finish after a restore. So it selects those that none of these children
// gets, and those that another still lacks, such as a remote one.
//
// That depends on the links at the end, which is why no pass lists such a parent. It needs none: a
// message that has finished since the instant has reached all of its children.
func (s *snapshot) strandedIn(
	ctx context.Context, parent *description, served []string,
) (selector, error) {
	if len(served) == 0 {
		return keepAll, nil
	}
	links, err := s.linksOf(ctx, parent)
	if err == errGone {
		return nil, errChanged
	} else if err != nil {
		return nil, err
	}
	// By partition, the lowest offsets that a served child gets, and that another lacks.
	servedFrom, lackedFrom := parent.ends(), parent.ends()
	for _, l := range links {
		for _, c := range l.Cursors {
			switch {
			case c.Partition >= parent.Partitions:
			case slices.Contains(served, l.Name):
				servedFrom[c.Partition] = min(servedFrom[c.Partition], c.Start)
			default:
				lackedFrom[c.Partition] = min(lackedFrom[c.Partition], c.Next)
			}
		}
	}
	return func(m *client.OpenMessage) bool {
		p, offset := m.Message.Partition, m.Message.Offset
		return m.NoCopies || offset < servedFrom[p] || offset >= lackedFrom[p]
	}, nil
}
