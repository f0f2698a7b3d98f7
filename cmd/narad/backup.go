package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"narad/client"
	"narad/server/backup"
)

const backupLong = `Save a running cluster in a directory: its topics with their settings, schemas, pauses and
children, its users with their grants and passwords, and its open messages. Producers and workers go
on meanwhile. It needs an admin, and only you can read the files. The directory must be new or
empty, and may be the top of a volume. With --keep it holds a series of backups instead: the new one
gets a directory in it that is named after its time, and the oldest are then removed.

The backup has every job that was open at one instant, which it prints. If one may be missing, the
command exits with status 1, says why, and leaves nothing behind. See docs/operations/backup.md.`

const restoreLong = `Give an empty cluster the users, topics and open messages of a directory that "narad backup" has
written. Run it as the root user. The backup and the cluster are checked first, so one that is
damaged or does not fit changes nothing. From then until the restore has finished, the cluster
refuses produces and consumes.

After an interruption, run the command again, from any machine. It continues where it stopped, and
stores nothing twice. Or give the restore up with --abandon, which deletes the topics and users that
it has made. See docs/operations/backup.md.`

func outageWaitVar(cmd *cobra.Command, wait *time.Duration) {
	durationVar(cmd.Flags(), wait, "wait", backup.DefaultWait, "how long to wait for a node that is down")
}

// clusterOf returns c as package backup needs it.
func (a *app) clusterOf(c *client.Client, wait time.Duration) *backup.Cluster {
	return &backup.Cluster{
		Client: c, Wait: wait, Note: a.note,
		NewProgress: func(inBytes bool) backup.Progress {
			p := newProgress(a.stderr)
			p.bytes = inBytes
			return exportedProgress{p}
		},
	}
}

// targetCluster is like clusterOf, for a command that stores messages. Its client makes no retries.
func (a *app) targetCluster(wait time.Duration) (*backup.Cluster, error) {
	l, err := a.login()
	if err != nil {
		return nil, err
	}
	c, err := a.clientWithAttempts(l, 1)
	return a.clusterOf(c, wait), err
}

type exportedProgress struct{ *progress }

func (p exportedProgress) Set(done, total int64) { p.set(done, total) }
func (p exportedProgress) Clear()                { p.clear() }

func instantText(t time.Time) string { return t.UTC().Format("2006-01-02T15:04:05.000Z") }

func contentsText(s backup.Summary) string {
	return fmt.Sprintf("%d topics, %d users and %d messages", s.Topics, s.Users, s.Messages)
}

func (a *app) backupCommand() *cobra.Command {
	var wait time.Duration
	var keep int
	cmd := &cobra.Command{
		Use:   "backup DIR",
		Short: "Save the topics, users and open messages of a running cluster",
		Long:  backupLong,
		Args:  args(1, 1, "the name of a new directory"),
		RunE: func(cmd *cobra.Command, dirs []string) error {
			if cmd.Flags().Changed("keep") && keep < 1 {
				return usagef("--keep must be at least 1")
			}
			c, err := a.client()
			if err != nil {
				return err
			}
			ctx, stop := untilInterrupt(cmd.Context())
			defer stop()
			return a.backUp(ctx, a.clusterOf(c, wait), dirs[0], keep)
		},
	}
	cmd.Flags().IntVar(&keep, "keep", 0,
		"add the backup to a series in DIR, and then remove all but this `number` of them")
	outageWaitVar(cmd, &wait)
	return cmd
}

// backUp takes a backup, in a series unless keep is 0.
func (a *app) backUp(ctx context.Context, c *backup.Cluster, dir string, keep int) (err error) {
	if !isTerminal(a.stderr) { // cron mails whatever a job writes there
		c.Note = nil
	}
	var saved backup.Summary
	if keep == 0 {
		saved, err = c.Backup(ctx, dir)
	} else {
		dir, saved, err = c.BackupToSeries(ctx, dir, keep)
	}
	if err != nil {
		return err
	}
	line := fmt.Sprintf("saved %s in %s, as of %s", contentsText(saved), dir, instantText(saved.Instant))
	if len(saved.Lacks) > 0 {
		line += "; it lacks " + strings.Join(saved.Lacks, "; ")
	}
	if len(saved.Spared) > 0 {
		line += "; --keep leaves " + strings.Join(saved.Spared, "; ")
	}
	return a.print("%s\n", printable(line))
}

func (a *app) restoreCommand() *cobra.Command {
	var wait time.Duration
	var abandon bool
	cmd := &cobra.Command{
		Use:   "restore DIR",
		Short: "Bring a backup back on an empty cluster",
		Long:  restoreLong,
		Args: func(cmd *cobra.Command, dirs []string) error {
			if abandon {
				return args(0, 0, "no directory with --abandon")(cmd, dirs)
			}
			return args(1, 1, "the directory of a backup")(cmd, dirs)
		},
		RunE: func(cmd *cobra.Command, dirs []string) error {
			cluster, err := a.targetCluster(wait)
			if err != nil {
				return err
			}
			ctx, stop := untilInterrupt(cmd.Context())
			defer stop()
			if abandon {
				topics, users, err := cluster.Abandon(ctx)
				if err != nil {
					return err
				}
				return a.print("gave the restore up, and deleted its %d topics and %d users\n", topics, users)
			}
			restored, err := cluster.Restore(ctx, dirs[0])
			if err != nil {
				return err
			}
			for _, lacking := range restored.Lacks {
				a.note("the backup lacks %s", lacking)
			}
			return a.print("restored %s\n", contentsText(restored))
		},
	}
	cmd.Flags().BoolVar(&abandon, "abandon", false,
		"give up a restore that has not finished, and delete what it has made; takes no DIR")
	outageWaitVar(cmd, &wait)
	return cmd
}
