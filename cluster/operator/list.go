package operator

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/private"
	"narad/internal/phrase"
)

// This file lists a topic's open messages, which are those that have not been settled yet. A list
// goes through the partitions in order, and asks each one's owner. The page token holds the
// position, so any node can serve the next page.

// pageTime is the search time after which a page is returned even if it is not full. The client of
// a long search can then show progress, and can cancel the search by not asking for the next page.
const pageTime = 100 * time.Millisecond

// If a partition is between owners, because of a failover or a move, a page retries every
// ownerPoll. It waits for ownerWait at most, over all its partitions.
const (
	ownerWait = 3 * time.Second
	ownerPoll = 100 * time.Millisecond
)

// ListRequest asks for a page of a topic's open messages.
type ListRequest struct {
	Topic     string
	Partition engine.PartitionSelector
	Filter    private.MessageFilter
	Limit     int    // 1 to private.MaxNamed
	Token     string // [MessagePage.Next] of the previous page, or ""
	Whole     bool   // do not cut the payloads to private.PreviewBytes
	// Complete makes the pages report every reason why they may lack a message that was accepted
	// before the list began. The first page can then take several seconds.
	Complete bool
	// From is the offset in Partition at which the list begins. Stored adds the settled messages.
	From   int64
	Stored bool
}

// MessagePage has open messages, sorted by partition and then by offset. A page may be empty and
// still not be the last.
type MessagePage struct {
	Messages []private.OpenMessage
	Skipped  []SkippedPartition
	Next     string  // "" on the last page
	Progress float64 // about how much of the topic this and the earlier pages cover, from 0 to 1
	// UnknownErrors counts the failed messages that a filter by error could not be applied to,
	// because their last error is unknown.
	UnknownErrors int
	// Omissions has one sentence for each further reason why messages may be missing, besides
	// Skipped: corrupt records, nodes that may still hold messages, or a takeover during the list.
	// It is empty unless [ListRequest.Complete] is set.
	Omissions []phrase.Phrase
	// ParentPartitions has the partition of the topic's parent for each source in the origins of
	// its copies. Their sequence numbers are offsets there. It too needs [ListRequest.Complete].
	ParentPartitions map[uint32]int32
	// Vacant is [private.ListResult.Vacant] in a complete list of stored messages.
	Vacant []int64
}

// SkippedPartition is a partition whose messages are partly or wholly missing from a list.
type SkippedPartition struct {
	Partition int32
	Err       error
}

// Arriving reports whether the list lacks only messages that have not reached the partition.
func (s SkippedPartition) Arriving() bool { return s.Err == errSpilled || s.Err == errUncopied }

// Spilled reports whether some of those are in a spill log of the partition itself.
func (s SkippedPartition) Spilled() bool { return s.Err == errSpilled }

// listCursor is the content of a page token.
type listCursor struct {
	incarnation engine.Incarnation
	partition   int32
	// first and end are the partition's range of offsets when the list reached it, and next is the
	// position in that range. All are 0 until then. The end stays fixed, so that fast producers
	// cannot prolong a list forever.
	first, next, end int64
	// takeovers is the result of [Service.takeovers] when a complete list began, and otherwise 0.
	takeovers uint64
}

func (c listCursor) String() string {
	token := fmt.Sprintf("%d.%d.%d.%d.%s", c.partition, c.first, c.next, c.end, c.incarnation)
	if c.takeovers > 0 {
		token += fmt.Sprint(".", c.takeovers)
	}
	return token
}

func parseCursor(token string) (c listCursor, err error) {
	_, err = fmt.Sscanf(token, "%d.%d.%d.%d.%s", &c.partition, &c.first, &c.next, &c.end, &c.incarnation)
	if id, takeovers, found := strings.Cut(string(c.incarnation), "."); found {
		c.incarnation = engine.Incarnation(id)
		c.takeovers, err = strconv.ParseUint(takeovers, 10, 64)
	}
	if err != nil || c.partition < 0 || c.first < 0 || c.next < c.first || c.end < c.next {
		return c, fmt.Errorf("%w: %.64q is not a page token", engine.ErrInvalid, token)
	}
	return c, nil
}

