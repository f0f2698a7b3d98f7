package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	groups "narad/cluster/group"
	"narad/env/vfs"
	"narad/internal/metastore/raft"
)

// onVolume completes a command that operates on a stopped node's data directory. It adds
// --data-dir, and calls run with the directory.
func onVolume(cmd *cobra.Command, run func(dataDir string) error) *cobra.Command {
	given := cmd.Flags().String("data-dir", "", "data directory of the stopped node (NARAD_DATA_DIR)")
	cmd.Args = noArgs
	cmd.RunE = func(*cobra.Command, []string) error {
		shown := cmp.Or(*given, os.Getenv("NARAD_DATA_DIR"))
		if shown == "" {
			return usagef("specify the data directory with --data-dir")
		}
		dir, err := expandHome(shown)
		if err != nil {
			return err
		}
		if _, err := os.Stat(dir); err != nil {
			return err
		}

		err = run(dir)
		if errors.Is(err, vfs.ErrLocked) {
			return fmt.Errorf("the data directory %s is in use: stop the node first", shown)
		}
		return err
	}
	return cmd
}

func (a *app) restoredCommand() *cobra.Command {
	return onVolume(&cobra.Command{
		Use:   "restored",
		Short: "Mark a stopped node's data directory as restored from a backup",
		Long: `Mark a stopped node's data directory as restored from a backup, or its metadata as corrupt. On its
next start the node rejoins as a new server and fetches the metadata from its peers. Its messages
are kept, and replicated ones are brought up to date. See docs/operations/recovery.md.`,
	}, func(dir string) error {
		if err := raft.Restored(dir); err != nil {
			return err
		}
		if _, err := os.Stat(filepath.Join(dir, groups.DirName)); err == nil {
			return a.print("Start the node now. It will rejoin as a new server and keep its unreplicated\n" +
				"messages. Replicated topics continue from the best copies in the cluster.\n")
		}
		return a.print("Start the node now. It will rejoin as a new server and keep its messages.\n")
	})
}

func (a *app) recoverCommand() *cobra.Command {
	var dryRun, force bool
	cmd := onVolume(&cobra.Command{
		Use:   "recover",
		Short: "Rebuild the cluster from one stopped node after a permanent loss of quorum",
		Long: `Make a stopped node the only voter after a majority of the cluster's volumes are permanently lost.
Topic and user changes that this node has not seen are lost. Stop all nodes first and compare them
with --dry-run, then recover the one with the highest term, breaking ties by the highest entry. See
docs/operations/recovery.md.`,
	}, func(dir string) error {
		s, err := raft.Describe(dir)
		if err != nil {
			return err
		}
		err = a.print("node %s: term %d, entry %d, %d topics, servers %s\n",
			s.Node, s.Term, s.Index, s.Topics, strings.Join(s.Servers, " "))
		if err == nil && s.Replicated() {
			err = a.print("Replicated topics resume once all nodes have started again, from their best copies.\n")
		}
		if err != nil || dryRun {
			return err
		}
		return a.recoverVolume(dir, force)
	})
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "only describe this node's metadata")
	cmd.Flags().BoolVarP(&force, "force", "f", false, "skip the confirmation prompt")
	return cmd
}

// recoverVolume makes the node in dir the only voter, once the user has confirmed.
func (a *app) recoverVolume(dir string, force bool) error {
	const question = "All other nodes must be stopped. Replace their metadata with this node's?"
	if err := a.confirmOr(force, question, "nothing was changed"); err != nil {
		return err
	}
	if _, err := raft.Recover(dir); err != nil {
		return err
	}
	return a.print("Start this node now. Start each other node with an empty data directory,\n" +
		"or after `narad cluster restored`.\n")
}
