package daemon

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"narad/env/vfs"
	"narad/internal/statefile"
)

// checkFormat refuses a data directory that a newer release has used. The metastore and the engine
// check that too, but the reserve file is released before they open.
func (n *daemon) checkFormat() error {
	root, err := vfs.OS{}.OpenRoot(n.config.Storage.DataDir, false)
	if err != nil {
		return nil // the directory is new, or else openMetastore reports the problem
	}
	defer root.Close()
	if err := statefile.CheckFormat(root); err != nil {
		return n.openError(err)
	}
	return nil
}

// openError explains a failure to open the data directory, showing the path as the user wrote it.
func (n *daemon) openError(err error) error {
	at, hasPath := errors.AsType[*fs.PathError](err)
	atDataDir := hasPath && filepath.Clean(at.Path) == filepath.Clean(n.config.Storage.DataDir)
	notWritable := errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EROFS)
	switch {
	case errors.Is(err, context.Canceled):
		return err
	case errors.Is(err, vfs.ErrLocked):
		return fmt.Errorf("the data directory %s is in use by another narad process", n.displayDir)
	case atDataDir && notWritable:
		return fmt.Errorf("cannot write to the data directory %s: %w%s",
			n.displayDir, at.Err, n.ownerAdvice(err))
	case errors.Is(err, syscall.ENOTDIR):
		return fmt.Errorf("the data directory %s, or one of its parents, is not a directory",
			n.displayDir)
	}

	text := strings.ReplaceAll(err.Error(), n.config.Storage.DataDir, n.displayDir)
	return fmt.Errorf("cannot open the data directory %s: %s%s", n.displayDir, text, n.ownerAdvice(err))
}

// ownerAdvice returns the remedy for a denied access to the data directory, or "" for other errors.
// It gives numeric IDs, because a container's user has no name on the host.
func (n *daemon) ownerAdvice(err error) string {
	if !errors.Is(err, fs.ErrPermission) || os.Geteuid() < 0 { // Windows has no user IDs
		return ""
	}
	create := ""
	if _, err := os.Stat(n.config.Storage.DataDir); errors.Is(err, fs.ErrNotExist) {
		create = "create it and "
	}
	return fmt.Sprintf("; the server's user must own it: %srun \"chown -R %d:%d %s\", or for a "+
		"container the same on the host's directory", create, os.Geteuid(), os.Getegid(), n.displayDir)
}