// ListMessages returns a page of open messages from all nodes, without leasing them.
func (o *Service) ListMessages(r ListRequest) (page MessagePage, err error) {
	c, first, end, err := o.beginPage(r)
	if err != nil {
		return page, err
	}
	var arriving []SkippedPartition
	if r.Token == "" {
		arriving, page.Omissions = o.awaitArrivals(r, end)
	}
	if r.Complete {
		page.ParentPartitions = o.parentPartitions(r.Topic)
	}
	vacancies := r.Stored && r.Complete
	failed := failedOwners{}
	var spent, waited time.Duration
	size := 0
	for c.partition < end && len(page.Messages) < r.Limit && size < private.PageBytes && spent < pageTime {
		began := o.env.Now()
		at := dispatch.Address{Topic: r.Topic, Incarnation: c.incarnation, Partition: c.partition}
		part, err := o.listAt(at, failed, private.ListQuery{
			From: c.next, End: cmp.Or(c.end, math.MaxInt64),
			Filter: r.Filter, Limit: r.Limit - len(page.Messages), Whole: r.Whole, Complete: r.Complete,
			Settled: r.Stored, Origins: page.ParentPartitions != nil, Vacancies: vacancies,
		})
		if waited < ownerWait && o.expectsNewOwner(at, err) {
			o.env.Sleep(ownerPoll)
			waited += ownerPoll
			continue
		}
		if err != nil {
			page.Skipped = append(page.Skipped, SkippedPartition{c.partition, err})
		} else {
			spent += o.env.Now().Sub(began)
		}
		page.Messages = append(page.Messages, part.Messages...)
		for i := range part.Messages {
			size += part.Messages[i].Bytes()
		}
		page.Vacant = append(page.Vacant, part.Vacant...)
		page.UnknownErrors += part.UnknownErrors
		if part.Corrupt > 0 {
			page.Omissions = append(page.Omissions, phrase.Sprintf(
				"partition %d has corrupt records at %d of the offsets %d to %d",
				c.partition, part.Corrupt, part.From, part.Next-1))
		}
		c.advance(part)
	}
	for _, late := range arriving {
		p := late.Partition
		named := slices.ContainsFunc(page.Skipped, func(s SkippedPartition) bool { return s.Partition == p })
		if !named && first <= p && p < end {
			page.Skipped = append(page.Skipped, late)
		}
	}
	if r.Complete && o.takeovers(r.Topic) != c.takeovers {
		page.Omissions = append(page.Omissions, phrase.Sprintf(
			"a partition has been taken over from a dead node, which may have its latest messages"))
	}
	page.Progress = 1
	if c.partition < end {
		within := float64(c.next-c.first) / float64(max(c.end-c.first, 1))
		page.Next, page.Progress = c.String(), (float64(c.partition-first)+within)/float64(end-first)
	}
	return page, nil
}

// parentPartitions returns [MessagePage.ParentPartitions], which is nil unless the topic is a
// child.
func (o *Service) parentPartitions(child string) map[uint32]int32 {
	s := o.state()
	parent, isChild := s.Topic(s.Parent(child))
	if !isChild {
		return nil
	}
	link, _ := s.Link(parent.Name, child)
	partitions := map[uint32]int32{}
	for p := range parent.Partitions {
		partitions[link.Source(parent.ID, p, s.Placement(parent.Name).Of(p))] = p
	}
	return partitions
}

// takeovers returns a number that grows whenever a partition of the topic is taken over from a dead
// owner with an incomplete copy. The messages that the copy lacks come back later, at new offsets,
// which a list in progress may not cover.
func (o *Service) takeovers(topic string) (sum uint64) {
	for _, a := range o.state().Placement(topic).All() {
		sum += a.TruncatedIn
	}
	return sum
}

// expectsNewOwner reports whether err is likely to end with a failover or a move.
func (o *Service) expectsNewOwner(at dispatch.Address, err error) bool {
	if errors.Is(err, private.ErrOwnerSilent) || errors.Is(err, private.ErrOwnerDead) {
		t, _ := o.state().Topic(at.Topic)
		return t.Replicas > 1
	}
	return errors.Is(err, engine.ErrUnavailable)
}

// advance moves c past a partition's result. The zero result ends the partition.
func (c *listCursor) advance(part private.ListResult) {
	if c.end == 0 {
		c.first = part.From
	}
	if c.next, c.end = part.Next, part.End; c.next >= c.end {
		*c = listCursor{incarnation: c.incarnation, partition: c.partition + 1, takeovers: c.takeovers}
	}
}

// beginPage returns where a page begins, and the range of partitions that its list covers.
func (o *Service) beginPage(r ListRequest) (c listCursor, first, end int32, err error) {
	t, err := o.member.Topic(r.Topic)
	if err != nil {
		return c, 0, 0, err
	}
	first, end = 0, t.Partitions
	if r.Partition.Pinned() {
		first, end = r.Partition.Index(), r.Partition.Index()+1
	}
	if first < 0 || first >= t.Partitions {
		return c, 0, 0, fmt.Errorf("%w: partition %d, topic %s has 0 to %d",
			engine.ErrInvalid, first, t.Name, t.Partitions-1)
	}
	if r.Token == "" {
		c = listCursor{incarnation: t.ID, partition: first, next: r.From}
		if r.Complete {
			c.takeovers = o.takeovers(r.Topic)
		}
		return c, first, end, nil
	}
	c, err = parseCursor(r.Token)
	if err == nil && (c.incarnation != t.ID || c.partition < first || c.partition >= end) {
		err = fmt.Errorf("%w: the page token is of another list, or from before a purge", engine.ErrInvalid)
	}
	return c, first, end, err
}

// ShowMessage returns an open message with its whole payload, or [private.ErrNotOpen].
func (o *Service) ShowMessage(topic string, name private.MessageName) (*private.OpenMessage, error) {
	at, err := o.addressOf(topic, name.Partition)
	if err != nil {
		return nil, err
	}
	q := private.ListQuery{From: name.Offset, End: max(name.Offset+1, 0), Limit: 1, Whole: true}
	part, err := o.listAt(at, failedOwners{}, q)
	if err != nil {
		return nil, err
	}
	if len(part.Messages) == 0 || part.Messages[0].Name != name {
		return nil, private.ErrNotOpen
	}
	return &part.Messages[0], nil
}
