package backup

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"os"
	"strconv"

	"narad/client"
	"narad/server/backup/messagefile"
)

// Nothing but the restore stores messages, so the ends of a topic's partitions add up to the number
// of its lines that have arrived (B5). That holds for every kind of topic, whereas deduplication
// works only in a tracked one, and only within its limits.
//
// A restore sends one batch at a time, and then records it. If a response is lost, or the restore
// is interrupted, that number tells whether the one batch in doubt is stored. Any other outcome,
// such as half a batch, is rare. The topic is then purged, and filled again. So is one that has too
// many in the end, because a request has arrived after it was given up and sent again.

// maxRefills bounds how often one call fills a topic again.
const maxRefills = 3

var errMiscounted = errors.New("it does not have the messages that it was sent")

// storeMessages stores the lines of a topic's export that no earlier run has stored.
func (r *restore) storeMessages(ctx context.Context, t *restoredTopic) error {
	if err := r.fill(ctx, t); err != errMiscounted {
		return err
	}
	return r.refill(ctx, t)
}

// verify makes sure that a topic has as many messages as its export.
func (r *restore) verify(ctx context.Context, t *restoredTopic) error {
	if err := r.checkCount(ctx, t); err != errMiscounted {
		return err
	}
	return r.refill(ctx, t)
}

func (r *restore) checkCount(ctx context.Context, t *restoredTopic) error {
	if t.Messages == 0 {
		return nil
	}
	count, err := r.count(ctx, t.Name)
	if err == nil && count != t.Messages {
		return errMiscounted
	}
	return err
}

// count returns how many messages a topic has ever stored.
func (r *restore) count(ctx context.Context, topic string) (count int64, _ error) {
	d, err := r.markEnds(ctx, topic)
	if err != nil {
		return 0, err
	}
	for _, end := range d.ends() {
		count += end
	}
	return count, nil
}

func (r *restore) refill(ctx context.Context, t *restoredTopic) (err error) {
	for range maxRefills {
		r.note("beginning %s again, because a batch may be stored in part or twice", t.Name)
		_, err = r.restoreTopic(ctx, t.Name, url.Values{"purge": {"true"}}, r.topicRequest(t))
		if err == nil {
			err = r.fill(ctx, t)
		}
		if err == nil {
			err = r.checkCount(ctx, t)
		}
		if err != errMiscounted {
			break
		}
	}
	return err
}

// fill stores the lines that the log does not record.
func (r *restore) fill(ctx context.Context, t *restoredTopic) error {
	if t.Messages == 0 {
		return nil
	}
	target := &Target{cluster: r.Cluster, isAdmin: true}
	err := r.retry(ctx, func() (err error) {
		target.Topic, err = r.Client.Topic(ctx, t.Name)
		return err
	})
	stored := r.log.topics[target.ID].Stored
	if err != nil || stored >= t.Messages {
		return err
	}
	f, err := os.Open(exportPath(r.dir, t.Name))
	if err != nil {
		return err
	}
	defer f.Close()
	progress := r.newProgress(false)
	defer progress.Clear()

	in, shared := messagefile.NewReader(f), maps.Clone(t.shared)
	skip := func(line *messagefile.Line, _ int64) error {
		shared.isLast(line)
		return nil
	}
	if err := readLines(in, stored)(skip); err != nil {
		return err
	}
	return InBatches(readLines(in, t.Messages-stored), func(lines []*messagefile.Line) error {
		// A token keeps a line apart from the others with its ID. It also has a tracked topic drop
		// most requests that arrive late.
		tokens := make([]string, len(lines))
		for i, line := range lines {
			if !shared.isLast(line) {
				tokens[i] = r.log.backup + "." + strconv.FormatInt(stored+int64(i), 10)
			}
		}
		if err := r.storeOnce(ctx, target, lines, tokens); err != nil {
			return err
		}
		stored += int64(len(lines))
		progress.Set(stored, t.Messages)
		return r.recordProgress(ctx, target.ID, topicProgress{stored, r.log.topics[target.ID].Resent})
	})
}

// storeOnce stores the batch that follows the recorded lines, or returns errMiscounted.
func (r *restore) storeOnce(
	ctx context.Context, t *Target, lines []*messagefile.Line, tokens []string,
) error {
	return r.retry(ctx, func() error {
		if r.isInDoubt {
			isStored, err := r.resolveDoubt(ctx, t, len(lines))
			if r.isInDoubt = err != nil && err != errMiscounted; isStored || err != nil {
				return err
			}
		}
		batch := make([]client.Restored, len(lines))
		for i, line := range lines {
			m := t.outgoing(line) // with what is left of its delay
			m.TopicID, m.Token, m.SentMs, m.Dedup = t.ID, tokens[i], line.SentMs, line.Dedup
			// Consumers may be pinned to its partition, and only there would a repeat meet it.
			if line.Topic == t.Name && line.Partition < t.Partitions && !t.Ordered {
				m.Partition = &line.Partition
			}
			batch[i] = m
		}
		err := r.Client.RestoreBatch(ctx, t.Name, batch)
		r.isInDoubt = mayBeDone(err)
		return err
	})
}

// resolveDoubt finds out whether a batch has been stored. If not, the caller must send it again.
func (r *restore) resolveDoubt(ctx context.Context, t *Target, size int) (isStored bool, _ error) {
	count, err := r.count(ctx, t.Name)
	switch p := r.log.topics[t.ID]; {
	case err != nil:
		return false, fmt.Errorf("cannot tell whether the last batch is stored: %w", err)
	case count == p.Stored:
		return false, r.recordProgress(ctx, t.ID, topicProgress{p.Stored, true})
	case count == p.Stored+int64(size) && !p.Resent: // otherwise it could be an earlier one
		return true, nil
	}
	return false, errMiscounted
}
