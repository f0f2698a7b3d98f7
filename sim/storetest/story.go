package storetest

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"narad/env/vfs"
	"narad/sim"
	"narad/sim/disk"
)

// story is a run's boots, logs, changes to the disk and crashes.
type story []line

type line struct {
	text string
	sum  uint32 // for a write, of all bytes written so far
	// The disk on either side of a power loss. It is compared only for a story that is printed.
	before, after *disk.Disk
}

func (l line) equal(other line) bool { return l.text == other.text && l.sum == other.sum }

// maxLines bounds a printed story. Its end matters most.
const maxLines = 150

func (s story) String() string {
	var b strings.Builder
	if skipped := len(s) - maxLines; skipped > 0 {
		fmt.Fprintf(&b, "(%d earlier lines)\n", skipped)
		s = s[skipped:]
	}
	for _, l := range s {
		fmt.Fprintln(&b, l.text)
		if l.before != nil {
			for _, loss := range losses(l.before, l.after) {
				fmt.Fprintln(&b, "     "+loss)
			}
		}
	}
	return b.String()
}

func callText(op sim.Op, at string) string {
	verb := op.String()
	switch op {
	case sim.OpRename:
		verb = "rename a file to"
	case sim.OpSyncDir:
		verb = "sync the directory"
	}
	return verb + " " + cleanPath(at)
}

// cleanPath returns a path from the root of the disk.
func cleanPath(at string) string { return path.Clean("./" + at) }

// losses describes what a power loss has undone, and the sync that would have kept it.
func losses(before, after *disk.Disk) (list []string) {
	was, is := treeOf(before), treeOf(after)
	both := maps.Clone(was)
	maps.Copy(both, is)
	for _, at := range slices.Sorted(maps.Keys(both)) {
		old, existed := was[at]
		now, exists := is[at]
		switch {
		case !exists:
			list = append(list, at+" is gone: its directory was not synced")
		case !existed:
			list = append(list, at+" is back: its directory was not synced")
		case old.ID != now.ID:
			list = append(list, at+" is an earlier file of that name: its directory was not synced")
		case !now.Dir:
			if lost := lostBytes(contents(before, old), contents(after, now)); lost != "" {
				list = append(list, at+" "+lost+": it was not synced")
			}
		}
	}
	return list
}

func lostBytes(old, now []byte) string {
	var parts []string
	if len(old) != len(now) {
		parts = append(parts, fmt.Sprintf("has %d bytes and not %d", len(now), len(old)))
	}
	first, last := -1, -1
	for i := range min(len(old), len(now)) {
		if old[i] != now[i] {
			if first < 0 {
				first = i
			}
			last = i
		}
	}
	if first >= 0 {
		parts = append(parts, fmt.Sprintf("has lost data between the offsets %d and %d", first, last))
	}
	return strings.Join(parts, ", and ")
}

// treeOf returns all files and directories by path. A disk has no faults of its own, so reading
// what it lists cannot fail.
func treeOf(d *disk.Disk) map[string]vfs.Info {
	tree := map[string]vfs.Info{}
	var walk func(dir disk.Ino, at string)
	walk = func(dir disk.Ino, at string) {
		entries, _ := d.List(dir)
		for _, e := range entries {
			name := path.Join(at, e.Name)
			tree[name] = e
			if e.Dir {
				walk(disk.Ino(e.ID.Inode), name)
			}
		}
	}
	walk(d.Root(), "")
	return tree
}

func contents(d *disk.Disk, file vfs.Info) []byte {
	b := make([]byte, file.Size)
	n, _ := d.ReadAt(disk.Ino(file.ID.Inode), b, 0)
	return b[:n]
}
