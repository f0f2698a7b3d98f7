package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"narad/env/vfs"
	"narad/internal/metastore/raft"
)

// onVolume completes a command that works on the data directory of a stopped node.
func onVolume(cmd *cobra.Command, run func(dataDir string) error) *cobra.Command {
	given := cmd.Flags().String("data-dir", "", "data directory of the stopped node (NARAD_DATA_DIR)")
	cmd.Args = noArgs
	cmd.RunE = func(*cobra.Command, []string) error {
		shown := cmp.Or(*given, os.Getenv("NARAD_DATA_DIR"))
		if shown == "" {
			return usagef("name the data directory with --data-dir")
		}
		dir, err := expandHome(shown)
		if err == nil {
			_, err = os.Stat(dir)
		}
		if err == nil {
			err = run(dir)
		}
		if errors.Is(err, vfs.ErrLocked) {
			return fmt.Errorf("the data directory %s is in use: stop the node first", shown)
		}
		return err
	}
	return cmd
}

func (a *app) restoredCommand() *cobra.Command {
	return onVolume(&cobra.Command{
		Use: "restored", Short: "Declare that the data directory of a stopped node is an older copy",
		Long: `Declare that the data directory of a stopped node is an older copy, or that its metadata is damaged.
At its next start the node joins as a new server and gets the metadata from the other nodes. Its
messages stay. See docs/recovery.md.`,
	}, func(dir string) error {
		if err := raft.Restored(dir); err != nil {
			return err
		}
		return a.print("Start the node now. It joins as a new server, and keeps its messages.\n")
	})
}

func (a *app) recoverCommand() *cobra.Command {
	var dryRun, force bool
	cmd := onVolume(&cobra.Command{
		Use: "recover", Short: "Go on with one stopped node after most volumes are lost for good",
		Long: `Make a stopped node the only voter, after the cluster has lost the majority of its volumes for good.
Changes of topics and users that this node lacks are lost. Stop all nodes first, and compare them
with --dry-run: recover the one with the highest term, and among those the highest entry. See
docs/recovery.md.`,
	}, func(dir string) error {
		s, err := raft.Describe(dir)
		if err != nil {
			return err
		}
		err = a.print("node %s: term %d, entry %d, %d topics, servers %s\n",
			s.Node, s.Term, s.Index, s.Topics, strings.Join(s.Servers, " "))
		if err != nil || dryRun {
			return err
		}
		return a.recoverVolume(dir, force)
	})
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "only describe the metadata of this node")
	cmd.Flags().BoolVarP(&force, "force", "f", false, "do not ask")
	return cmd
}

func (a *app) recoverVolume(dir string, force bool) error {
	if !force {
		yes, err := a.confirm("Are all other nodes stopped, and shall this metadata replace theirs?")
		if !yes {
			return cmp.Or(err, errors.New("nothing was changed"))
		}
	}
	if _, err := raft.Recover(dir); err != nil {
		return err
	}
	return a.print("Start this node now. Start each other node with an empty data directory,\n" +
		"or after `narad cluster restored`.\n")
}
