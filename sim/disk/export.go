package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"narad/env/vfs"
)

// Attr holds the attributes of an inode that the disk model does not track.
type Attr struct {
	Mode   fs.FileMode // permissions
	Target string      // if not empty, the file is a symbolic link to Target
}

// Export writes the tree below root to the real directory dir, which must be empty or missing. It
// preserves hard links and holes. Inodes that are not in attrs get the permissions of package vfs.
// Export is the only part of this package that touches real files.
func (d *Disk) Export(root Ino, dir string, attrs map[Ino]Attr) error {
	if err := emptyDir(dir); err != nil {
		return err
	}
	e := exporter{disk: d, attrs: attrs, written: map[Ino]string{}}
	if err := e.dir(root, dir); err != nil {
		return fmt.Errorf("disk: export: %w", err)
	}
	return nil
}

type exporter struct {
	disk    *Disk
	attrs   map[Ino]Attr
	written map[Ino]string // the first path of each file
}

func (e *exporter) dir(dir Ino, to string) error {
	entries, err := e.disk.List(dir)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		if err := e.entry(entry, filepath.Join(to, entry.Name)); err != nil {
			return err
		}
	}
	return nil
}

func (e *exporter) entry(entry vfs.Info, path string) error {
	ino := Ino(entry.ID.Inode)
	attr, hasAttr := e.attrs[ino]
	if attr.Target != "" {
		return os.Symlink(attr.Target, path) // Chmod would follow the link
	}

	var err error
	switch firstPath := e.written[ino]; {
	case firstPath != "":
		err = os.Link(firstPath, path)
	case entry.Dir:
		err = os.Mkdir(path, vfs.DirMode)
		if err == nil {
			err = e.dir(ino, path)
		}
	default:
		e.written[ino] = path
		err = e.file(ino, entry.Size, path)
	}
	if err != nil || !hasAttr {
		return err
	}
	// The permissions come last, because they may forbid writing.
	return os.Chmod(path, attr.Mode)
}

func (e *exporter) file(ino Ino, size int64, path string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, vfs.FileMode)
	if err != nil {
		return err
	}
	err = e.disk.Extents(ino, func(off int64, data []byte) error {
		_, err := f.WriteAt(data, off)
		return err
	})
	return errors.Join(err, f.Truncate(size), f.Close())
}

// emptyDir creates dir if it is missing, and fails if it has any entries.
func emptyDir(dir string) error {
	if err := os.MkdirAll(dir, vfs.DirMode); err != nil {
		return fmt.Errorf("disk: export: %w", err)
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return fmt.Errorf("disk: export: %w", err)
	}
	if len(entries) > 0 {
		return fmt.Errorf("disk: export: %s is not empty", dir)
	}
	return nil
}
