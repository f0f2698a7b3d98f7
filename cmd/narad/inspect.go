package main

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/spf13/cobra"

	"narad/cluster/metaraft"
	worldenv "narad/env"
	"narad/server/offline/inspect"
)

const inspectLong = `Describe a Narad file or directory and locate corruption to the byte. The command is read-only and
needs no running server. docs/reference/inspect.md explains the output.

A single file is read in full. For a directory (the data directory or one inside it), only frame
headers are read, and one line is printed per file. --verify reads every byte, verifies all
checksums and cross-checks the files; stop the server first.

Exit status:
  0  no damage; there may be warnings and notes
  1  something is damaged
  2  usage error, or a file could not be read (server running, permission denied or I/O error)`

func (a *app) inspectCommand() *cobra.Command {
	var o inspect.Options
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "inspect FILE|DIR",
		Short: "Examine a data directory or file and locate corruption",
		Long:  inspectLong,
		Args:  args(1, 1, "one file or directory"),
		RunE: func(cmd *cobra.Command, paths []string) error {
			return a.inspect(paths[0], o, asJSON)
		},
	}
	f := cmd.Flags()
	f.BoolVar(&asJSON, "json", false, "print the report as JSON")
	f.BoolVar(&o.Verify, "verify", false,
		"read every byte and cross-check the files (stop the server first)")
	f.BoolVar(&o.Records, "records", false, "list the records in each file")
	f.IntVar(&o.Limit, "limit", 20, "maximum number of records to list per file")
	return cmd
}

// inspect examines a file or a directory and prints the report.
func (a *app) inspect(path string, o inspect.Options, asJSON bool) error {
	if o.Limit < 1 {
		return usagef("--limit is %d, but must be at least 1", o.Limit)
	}
	path, err := filepath.Abs(path)
	if err != nil {
		return usageError{err}
	}

	report, err := a.examine(path, o)
	if err != nil {
		return cannotInspect(path, err)
	}

	if asJSON {
		err = a.printJSON(report)
	} else {
		err = report.WriteText(a.stdout)
	}
	if err != nil {
		return err
	}
	return inspectOutcome(report)
}

// examine inspects an absolute path, and shows the progress.
func (a *app) examine(path string, o inspect.Options) (*inspect.Report, error) {
	if err := checkFormat(path); err != nil {
		return nil, err
	}
	progress := newProgress(a.stderr)
	progress.bytes = true
	defer progress.clear()
	o.Progress = func(done, total int64, _ string) { progress.set(done, total) }
	o.Metastore = metaraft.Read
	return inspect.Run(worldenv.OS(), path, o)
}

// inspectOutcome maps a report's outcome to an error and exit status.
func inspectOutcome(r *inspect.Report) error {
	switch r.Outcome {
	case inspect.Damaged:
		return fmt.Errorf("%s is damaged", r.Path)
	case inspect.Unreadable:
		return exitError{fmt.Errorf("%s could not be read completely", r.Path), exitUsage}
	}
	return nil
}

// cannotInspect adds a remedy to the error for a path that cannot be inspected.
func cannotInspect(path string, err error) error {
	switch {
	case errors.Is(err, inspect.ErrInUse):
		err = fmt.Errorf("%s: %w; stop it, or omit --verify", path, err)
	case errors.Is(err, fs.ErrNotExist):
		err = fmt.Errorf("%s does not exist", path)
	case errors.Is(err, fs.ErrPermission):
		err = fmt.Errorf("%s: %w; run this command as the user that owns the data directory", path, err)
	}
	return exitError{err, exitUsage}
}
