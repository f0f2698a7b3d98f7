package backup

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"narad/client"
	"narad/internal/metastore"
)

// restoreLog is the content of the topic [metastore.RestoreLog], which says how far a restore has
// got. It is in the cluster, so that a restore can continue on another machine or in a new
// container, and never takes one cluster's progress for another's.
type restoreLog struct {
	markMs  int64  // that of the backup's topics
	backup  string // its ID; empty until it has been recorded
	isOlder bool   // an earlier release has begun it, which restores topics in another way
	users   []string
	topics  map[string]topicProgress // by the topic's ID, which a purge changes
}

// topicProgress says how far the messages of a topic have been restored.
type topicProgress struct {
	Stored int64 `json:"stored,omitempty"`
	// Resent is set once a batch has been sent again, whose first request may still arrive.
	Resent bool `json:"resent,omitempty"`
}

// logEntry is a message of a restoreLog.
type logEntry struct {
	Backup  string   `json:"backup"`
	MarkMs  int64    `json:"began_ms"`
	Users   []string `json:"users,omitempty"` // that are about to be created
	TopicID string   `json:"topic_id,omitempty"`
	topicProgress
}

// readLog reads what earlier runs have recorded.
func (r *reader) readLog(ctx context.Context) (restoreLog, error) {
	l := restoreLog{topics: map[string]topicProgress{}}
	read := func(m *client.OpenMessage, _ time.Time) error {
		var e logEntry
		if err := json.Unmarshal(m.Message.Payload, &e); err != nil {
			return err
		}
		l.markMs, l.backup = cmp.Or(l.markMs, e.MarkMs), cmp.Or(l.backup, e.Backup)
		l.users = append(l.users, e.Users...)
		was := l.topics[e.TopicID]
		l.topics[e.TopicID] = topicProgress{max(was.Stored, e.Stored), was.Resent || e.Resent}
		return nil
	}
	d, err := r.markEnds(ctx, metastore.RestoreLog)
	if err == nil {
		l.markMs, l.isOlder = d.backupMs(), d.backupMs() == 0
		_, err = r.list(ctx, inPartition(d, 0, everything), d.ends().at(0), read)
	}
	if err != nil {
		return l, fmt.Errorf("cannot read the progress of the restore: %w", err)
	}
	l.users = slices.Compact(slices.Sorted(slices.Values(l.users)))
	return l, nil
}

// beginLog precedes every other change, and so closes the cluster before it has a topic.
func (r *restore) beginLog(ctx context.Context) error {
	fields := map[string]any{"backup_ms": r.manifest.markMs(), "tracked": true, "partitions": 1}
	if _, err := r.restoreTopic(ctx, metastore.RestoreLog, nil, fields); err != nil {
		return err
	}
	if err := r.record(ctx, logEntry{}); err != nil {
		return err
	}
	for users := range slices.Chunk(r.manifest.Users, BatchMessages) {
		var e logEntry
		for _, u := range users {
			e.Users = append(e.Users, u.Name)
		}
		if err := r.record(ctx, e); err != nil {
			return err
		}
	}
	return nil
}

func (r *restore) recordProgress(ctx context.Context, topicID string, p topicProgress) error {
	r.log.topics[topicID] = p
	return r.record(ctx, logEntry{TopicID: topicID, topicProgress: p})
}

func (r *restore) record(ctx context.Context, e logEntry) error {
	e.Backup, e.MarkMs = r.log.backup, r.log.markMs
	payload, err := json.Marshal(e)
	if err != nil {
		return err
	}
	batch := []client.Restored{{Outgoing: client.Outgoing{Payload: payload}}}
	return r.retry(ctx, func() error { return r.Client.RestoreBatch(ctx, metastore.RestoreLog, batch) })
}
