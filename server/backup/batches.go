package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"narad/client"
	"narad/server/backup/messagefile"
)

// A batch of an import, a restore or a salvage ends at either limit, well within the server's. The
// bytes are those of a message file, which has all of a message's fields.
const (
	BatchMessages = 1000
	batchBytes    = 1 << 20
)

// LineSource calls add with each of its lines and that line's size in a file. It stops at the first
// error, and returns it.
type LineSource func(add func(line *messagefile.Line, bytes int64) error) error

// InBatches calls store for one batch of lines at a time, which keeps the order of each key.
func InBatches(source LineSource, store func([]*messagefile.Line) error) error {
	var batch []*messagefile.Line
	var size int64
	err := source(func(line *messagefile.Line, bytes int64) error {
		batch, size = append(batch, line), size+bytes
		if len(batch) < BatchMessages && size < batchBytes {
			return nil
		}
		full := batch
		batch, size = nil, 0
		return store(full)
	})
	if err != nil || len(batch) == 0 {
		return err
	}
	return store(batch)
}

// readLines returns the next count lines of a file that has been checked.
func readLines(r *messagefile.Reader, count int64) LineSource {
	return func(add func(*messagefile.Line, int64) error) error {
		for range count {
			before := r.Bytes()
			line, err := r.Next()
			if err == io.EOF {
				err = errors.New("the file has changed since it was checked")
			}
			if err == nil {
				err = add(line, r.Bytes()-before)
			}
			if err != nil {
				return err
			}
		}
		return nil
	}
}

// Store produces a batch at least once, and waits out an outage.
//
// The partitions of a replicated or ordered topic succeed or fail separately. While one is
// unavailable, each attempt would store another copy of the others' messages. So the client must
// make no retries of its own, and a batch that may be stored is sent again only once all have
// recovered.
func (t *Target) Store(ctx context.Context, lines []*messagefile.Line) error {
	if len(lines) == 0 {
		return nil
	}
	var partial error // of the last attempt, if it may have stored some of the lines
	return t.cluster.retry(ctx, func() error {
		if partial != nil {
			now, err := t.cluster.Client.Topic(ctx, t.Name)
			if err != nil || !isAvailable(now) {
				return cmp.Or(err, partial)
			}
		}
		batch := make([]client.Restored, len(lines))
		for i, line := range lines {
			batch[i] = t.outgoing(line) // with what is left of its delay
		}
		err := t.send(ctx, batch)
		if mayBeDone(err) && (t.Replicas > 1 || t.Ordered) {
			partial = err
		}
		return err
	})
}

// mayBeDone reports whether a call has failed, and yet may have had an effect.
func mayBeDone(err error) bool {
	e, ok := errors.AsType[*client.Error](err)
	return ok && !e.NotDone()
}

// NextRunText says what another run would do, after a batch of the given size has failed. recordErr
// is why this run could not record its progress.
func NextRunText(recordErr error, batch int) string {
	if recordErr != nil {
		return "another run repeats them"
	}
	return fmt.Sprintf(
		"run the command again on the same input to continue, which repeats at most %d", batch)
}
