package backup

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"net/url"
	"slices"

	"narad/client"
	"narad/internal/metastore"
)

// errGone reports that there is no topic of a name, or no longer.
var errGone = errors.New("the topic has been deleted")

// description is a topic as the server has described it at one time.
type description struct {
	client.Topic // without its Schema and PartitionStats, since a cluster may have thousands
	unexposed
	logs     []partitionLog
	settings map[string]json.RawMessage // the rows of [metastore.Settings]
}

// unexposed has the fields of a description that package client leaves out.
type unexposed struct {
	AttachEpoch string            `json:"attach_epoch"`
	Remote      *struct{}         `json:"remote"` // set for a remote child, which is no topic
	Tags        map[string]string `json:"tags"`
	Record      *topicRecord      `json:"record"`
}

// topicRecord is what only an admin is told of a topic.
type topicRecord struct {
	Properties map[string]string `json:"properties"`
	ModifiedAt int64             `json:"modified_at"`
	BackupMs   int64             `json:"backup_ms"`
	Declared   map[string]string `json:"declared"`
}

// partitionLog describes the log of a partition. Its offsets are 0 unless it is available.
type partitionLog struct {
	Status  string `json:"status"`
	Oldest  int64  `json:"oldest_offset"`
	End     int64  `json:"high_watermark"`
	Lineage uint64 `json:"log_lineage"`
	Spilled int64  `json:"parked_messages"`
}

func (l partitionLog) isAvailable() bool { return l.Status == "ok" }

// describeOnce returns errGone unless the topic exists.
func (c *Cluster) describeOnce(ctx context.Context, name string) (*description, error) {
	var text json.RawMessage
	if err := c.get(ctx, topicPath(name), nil, &text); errors.Is(err, client.ErrNotFound) {
		return nil, errGone
	} else if err != nil {
		return nil, err
	}
	d := &description{}
	stats := struct {
		Logs *[]partitionLog `json:"partition_stats"`
	}{&d.logs}
	for _, part := range []any{&d.Topic, &d.unexposed, &d.settings, &stats} {
		if err := json.Unmarshal(text, part); err != nil {
			return nil, err
		}
	}
	if d.Remote != nil {
		return nil, errGone
	}
	d.Schema, d.PartitionStats, d.Problems = nil, nil, nil
	maps.DeleteFunc(d.settings, func(field string, _ json.RawMessage) bool {
		return metastore.SettingNamed(field) == nil
	})
	return d, nil
}

// backupMs returns the topic's [metastore.Marks.BackupMs].
func (d *description) backupMs() int64 {
	if d.Record == nil {
		return 0
	}
	return d.Record.BackupMs
}

// marks has an offset for each partition of a topic.
type marks []int64

// at returns 0 for a partition that has been added since.
func (m marks) at(partition int) int64 {
	if partition >= len(m) {
		return 0
	}
	return m[partition]
}

// ends marks the offset that the next message of each partition will get.
func (d *description) ends() marks {
	ends := make(marks, len(d.logs))
	for p, log := range d.logs {
		ends[p] = log.End
	}
	return ends
}

// hasSameLogs reports whether an offset still means the same message as it did before. A purge
// starts the offsets again, and the loss of a partition's latest messages sets them back.
func hasSameLogs(before, now *description) bool {
	if now.ID != before.ID || len(now.logs) < len(before.logs) {
		return false
	}
	for p, was := range before.logs {
		is := now.logs[p]
		if is.Lineage != was.Lineage || is.isAvailable() && is.End < was.End {
			return false
		}
	}
	return true
}

// listedTopic is an entry in the list of topics.
type listedTopic struct {
	Name            string `json:"name"`
	Parent          string `json:"parent"`
	DeadLetterTopic string `json:"dead_letter_topic"`
	Remote          *struct {
		Name string `json:"name"`
	} `json:"remote"` // set for a remote child
}

// listTopics returns the topics, with all that were created before the call, and apart from them
// the remote children.
func (c *Cluster) listTopics(ctx context.Context) (local, remote []listedTopic, _ error) {
	query := url.Values{"limit": {"1000"}, "current": {"true"}}
	for {
		var page struct {
			Topics []listedTopic `json:"topics"`
			Next   string        `json:"next_page_token"`
		}
		err := c.retry(ctx, func() error { return c.get(ctx, "/v1/topics", query, &page) })
		if err != nil {
			return nil, nil, err
		}
		for _, t := range page.Topics {
			if t.Remote == nil {
				local = append(local, t)
			} else {
				remote = append(remote, t)
			}
		}
		if page.Next == "" {
			return local, remote, nil
		}
		query.Set("page_token", page.Next)
	}
}

func hasRestoreLog(topics []listedTopic) bool {
	return slices.ContainsFunc(topics, func(t listedTopic) bool { return t.Name == metastore.RestoreLog })
}
