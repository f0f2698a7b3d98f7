package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"narad/client"
	"narad/internal/metastore"
	"narad/server/broker"
)

const restoreLong = `Give an empty cluster the users, topics and open messages of a directory that "narad backup" has
written. Run it as the root user. The whole backup is checked first, so one that is incomplete or
damaged changes nothing. From then until the restore has finished, the cluster refuses produces.

After an interruption, run the command again, from any machine. It continues where it stopped. See
docs/operations/backup.md.`

// restore is one run of "narad restore". Each of its steps can be repeated.
type restore struct {
	*app
	dir  string
	wait time.Duration

	client   *client.Client // makes no retries; see [restore.retry]
	manifest *manifest
	id       string // of the backup
	log      restoreLog
	shared   map[string]sharedIDs // by topic
}

func (a *app) restoreCommand() *cobra.Command {
	r := &restore{app: a}
	cmd := &cobra.Command{
		Use:   "restore DIR",
		Short: "Bring a backup back on an empty cluster",
		Long:  restoreLong,
		Args:  args(1, 1, "the directory of a backup"),
		RunE: func(cmd *cobra.Command, dirs []string) (err error) {
			r.dir = filepath.Clean(dirs[0])
			if r.client, err = a.targetClient(); err != nil {
				return err
			}
			ctx, stop := untilInterrupt(cmd.Context())
			defer stop()
			if err := r.check(ctx); err != nil {
				return fmt.Errorf("nothing was restored: %w", err)
			}
			if err := r.run(ctx); err != nil {
				return fmt.Errorf("the restore has not finished, and the cluster refuses produces "+
					"until it has; run it again to continue: %w", err)
			}
			r.note("%s", r.manifest.lacksText())
			return r.print("restored %s\n", r.manifest.summary())
		},
	}
	durationVar(cmd.Flags(), &r.wait, "wait", defaultOutageWait,
		"how long to wait for a node that is down")
	return cmd
}

func (r *restore) retry(ctx context.Context, call func() error) error {
	return r.retryOutage(ctx, r.wait, call)
}

// check reads the whole backup, and makes sure that the cluster can take it.
func (r *restore) check(ctx context.Context) error {
	m, id, err := readManifest(r.dir)
	if err != nil {
		return err
	}
	r.manifest, r.id, r.log = m, id, restoreLog{restore: r}
	if m.Topics, err = inCreationOrder(m.Topics); err != nil {
		return err
	}
	if err := r.retry(ctx, func() error { return r.checkCluster(ctx) }); err != nil {
		return err
	}
	r.shared = map[string]sharedIDs{}
	for i := range m.Topics {
		if err := r.checkMessages(ctx, &m.Topics[i]); err != nil {
			return err
		}
	}
	return nil
}

// checkCluster accepts a cluster that is empty, or in which a restore of this backup has begun.
func (r *restore) checkCluster(ctx context.Context) error {
	users, err := r.client.Users(ctx)
	if err != nil {
		return err
	}
	topics, err := r.client.Topics(ctx)
	if err != nil {
		return err
	}
	isLog := func(t client.Topic) bool { return t.Name == metastore.RestoreLog }
	if slices.ContainsFunc(topics, isLog) {
		if err := r.log.read(ctx); err != nil {
			return err
		}
	}
	if r.log.begun {
		r.note("continuing the restore that an earlier run has begun")
		return nil
	}
	topics = slices.DeleteFunc(topics, isLog)
	users = slices.DeleteFunc(users, func(u client.User) bool { return u.Root })
	switch {
	case len(topics) > 0:
		return fmt.Errorf("the cluster is not empty: it has %d topics, such as %s",
			len(topics), topics[0].Name)
	case len(users) > 0:
		return fmt.Errorf("the cluster is not empty: it has %d users beside the root user, such as %s",
			len(users), users[0].Name)
	}
	return r.checkNodes(ctx)
}

// checkNodes has the server say whether it could create the replicated topics, if there are any.
func (r *restore) checkNodes(ctx context.Context) error {
	i := slices.IndexFunc(r.manifest.Topics, func(t savedTopic) bool { return t.Replicas > 1 })
	if i < 0 {
		return nil
	}
	t := r.manifest.Topics[i]
	file := fmt.Appendf(nil, "topics: {%q: {replicas: %d}}", t.Name, t.Replicas)
	if _, err := r.client.Apply(ctx, file, client.ApplyOptions{DryRun: true}); err != nil {
		return fmt.Errorf("the backup has replicated topics: %w", err)
	}
	return nil
}

