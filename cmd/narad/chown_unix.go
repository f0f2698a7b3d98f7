//go:build unix

package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"
)

// keepingOwner calls change. If root is running it, the files that it has created in the data
// directory then go to the node's user, who could not start otherwise. Becoming that user instead
// would fail on a Docker volume, whose parent directories only root may enter.
func keepingOwner(dataDir string, change func() error) error {
	if os.Geteuid() != 0 {
		return change()
	}
	root, err := os.OpenRoot(dataDir) // no symbolic link leads out of it
	if err != nil {
		return err
	}
	defer root.Close()
	uid, gid := nodeUser(root)
	if uid == 0 {
		return change()
	}

	before := ownedByRoot(root)
	err = change() // it may create files even if it fails
	for path := range ownedByRoot(root) {
		if before[path] {
			continue
		}
		if failed := root.Lchown(path, uid, gid); failed != nil {
			return errors.Join(err, fmt.Errorf(`%w; run "chown -R %d:%d %s"`, failed, uid, gid, dataDir))
		}
	}
	return err
}

// nodeUser returns the owner of what the node has created. The directory itself is the last resort,
// because a mounted volume often belongs to someone else.
func nodeUser(root *os.Root) (uid, gid int) {
	for _, name := range []string{"topics", "lock", "."} {
		if info, err := root.Lstat(name); err == nil {
			return ownerOf(info)
		}
	}
	return 0, 0
}

// ownedByRoot returns the paths of root's files and directories. It passes over what it cannot
// read, so that a damaged directory can still be repaired.
func ownedByRoot(root *os.Root) map[string]bool {
	paths := map[string]bool{}
	fs.WalkDir(root.FS(), ".", func(path string, _ fs.DirEntry, _ error) error {
		if info, err := root.Lstat(path); err == nil {
			if uid, _ := ownerOf(info); uid == 0 {
				paths[path] = true
			}
		}
		return nil
	})
	return paths
}

func ownerOf(info fs.FileInfo) (uid, gid int) {
	stat := info.Sys().(*syscall.Stat_t)
	return int(stat.Uid), int(stat.Gid)
}
