package backup

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"narad/client"
)

// A list rests after each page for as long as that has taken, up to maxPageRest. It could otherwise
// take half of a small server away from the workers.
const maxPageRest = 200 * time.Millisecond

// errChanged reports that the logs which a list was to read have been deleted or replaced.
var errChanged = errors.New("the topic was purged or replaced meanwhile, or a partition was taken over")

// omission is a cause for which a list may lack messages. It is an outage for as long as it may
// end.
type omission struct {
	topic, cause string
}

func (o omission) Error() string { return o.topic + ": " + o.cause }
func (omission) Unwrap() error   { return client.ErrUnavailable }

// reader describes topics and lists their messages, and waits out outages. It is safe for
// concurrent use.
type reader struct {
	*Cluster
	// isLenient has it note the omissions that do not end in time, and read what it can. Otherwise
	// they are errors.
	isLenient bool
	// longLists has a token while a list is beyond its first page. They take turns, so that several
	// load the server no more than one.
	longLists chan struct{}

	mu        sync.Mutex
	omissions []omission
}

func newReader(c *Cluster) *reader { return &reader{Cluster: c, longLists: make(chan struct{}, 1)} }

// omit gives up on some messages.
func (r *reader) omit(o omission) error {
	const maxOmissions = 20
	if !r.isLenient {
		return o
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.omissions) < maxOmissions && !slices.Contains(r.omissions, o) {
		r.omissions = append(r.omissions, o)
	}
	return nil
}

func (r *reader) isIncomplete() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.omissions) > 0
}

// await repeats a call until it finds no cause for a topic to lack messages, or the time for an
// outage is over.
func (r *reader) await(ctx context.Context, topic string, call func() ([]string, error)) error {
	var causes []string
	err := r.retry(ctx, func() (err error) {
		// Once the result is incomplete, each further wait would only prolong the command.
		if causes, err = call(); err == nil && len(causes) > 0 && !r.isIncomplete() {
			return omission{topic, causes[0]}
		}
		return err
	})
	if _, isOmission := errors.AsType[omission](err); err != nil && !isOmission {
		return err
	}
	for _, cause := range causes {
		if err := r.omit(omission{topic, cause}); err != nil {
			return err
		}
	}
	return nil
}

// describe describes a topic once the partitions that f covers are available, or returns errGone.
func (r *reader) describe(
	ctx context.Context, name string, f client.MessageFilter,
) (d *description, _ error) {
	err := r.await(ctx, name, func() (causes []string, err error) {
		if d, err = r.describeOnce(ctx, name); err != nil {
			return nil, err
		}
		for p, log := range d.logs {
			if !covers(f, p) {
				continue
			}
			if !log.isAvailable() {
				causes = append(causes, fmt.Sprintf("partition %d is unavailable", p))
			} else if log.Spilled > 0 {
				causes = append(causes, fmt.Sprintf("messages for partition %d wait in a spill log", p))
			}
		}
		return causes, nil
	})
	return d, err
}

var everything = client.MessageFilter{All: true}

func covers(f client.MessageFilter, partition int) bool {
	return f.Partition == nil || *f.Partition == partition
}

// checkSameLogs returns errChanged unless d's offsets still hold. Otherwise it describes the topic
// as it is now.
func (r *reader) checkSameLogs(ctx context.Context, d *description) (*description, error) {
	now, err := r.describeOnce(ctx, d.Name)
	if err == errGone || err == nil && !hasSameLogs(d, now) {
		return nil, errChanged
	}
	return now, err
}

// listing asks for some messages of one incarnation of a topic.
type listing struct {
	topic  *description
	filter client.MessageFilter
	client.PageOptions
	// awaits selects the messages on their way to a partition that count as omissions. Nil is none.
	awaits func(client.UnavailablePartition) bool
}

// inPartition returns a listing of the whole messages in a partition that match f.
func inPartition(d *description, partition int, f client.MessageFilter) listing {
	f.All, f.Partition = false, &partition
	return listing{topic: d, filter: f, PageOptions: client.PageOptions{Whole: true}}
}

