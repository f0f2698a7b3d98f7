package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"narad/client"
	"narad/cluster/metaraft"
	"narad/env/vfs"
	"narad/internal/metastore"
	"narad/server/backup/messagefile"
	"narad/server/offline/salvage"
)

const salvageLong = `List the data that a node has quarantined, and get its unacked messages back. DIR is a data
directory, or any directory in one, such as a topic, a partition or a quarantined copy. DIR is never
changed, and its node may be running. Corrupt records are skipped and counted. So are the messages
that a later copy of their partition in DIR has had.

--to produces the messages with their keys, IDs, headers, attributes and the rest of their delays.
It checks them all first, and leaves out those that an earlier run has produced. --json writes them
in full, one per line. See docs/operations/recovery.md.`

// salvager is one run of salvage.
type salvager struct {
	*app
	to          string
	all, asJSON bool

	dir      string                      // absolute
	metadata map[string]*metastore.State // a cache, by log and by data directory
	reader   salvage.Reader
	sources  []salvageSource
	keptOnly bool  // the sources leave out what the node serves
	findErr  error // the directories that could not be listed
	skipErr  error // the bytes that any pass has given up, which later ones read without an error
	readErr  error // the files that the last pass could not read
}

// salvageSource is a row of the list.
type salvageSource struct {
	salvage.Item
	logs   []salvage.Item
	counts salvage.Counts // of the last pass
}

func (a *app) salvageCommand() *cobra.Command {
	s := salvager{app: a, metadata: map[string]*metastore.State{}}
	cmd := &cobra.Command{
		Use:   "salvage DIR",
		Short: "List quarantined data, and get its unacked messages back",
		Long:  salvageLong,
		Args:  args(1, 1, "one directory"),
		RunE:  func(cmd *cobra.Command, dirs []string) error { return s.run(cmd.Context(), dirs[0]) },
	}
	f := cmd.Flags()
	f.StringVar(&s.to, "to", "", "produce the messages to this topic")
	f.BoolVar(&s.asJSON, "json", false, "write the messages as JSON lines")
	f.StringVar(&s.reader.Topic, "topic", "", "read only the messages of this topic")
	f.BoolVar(&s.all, "all", false, "in a data directory, also read the WAL and the partitions in use")
	return cmd
}

func (s *salvager) run(ctx context.Context, dir string) error {
	if s.asJSON && s.to != "" {
		return usagef("specify either --to or --json")
	}
	dir, err := filepath.Abs(dir)
	if err != nil {
		return err
	}
	if err := checkFormat(dir); err != nil {
		return err
	}
	root, err := vfs.ReadOnly(vfs.OS{}).OpenRoot(dir, false)
	if err != nil {
		return err
	}
	defer root.Close()
	return s.runIn(ctx, root, dir)
}

// runIn salvages root, whose absolute path is dir.
func (s *salvager) runIn(ctx context.Context, root vfs.Dir, dir string) (err error) {
	s.dir, s.reader.Root = dir, vfs.SkipUnreadable(root, func(r vfs.LostRange) {
		err := fmt.Errorf("%s: skipped bytes %d to %d: %w", r.Path, r.From, r.To-1, r.Err)
		s.skipErr = errors.Join(s.skipErr, err)
	})
	s.find(filepath.ToSlash(dir))

	switch {
	case len(s.sources) == 0 && s.keptOnly:
		s.note("found no quarantined data; --all also reads the WAL and the partitions in use")
	case len(s.sources) == 0:
		err = fmt.Errorf("found no log of messages in %s", dir)
	case s.asJSON:
		err = s.writeJSON()
	case s.to != "":
		err = s.produce(ctx)
	default:
		err = s.list()
	}
	if unread := errors.Join(s.findErr, s.skipErr, s.readErr); unread != nil {
		return errors.Join(err, fmt.Errorf("some files could not be read, so keep %s: %w", dir, unread))
	}
	return err
}

