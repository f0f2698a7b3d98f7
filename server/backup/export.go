package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"narad/client"
)

// Export describes an export of the open messages of one or more topics.
type Export struct {
	Topics []string
	// Filter selects some messages of a single topic. The zero value selects all.
	Filter *client.MessageFilter
	// Path is the file of a single topic, or the directory of several, which is created if
	// necessary. A single topic goes to Stream instead, unless that is nil.
	Path   string
	Stream io.Writer
	// Overwrite allows replacing a file that has messages which its successor lacks.
	Overwrite bool
}

// Exported is the result of [Cluster.Export].
type Exported struct {
	// Instant is when every job that was open is in the files, by the nodes' clocks. It is zero for
	// a single topic.
	Instant time.Time
	Files   []ExportedFile // none for a topic that has been deleted meanwhile
	// Omissions say why the files may lack messages. If there are any, the files have other names
	// than the export has asked for.
	Omissions []string
}

// ExportedFile is the file of one topic.
type ExportedFile struct {
	Topic    string
	Path     string // empty for a stream
	Messages int64
}

// exportPath returns where a directory has the export of a topic.
func exportPath(dir, topic string) string { return filepath.Join(dir, topic+".jsonl") }

// Export durably writes the open messages of some topics. The files in their places may be the last
// good ones, so it replaces none until all the new ones are whole.
func (c *Cluster) Export(ctx context.Context, x Export) (result Exported, _ error) {
	s := &snapshot{reader: newReader(c), isSingle: len(x.Topics) == 1, filter: everything}
	s.isLenient = true
	s.topics = func(context.Context) ([]string, error) { return x.Topics, nil }
	if x.Filter != nil {
		s.filter = *x.Filter
	}
	if err := c.learn(ctx); err != nil {
		return result, err
	}
	if err := c.checkTopics(ctx, x); err != nil {
		return result, err
	}

	places := exportPlaces{Export: x, stages: map[string]*stage{}}
	defer places.removeStages()
	if err := places.resolve(); err != nil {
		return result, err
	}
	s.newFile = places.newFile
	sources, err := s.take(ctx)
	if err != nil {
		return result, err
	}
	if s.isSingle && (len(sources) == 0 || sources[0].isGone && !sources[0].isRead) {
		return result, fmt.Errorf("%s has been deleted during the export", x.Topics[0])
	}

	if result.Omissions = s.omissionTexts(); !s.isSingle {
		result.Instant = s.instant
	}
	var staged []string
	for _, name := range x.Topics {
		t := s.sources[name]
		if t == nil {
			c.note("%s has been deleted during the export", name)
			continue
		}
		staged = append(staged, t.file.path)
		result.Files = append(result.Files, ExportedFile{name, places.paths[name], t.file.lines.Messages()})
	}
	if x.Stream != nil {
		return result, nil
	}
	return result, places.publish(staged, result.Files, len(result.Omissions) == 0)
}

// checkTopics fails unless the topics exist, and notes which others should be exported with them.
func (c *Cluster) checkTopics(ctx context.Context, x Export) error {
	isExported := func(name string) bool { return slices.Contains(x.Topics, name) }
	for _, name := range x.Topics {
		var t client.Topic
		err := c.retry(ctx, func() (err error) {
			t, err = c.Client.Topic(ctx, name)
			return err
		})
		if err != nil {
			return err
		}
		if len(t.PartitionStats) == 0 {
			return fmt.Errorf("%s is a remote child, whose messages are in another cluster", name)
		}
		if x.Filter != nil && x.Filter.Partition != nil {
			if p := *x.Filter.Partition; p < 0 || p >= t.Partitions {
				return fmt.Errorf("%s has the partitions 0 to %d", name, t.Partitions-1)
			}
		}
		if children := slices.DeleteFunc(t.Children, isExported); len(children) > 0 {
			c.note("export %s too: a child has jobs that are finished in its parent",
				strings.Join(children, " and "))
		}
		if dead := t.DeadLetterTopic; dead != "" && x.Filter == nil && !isExported(dead) {
			c.note("export %s in the same command: it has the dead letters of %s", dead, name)
		}
	}
	return nil
}

// exportPlaces is where the files of an export are written, and where they end up.
type exportPlaces struct {
	Export
	paths  map[string]string // by topic, past any symbolic link
	stages map[string]*stage // by the directory of those paths
}

func (e *exportPlaces) resolve() error {
	if e.Stream != nil {
		return nil
	}
	e.paths = map[string]string{}
	taken := map[string]bool{}
	for _, name := range e.Topics {
		path := filepath.Clean(e.Path)
		if len(e.Topics) > 1 {
			path = exportPath(path, name)
		} else if _, err := os.Stat(filepath.Dir(path)); err != nil {
			return err
		}
		if target, err := filepath.EvalSymlinks(path); err == nil {
			path = target
		}
		info, err := os.Stat(path)
		_, manifestErr := os.Lstat(filepath.Join(filepath.Dir(path), manifestName))
		switch {
		case taken[path]:
			return fmt.Errorf("two of the topics would be written to %s", path)
		case err == nil && !info.Mode().IsRegular():
			return fmt.Errorf("%s is not a regular file", path)
		case err == nil && manifestErr == nil && !e.Overwrite:
			return fmt.Errorf("%s is in a backup, which could then not be restored", path)
		}
		e.paths[name], taken[path] = path, true
	}
	return nil
}

func (e *exportPlaces) newFile(topic string) (_ *topicFile, err error) {
	if e.Stream != nil {
		return &topicFile{stream: e.Stream}, nil
	}
	dir := filepath.Dir(e.paths[topic])
	if e.stages[dir] == nil {
		s, err := newStage(dir)
		if err != nil {
			return nil, err
		}
		e.stages[dir] = s
	}
	return e.stages[dir].newFile()
}

func (e *exportPlaces) removeStages() {
	for _, s := range e.stages {
		s.remove()
	}
}

// publish moves the staged files to their places. It changes the paths of those that are not whole.
func (e *exportPlaces) publish(staged []string, files []ExportedFile, areWhole bool) error {
	byDirectory := map[string][]int{}
	for i := range files {
		f := &files[i]
		var err error
		if !areWhole {
			f.Path, err = incompletePath(f.Path, staged[i])
		} else if !e.Overwrite {
			err = checkReplaceable(f.Path, staged[i])
		}
		if errors.Is(err, errOnlyCopy) {
			err = fmt.Errorf("%w: import it or move it away, or pass --overwrite", err)
		}
		if err != nil {
			return fmt.Errorf("nothing was written: %w", err)
		}
		byDirectory[filepath.Dir(f.Path)] = append(byDirectory[filepath.Dir(f.Path)], i)
	}
	for dir, indexes := range byDirectory {
		err := inDirectory(dir, func() error {
			for _, i := range indexes {
				if err := os.Rename(staged[i], files[i].Path); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// incompletePath returns the first name for an incomplete export that loses no earlier one.
func incompletePath(path, staged string) (string, error) {
	name := path + ".incomplete"
	for n := 2; ; n++ {
		err := checkReplaceable(name, staged)
		if !errors.Is(err, errOnlyCopy) && !errors.Is(err, fs.ErrPermission) {
			return name, err
		}
		name = fmt.Sprint(path, ".incomplete-", n)
	}
}
