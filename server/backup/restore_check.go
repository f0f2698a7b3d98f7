package backup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"slices"
	"time"

	"github.com/dustin/go-humanize"

	"narad/client"
	"narad/cluster/health"
	"narad/engine/schedule"
	"narad/server/backup/messagefile"
)

// check reads the whole backup, and makes sure that the cluster can take it.
func (r *restore) check(ctx context.Context) error {
	m, id, err := readManifest(r.dir)
	if err != nil {
		return err
	}
	r.manifest = m
	r.log = restoreLog{markMs: m.markMs(), backup: id, topics: map[string]topicProgress{}}
	if err := r.learn(ctx); err != nil {
		return err
	}
	isContinued, err := r.checkEmpty(ctx)
	if err != nil {
		return err
	}

	byName := map[string]*restoredTopic{}
	for _, saved := range m.inCreationOrder() {
		t := &restoredTopic{savedTopic: saved, partitionBytes: map[int]int64{}}
		if err := r.checkMessages(ctx, t); err != nil {
			return err
		}
		if parent := byName[t.parent()]; parent != nil {
			parent.lastRun = max(parent.lastRun, t.lastRun)
		}
		r.topics, byName[t.Name] = append(r.topics, t), t
	}
	if r.isInDoubt = isContinued; isContinued {
		r.note("continuing the restore that an earlier run has begun")
		return nil
	}
	if err := r.retry(ctx, func() error { return r.checkNodes(ctx) }); err != nil {
		return err
	}
	return r.checkTopics(ctx)
}

// checkEmpty accepts a cluster that is empty, or in which a restore of this backup has begun.
func (r *restore) checkEmpty(ctx context.Context) (isContinued bool, _ error) {
	var users []client.User
	err := r.retry(ctx, func() (err error) {
		users, err = r.Client.Users(ctx)
		return err
	})
	if err != nil {
		return false, err
	}
	topics, _, err := r.listTopics(ctx)
	if err != nil {
		return false, err
	}
	if hasRestoreLog(topics) {
		return true, r.continueLog(ctx)
	}

	if len(topics) > 0 {
		text := fmt.Sprintf("the cluster is not empty: it has %d topics, such as %s",
			len(topics), topics[0].Name)
		if done, _ := r.isMarked(ctx, topics[0].Name, r.log.markMs); done {
			text += "; a restore of this backup has finished on it"
		}
		return false, errors.New(text)
	}
	for _, u := range users {
		isSaved := slices.ContainsFunc(r.manifest.Users, func(s savedUser) bool { return s.Name == u.Name })
		switch {
		case !u.Root:
			return false, fmt.Errorf("the cluster is not empty: it has users beside the root user, such as %s",
				u.Name)
		case isSaved:
			return false, fmt.Errorf("the backup has a user with the name of the root user, %s", u.Name)
		}
	}
	return false, nil
}

// continueLog takes over the progress of earlier runs, if they were of this backup.
func (r *restore) continueLog(ctx context.Context) error {
	const abandon = `give it up with "narad restore --abandon"`
	log, err := r.readLog(ctx)
	switch {
	case err != nil:
		return err
	case log.isOlder:
		return errors.New("an earlier release has begun a restore: finish it with that, or " + abandon)
	case log.markMs != r.log.markMs || log.backup != "" && log.backup != r.log.backup:
		return fmt.Errorf("the restore of another backup has not finished: run it again with the "+
			"backup of %s, or %s", time.UnixMilli(log.markMs).UTC().Format(time.RFC3339), abandon)
	}
	r.log.topics = log.topics
	return nil
}

