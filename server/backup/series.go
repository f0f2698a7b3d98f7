package backup

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"
)

// A series is a directory of backups that are named after their times. It serves a scheduled job
// that has no shell to name them, or to remove old ones.

// seriesLayout is the name of a backup in a series, in UTC. Such names sort by their times.
const seriesLayout = "20060102-150405.000"

// BackupToSeries is like [Cluster.Backup] for a new directory within dir, whose path it returns.
// Once that is durable, it removes the oldest backups of the series until keep are left. It touches
// nothing that has another kind of name, or no manifest, and neither counts nor removes those that
// it lists in [Summary.Spared].
func (c *Cluster) BackupToSeries(ctx context.Context, dir string, keep int) (string, Summary, error) {
	if err := c.learn(ctx); err != nil {
		return "", Summary{}, err
	}
	name := c.now().UTC().Format(seriesLayout)
	path := filepath.Join(dir, name)
	saved, err := c.Backup(ctx, path)
	if err != nil {
		return "", Summary{}, err
	}
	latest, _, err := readManifest(path)
	if err != nil {
		return "", Summary{}, err
	}

	var older []string
	for _, other := range seriesIn(dir) {
		if other == name { // it stays even if a clock was once ahead
			continue
		}
		if why := whySpared(filepath.Join(dir, other), latest); why != "" {
			saved.Spared = append(saved.Spared, other+", which "+why)
		} else {
			older = append(older, other)
		}
	}
	for _, name := range older[:max(len(older)-(keep-1), 0)] {
		if err := removeBackup(dir, name); err != nil {
			return path, saved, fmt.Errorf("%s is saved, but an old backup cannot be removed: %w", path, err)
		}
	}
	return path, saved, nil
}

// whySpared says why the latest backup does not replace the one in dir, or returns "".
func whySpared(dir string, latest *manifest) string {
	m, _, err := readManifest(dir)
	entries, dirErr := os.ReadDir(dir)
	if err != nil || dirErr != nil {
		return "cannot be read"
	}
	own := map[string]bool{manifestName: true}
	for _, t := range m.Topics {
		own[exportPath("", t.Name)] = true
	}
	for _, e := range entries {
		if !own[e.Name()] {
			return "has gained the file " + e.Name()
		}
	}

	// A cluster that has lost its disks starts out empty, or gets new topics from its topic file.
	// A restored topic keeps its time of creation.
	createdAt := map[string]int64{}
	for _, t := range latest.Topics {
		createdAt[t.Name] = t.CreatedAt
	}
	isSameCluster := slices.ContainsFunc(m.Topics, func(t savedTopic) bool {
		at, found := createdAt[t.Name]
		return found && at == t.CreatedAt
	})
	if !isSameCluster && m.summary().Messages > 0 {
		return "has only topics that this cluster lacks"
	}
	return ""
}

// seriesIn returns the names of the backups in a series, oldest first.
func seriesIn(dir string) (names []string) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if _, err := time.Parse(seriesLayout, e.Name()); err != nil || !e.IsDir() {
			continue
		}
		if _, err := os.Stat(filepath.Join(dir, e.Name(), manifestName)); err == nil {
			names = append(names, e.Name())
		}
	}
	return names
}

// removeBackup moves a backup to a stage first, so that a kill leaves no part of one.
func removeBackup(dir, name string) error {
	s, err := newStage(dir)
	if err != nil {
		return err
	}
	defer s.remove()
	return os.Rename(filepath.Join(dir, name), filepath.Join(s.dir, name))
}
