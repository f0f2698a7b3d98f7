package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	groups "narad/cluster/group"
	"narad/cluster/metaraft"
	"narad/env/vfs"
	"narad/internal/statefile"
	"narad/server/offline/salvage"
)

// inUseError is the data directory of a running node.
type inUseError string

func (dir inUseError) Error() string {
	return fmt.Sprintf("the data directory %s is in use: stop the node first", string(dir))
}

// onVolume completes a command that operates on a stopped node's data directory. It adds
// --data-dir, and calls run with the directory.
func onVolume(cmd *cobra.Command, run func(dataDir string) error) *cobra.Command {
	given := cmd.Flags().String("data-dir", "", "data directory of the stopped node (NARAD_DATA_DIR)")
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if err := noArgs(cmd, args); err != nil {
			return usagef("%v; specify the data directory with --data-dir", err)
		}
		return nil
	}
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
		if err := checkFormat(dir); err != nil {
			return err
		}

		err = keepingOwner(dir, func() error { return run(dir) })
		if errors.Is(err, vfs.ErrLocked) {
			return inUseError(shown)
		}
		return err
	}
	return cmd
}

// checkFormat refuses a path in a data directory that a newer release has used. Intact files would
// look damaged, so even a command that only reads would give wrong advice.
func checkFormat(path string) error {
	path, err := filepath.Abs(path)
	if err != nil {
		return err
	}
	for at := path; at != filepath.Dir(at); at = filepath.Dir(at) {
		root, err := vfs.OS{}.OpenRoot(at, false)
		if err != nil {
			continue // the command reports a path that it cannot read
		}
		if at == path || salvage.IsDataDir(root) { // a newer layout may not look like one
			err = statefile.CheckFormat(root)
		}
		root.Close()
		if errors.Is(err, statefile.ErrNewerFormat) {
			return fmt.Errorf("%s: %w", at, err)
		}
	}
	return nil
}

func (a *app) restoredCommand() *cobra.Command {
	return onVolume(&cobra.Command{
		Use:   "restored",
		Short: "Mark a stopped node's data directory as restored from a backup",
		Long: `Mark a stopped node's data directory as restored from a backup, or its metadata as corrupt. On its
next start the node rejoins as a new server and fetches the metadata from its peers. Its messages
are kept, and replicated ones are brought up to date. See docs/operations/recovery.md.`,
	}, func(dir string) error {
		if err := metaraft.MarkRestored(dir); err != nil {
			return err
		}
		if _, err := os.Stat(filepath.Join(dir, groups.DirName)); err == nil {
			return a.print("Start the node now. It will rejoin as a new server and keep its unreplicated\n" +
				"messages. Replicated topics continue from the best copies in the cluster.\n")
		}
		return a.print("Start the node now. It will rejoin as a new server and keep its messages.\n")
	})
}
