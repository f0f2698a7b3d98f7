package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"narad/client"
	"narad/server/broker"
)

// Summary says what a backup has.
type Summary struct {
	Topics, Users int
	Messages      int64
	// Instant is when every job that was open is in it, by the nodes' clocks. A backup of format 1
	// has none, and gives the time at which it began.
	Instant time.Time
	// Lacks names what the cluster had and the backup has not.
	Lacks []string
	// Spared names the older backups of a series that may have the only copy of something, each
	// with the reason.
	Spared []string
}

var errRestoring = errors.New(`a restore of this cluster has not finished: run it again, ` +
	`or give it up with "narad restore --abandon"`)

// backup is one call of [Cluster.Backup].
type backup struct {
	snapshot
	manifest       manifest
	remoteChildren []listedTopic
}

// Backup durably saves the cluster in a directory, which must be empty if it exists. It needs an
// admin. After an error it has left nothing behind.
func (c *Cluster) Backup(ctx context.Context, dir string) (Summary, error) {
	saved, err := c.backUp(ctx, filepath.Clean(dir))
	if _, isOmission := errors.AsType[omission](err); isOmission {
		err = fmt.Errorf(`%w; "narad message export" writes what can be read`, err)
	}
	if err != nil {
		return Summary{}, fmt.Errorf("nothing was saved: %w", err)
	}
	return saved, nil
}

func (c *Cluster) backUp(ctx context.Context, dir string) (Summary, error) {
	if err := checkUnused(dir); err != nil {
		return Summary{}, err
	}
	b := &backup{snapshot: snapshot{reader: newReader(c), isBackup: true, filter: everything}}
	b.topics, b.check = b.topicNames, b.saveTopics
	if err := c.learn(ctx); err != nil {
		return Summary{}, err
	}
	// Another user would get a list of only some topics.
	if err := c.retry(ctx, func() error { return errorOf(c.Client.Users(ctx)) }); err != nil {
		return Summary{}, err
	}

	stage, err := newStage(dir)
	if err != nil {
		return Summary{}, err
	}
	defer stage.remove()
	b.newFile = func(string) (*topicFile, error) { return stage.newFile() }
	sources, err := b.take(ctx)
	if err != nil {
		return Summary{}, err
	}
	if err := b.saveUsers(ctx); err != nil { // after the topics, so that their owners are among them
		return Summary{}, err
	}
	if err := b.noteRemotes(ctx); err != nil {
		return Summary{}, err
	}
	return b.manifest.summary(), b.publish(stage, sources, dir)
}

func errorOf[T any](_ T, err error) error { return err }

// checkUnused accepts a directory that is missing, or has only what the top of a new volume has:
// lost+found, and hidden entries such as .snapshot.
func checkUnused(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, e := range entries {
		name := e.Name()
		isHidden := strings.HasPrefix(name, ".") && !strings.HasSuffix(name, ".jsonl")
		if !isHidden && name != "lost+found" {
			return fmt.Errorf("%s is not empty: each backup needs a directory of its own", dir)
		}
	}
	return nil
}

func (b *backup) topicNames(ctx context.Context) (names []string, _ error) {
	topics, remote, err := b.listTopics(ctx)
	if err != nil {
		return nil, err
	}
	if hasRestoreLog(topics) {
		return nil, errRestoring
	}
	for _, t := range topics {
		names = append(names, t.Name)
	}
	b.remoteChildren = remote
	return names, nil
}

// saveTopics begins the manifest, once a round has read all topics.
func (b *backup) saveTopics() error {
	m := manifest{
		Version: manifestVersion, BeganMs: b.began.UnixMilli(), InstantMs: b.instant.UnixMilli(),
	}
	for _, t := range b.sorted() {
		m.Topics = append(m.Topics, b.savedTopic(t))
	}
	// The topics have been described one by one, so their links may never have existed together.
	if name, err := m.checkLinks(); err != nil {
		return b.failRound(name, "its links keep changing: "+err.Error())
	}
	b.manifest = m
	return nil
}