// checkMessages reads a topic's export, so that no line stops the restore halfway.
func (r *restore) checkMessages(ctx context.Context, t *restoredTopic) error {
	f, err := os.Open(exportPath(r.dir, t.Name))
	if err != nil {
		return fmt.Errorf("the backup is incomplete: %w", err)
	}
	defer f.Close()

	var count int64
	var ids []uint64
	var tracked bool
	var longest time.Duration
	target := &Target{cluster: r.Cluster, isAdmin: true}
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
		t.partitionBytes[line.Partition] += storedBytes(m.Outgoing)
		t.lastRun = max(t.lastRun, occurrenceOf(line))
	}
	switch {
	case ctx.Err() != nil:
		return ErrInterrupted
	case count != t.Messages || in.Checksum() != t.SHA256:
		return fmt.Errorf("%s is not the file that this backup has written", f.Name())
	}
	t.shared = sharedAmong(ids)
	return r.fitSettings(t.savedTopic, tracked, longest)
}

// storedBytes estimates the disk space of a message, without compression.
func storedBytes(m client.Outgoing) int64 {
	const overhead = 64
	n := overhead + len(m.Key) + len(m.Payload) + len(m.ID)
	for name, value := range m.Headers {
		n += len(name) + len(value)
	}
	for _, a := range m.Attributes {
		n += len(a.Name) + len(a.Type) + len(a.Value)
	}
	return int64(n)
}

// occurrenceOf returns the Unix time for which a schedule has produced a line, or else 0. A run is
// never early, so no producer can silence a schedule with an ID from the future. Nor can a manual
// run for the time of its request, which is never a whole minute.
func occurrenceOf(line *messagefile.Line) int64 {
	at, isRun := schedule.TimeOf(line.ID, line.Headers)
	if !isRun || line.DeadLetter != nil || at.UnixMilli() > line.SentMs || at.Second() != 0 {
		return 0
	}
	return at.Unix()
}

// fitSettings changes the settings with which a topic would lose messages or their due times. The
// jobs of a delay child have waited in its parent, and now must wait in the child itself.
func (r *restore) fitSettings(t *savedTopic, mustBeTracked bool, longestDelay time.Duration) error {
	var d client.Topic
	if err := t.decodeSettings(&d); err != nil {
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

// checkNodes makes sure that every node is ready, and has room for its share of the messages.
func (r *restore) checkNodes(ctx context.Context) error {
	var cluster health.Cluster
	err := r.get(ctx, "/v1/cluster/members", url.Values{"detail": {"true"}}, &cluster)
	if err != nil {
		return err
	}
	// Partitions are placed by their number, not by their size, so the largest may go anywhere.
	nodes := int64(max(len(cluster.Members), 1))
	var total, largest int64
	for _, t := range r.topics {
		for _, bytes := range t.partitionBytes {
			total, largest = total+bytes*min(int64(max(t.Replicas, 1)), nodes), max(largest, bytes)
		}
	}
	share := max(total/nodes, largest)

	for _, m := range cluster.Members {
		switch report := m.Report; {
		case m.Status != "alive" || m.StatusError != "":
			return fmt.Errorf("%w: node %s does not respond", client.ErrUnavailable, m.ID)
		case report.RoomBytes != 0 && share > max(report.RoomBytes, 0) && !report.Compresses:
			return fmt.Errorf("node %s needs about %s for its share of the messages, and has room for %s",
				m.ID, humanize.IBytes(uint64(share)), humanize.IBytes(uint64(max(report.RoomBytes, 0))))
		case report.NotReady != "":
			return fmt.Errorf("%w: node %s is not ready: %s", client.ErrUnavailable, m.ID, report.NotReady)
		}
	}
	return nil
}

// checkTopics has the server try out each topic, against its limits and its members.
func (r *restore) checkTopics(ctx context.Context) error {
	return inParallel(ctx, r.topics, func(ctx context.Context, t *restoredTopic) error {
		tried, err := r.restoreTopic(ctx, t.Name, url.Values{"dry_run": {"true"}}, r.topicRequest(t))
		if err != nil {
			return fmt.Errorf("topic %s: %w", t.Name, err)
		}
		if tried.Replicas < t.Replicas {
			r.note("%s gets one copy, as every topic on a development server does", t.Name)
		}
		return nil
	})
}