// metadataOf is like findMetadata, but returns an empty state in place of nil.
func (s *salvager) metadataOf(log string) *metastore.State {
	return cmp.Or(s.findMetadata(log), &metastore.State{})
}

// findMetadata implements [salvage.Metadata]. The data directory may be above or below s.dir.
func (s *salvager) findMetadata(at string) *metastore.State {
	state, cached := s.metadata[at]
	if !cached {
		state = s.metadataAround(filepath.Dir(filepath.Join(s.dir, at)))
		s.metadata[at] = state
	}
	return state
}

func (s *salvager) metadataAround(dir string) *metastore.State {
	if s.metadata[dir] == nil {
		s.metadata[dir], _ = metaraft.Peek(dir)
	}
	if parent := filepath.Dir(dir); s.metadata[dir] == nil && parent != dir {
		return s.metadataAround(parent)
	}
	return s.metadata[dir]
}

// find sets s.sources.
func (s *salvager) find(rootPath string) {
	root := s.reader.Root
	var items []salvage.Item
	s.keptOnly = salvage.IsDataDir(root) && !s.all
	if s.keptOnly {
		items, s.findErr = salvage.Kept(root, s.findMetadata)
	} else {
		items, s.findErr = salvage.Logs(root, rootPath, s.findMetadata)
	}
	for _, item := range items {
		source := salvageSource{Item: item}
		switch {
		case !s.reader.Wants(item):
			continue
		case !s.keptOnly:
			source.logs = []salvage.Item{item}
		case item.Kind.HasMessages():
			logs, err := item.Logs(root, rootPath, s.findMetadata)
			source.logs, s.findErr = logs, errors.Join(s.findErr, err)
		}
		s.sources = append(s.sources, source)
	}
}

// read makes one pass over all messages. Its error is from visit.
func (s *salvager) read(visit func(salvage.Message) error) (sum salvage.Counts, err error) {
	var done, total int64
	for _, source := range s.sources {
		for _, log := range source.logs {
			total += log.Bytes
		}
	}
	progress := newProgress(s.stderr)
	progress.bytes = true
	defer progress.clear()

	s.readErr = nil
	r := s.reader
	r.Visit = visit
	r.Failed = func(err error) { s.readErr = errors.Join(s.readErr, err) }
	r.Progress = func(bytes int64) {
		done += bytes
		progress.set(done, total)
	}
	for i, source := range s.sources {
		r.Counts = salvage.Counts{}
		for _, log := range source.logs {
			r.State = s.metadataOf(log.Path)
			if err := r.Read(log); err != nil {
				return sum, err
			}
		}
		s.sources[i].counts = r.Counts
		sum.Unacked += r.Counts.Unacked
		sum.Settled += r.Counts.Settled
		sum.Present += r.Counts.Present
		sum.Corrupt += r.Counts.Corrupt
	}
	return sum, nil
}

func skippedText(c salvage.Counts) string {
	text := fmt.Sprintf("skipped %d settled and %d corrupt or missing", c.Settled, c.Corrupt)
	if c.Present > 0 {
		text += fmt.Sprintf(", and %d that the topic has had already", c.Present)
	}
	return text
}

// gapWarnings warns of each log in which an ordered key may go on past a message that is lost.
type gapWarnings struct {
	*salvager
	toOrdered bool // the messages go to an ordered topic, whatever their own was
	warned    []string
}

// check must be called before a message is passed on.
func (w *gapWarnings) check(m salvage.Message) {
	if !m.AfterGap || slices.Contains(w.warned, m.Source) {
		return
	}
	if topic, _ := w.metadataOf(m.Source).Topic(m.Topic); topic.Ordered || w.toOrdered {
		w.warned = append(w.warned, m.Source)
		w.note("warning: %s has a gap of corrupt or missing messages before offset %d, so ordered "+
			"keys may skip ahead and run out of order; another node's copy may have those messages",
			m.Source, m.Offset)
	}
}

