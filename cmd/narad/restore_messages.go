package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"os"
	"slices"
	"strconv"
	"time"

	"narad/client"
	"narad/internal/metastore"
	"narad/internal/record"
	"narad/server/backup/messagefile"
)

// checkMessages reads a topic's export, so that no line stops the restore halfway.
func (r *restore) checkMessages(ctx context.Context, t *savedTopic) error {
	f, err := os.Open(exportPath(r.dir, t.Name))
	if err != nil {
		return fmt.Errorf("the backup is incomplete: %w", err)
	}
	defer f.Close()

	var count int64
	var ids []uint64
	var tracked bool
	var longest time.Duration
	target := &produceTarget{isAdmin: true}
	target.Name, target.Tracked = t.Name, true
	in := messagefile.NewReader(f)
	for ; ctx.Err() == nil; count++ {
		line, err := in.Next()
		if err == io.EOF {
			break
		} else if err != nil {
			return fmt.Errorf("%s: %w", f.Name(), err)
		}
		m := target.outgoing(line)
		if err := checkMessage(m); err != nil {
			return fmt.Errorf("%s: line %d: %w", f.Name(), in.Number(), err)
		}
		tracked, longest = tracked || needsTracked(m.Outgoing), max(longest, m.Delay)
		if line.Dedup != nil {
			ids = append(ids, dedupHash(line))
		}
	}
	switch {
	case ctx.Err() != nil:
		return errInterrupted
	case count != t.Messages || in.Checksum() != t.SHA256:
		return fmt.Errorf("%s is not the file that this backup has written", f.Name())
	}
	r.shared[t.Name] = sharedAmong(ids)
	return r.fitSettings(t, tracked, longest)
}

// fitSettings changes the settings with which a topic would lose messages or their due times. The
// jobs of a delay child have waited in its parent, and now must wait in the child itself.
func (r *restore) fitSettings(t *savedTopic, mustBeTracked bool, longestDelay time.Duration) error {
	d, err := t.described()
	if err != nil {
		return err
	}
	if mustBeTracked && !d.Tracked {
		r.note("%s becomes a tracked topic, because a plain one cannot keep the due times or IDs of "+
			"its messages", t.Name)
		t.Settings["tracked"], t.Settings["expire"] = json.RawMessage("true"), json.RawMessage("true")
	}
	if longestDelay > 0 && expiresWithin(d, longestDelay) {
		r.note("%s no longer expires messages, because some are due after its retention", t.Name)
		t.Settings["expire"] = json.RawMessage("false")
	}
	return nil
}

// storeMessages stores the lines of a topic's export that no earlier run has stored.
func (r *restore) storeMessages(ctx context.Context, t *savedTopic) error {
	if t.Messages == 0 {
		return nil
	}
	f, err := os.Open(exportPath(r.dir, t.Name))
	if err != nil {
		return err
	}
	defer f.Close()
	target := &produceTarget{client: r.client, isAdmin: true}
	err = r.retry(ctx, func() (err error) {
		target.Topic, err = r.client.Topic(ctx, t.Name)
		return err
	})
	if err != nil {
		return err
	}
	stored := r.log.stored[target.ID]
	if stored >= t.Messages {
		return nil
	}
	progress := newProgress(r.stderr)
	defer progress.clear()

	in, shared := messagefile.NewReader(f), r.shared[t.Name]
	skip := func(line *messagefile.Line, _ int64) error {
		shared.isLast(line)
		return nil
	}
	if err := readLines(in, stored)(skip); err != nil {
		return err
	}
	return inBatches(readLines(in, t.Messages-stored), func(lines []*messagefile.Line) error {
		// A tracked topic drops a line that is sent again, by its producer's ID or else by a token.
		tokens := make([]string, len(lines))
		for i, line := range lines {
			if !shared.isLast(line) {
				tokens[i] = r.id + "." + strconv.FormatInt(stored+int64(i), 10)
			}
		}
		err := r.storeBatch(ctx, target, r.wait, lines, func(batch []client.Restored) {
			for i, line := range lines {
				m := &batch[i]
				m.Token, m.SentMs, m.Dedup = tokens[i], line.SentMs, line.Dedup
				// A repeat meets it only in the partition that their producer asks for.
				if m.Dedup != nil && m.Dedup.Partition == int64(line.Partition) && !target.Ordered {
					m.Partition = &line.Partition
				}
			}
		})
		if err != nil {
			return err
		}
		stored += int64(len(lines))
		progress.set(stored, t.Messages)
		return r.log.record(ctx, target.ID, stored)
	})
}