func (b *backup) savedTopic(t *source) savedTopic {
	d := t.topic
	saved := savedTopic{
		Name: t.name, Settings: d.settings, Replicas: d.Replicas, Owner: d.Owner,
		Paused: d.DeliveryPaused, CreatedAt: d.CreatedAt, Tags: d.Tags,
		LastRun: d.LastRun, NextRun: d.NextRun, Skipped: d.Skipped, LastSkipped: d.LastSkipped,
		Messages: t.file.lines.Messages(), SHA256: t.file.lines.Checksum(),
	}
	if d.Record != nil {
		saved.Properties, saved.ModifiedAt = d.Record.Properties, d.Record.ModifiedAt
		saved.Declared = d.Record.Declared
	}
	// The deletion of a topic ends its links in the same way.
	if b.sources[d.DeadLetterTopic] == nil {
		delete(saved.Settings, "dead_letter_topic")
		delete(saved.Settings, "max_deliveries")
	}
	if b.sources[d.Parent] == nil {
		for _, v := range t.schemas {
			saved.Schemas = append(saved.Schemas, v.Schema)
		}
		return saved
	}
	saved.Link = &savedLink{Parent: d.Parent, DelayMs: d.FanoutDelayMs, Paused: d.LinkPaused}
	if t.link != nil && d.LinkPaused {
		saved.Link.PauseReason = t.link.pauseReason
	}
	return saved
}

func (b *backup) saveUsers(ctx context.Context) error {
	var users []client.User
	err := b.retry(ctx, func() (err error) {
		users, err = b.Client.Users(ctx)
		return err
	})
	if err != nil {
		return err
	}
	isSaved := map[string]bool{}
	var withKeys []string
	for _, u := range users {
		saved := savedUser{Name: u.Name, Grants: u.Grants}
		var keys []client.AccessKey
		err := b.retry(ctx, func() (err error) {
			keys, err = b.Client.AccessKeys(ctx, u.Name)
			if isOutage(err) { // otherwise there are none, or they are the root user's secret
				return err
			}
			if !u.Root {
				saved.Passwords, err = b.Client.PasswordHashes(ctx, u.Name)
				return err
			}
			return nil
		})
		if hasCode(err, broker.CodeNotFound) {
			continue // it has just been deleted
		} else if err != nil {
			return err
		}
		if len(keys) > 0 {
			withKeys = append(withKeys, u.Name)
		}
		if !u.Root {
			b.manifest.Users, isSaved[u.Name] = append(b.manifest.Users, saved), true
		}
	}
	for i, t := range b.manifest.Topics {
		if !isSaved[t.Owner] { // whoever restores the topic will own it
			b.manifest.Topics[i].Owner = ""
		}
	}
	b.manifest.noteLacking("the access keys of ", withKeys)
	return nil
}

func (b *backup) noteRemotes(ctx context.Context) error {
	var list struct {
		Remotes []struct {
			Name string `json:"name"`
		} `json:"remotes"`
	}
	err := b.retry(ctx, func() error { return b.get(ctx, "/v1/remotes", nil, &list) })
	if isOutage(err) || err == ErrInterrupted { // otherwise this cluster can have none
		return err
	}
	m := &b.manifest
	for _, r := range list.Remotes {
		m.Lacks = append(m.Lacks, "the remote "+r.Name)
	}
	for _, t := range b.remoteChildren {
		// visible: the server has listed it for this user
		m.Lacks = append(m.Lacks, "the remote child "+t.Name+" of "+t.Parent)
	}
	return nil
}

// publish gives the staged files their names. A new directory appears at once with all of them. In
// one that exists, such as the top of a volume, the manifest comes last.
func (b *backup) publish(s *stage, sources []*source, dir string) error {
	whole := filepath.Join(s.dir, "whole")
	err := inDirectory(whole, func() error {
		for _, t := range sources {
			if err := os.Rename(t.file.path, exportPath(whole, t.name)); err != nil {
				return err
			}
		}
		return b.manifest.write(whole)
	})
	if err != nil {
		return err
	}
	if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) {
		return inDirectory(filepath.Dir(dir), func() error { return os.Rename(whole, dir) })
	}

	if err := checkUnused(dir); err != nil {
		return err
	}
	var files []string
	for _, t := range sources {
		files = append(files, exportPath("", t.name))
	}
	if err = moveFiles(whole, dir, files); err == nil {
		err = moveFiles(whole, dir, []string{manifestName})
	}
	if err != nil {
		for _, name := range slices.Backward(append(files, manifestName)) {
			_ = os.Remove(filepath.Join(dir, name))
		}
	}
	return err
}

// moveFiles durably moves files from one directory to another.
func moveFiles(from, to string, names []string) error {
	for _, name := range names {
		if err := os.Rename(filepath.Join(from, name), filepath.Join(to, name)); err != nil {
			return err
		}
	}
	return syncDirectory(to)
}
