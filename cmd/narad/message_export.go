package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"narad/server/backup"
)

const exportLong = `Write a topic's open messages to a file, with one line of JSON for each. The topic stays in
service, and no message is leased. The file has every message that was accepted before the export
began and is still open when it ends. It may also have some that came or finished in between.

With several topics, --output names a directory, which gets a file TOPIC.jsonl for each. They have
every job that was open at one instant, which the command prints. A job that dies, is redriven or
hands its work on to another of the topics is then in at least one of the files, whereas two
separate exports can both miss it.

A file may be the only copy of its messages, so it is replaced only if the new export has them all,
or with --overwrite.

If a message may be missing, because a node is down or a record is corrupt, the command exits with
status 1 and says why. It then leaves each FILE as it was, and writes what it could read to
FILE.incomplete. To save a whole cluster, use "narad backup". See docs/operations/backup.md.`

func (a *app) messageExportCommand() *cobra.Command {
	var x backup.Export
	var filter filterFlags
	var wait time.Duration
	cmd := &cobra.Command{
		Use:   "export TOPIC...",
		Short: "Write the messages that have not finished to a file",
		Long:  exportLong,
		Args:  args(1, math.MaxInt, "the name of a topic"),
		RunE: func(cmd *cobra.Command, names []string) error {
			if x.Topics = names; filter.parse(cmd) {
				x.Filter = &filter.MessageFilter
			}
			if err := checkSeveral(x); err != nil {
				return err
			}
			c, err := a.client()
			if err != nil {
				return err
			}
			ctx, stop := untilInterrupt(cmd.Context())
			defer stop()
			return a.export(ctx, a.clusterOf(c, wait), x)
		},
	}
	filter.add(cmd)
	cmd.Flags().StringVarP(&x.Path, "output", "o", "-",
		"the `file` to write, or - for standard output; a directory for several topics")
	cmd.Flags().BoolVar(&x.Overwrite, "overwrite", false,
		"replace a file even if it has messages that the new export lacks")
	outageWaitVar(cmd, &wait)
	return cmd
}

// checkSeveral rejects what an export of several topics cannot do.
func checkSeveral(x backup.Export) error {
	switch {
	case len(x.Topics) == 1:
		return nil
	case x.Path == "-":
		return usagef("several topics need --output with a directory")
	case x.Filter != nil:
		return usagef("a filter works with one topic only")
	}
	for i, name := range x.Topics {
		// Some file systems ignore case.
		sameFile := func(other string) bool { return strings.EqualFold(other, name) }
		if slices.ContainsFunc(x.Topics[:i], sameFile) {
			return usagef("two of the topics would be written to %s.jsonl", name)
		}
	}
	return nil
}

func (a *app) export(ctx context.Context, c *backup.Cluster, x backup.Export) (err error) {
	info, statErr := os.Stat(x.Path)
	switch {
	case len(x.Topics) > 1:
	case x.Path == "-" || x.Path == "/dev/stdout": // the shell may have opened a file for it
		x.Stream = a.stdout
	case statErr == nil && !info.Mode().IsRegular(): // a rename would replace a pipe or a device
		f, openErr := os.OpenFile(x.Path, os.O_WRONLY, 0)
		if openErr != nil {
			return openErr
		}
		defer func() { err = errors.Join(err, f.Close()) }()
		x.Stream = f
	}
	result, err := c.Export(ctx, x)
	if err != nil {
		return err
	}

	if len(result.Omissions) > 0 {
		text := "the export is incomplete: " + strings.Join(result.Omissions, "; ")
		for _, f := range result.Files {
			if x.Stream != nil {
				f.Path = "the output"
			}
			text += fmt.Sprintf("\n%s has the %d messages that could be read", f.Path, f.Messages)
		}
		return errors.New(text)
	}
	for _, f := range result.Files {
		a.note("exported %d messages from %s", f.Messages, f.Topic)
	}
	if !result.Instant.IsZero() {
		a.note("the files have every job that was open at %s", instantText(result.Instant))
	}
	return nil
}