func (s *salvager) list() error {
	topics, gaps := map[string]*metastore.State{}, gapWarnings{salvager: s}
	sum, err := s.read(func(m salvage.Message) error {
		gaps.check(m)
		topics[m.Topic] = s.metadataOf(m.Source)
		return nil
	})
	if err != nil {
		return err
	}
	t := s.table("PATH", "KIND", "TOPIC", "SIZE", "UNACKED", "CORRUPT")
	for _, source := range s.sources {
		var unacked, corrupt any = "-", "-"
		if source.Kind.HasMessages() {
			unacked, corrupt = source.counts.Unacked, source.counts.Corrupt
		}
		t.row(source.Path, source.Kind, cmp.Or(source.Topic, "-"), sizeText(source.Bytes), unacked, corrupt)
	}
	if err := t.flush(); err != nil {
		return err
	}
	if sum.Present > 0 {
		s.note("left out %d messages that their partitions have had already", sum.Present)
	}
	if sum.Unacked == 0 {
		return nil
	}
	var commands, notes strings.Builder
	for _, topic := range slices.Sorted(maps.Keys(topics)) {
		to := cmp.Or(topic, "TOPIC")
		parent := topics[topic].Parent(topic)
		if link, _ := topics[topic].Link(parent, topic); link.DelayMs > 0 {
			to = parent
			fmt.Fprintf(&notes, "%s.\n", delayChildText(topic, parent))
		}
		fmt.Fprintf(&commands, "  %s\n", s.commandFor(topic, to))
	}
	return s.print("\nTo produce the unacked messages again, run:\n%s%s"+
		"With --json in place of --to, it writes them out.\n", commands.String(), notes.String())
}

func delayChildText(child, parent string) string {
	return fmt.Sprintf("%s is a delay child, which takes messages only through %s, "+
		"whose consumers and other children get them too", child, parent)
}

// commandFor returns the command line that produces a topic's messages to another or the same
// topic. The topic is empty for a partition that was copied away from its topic's directory.
func (s *salvager) commandFor(topic, to string) string {
	line := "narad salvage " + shellWord(s.dir)
	if s.all {
		line += " --all"
	}
	if topic != "" {
		line += " --topic " + topic
	}
	return line + " --to " + to
}

var plainWord = regexp.MustCompile(`^[\w./:@+-]+$`)

// shellWord quotes s for a POSIX shell, if it needs that.
func shellWord(s string) string {
	if plainWord.MatchString(s) {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}

func salvagedLine(m salvage.Message) *messagefile.Line {
	content := client.Outgoing{Key: m.Key, Payload: m.Payload, ID: m.ID, Headers: m.Headers}
	for _, a := range m.Typed {
		typed := client.Attribute{Name: a.Name, Type: a.Type, Value: []byte(a.Value)}
		content.Attributes = append(content.Attributes, typed)
	}
	line := messagefile.NewLine(content)
	line.Source, line.Topic, line.Partition, line.Offset = m.Source, m.Topic, int(m.Partition), m.Offset
	line.StoredMs, line.SentMs, line.DueMs = m.StoredMs, m.SentMs, m.DueMs
	if d := m.DeadLetter; d != nil {
		line.DeadLetter = &client.DeadLetter{
			Topic: d.Topic, Reason: d.Reason.String(), Failures: int(d.Failures), Error: d.Error,
		}
	}
	return &line
}

func (s *salvager) writeJSON() error {
	out := bufio.NewWriter(s.stdout)
	gaps := gapWarnings{salvager: s}
	sum, err := s.read(func(m salvage.Message) error {
		gaps.check(m)
		return salvagedLine(m).WriteLine(out)
	})
	if err := cmp.Or(err, out.Flush()); err != nil {
		return err
	}
	s.note("wrote %d messages; %s", sum.Unacked, skippedText(sum))
	return nil
}
