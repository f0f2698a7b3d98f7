package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"narad/cmd/internal/login"
	"narad/server/backup"
)

const importLong = `Produce the messages of a file, with their keys, IDs, headers, attributes and due times. The file
comes from "narad message export", or from any program that writes a line such as {"payload":"text"}
for each message. The whole file is checked first, so a bad line or an export that was cut off
stores nothing. Input from a pipe is copied to a temporary file for that.

A topic's children get no copies of the messages of its own export, since they have had them. Dead
letters keep their origins, so a redrive returns them. Both need an admin.

Each message is stored at least once, in the order of the file. After an interruption, import the same
file again. That continues where it stopped, and repeats at most one batch. A new export is another
file, and an import that has finished is not remembered. See docs/reference/message-files.md.`

func (a *app) messageImportCommand() *cobra.Command {
	m := backup.Import{OpenPosition: openInConfigDir}
	var dryRun bool
	var wait time.Duration
	cmd := &cobra.Command{
		Use:   "import TOPIC",
		Short: "Produce the messages of a file",
		Long:  importLong,
		Args:  args(1, 1, "the name of one topic"),
		RunE: func(cmd *cobra.Command, names []string) error {
			if m.Topic = names[0]; m.Path == "-" {
				if isTerminal(a.stdin) {
					return usagef("specify --file, or pipe the messages in")
				}
				m.Path, m.Stream = "", a.stdin
			}
			c, err := a.targetCluster(wait)
			if err != nil {
				return err
			}
			return a.importFile(cmd.Context(), c, m, dryRun)
		},
	}
	f := cmd.Flags()
	f.StringVarP(&m.Path, "file", "f", "-", "the `file` to read, or - for standard input")
	f.BoolVar(&dryRun, "dry-run", false, "only check the file")
	f.BoolVar(&m.Force, "force", false, "accept an export that is incomplete, or was cut off or edited")
	f.BoolVar(&m.CopyToChildren, "copy-to-children", false,
		"give the topic's children copies even of the messages that have been in it before")
	f.StringVar(&m.Rejected, "rejected", "",
		"append the messages that the topic does not accept to this `file`, and import the others")
	durationVar(f, &wait, "wait", backup.DefaultWait, "how long to wait for a node that is down, or a full topic")
	return cmd
}

func (a *app) importFile(ctx context.Context, c *backup.Cluster, m backup.Import, dryRun bool) error {
	importer, err := c.CheckImport(ctx, m)
	if errors.Is(err, backup.ErrRejectedIsInput) {
		return usagef("%v", err)
	} else if err != nil {
		return err
	}
	defer importer.Close()
	if err := importer.CheckRoom(); err != nil {
		if dryRun {
			return err
		}
		a.note("%v", err) // workers may make room
	}
	if dryRun {
		return a.print("would import %d messages to %s\n", importer.Accepted(), m.Topic)
	}

	ctx, stop := untilInterrupt(ctx)
	defer stop()
	imported, err := importer.Run(ctx)
	if err != nil {
		return err
	}
	return a.print("imported %d messages to %s\n", imported, m.Topic)
}

// openInConfigDir opens or creates a private file next to the user's contexts.
func openInConfigDir(name string) (*os.File, error) {
	contexts, err := login.ContextsPath()
	if err != nil {
		return nil, err
	}
	dir := filepath.Dir(contexts)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	return os.OpenFile(filepath.Join(dir, name), os.O_RDWR|os.O_CREATE, 0o600)
}
