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
// nothing that has another kind of name, or no manifest.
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

	// The new one stays even if a clock was once ahead.
	older := slices.DeleteFunc(seriesIn(dir), func(other string) bool { return other == name })
	for _, name := range older[:max(len(older)-(keep-1), 0)] {
		if err := removeBackup(dir, name); err != nil {
			return path, saved, fmt.Errorf("%s is saved, but an old backup cannot be removed: %w", path, err)
		}
	}
	return path, saved, nil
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
