package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"narad/client"
	"narad/internal/metastore"
	"narad/server/broker"
)

const backupLong = `Save a running cluster in a new directory: its topics with their settings, schemas, pauses and
children, its users with their grants and passwords, and its open messages. Producers and workers go
on meanwhile. It needs an admin, and only you can read the directory.

The backup has every message that was accepted before it began and is still open when it ends. If
one may be missing, the command exits with status 1 and says why, and "narad restore" refuses the
directory. See docs/operations/backup.md.`

// alwaysLacking is what no backup has.
var alwaysLacking = []string{
	"finished messages, whose IDs thus drop no duplicates, and the failure counts of open ones",
	"the password of the root user, remotes, and the configuration of the nodes",
	"SQS access keys, tags, and queue attributes that are no topic settings, such as DelaySeconds",
}

// backup is one run of "narad backup".
type backup struct {
	*exporter
	manifest manifest
	topics   []*topicExport // in the order of manifest.Topics
}

func (a *app) backupCommand() *cobra.Command {
	b := &backup{exporter: &exporter{app: a, isBackup: true}}
	cmd := &cobra.Command{
		Use:   "backup DIR",
		Short: "Save the topics, users and open messages of a running cluster",
		Long:  backupLong,
		Args:  args(1, 1, "the name of a new directory"),
		RunE: a.withClient(func(cmd *cobra.Command, c *client.Client, dirs []string) error {
			b.client, b.filter.All = c, true
			ctx, stop := untilInterrupt(cmd.Context())
			defer stop()
			return b.run(ctx, filepath.Clean(dirs[0]))
		}),
	}
	durationVar(cmd.Flags(), &b.wait, "wait", defaultOutageWait,
		"how long to wait for a node that is down")
	return cmd
}

func (b *backup) run(ctx context.Context, dir string) error {
	if entries, _ := os.ReadDir(dir); len(entries) > 0 {
		return fmt.Errorf("%s is not empty: each backup needs a directory of its own", dir)
	}
	// The topics come first, so that their owners are among the users.
	err := b.retryOutage(ctx, b.wait, func() error {
		b.manifest = manifest{
			Version: manifestVersion, BeganMs: time.Now().UnixMilli(),
			Lacks: slices.Clone(alwaysLacking),
		}
		b.topics, b.names = nil, nil
		if err := b.saveTopics(ctx); err != nil {
			return err
		}
		return b.saveUsers(ctx)
	})
	if err != nil {
		return err
	}
	if err := makePrivateDirectory(dir); err != nil {
		return err
	}
	if err := b.saveMessages(ctx, dir); err != nil {
		return err
	}

	b.manifest.Omissions = b.omissions
	if err := b.manifest.write(dir); err != nil {
		return err
	}
	if len(b.omissions) > 0 {
		return fmt.Errorf("the backup in %s is incomplete: %s", dir, strings.Join(b.omissions, "; "))
	}
	b.note("%s", b.manifest.lacksText())
	return b.print("saved %s in %s\n", b.manifest.summary(), dir)
}

func makePrivateDirectory(dir string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if err := os.Chmod(dir, 0o700); err != nil { // it may have existed
		return err
	}
	return syncDirectory(filepath.Dir(dir))
}

func (b *backup) saveUsers(ctx context.Context) error {
	users, err := b.client.Users(ctx)
	if err != nil {
		return err
	}
	isSaved := map[string]bool{}
	for _, u := range users {
		if u.Root {
			continue
		}
		hashes, err := b.client.PasswordHashes(ctx, u.Name)
		if hasCode(err, broker.CodeNotFound) {
			continue // it has just been deleted
		} else if err != nil {
			return err
		}
		b.manifest.Users = append(b.manifest.Users, savedUser{u.Name, u.Grants, hashes})
		isSaved[u.Name] = true
	}
	for i, t := range b.manifest.Topics {
		if !isSaved[t.Owner] { // whoever restores the topic will own it
			b.manifest.Topics[i].Owner = ""
		}
	}
	return nil
}

// childLink is an entry in the server's list of a topic's children.
type childLink struct {
	client.LinkStatus
	PauseReason string `json:"pause_reason"`
	Remote      *struct {
		Name  string `json:"name"`
		Topic string `json:"topic"`
	} `json:"remote"`
}

