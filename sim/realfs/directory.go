package realfs

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"narad/env/vfs"
	"narad/sim/disk"
)

// maxFileSize limits the size of a file in an image, in bytes.
const maxFileSize = 1 << 30

// Materialise writes d's data directory to the real directory dir, which must be empty or missing.
func Materialise(d *disk.Disk, dir string) error {
	_, root, err := d.Lookup(d.Root(), recordRoot)
	if err != nil {
		return emptyDir(dir) // the crash came before the data directory was created
	}
	return Export(d, root, dir, nil)
}

// Attr holds the attributes of an inode that the disk model does not track.
type Attr struct {
	Mode   fs.FileMode // permissions
	Target string      // if not empty, the file is a symbolic link to Target
}

// Export writes the tree below root to the real directory dir, which must be empty or missing. It
// preserves hard links and holes. Inodes that are not in attrs get the permissions of package vfs.
func Export(d *disk.Disk, root disk.Ino, dir string, attrs map[disk.Ino]Attr) error {
	if err := emptyDir(dir); err != nil {
		return err
	}
	e := exporter{disk: d, attrs: attrs, written: map[disk.Ino]string{}}
	if err := e.dir(root, dir); err != nil {
		return fmt.Errorf("realfs: %w", err)
	}
	return nil
}

type exporter struct {
	disk    *disk.Disk
	attrs   map[disk.Ino]Attr
	written map[disk.Ino]string // the first path of each file
}

func (e *exporter) dir(dir disk.Ino, to string) error {
	entries, err := e.disk.List(dir)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		ino, path := disk.Ino(entry.ID.Inode), filepath.Join(to, entry.Name)
		attr, hasAttr := e.attrs[ino]
		switch first := e.written[ino]; {
		case attr.Target != "":
			err, hasAttr = os.Symlink(attr.Target, path), false
		case first != "":
			err = os.Link(first, path)
		case entry.Dir:
			if err = os.Mkdir(path, vfs.DirMode); err == nil {
				err = e.dir(ino, path)
			}
		default:
			e.written[ino] = path
			err = e.file(ino, entry.Size, path)
		}
		if err == nil && hasAttr {
			err = os.Chmod(path, attr.Mode)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (e *exporter) file(ino disk.Ino, size int64, path string) error {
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

// CopyDir copies a data directory to dir, which must be empty or missing.
func CopyDir(from, dir string) error {
	if err := emptyDir(dir); err != nil {
		return err
	}
	root, err := vfs.ReadOnly(vfs.OS{}).OpenRoot(from, false)
	if err != nil {
		return fmt.Errorf("realfs: %w", err)
	}
	defer root.Close()
	if err := copyDir(root, dir); err != nil {
		return fmt.Errorf("realfs: %w", err)
	}
	return nil
}

func emptyDir(dir string) error {
	if err := os.MkdirAll(dir, vfs.DirMode); err != nil {
		return fmt.Errorf("realfs: %w", err)
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return fmt.Errorf("realfs: %w", err)
	}
	if len(entries) > 0 {
		return fmt.Errorf("realfs: %s is not empty", dir)
	}
	return nil
}

func copyDir(from vfs.Dir, to string) error {
	entries, err := from.List()
	if err != nil {
		return err
	}
	for _, entry := range entries {
		path := filepath.Join(to, entry.Name)
		if !entry.Dir {
			content, err := vfs.ReadFile(from, entry.Name, maxFileSize)
			if err == nil {
				err = os.WriteFile(path, content, vfs.FileMode)
			}
			if err != nil {
				return err
			}
			continue
		}
		if err := os.Mkdir(path, vfs.DirMode); err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
		sub, err := from.OpenDir(entry.Name)
		if err != nil {
			return err
		}
		err = copyDir(sub, path)
		sub.Close()
		if err != nil {
			return err
		}
	}
	return nil
}
