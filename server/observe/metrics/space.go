package metrics

import "narad/env/vfs"

// diskSpace returns the bytes available to unprivileged processes on dir's file system, and its
// total size.
func diskSpace(dir string) (available, total uint64, err error) {
	d, err := vfs.OS{}.OpenRoot(dir, false)
	if err != nil {
		return 0, 0, err
	}
	defer d.Close()
	s, err := vfs.SpaceOf(d)
	return uint64(s.Free), uint64(s.Total), err
}