// inCreationOrder puts each topic after its parent and its dead-letter topic.
func inCreationOrder(topics []savedTopic) (sorted []savedTopic, _ error) {
	placed := map[string]bool{"": true}
	for len(topics) > 0 {
		var rest []savedTopic
		for _, t := range topics {
			d, err := t.described()
			switch {
			case err != nil:
				return nil, fmt.Errorf("the settings of topic %s: %w", t.Name, err)
			case placed[t.Name]:
				return nil, fmt.Errorf("the backup has topic %s twice", t.Name)
			case placed[d.Parent] && placed[d.DeadLetterTopic]:
				sorted, placed[t.Name] = append(sorted, t), true
			default:
				rest = append(rest, t)
			}
		}
		if len(rest) == len(topics) {
			return nil, fmt.Errorf("the backup lacks the parent or the dead-letter topic of %s",
				rest[0].Name)
		}
		topics = rest
	}
	return sorted, nil
}

func (r *restore) run(ctx context.Context) error {
	if err := r.log.begin(ctx); err != nil {
		return err
	}
	for _, u := range r.manifest.Users {
		if err := r.retry(ctx, func() error { return r.createUser(ctx, u) }); err != nil {
			return fmt.Errorf("user %s: %w", u.Name, err)
		}
	}
	steps := []func(context.Context, *savedTopic) error{r.createTopic, r.storeMessages, r.closeGates}
	for _, step := range steps {
		for i := range r.manifest.Topics {
			if err := step(ctx, &r.manifest.Topics[i]); err != nil {
				return fmt.Errorf("topic %s: %w", r.manifest.Topics[i].Name, err)
			}
		}
	}
	return r.log.remove(ctx)
}

func (r *restore) createUser(ctx context.Context, u savedUser) error {
	_, err := r.client.CreateUser(ctx, u.Name, rand.Text(), u.Grants)
	if err != nil && !errors.Is(err, client.ErrExists) {
		return err
	}
	return r.client.SetPasswordHashes(ctx, u.Name, u.Passwords)
}

// create creates a topic from the fields of a request, unless it exists.
func (r *restore) create(ctx context.Context, name string, fields map[string]any) error {
	fields["name"] = name
	// No size limit, not even the server's default, may refuse what the cluster once has accepted.
	fields["max_size_bytes"] = 0
	return r.retry(ctx, func() error {
		err := r.client.Call(ctx, http.MethodPost, "/v1/topics", nil, fields, new(json.RawMessage))
		if hasCode(err, broker.CodeTopicExists) {
			return nil
		}
		return err
	})
}

// createTopic creates a topic with its link and its pauses, but without what closeGates adds.
func (r *restore) createTopic(ctx context.Context, t *savedTopic) error {
	fields := map[string]any{
		"replicas": max(t.Replicas, 1), "on_behalf_of": t.Owner, "backup_ms": r.manifest.BeganMs,
	}
	for name, value := range t.Settings {
		fields[name] = value
	}
	delete(fields, "schedule")
	if t.Link != nil {
		fields["parent"], fields["fanout_delay_ms"] = t.Link.Parent, t.Link.DelayMs
	}
	if err := r.create(ctx, t.Name, fields); err != nil {
		return err
	}
	return r.retry(ctx, func() (err error) {
		if t.Paused {
			_, err = r.client.PauseTopic(ctx, t.Name)
		}
		if err == nil && t.Link != nil && t.Link.Paused {
			err = r.client.Pause(ctx, t.Link.Parent, t.Name, t.Link.PauseReason)
		}
		return err
	})
}

// closeGates gives a topic its schemas, its size limit and its schedule. They follow the messages,
// which may be older than the first two, and which no new run may overtake.
func (r *restore) closeGates(ctx context.Context, t *savedTopic) error {
	want, err := t.described()
	if err != nil || len(t.Schemas) == 0 && want.MaxSizeBytes == 0 && want.Schedule == "" {
		return err
	}
	return r.retry(ctx, func() error {
		now, err := r.client.Topic(ctx, t.Name)
		for v := now.SchemaVersion; err == nil && v < len(t.Schemas); v++ {
			next := client.TopicPatch{Schema: t.Schemas[v], SchemaBaseVersion: &v}
			_, err = r.client.PatchTopic(ctx, t.Name, next)
		}
		if err == nil && (now.MaxSizeBytes != want.MaxSizeBytes || now.Schedule != want.Schedule) {
			rest := client.TopicPatch{MaxSizeBytes: &want.MaxSizeBytes, Schedule: &want.Schedule}
			_, err = r.client.PatchTopic(ctx, t.Name, rest)
		}
		return err
	})
}
