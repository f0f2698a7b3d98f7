package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"narad/client"
	"narad/server/backup/messagefile"
)

// A batch of an import, a restore or a salvage ends at either limit, well within the server's. The
// bytes are those of a message file, which has all of a message's fields.
const (
	importBatchMessages = 1000
	importBatchBytes    = 1 << 20
)

// lineSource calls add with each of its lines and that line's size in a file. It stops at the first
// error, and returns it.
type lineSource func(add func(line *messagefile.Line, bytes int64) error) error

// inBatches calls store for one batch of lines at a time, which keeps the order of each key.
func inBatches(source lineSource, store func([]*messagefile.Line) error) error {
	var batch []*messagefile.Line
	var size int64
	err := source(func(line *messagefile.Line, bytes int64) error {
		batch, size = append(batch, line), size+bytes
		if len(batch) < importBatchMessages && size < importBatchBytes {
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

// storeBatch produces a batch, and waits out an outage.
//
// The partitions of a replicated or ordered topic succeed or fail separately. While one is
// unavailable, each attempt would store another copy of the others' messages. So t's client must
// make no retries of its own, and a batch that may be stored is sent again only once all have
// recovered. amend, unless it is nil, adds to the messages of each attempt.
func (a *app) storeBatch(
	ctx context.Context, t *produceTarget, wait time.Duration, lines []*messagefile.Line,
	amend func([]client.Restored),
) error {
	if len(lines) == 0 {
		return nil
	}
	var partial error // of the last attempt, if it may have stored some of the lines
	return a.retryOutage(ctx, wait, func() error {
		if partial != nil {
			now, err := t.client.Topic(ctx, t.Name)
			if err != nil || reportOf(now).Unavailable > 0 {
				return cmp.Or(err, partial)
			}
		}
		batch := make([]client.Restored, len(lines))
		for i, line := range lines {
			batch[i] = t.outgoing(line) // with what is left of its delay
		}
		if amend != nil {
			amend(batch)
		}
		err := t.send(ctx, batch)
		e, ok := errors.AsType[*client.Error](err)
		if ok && !e.NotDone() && (t.Replicas > 1 || t.Ordered) {
			partial = err
		}
		return err
	})
}

// nextRunText says what another run would do, after a batch of the given size has failed. recordErr
// is why this run could not record its progress.
func nextRunText(recordErr error, batch int) string {
	if recordErr != nil {
		return "another run repeats them"
	}
	return fmt.Sprintf(
		"run the command again on the same input to continue, which repeats at most %d", batch)
}
