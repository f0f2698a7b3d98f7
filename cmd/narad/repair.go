package main

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	worldenv "narad/env"
	"narad/env/vfs"
	"narad/internal/statefile"
	"narad/server/offline/inspect"
	"narad/server/offline/repair"
	"narad/server/offline/salvage"
)

const repairLong = `Let a node continue without files that are missing or corrupt. The command reads the whole data
directory, lists what the node would give up, asks, and does it. It deletes no message. Run it as
the service user or root, with the node stopped.

Look for the files first: a disk may not be mounted, or a backup may have them. Replicated
partitions are left alone, because their peers fill them. See docs/operations/recovery.md.`

// repairer is one run of repair.
type repairer struct {
	*app
	dryRun, force bool
	done          []repair.Step
}

func (a *app) repairCommand() *cobra.Command {
	r := &repairer{app: a}
	cmd := onVolume(&cobra.Command{
		Use:   "repair",
		Short: "Let a stopped node continue without missing or corrupt files",
		Long:  repairLong,
	}, r.run)
	cmd.Flags().BoolVar(&r.dryRun, "dry-run", false, "only list what would be given up")
	cmd.Flags().BoolVarP(&r.force, "force", "f", false, "skip the confirmation prompt")
	return cmd
}

func (r *repairer) run(dataDir string) error {
	dataDir, err := filepath.Abs(dataDir)
	if err != nil {
		return err
	}
	root, err := vfs.OS{}.OpenRoot(dataDir, false)
	if err != nil {
		return err
	}
	defer root.Close()
	sectors := worldenv.OS().NewSectorWatch()
	defer sectors.Await()()
	root = sectors.Wrap(root)
	if !salvage.IsDataDir(root) {
		return fmt.Errorf("%s is not a data directory", dataDir)
	}
	// A running node holds this lock. onVolume turns the error into advice.
	lock, err := root.Lock("lock")
	if err != nil {
		return err
	}
	defer lock.Close()

	// One repair can reveal the need for another, which gets a question of its own.
	for {
		report, err := r.examine(dataDir, inspect.Options{Verify: true, ForRepair: true})
		if err != nil {
			return err
		}
		steps, left := repair.Plan(root, report)
		if len(steps) == 0 {
			return r.finish(left)
		}
		if err := r.printSteps(steps); err != nil {
			return err
		}
		if r.dryRun {
			return r.print("%sNothing was changed.\n", leftText(left))
		}
		if err := r.apply(root, steps); err != nil {
			return err
		}
	}
}

func (r *repairer) printSteps(steps []repair.Step) error {
	var text strings.Builder
	for _, step := range steps {
		for _, f := range step.Findings {
			fmt.Fprintf(&text, "%s: %s\n", f.File, f.What)
		}
		fmt.Fprintf(&text, "  Gives up: %s\n\n", step.GivesUp)
	}
	return r.print("%s", text.String())
}

func (r *repairer) apply(root vfs.Dir, steps []repair.Step) error {
	declined := "nothing was changed"
	if len(r.done) > 0 {
		declined = "nothing more was changed"
	}
	if err := r.confirmOr(r.force, "Give this up?", declined); err != nil {
		return err
	}
	if err := statefile.MarkFormat(root); err != nil {
		return err
	}
	for _, step := range steps {
		repeats := func(done repair.Step) bool { return slices.Equal(done.Findings, step.Findings) }
		if slices.ContainsFunc(r.done, repeats) {
			return fmt.Errorf("%s is still damaged after its repair: check the disk", step.Path)
		}
		if err := step.Apply(); err != nil {
			return fmt.Errorf("repair %s: %w", step.Path, err)
		}
		r.done = append(r.done, step)
	}
	return nil
}

// leftText describes the damage that the command leaves alone. A node runs with most of it.
func leftText(left []inspect.Finding) string {
	var text strings.Builder
	for _, f := range left {
		fmt.Fprintf(&text, "%s: %s\n  Left as it is. %s\n\n", f.File, f.What,
			strings.TrimSpace(f.Effect+" "+f.Advice))
	}
	return text.String()
}

func (r *repairer) finish(left []inspect.Finding) error {
	if err := r.print("%s", leftText(left)); err != nil {
		return err
	}
	isUnread := func(f inspect.Finding) bool { return f.Severity == inspect.SeverityUnread }
	switch {
	case slices.ContainsFunc(left, inspect.Finding.AdvisesRepair):
		return errors.New("some directories were not repaired, because the metastore does not show " +
			`that they belong here: put the right ones in place, or run "narad salvage" on them ` +
			"and delete their topics")
	case slices.ContainsFunc(left, isUnread):
		return errors.New("some files could not be read, and may need a repair too: " +
			"run the command again once they can be")
	case len(r.done) > 0:
		return r.print("Repaired. Start the node now.\n")
	case len(left) > 0:
		return r.print("Nothing was changed: this command has no repair for that damage.\n")
	}
	return r.print("Nothing needs a repair.\n")
}