// page returns the next page of l, or errChanged.
func (r *reader) page(ctx context.Context, l listing) (page client.MessagePage, _ error) {
	l.Complete = true
	err := r.await(ctx, l.topic.Name, func() (causes []string, err error) {
		page, err = r.Client.ListMessages(ctx, l.topic.Name, l.filter, l.PageOptions)
		causes = page.Omissions
		for _, p := range page.Unavailable {
			if !p.Arriving || l.awaits != nil && l.awaits(p) {
				causes = append(causes, p.Error())
			}
		}
		if err == nil && len(causes) == 0 {
			return nil, nil
		}
		// No wait helps against a change, and a refusal means nothing until it is known to be none.
		if _, changed := r.checkSameLogs(ctx, l.topic); changed == errChanged || isOutage(changed) {
			return nil, changed
		}
		return causes, err
	})
	if err == nil && page.UnknownErrors > 0 {
		const cause = "--error cannot judge failed messages whose errors are not known"
		err = r.omit(omission{l.topic.Name, cause})
	}
	return page, err
}

// visitor gets each message of a list, with a time that is not before the response of its page.
type visitor func(m *client.OpenMessage, listedAt time.Time) error

// list visits the messages of a partition below an offset. It returns how many offsets it has found
// to have a message, or to be vacant.
func (r *reader) list(ctx context.Context, l listing, end int64, visit visitor) (found int64, _ error) {
	l.Limit = client.MaxPage
	var progress Progress
	for {
		askedAt := time.Now()
		page, err := r.page(ctx, l)
		if err != nil {
			return 0, err
		}
		vacant, _ := slices.BinarySearch(page.Vacant, end)
		found += int64(vacant)
		listedAt := r.now()
		for i := range page.Messages {
			m := &page.Messages[i]
			if m.Message.Offset >= end {
				return found, nil
			}
			if err := visit(m, listedAt); err != nil {
				return 0, err
			}
			found++
		}
		if l.Token = page.Next; l.Token == "" {
			return found, nil
		}

		rest := min(time.Since(askedAt), maxPageRest)
		if progress == nil {
			r.longLists <- struct{}{}
			defer func() { <-r.longLists }()
			progress = r.newProgress(false)
			defer progress.Clear()
		}
		progress.Set(int64(100*page.Progress), 100)
		if err := sleep(ctx, rest); err != nil {
			return 0, err
		}
	}
}

// awaitArrivals waits until the messages that a topic has accepted are in those of its partitions
// that f covers, so that they lie below any ends that are marked next. withCopies also waits for a
// child to copy what its parent has accepted. A topic that changes meanwhile has none to wait for.
func (r *reader) awaitArrivals(
	ctx context.Context, d *description, f client.MessageFilter, withCopies bool,
) error {
	// The first page of a complete list does that. This one is empty, and so costs nothing else.
	for p := range d.Partitions {
		if !covers(f, p) {
			continue
		}
		l := inPartition(d, p, everything)
		l.StoredFrom = new(int64(math.MaxInt64))
		if d.Replicas <= 1 && f.Partition == nil { // only replicas are awaited one by one
			l.filter, l.StoredFrom, l.Whole, l.Limit = everything, nil, false, 1
		}
		l.awaits = func(p client.UnavailablePartition) bool {
			return withCopies || d.Role != "child" || p.Spilled
		}
		if _, err := r.page(ctx, l); err == errChanged {
			return nil
		} else if err != nil || l.StoredFrom == nil {
			return err
		}
	}
	return nil
}

// markEnds describes a topic once all that it has accepted lies below its ends, or returns errGone.
func (r *reader) markEnds(ctx context.Context, name string) (*description, error) {
	d, err := r.describe(ctx, name, everything)
	if err == nil {
		err = r.awaitArrivals(ctx, d, everything, false)
	}
	if err != nil {
		return nil, err
	}
	return r.describe(ctx, name, everything)
}