func (b *backup) saveTopics(ctx context.Context) error {
	topics, err := b.client.Topics(ctx)
	if err != nil {
		return err
	}
	links := map[string]childLink{}
	for _, t := range topics {
		if t.Name == metastore.RestoreLog {
			return fmt.Errorf("a restore of this cluster has not finished: run it again, or delete %s",
				t.Name)
		}
		if t.Role == "parent" {
			if err := b.readLinks(ctx, t.Name, links); err != nil {
				return err
			}
		}
	}
	for _, t := range topics {
		if link := links[t.Name]; link.Remote == nil {
			if err := b.saveTopic(ctx, t.Name, link); err != nil {
				return err
			}
		}
	}
	return nil
}

// readLinks adds a parent's links to those by child, and notes that the backup lacks remote ones.
func (b *backup) readLinks(ctx context.Context, parent string, byChild map[string]childLink) error {
	var list struct {
		Children []childLink `json:"children"`
	}
	text, err := b.client.ChildrenJSON(ctx, parent, false)
	if err == nil {
		err = json.Unmarshal(text, &list)
	}
	for _, k := range list.Children {
		if byChild[k.Name] = k; k.Remote != nil {
			b.manifest.Lacks = append(b.manifest.Lacks, fmt.Sprintf(
				"the remote child %s, which copies %s to %s of the remote %s and was %d messages behind",
				k.Name, parent, k.Remote.Topic, k.Remote.Name, k.Lag))
		}
	}
	return err
}

func (b *backup) saveTopic(ctx context.Context, name string, link childLink) error {
	var text json.RawMessage
	err := b.client.Call(ctx, http.MethodGet, "/v1/topics/"+url.PathEscape(name), nil, nil, &text)
	if err != nil {
		return err
	}
	var t client.Topic
	saved := savedTopic{Name: name}
	err = errors.Join(json.Unmarshal(text, &t), json.Unmarshal(text, &saved.Settings))
	if err != nil {
		return err
	}
	maps.DeleteFunc(saved.Settings, func(field string, _ json.RawMessage) bool {
		return metastore.SettingNamed(field) == nil
	})
	saved.Replicas, saved.Owner, saved.Paused = t.Replicas, t.Owner, t.DeliveryPaused

	if t.Parent != "" {
		saved.Link = &savedLink{t.Parent, t.FanoutDelayMs, t.LinkPaused, link.PauseReason}
	} else if t.SchemaVersion > 0 {
		schemas, err := b.client.Schemas(ctx, name)
		if err != nil {
			return err
		}
		for _, v := range schemas.Versions {
			saved.Schemas = append(saved.Schemas, v.Schema)
		}
	}
	t.PartitionStats, t.Schema = nil, nil // a cluster may have thousands of topics
	b.manifest.Topics = append(b.manifest.Topics, saved)
	b.topics = append(b.topics, &topicExport{exporter: b.exporter, topic: t})
	b.names = append(b.names, name)
	return nil
}

// saveMessages exports all topics together. What they may lack goes to b.omissions.
func (b *backup) saveMessages(ctx context.Context, dir string) error {
	if err := b.writeFiles(ctx, b.topics, exportPaths(dir, b.topics)); err != nil {
		return err
	}
	var after []client.Topic
	err := b.retryOutage(ctx, b.wait, func() (err error) {
		after, err = b.client.Topics(ctx)
		return err
	})
	if err != nil {
		return err
	}
	byName := map[string]client.Topic{}
	for _, t := range after {
		byName[t.Name] = t
	}

	for i, t := range b.topics {
		b.manifest.Topics[i].Messages, b.manifest.Topics[i].SHA256 = t.w.Messages(), t.w.Checksum()
		// The export has followed the ways on which jobs could move when it began.
		was, now := t.topic, byName[t.topic.Name]
		relinked := now.DeadLetterTopic != was.DeadLetterTopic || now.Parent != was.Parent
		if now.ID == was.ID && relinked {
			b.omit(was.Name, "its parent or its dead-letter topic has changed during the backup")
		}
	}
	return nil
}