// sharedIDs finds the lines of a file that deduplication could take for repeats of each other. They
// are different jobs, perhaps because it did not reach back far enough when they were produced. It
// counts the lines that are still to come for each dedupHash that has several.
type sharedIDs map[uint64]int

func sharedAmong(hashes []uint64) sharedIDs {
	slices.Sort(hashes)
	shared := sharedIDs{}
	for i := 1; i < len(hashes); i++ {
		if h := hashes[i]; h == hashes[i-1] {
			shared[h] = max(shared[h], 1) + 1
		}
	}
	return shared
}

// isLast reports whether a line is idempotent, and no later one is like it. It must be called once
// for each line, in order.
func (s sharedIDs) isLast(line *messagefile.Line) bool {
	if line.Dedup == nil {
		return false
	}
	h := dedupHash(line)
	if s[h] > 1 {
		s[h]--
		return false
	}
	return true
}

// dedupHash covers all that a repeat shares with the message of an idempotent line.
func dedupHash(line *messagefile.Line) uint64 {
	type identity struct {
		hash, key string
		partition int64
	}
	id := identity{hash: string(line.Dedup.Hash), partition: line.Dedup.Partition}
	if id.partition != record.HashOnly {
		id.key = line.Key + string(line.KeyBase64)
	}
	return maphash.Comparable(jobSeed, id)
}

// restoreLog is the topic [metastore.RestoreLog], which says how far a restore has got. It is in
// the cluster, so that a restore can continue on another machine or in a new container, and never
// takes one cluster's progress for another's.
type restoreLog struct {
	*restore
	begun  bool             // by an earlier run
	stored map[string]int64 // by earlier runs, for each topic's ID, which a purge changes
}

// restoreProgress is a message of a restoreLog. The first has only the backup.
type restoreProgress struct {
	Backup  string `json:"backup"`
	BeganMs int64  `json:"began_ms"`
	TopicID string `json:"topic_id,omitempty"`
	Stored  int64  `json:"stored,omitempty"`
}

// read reads what earlier runs have recorded, and fails if they were of another backup.
func (l *restoreLog) read(ctx context.Context) error {
	l.stored = map[string]int64{}
	e := &exporter{app: l.app, client: l.client, wait: l.wait, names: []string{metastore.RestoreLog}}
	all := listing{topic: metastore.RestoreLog, filter: client.MessageFilter{All: true}}
	all.Whole = true
	err := e.list(ctx, all, func(m *client.OpenMessage, _ time.Time) error {
		var p restoreProgress
		if err := json.Unmarshal(m.Message.Payload, &p); err != nil {
			return err
		}
		if p.Backup != l.id {
			return fmt.Errorf("the restore of another backup has not finished: run it again with "+
				"the backup of %s, or begin again with an empty cluster",
				time.UnixMilli(p.BeganMs).UTC().Format(time.RFC3339))
		}
		l.begun, l.stored[p.TopicID] = true, max(l.stored[p.TopicID], p.Stored)
		return nil
	})
	if err == nil && len(e.omissions) > 0 {
		return fmt.Errorf("cannot read its progress from the topic %s: %s", all.topic, e.omissions[0])
	}
	return err
}

// begin precedes every other change, and so closes the cluster to producers before it has a topic.
func (l *restoreLog) begin(ctx context.Context) error {
	err := l.create(ctx, metastore.RestoreLog, map[string]any{"tracked": true, "partitions": 1})
	if err != nil {
		return err
	}
	return l.record(ctx, "", 0)
}

func (l *restoreLog) record(ctx context.Context, topicID string, stored int64) error {
	payload, err := json.Marshal(restoreProgress{l.id, l.manifest.BeganMs, topicID, stored})
	if err != nil {
		return err
	}
	entry := []client.Restored{{Outgoing: client.Outgoing{Payload: payload}}}
	return l.retry(ctx, func() error { return l.client.RestoreBatch(ctx, metastore.RestoreLog, entry) })
}

func (l *restoreLog) remove(ctx context.Context) error {
	return l.retry(ctx, func() error {
		if err := l.client.DeleteTopic(ctx, metastore.RestoreLog); !errors.Is(err, client.ErrNotFound) {
			return err
		}
		return nil // an attempt without a response has deleted it
	})
}
